//! The client in a calloop loop.

use std::{sync::Arc, task::Waker, thread, time::Duration};

use calloop::EventLoop;
use zk_proto::{
    Next,
    client::{Builder, Client},
    session::{DisconnectReason, End, State},
};
use zk_testing::TestServer;

use super::{
    assert_nothing_is_left,
    calloop_loop::{self, LoopWaker, ZooKeeper},
    refusing_address,
};

#[test]
fn the_example_runs_to_its_end_and_leaves_nothing() {
    let server = TestServer::start().unwrap();

    let end = calloop_loop::run(&format!("{},{}", refusing_address(), server.address())).unwrap();

    assert_eq!(end, End::Closed);
    assert_nothing_is_left(&server);
}

/// Drives a client in a loop, while the test uses it in another thread.
fn with_client(servers: &str, test: impl FnOnce(Client) + Send + 'static) -> End {
    let mut events: EventLoop<'static, ()> = EventLoop::try_new().unwrap();
    let builder = Builder::new(servers).unwrap().session_timeout(Duration::from_secs(1));
    let (client, driver) = builder.build([7; 32]);
    let mut zookeeper = ZooKeeper::new(driver, Waker::from(Arc::new(LoopWaker(events.get_signal()))));
    let testing = thread::spawn(|| test(client));
    loop {
        let timeout = match zookeeper.turn(&events.handle()) {
            Next::End(end) => {
                testing.join().unwrap();
                return end;
            }
            Next::Wait { timeout, .. } => timeout,
            Next::Work | Next::Dial { .. } => Some(Duration::ZERO),
        };
        events.dispatch(timeout, &mut ()).unwrap();
    }
}

#[test]
fn a_client_survives_a_cut_connection_and_leaves_a_silent_server() {
    let server = TestServer::builder().tick_time(Duration::from_millis(50)).start().unwrap();
    let server = Arc::new(server);

    let end = with_client(&server.connect_string(), {
        let server = server.clone();
        move |client| {
            smol::block_on(async {
                client.connected().await.unwrap();
                let mut states = client.states();
                server.cut_connections();
                while !matches!(states.next().await, Some(State::Connected { resumed: true, .. })) {}

                server.pause();
                while !matches!(states.next().await, Some(State::Suspended { cause: DisconnectReason::Silence, .. })) {}
                server.resume();
                client.connected().await.unwrap();
                // A handle that calloop kept would hold the old connection open.
                client.exists("/").await.unwrap();
                assert_eq!(server.connections(), 1);
                client.close().await;
            });
        }
    });

    assert_eq!(end, End::Closed);
    assert_nothing_is_left(&server);
}
