//! The client's metrics, as the parser of Prometheus' Python client reads them.

use std::iter;

use zk_blocking::Wait;
use zk_testing::TestServer;

use crate::foreign::script::{self, Process};

#[test]
fn prometheus_reads_every_sample_of_the_metrics() {
    let server = TestServer::start().unwrap();
    let client = zk_blocking::connect(&server.connect_string()).unwrap();
    // Give the metrics something to count: a success, an error, a lost connection and a watch. The
    // last call returns only after the client has reconnected, with the same session.
    client.get_data("/").wait().unwrap();
    client.get_data("/missing").wait().unwrap_err();
    server.cut_connections();
    let _watcher = client.exists("/").watch().wait().unwrap();
    let text = client.metrics().to_prometheus();

    // The script prints a line for each sample: its type, name, label values and value.
    let mut command = script::python();
    command.arg(script::file("metrics.py")).arg(&text);
    let mut process = Process::start(command);
    let samples: Vec<_> = iter::from_fn(|| process.next_line()).collect();

    assert!(process.wait_for_exit().success(), "{text}");
    assert_eq!(samples.len(), text.lines().filter(|line| !line.starts_with('#')).count());
    for expected in [
        "counter zk_requests_total getData ok 1",
        "counter zk_requests_total getData error 1",
        "histogram zk_request_seconds_bucket getData +Inf 2",
        "counter zk_sessions_total 1",
        "counter zk_locks_lost_total 0",
        "gauge zk_connected 1",
        "gauge zk_watches 1",
    ] {
        assert!(samples.iter().any(|sample| sample == expected), "no {expected:?} in {samples:#?}");
    }
    // The lost connection is counted with its cause as a label. Any cause will do here.
    assert!(samples.iter().any(|sample| sample.starts_with("counter zk_losses_total ")), "{samples:#?}");
}
