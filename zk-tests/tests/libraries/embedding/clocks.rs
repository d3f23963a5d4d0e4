//! Each adapter tells its client how the driver's clock relates to the system's.

use std::time::Instant;

use zk_proto::client::Client;
use zk_testing::TestServer;

#[test]
fn the_time_of_each_adapter_converts_to_that_of_the_system() {
    let server = TestServer::start().unwrap();
    let servers = &server.connect_string();
    let tokio = tokio::runtime::Runtime::new().unwrap();
    let connects: [&dyn Fn() -> Client; 5] = [
        &|| tokio.block_on(zk_tokio::connect(servers)).unwrap(),
        &|| tokio.block_on(zk_tokio::builder(servers).unwrap().dedicated_thread().connect()).unwrap(),
        &|| smol::block_on(zk_async_std::connect(servers)).unwrap(),
        &|| smol::block_on(zk_async_std::builder(servers).unwrap().dedicated_thread().connect()).unwrap(),
        &|| zk_blocking::connect(servers).unwrap(),
    ];
    for (index, connect) in connects.into_iter().enumerate() {
        let client = connect();
        let before = Instant::now();
        smol::block_on(client.sleep(std::time::Duration::from_millis(1))).unwrap();

        let now: Instant = client.to_clock(client.driver_time()).unwrap();

        assert!((before..=Instant::now()).contains(&now), "client {index}");
        let is_on_tokio = index < 2;
        let of_tokio = client.to_clock(client.driver_time()).map(tokio::time::Instant::into_std);
        assert_eq!(of_tokio.is_some_and(|time| time >= now), is_on_tokio, "client {index}");
    }
}
