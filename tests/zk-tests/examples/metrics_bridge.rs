//! Passes the client's metrics to the crate `metrics`, and so to any of its recorders.
//! It needs the feature `signal` of `zk-tokio`, and a server at `ZK_SERVERS`.
//!
//! ```text
//! cargo run -q -p zk-tests --features frameworks --example metrics_bridge
//! ```

use std::{env, error::Error, time::Duration};

use metrics::{counter, describe_counter, describe_gauge, gauge};
use metrics_exporter_prometheus::PrometheusBuilder;
use zk_tokio::metrics::{Metrics, Series};

/// Copies the current values to the recorder. Call it before each scrape, or from a timer.
pub(crate) fn publish(metrics: &Metrics) {
    for Series { name, help, labels, value, is_counter, .. } in metrics.series() {
        // A counter of `metrics` is an integer, which would drop the fractions of a second.
        let is_time = name.ends_with("_seconds_total") || name.ends_with("_seconds_sum");
        if is_counter && !is_time {
            describe_counter!(name.clone(), help);
            counter!(name, &labels).absolute(value as u64);
        } else {
            describe_gauge!(name.clone(), help);
            gauge!(name, &labels).set(value);
        }
    }
}

#[tokio::main]
pub(crate) async fn main() -> Result<(), Box<dyn Error>> {
    tracing_subscriber::fmt().init();
    let recorder = PrometheusBuilder::new().install_recorder()?;
    let servers = env::var("ZK_SERVERS").unwrap_or("127.0.0.1:2181".into());
    let client = zk_tokio::builder(&servers)?.connect_lazy();
    let print_pages = async || -> Result<!, Box<dyn Error>> {
        loop {
            publish(&client.metrics());
            print!("{}", recorder.render());
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    };
    client.run_until(zk_tokio::stop_signal()?, print_pages()).await
}
