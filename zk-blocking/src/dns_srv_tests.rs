//! Tests connecting through DNS SRV records. It is a unit test because it sets the name server of
//! the private `MioIo`.

// Shares the test server of `zk-dns`, which no crate exports.
#[path = "../../internal/zk-dns/tests/support/mod.rs"]
mod support;

use support::DnsServer;
use zk_proto::client::drive;
use zk_testing::TestServer;

use crate::{Blocking, Driver, Runtime, Wait, client_thread::ClientThread};

/// Starts clients that ask a DNS server of the test.
struct WithTestDns(DnsServer);

impl Runtime for WithTestDns {
    fn seed(&self) -> [u8; 32] {
        Blocking.seed()
    }

    fn start(&self, driver: Driver) {
        ClientThread::start(driver, |driver, mut io| {
            io.name_server = Some(self.0.address);
            Box::pin(drive(driver, io))
        });
    }
}

#[test]
fn a_client_connects_to_the_server_in_an_srv_record() -> Result<(), Box<dyn std::error::Error>> {
    let server = TestServer::start()?;
    let dns = DnsServer::start("_zookeeper._tcp.example.com")?;
    dns.list(&[("localhost", server.port())]);

    let builder = crate::builder("dns-srv://_zookeeper._tcp.example.com")?;
    let client = builder.with_runtime(WithTestDns(dns)).connect().wait()?;

    client.create("/a", b"1").wait()?;
    assert_eq!(client.servers().to_string(), format!("localhost:{}", server.port()));
    Ok(())
}
