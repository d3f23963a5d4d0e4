//! What arrives in the recorder of `metrics-exporter-prometheus`.

use std::collections::BTreeMap;

use metrics_exporter_prometheus::PrometheusBuilder;
use zk_blocking::Wait;
use zk_tests::program::wait_until;

use crate::{
    examples::metrics_bridge::{main, publish},
    run_if_example, start_example, start_server,
};

#[test]
fn the_recorder_has_each_value_of_the_clients_own_page() {
    let server = start_server();
    let client = zk_blocking::connect(&server.connect_string()).unwrap();
    let recorder = PrometheusBuilder::new().build_recorder();
    let publish_and_compare = || {
        let metrics = client.metrics();
        metrics::with_local_recorder(&recorder, || publish(&metrics));
        let values = parse(&recorder.handle().render());
        assert_eq!(values, parse(&metrics.to_prometheus()));
        values
    };

    for reads in [1.0, 2.0] {
        client.get_data("/").wait().unwrap();
        let values = publish_and_compare();
        assert_eq!(values[r#"zk_requests_total{operation="getData",outcome="ok"}"#], reads);
        assert!(values[r#"zk_request_seconds_sum{operation="getData"}"#] > 0.0);
        assert_eq!(values["zk_connected"], 1.0);
    }
    client.close().wait().unwrap();
    assert_eq!(publish_and_compare()["zk_connected"], 0.0);

    let page = recorder.handle().render();
    for line in ["# TYPE zk_requests_total counter", "# TYPE zk_connected gauge", "# HELP zk_requests_total Requests"] {
        assert!(page.contains(line), "{page}");
    }
}

#[test]
fn the_printed_page_follows_an_expiry() {
    run_if_example(main);
    let server = start_server();
    let mut example = start_example(&server);
    wait_until("the page shows the connection", || example.log().contains("\nzk_connected 1\n"));

    server.expire_sessions();

    wait_until("the page shows the expiry", || example.log().contains("\nzk_sessions_expired_total 1\n"));
    example.terminate();
    example.wait_for_success();
}

/// Returns the value of each series of a Prometheus page.
fn parse(page: &str) -> BTreeMap<String, f64> {
    let samples = page.lines().filter(|line| !line.starts_with('#')).filter_map(|line| line.rsplit_once(' '));
    samples.map(|(series, value)| (series.to_owned(), value.parse().unwrap())).collect()
}
