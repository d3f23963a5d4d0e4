//! `stop_signal`. Each test signals a child process, which reruns that test.

use std::{env, process::Command, thread, time::Duration};

use futures_util::FutureExt;
use signal_hook::{
    consts::{SIGINT, SIGTERM},
    low_level::raise,
};
use zk_testing::TestServer;
use zk_tokio::stop_signal;

/// Has the first signal's number, in the environment of a child process.
const CHILD: &str = "ZK_TEST_STOP_SIGNAL";

/// Runs `test` in one child process for each stop signal, and checks its exit code.
fn assert_exit_code(name: &str, expected: fn(i32) -> i32, test: impl AsyncFnOnce(i32)) {
    if let Ok(signal) = env::var(CHILD) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        return runtime.block_on(test(signal.parse().unwrap()));
    }
    for signal in [SIGTERM, SIGINT] {
        let mut child = Command::new(env::current_exe().unwrap());
        let output = child.args([name, "--nocapture"]).env(CHILD, signal.to_string()).output().unwrap();

        assert_eq!(output.status.code(), Some(expected(signal)), "{output:?}");
        assert!(String::from_utf8_lossy(&output.stdout).contains("has stopped"), "{output:?}");
    }
}

#[test]
fn a_signal_and_its_copy_complete_all_earlier_and_later_futures() {
    let test = async |signal| {
        let server = TestServer::start().unwrap();
        let client = zk_tokio::connect(&server.connect_string()).await.unwrap();
        let mut unpolled = stop_signal().unwrap();
        assert_eq!(stop_signal().unwrap().now_or_never(), None);
        let spawned = tokio::spawn(stop_signal().unwrap());
        let work = async {
            client.create("/own", "").ephemeral().await?;
            raise(signal).unwrap();
            Err::<(), _>(client.ended().await)
        };

        client.run_until(stop_signal().unwrap(), work).await.unwrap();
        raise(signal).unwrap();

        spawned.await.unwrap();
        assert_eq!((&mut unpolled).now_or_never(), Some(()));
        assert_eq!(stop_signal().unwrap().now_or_never(), Some(()));
        assert_eq!(server.get("/own"), None);
        // Gives a wrong exit time to happen.
        thread::sleep(Duration::from_millis(100));
        println!("has stopped");
    };
    assert_exit_code("a_signal_and_its_copy", |_| 0, test);
}

#[test]
fn a_second_signal_ends_a_process_whose_runtime_is_blocked() {
    let test = async |signal| {
        let stop = stop_signal().unwrap();
        raise(signal).unwrap();
        stop.await;
        thread::sleep(Duration::from_millis(600));
        println!("has stopped");

        raise(signal).unwrap();

        thread::sleep(Duration::from_secs(60));
    };
    assert_exit_code("a_second_signal_ends", |signal| 128 + signal, test);
}
