//! The client on compio, a runtime of completions.

use std::time::Duration;

use compio::runtime::Runtime;
use zk_proto::{
    client::Builder,
    session::{DisconnectReason, State},
};
use zk_testing::TestServer;

use super::{
    assert_nothing_is_left,
    compio_io::{self, OnCompio},
    refusing_address,
};

#[test]
fn the_example_runs_to_its_end_and_leaves_nothing() {
    let server = TestServer::start().unwrap();

    let servers = format!("{},localhost:{}", refusing_address(), server.port());
    Runtime::new().unwrap().block_on(compio_io::run(&servers)).unwrap();

    assert_nothing_is_left(&server);
}

#[test]
fn large_requests_and_replies_arrive_whole() {
    let server = TestServer::start().unwrap();
    Runtime::new().unwrap().block_on(async {
        let client = Builder::new(&server.connect_string()).unwrap().with_runtime(OnCompio).connect().await.unwrap();
        let data: Vec<u8> = (0..900_000_u32).map(|number| number as u8).collect();
        client.create("/large", &data).ephemeral().await.unwrap();

        let reads: Vec<_> = (0..4).map(|_| client.get_data("/large").send()).collect();
        for read in reads {
            assert!(read.await.unwrap().0 == data);
        }
        client.close().await;
    });
    assert_nothing_is_left(&server);
}

#[test]
fn a_client_survives_a_cut_connection_and_a_silent_server() {
    let server = TestServer::builder().tick_time(Duration::from_millis(50)).start().unwrap();
    Runtime::new().unwrap().block_on(async {
        let builder = Builder::new(&server.connect_string()).unwrap().session_timeout(Duration::from_secs(1));
        let client = builder.with_runtime(OnCompio).connect().await.unwrap();
        let mut states = client.states();

        server.cut_connections();
        while !matches!(states.next().await, Some(State::Connected { resumed: true, .. })) {}

        server.pause();
        while !matches!(states.next().await, Some(State::Suspended { cause: DisconnectReason::Silence, .. })) {}
        server.resume();
        client.connected().await.unwrap();
        client.close().await;
    });
    assert_nothing_is_left(&server);
}
