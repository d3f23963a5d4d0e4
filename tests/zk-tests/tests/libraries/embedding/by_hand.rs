//! Loops that drive a session by hand: one thread with blocking sockets, and calloop.

use std::{
    io::{self, Write},
    net::TcpStream,
    sync::Arc,
    task::Waker,
    thread,
    time::Duration,
};

use calloop::EventLoop;
use zk_proto::{
    Next,
    client::{Builder, Client, Driver},
    code::OpCode,
    session::End,
};
use zk_testing::{
    TestServer,
    ensemble::{Proxy, read_frame},
};

use super::{
    SHORT_SESSION_TIMEOUT, assert_no_sessions_or_nodes,
    calloop_loop::{self, LoopWaker, ZooKeeper},
    one_thread, refusing_address, survive_a_cut_and_silence,
};

#[test]
fn the_examples_skip_unreachable_servers_and_clean_up() {
    let server = TestServer::start().unwrap();
    let servers = format!("{},{},{}", refusing_address(), server.address(), refusing_address());

    // Clients shuffle the servers, so a single run might not meet an unreachable one.
    for _ in 0..5 {
        assert_eq!(one_thread::run(&servers).unwrap(), End::Closed);
    }
    assert_eq!(calloop_loop::run(&servers).unwrap(), End::Closed);

    assert_no_sessions_or_nodes(&server);
}

fn withhold_replies_until_a_ping(mut client: &TcpStream, mut server: &TcpStream) -> io::Result<()> {
    // The handshake.
    server.write_all(&read_frame(client)?)?;
    client.write_all(&read_frame(server)?)?;
    loop {
        let request = read_frame(client)?;
        server.write_all(&request)?;
        // The opcode follows the length and the xid.
        if OpCode::from(i32::from_be_bytes(request[8..12].try_into().unwrap())) == OpCode::Ping {
            break;
        }
    }
    thread::scope(|scope| {
        scope.spawn(move || io::copy(&mut client, &mut server));
        io::copy(&mut server, &mut client).map(drop)
    })
}

#[test]
fn heartbeats_go_out_while_replies_are_late() {
    let server = TestServer::start().unwrap();
    let proxy = Proxy::start_with(server.address(), withhold_replies_until_a_ping).unwrap();

    assert_eq!(one_thread::run(&proxy.connect_string()).unwrap(), End::Closed);

    assert!(server.requests().contains_key(&OpCode::Ping), "{:?}", server.requests());
    assert_no_sessions_or_nodes(&server);
}

/// Drives a client in calloop's loop, while the test uses it in another thread.
fn with_client(servers: &str, test: impl FnOnce(Client) + Send + 'static) -> End {
    let builder = Builder::new(servers).unwrap().session_timeout(SHORT_SESSION_TIMEOUT);
    let (client, driver) = builder.build([7; 32]);
    let testing = thread::spawn(|| test(client));
    let end = run_calloop(driver);
    testing.join().unwrap();
    end
}

/// Runs a driver in calloop's loop until its client has ended.
pub(super) fn run_calloop(driver: Driver) -> End {
    let mut events: EventLoop<'static, ()> = EventLoop::try_new().unwrap();
    let mut zookeeper = ZooKeeper::new(driver, Waker::from(Arc::new(LoopWaker(events.get_signal()))));
    loop {
        let timeout = match zookeeper.turn(&events.handle()) {
            Next::End(end) => return end,
            Next::Wait { timeout, .. } => timeout,
            Next::Work | Next::Dial { .. } => Some(Duration::ZERO),
        };
        events.dispatch(timeout, &mut ()).unwrap();
    }
}

#[test]
fn a_client_in_a_calloop_survives_a_cut_connection_and_leaves_a_silent_server() {
    let server = Arc::new(TestServer::start().unwrap());

    let end = with_client(&server.connect_string(), {
        let server = server.clone();
        move |client| {
            smol::block_on(async {
                survive_a_cut_and_silence(&client, &server).await;
                // If calloop still held the old socket, the server would count two connections.
                client.exists("/").await.unwrap();
                assert_eq!(server.connections(), 1);
                client.close().await.unwrap();
            });
        }
    });

    assert_eq!(end, End::Closed);
    assert_no_sessions_or_nodes(&server);
}
