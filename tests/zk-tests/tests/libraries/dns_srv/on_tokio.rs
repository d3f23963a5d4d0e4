//! Connecting to the servers that DNS SRV records list.

use super::support::DnsServer;
use zk_testing::TestServer;
use zk_tokio::{
    Tokio, TokioIo,
    embedding::{Driver, Io, Runtime, drive},
};

/// Runs clients on tokio with the test's DNS server as their resolver.
struct WithTestDns(DnsServer);

impl Runtime for WithTestDns {
    fn seed(&self) -> [u8; 32] {
        Tokio.seed()
    }

    fn start(&self, driver: Driver) {
        let io = TokioIo::new().name_server(self.0.address);
        tokio::spawn(drive(driver.with_clock(move || io.now()), io));
    }
}

#[tokio::test]
async fn a_client_connects_to_a_server_of_the_records() -> Result<(), Box<dyn std::error::Error>> {
    let server = TestServer::start()?;
    let dns = DnsServer::start("_zookeeper._tcp.example.com")?;
    dns.list(&[("localhost", server.port())]);

    let builder = zk_tokio::builder("dns-srv://_zookeeper._tcp.example.com")?;
    let client = builder.with_runtime(WithTestDns(dns)).connect().await?;

    client.create("/a", b"1").await?;
    assert_eq!(client.servers().to_string(), format!("localhost:{}", server.port()));
    Ok(())
}
