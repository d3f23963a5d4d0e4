//! Exports the metrics of several clients on one page for Prometheus.
//!
//! ```text
//! cargo run -q -p zk-tokio --example shared_metrics
//! ```

use std::error::Error;

use zk_testing::TestServer;
use zk_tokio::metrics::PrometheusPage;

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let server = TestServer::start()?;
    let mut page = PrometheusPage::new();
    // A label value can be any text. The second name shows that special characters are escaped.
    for name in ["orders", "billing\\\"süd\"\n"] {
        let client = zk_tokio::connect(&server.connect_string()).await?;
        client.get_data("/").await?;
        page.add(&[("client", name)], client.metrics())?;
        client.close().await?;
    }
    print!("{page}");
    Ok(())
}
