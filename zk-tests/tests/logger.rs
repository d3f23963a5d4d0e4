//! Warnings reach a program that uses `log`. This test needs its own process: `tracing` stops
//! passing events to `log` once any thread has had a subscriber.

use std::sync::Mutex;

use log::{LevelFilter, Log, Metadata, Record};
use zk_blocking::{Wait, recipes::Lock};
use zk_testing::TestServer;

struct Recorder(Mutex<Vec<String>>);

impl Log for Recorder {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.target() == "zk::recipes"
    }

    fn log(&self, record: &Record<'_>) {
        self.0.lock().unwrap().push(record.args().to_string());
    }

    fn flush(&self) {}
}

#[test]
fn a_logger_gets_a_refused_request_with_its_path() {
    static RECORDER: Recorder = Recorder(Mutex::new(Vec::new()));
    log::set_logger(&RECORDER).unwrap();
    log::set_max_level(LevelFilter::Warn);
    let server = TestServer::start().unwrap();
    let client = zk_blocking::connect(&server.connect_string()).unwrap();
    client.create("/lock", b"").acl(&["world:anyone:r".parse().unwrap()]).wait().unwrap();

    Lock::new(&client, "/lock").unwrap().acquire().wait().unwrap_err();

    let lines = RECORDER.0.lock().unwrap().clone();
    assert!(lines.iter().any(|line| line.starts_with("request refused") && line.contains("/lock/")), "{lines:?}");
}
