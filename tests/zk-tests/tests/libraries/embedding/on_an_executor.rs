//! Runs the client on executors without an adapter crate: smol, the example `toy_executor`, and
//! compio.

use std::{assert_matches, cell::Cell, rc::Rc};

use compio::runtime::Runtime;
use zk_proto::{
    client::{Builder, drive},
    session::{DisconnectReason, State},
};
use zk_testing::TestServer;

use super::{
    SHORT_SESSION_TIMEOUT, assert_no_sessions_or_nodes,
    compio_io::{self, OnCompio},
    refusing_address, smol_io, survive_a_cut_and_silence,
    toy_executor::{count, executor::Executor, io::ToyIo},
};

#[test]
fn the_examples_resolve_names_skip_unreachable_servers_and_clean_up() {
    let examples: [fn(&str); 3] = [
        |servers| smol::block_on(smol_io::run(servers)).unwrap(),
        |servers| count::run(servers).unwrap(),
        |servers| Runtime::new().unwrap().block_on(compio_io::run(servers)).unwrap(),
    ];
    for run in examples {
        let server = TestServer::start().unwrap();
        run(&format!("{},localhost:{}", refusing_address(), server.port()));
        assert_no_sessions_or_nodes(&server);
    }
}

#[test]
fn clients_on_smol_and_compio_survive_a_cut_connection_and_a_silent_server() {
    async fn survive(runtime: impl zk_proto::client::Runtime) {
        let server = TestServer::start().unwrap();
        let builder = Builder::new(&server.connect_string()).unwrap().session_timeout(SHORT_SESSION_TIMEOUT);
        let client = builder.with_runtime(runtime).connect().await.unwrap();
        survive_a_cut_and_silence(&client, &server).await;
        client.close().await.unwrap();
        assert_no_sessions_or_nodes(&server);
    }
    smol::block_on(survive(smol_io::OnSmol));
    Runtime::new().unwrap().block_on(survive(OnCompio));
}

#[test]
fn the_toy_executor_runs_heartbeats_and_timeouts() {
    let server = Rc::new(TestServer::start().unwrap());
    let builder = Builder::new(&server.connect_string()).unwrap().session_timeout(SHORT_SESSION_TIMEOUT);
    let (client, driver) = builder.build([7; 32]);
    let executor = Executor::new().unwrap();
    let is_done = Rc::new(Cell::new(false));

    let io = ToyIo::new(&executor);
    let driving = drive(driver.with_clock(io.clock()), io);
    executor.spawn(async { _ = driving.await });
    executor.spawn({
        let server = server.clone();
        let is_done = is_done.clone();
        async move {
            let mut states = client.states();
            while !matches!(states.next().await, Some(State::Connected { .. })) {}
            // Longer than the session would live without heartbeats.
            client.sleep(SHORT_SESSION_TIMEOUT * 5 / 4).await.unwrap();
            // `resumed` would be true after a reconnect.
            assert_matches!(client.state(), State::Connected { resumed: false, .. });

            server.pause();
            while !matches!(states.next().await, Some(State::Suspended { cause: DisconnectReason::Silence, .. })) {}
            server.resume();
            client.connected().await.unwrap();
            client.close().await.unwrap();
            is_done.set(true);
        }
    });
    executor.run().unwrap();

    assert!(is_done.get());
    assert_no_sessions_or_nodes(&server);
}

#[test]
fn large_requests_and_replies_arrive_whole_on_compio() {
    let server = TestServer::start().unwrap();
    Runtime::new().unwrap().block_on(async {
        let client = Builder::new(&server.connect_string()).unwrap().with_runtime(OnCompio).connect().await.unwrap();
        let data: Vec<u8> = (0..900_000_u32).map(|number| number as u8).collect();
        client.create("/large", &data).ephemeral().await.unwrap();

        let reads: Vec<_> = (0..4).map(|_| client.get_data("/large").send()).collect();
        for read in reads {
            assert!(read.await.unwrap().0 == data);
        }
        client.close().await.unwrap();
    });
    assert_no_sessions_or_nodes(&server);
}
