//! Connecting to the servers that DNS SRV records list.

use super::support::DnsServer;
use zk_async_std::{
    AsyncStd, AsyncStdIo,
    embedding::{Driver, Io, Runtime, drive},
};
use zk_testing::TestServer;

/// Runs clients on async-std with the test's DNS server as their resolver.
struct WithTestDns(DnsServer);

impl Runtime for WithTestDns {
    fn seed(&self) -> [u8; 32] {
        AsyncStd.seed()
    }

    fn start(&self, driver: Driver) {
        let io = AsyncStdIo::new().name_server(self.0.address);
        async_std::task::spawn(drive(driver.with_clock(move || io.now()), io));
    }
}

#[test]
fn a_client_connects_to_a_server_of_the_records() -> Result<(), Box<dyn std::error::Error>> {
    let server = TestServer::start()?;
    let dns = DnsServer::start("_zookeeper._tcp.example.com")?;
    dns.list(&[("localhost", server.port())]);

    let builder = zk_async_std::builder("dns-srv://_zookeeper._tcp.example.com")?;
    async_std::task::block_on(async {
        let client = builder.with_runtime(WithTestDns(dns)).connect().await?;

        client.create("/a", b"1").await?;
        assert_eq!(client.servers().to_string(), format!("localhost:{}", server.port()));
        Ok(())
    })
}
