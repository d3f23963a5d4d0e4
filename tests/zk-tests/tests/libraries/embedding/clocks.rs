//! `Client::to_clock` converts a time on the driver's clock to a `std::time::Instant`, on every
//! runtime adapter.

use std::time::Instant;

use zk_proto::client::Client;
use zk_testing::TestServer;

#[test]
fn the_time_of_each_adapter_converts_to_that_of_the_system() {
    let server = TestServer::start().unwrap();
    let servers = &server.connect_string();
    let tokio = tokio::runtime::Runtime::new().unwrap();
    let cases: [(&str, &dyn Fn() -> Client); 5] = [
        ("tokio", &|| tokio.block_on(zk_tokio::connect(servers)).unwrap()),
        ("tokio, dedicated thread", &|| {
            tokio.block_on(zk_tokio::builder(servers).unwrap().dedicated_thread().connect()).unwrap()
        }),
        ("async-std", &|| smol::block_on(zk_async_std::connect(servers)).unwrap()),
        ("async-std, dedicated thread", &|| {
            smol::block_on(zk_async_std::builder(servers).unwrap().dedicated_thread().connect()).unwrap()
        }),
        ("blocking", &|| zk_blocking::connect(servers).unwrap()),
    ];
    for (adapter, connect) in cases {
        let is_on_tokio = adapter.starts_with("tokio");
        let client = connect();
        let before = Instant::now();
        // `driver_time` is the driver's last reading of its clock. The sleep forces a new one.
        smol::block_on(client.sleep(std::time::Duration::from_millis(1))).unwrap();

        let now = client.to_clock::<Instant>(client.driver_time()).unwrap();

        assert!((before..=Instant::now()).contains(&now), "{adapter}");
        // Only a client on tokio also converts to tokio's `Instant`. The others return `None`.
        let tokio_time = client.to_clock::<tokio::time::Instant>(client.driver_time());
        assert_eq!(tokio_time.is_some_and(|time| time.into_std() >= now), is_on_tokio, "{adapter}");
    }
}
