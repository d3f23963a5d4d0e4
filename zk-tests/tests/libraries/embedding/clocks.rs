//! Each adapter tells its client how the driver's clock relates to the system's.

use std::time::Instant;

use zk_proto::client::Client;
use zk_testing::TestServer;

#[test]
fn the_time_of_each_adapter_converts_to_that_of_the_system() {
    let server = TestServer::start().unwrap();
    let servers = &server.connect_string();
    let tokio = tokio::runtime::Runtime::new().unwrap();
    let on_tokio: [&dyn Fn() -> Client; 2] = [&|| tokio.block_on(zk_tokio::connect(servers)).unwrap(), &|| {
        tokio.block_on(zk_tokio::builder(servers).unwrap().dedicated_thread().connect()).unwrap()
    }];
    let elsewhere: [&dyn Fn() -> Client; 3] = [
        &|| smol::block_on(zk_async_std::connect(servers)).unwrap(),
        &|| smol::block_on(zk_async_std::builder(servers).unwrap().dedicated_thread().connect()).unwrap(),
        &|| zk_blocking::connect(servers).unwrap(),
    ];
    let cases = on_tokio.map(|connect| (connect, true)).into_iter().chain(elsewhere.map(|connect| (connect, false)));
    for (index, (connect, is_on_tokio)) in cases.enumerate() {
        let client = connect();
        let before = Instant::now();
        // `driver_time` is the driver's last reading of its clock. The sleep forces a new one.
        smol::block_on(client.sleep(std::time::Duration::from_millis(1))).unwrap();

        let now = client.to_clock::<Instant>(client.driver_time()).unwrap();

        assert!((before..=Instant::now()).contains(&now), "client {index}");
        // Only a client on tokio also converts to tokio's `Instant`. The others return `None`.
        let of_tokio = client.to_clock::<tokio::time::Instant>(client.driver_time());
        assert_eq!(of_tokio.is_some_and(|time| time.into_std() >= now), is_on_tokio, "client {index}");
    }
}
