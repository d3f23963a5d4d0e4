//! Runs the examples with axum, tonic and `metrics` as processes, on an in-memory server.
#![cfg(unix)]

mod axum_service;
mod metrics_bridge;
mod tonic_client;

// Cargo does not build the examples for a test, so this includes their source.
#[path = "../../examples"]
mod examples {
    pub(super) mod axum_service;
    pub(super) mod metrics_bridge;
    pub(super) mod tonic_client;
}

use std::{env, error::Error, process, thread, time::Duration};

use zk_testing::TestServer;
use zk_tests::fleet::{Process, this_test, wait_for_end_of_input};

/// Set in the process that runs the example.
const EXAMPLE_VARIABLE: &str = "ZK_TEST_IS_EXAMPLE";

/// Longer than a test, so that a session ends only if the example closes it or the test expires it.
const SESSION_TIMEOUT: Duration = Duration::from_hours(1);

/// In the example's process, runs its `main` and exits.
fn run_if_example(main: fn() -> Result<(), Box<dyn Error>>) {
    if env::var_os(EXAMPLE_VARIABLE).is_some() {
        thread::spawn(wait_for_end_of_input);
        main().unwrap();
        process::exit(0);
    }
}

fn start_server() -> TestServer {
    TestServer::builder().min_session_timeout(SESSION_TIMEOUT).max_session_timeout(SESSION_TIMEOUT).start().unwrap()
}

fn start_example(server: &TestServer) -> Process {
    let mut command = this_test();
    command.env(EXAMPLE_VARIABLE, "1").env("ZK_SERVERS", server.connect_string()).env("ADDRESS", "127.0.0.1:0");
    Process::start(&mut command, env!("CARGO_TARGET_TMPDIR"), 0)
}
