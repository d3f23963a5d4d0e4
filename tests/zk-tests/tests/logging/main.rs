//! The client in a program that has a real logging stack.
//!
//! Subscribers, loggers and their maximum levels belong to the process, and `tracing` stops passing
//! events to `log` once any thread has had a subscriber. So each test runs in a child process.

mod blocked_writers;
mod broken_writers;
mod spans;
mod stacks;

use std::{env, io, process::Command, sync::Mutex};

use tracing::Subscriber;
use tracing_subscriber::{Layer, fmt, registry::LookupSpan};

const CHILD_VARIABLE: &str = "ZK_TEST_LOGGING_CHILD";

fn is_child() -> bool {
    env::var_os(CHILD_VARIABLE).is_some()
}

/// Returns the command that runs only the test `name`, as a child.
fn child(name: &str) -> Command {
    let mut command = Command::new(env::current_exe().unwrap());
    command.args([name, "--exact", "--nocapture"]).env(CHILD_VARIABLE, "1");
    command
}

/// Runs the body of the test `name` in a child process.
fn in_own_process(name: &str, body: impl FnOnce()) {
    if is_child() {
        return body();
    }
    let output = child(name).output().unwrap();
    let stdout = String::from_utf8_lossy(&output.stdout);
    let has_passed = output.status.success() && stdout.contains(" 1 passed");
    assert!(has_passed, "{}\n{stdout}\n{}", output.status, String::from_utf8_lossy(&output.stderr));
}

/// Uses one thread, so that the driver and the program share the subscriber's per-thread state.
fn in_virtual_time(program: impl Future<Output = ()>) {
    tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap().block_on(program);
}

static OUTPUT: Mutex<String> = Mutex::new(String::new());

/// The log of this process, in memory.
struct Output;

impl Output {
    fn take_lines() -> Vec<String> {
        std::mem::take(&mut *OUTPUT.lock().unwrap()).lines().map(String::from).collect()
    }
}

impl io::Write for Output {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        OUTPUT.lock().unwrap().push_str(&String::from_utf8_lossy(bytes));
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl log::Log for Output {
    fn enabled(&self, _: &log::Metadata<'_>) -> bool {
        true
    }

    fn log(&self, record: &log::Record<'_>) {
        OUTPUT.lock().unwrap().push_str(&format!("{}: {}\n", record.target(), record.args()));
    }

    fn flush(&self) {}
}

/// Returns a layer that writes each event and each new span to the [`Output`].
fn text_layer<S: Subscriber + for<'a> LookupSpan<'a>>() -> impl Layer<S> {
    fmt::layer().without_time().with_ansi(false).with_span_events(fmt::format::FmtSpan::NEW).with_writer(|| Output)
}
