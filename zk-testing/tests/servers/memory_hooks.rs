//! Tests of `TestServer` over TCP: its fault injection and its inspection methods.

use std::{
    io::Read,
    net::TcpStream,
    thread,
    time::{Duration, Instant},
};

use zk_proto::{
    code::{CreateMode, OpCode},
    record::CreateResponse,
};
use zk_testing::{TestServer, ensemble::skip};

use crate::memory_client::{Client, create_request, read_request, read_request_with_watch, text};

/// Longer than an undelayed reply takes, so that the delay can be measured.
const REPLY_DELAY: Duration = Duration::from_millis(200);

fn connected() -> (TestServer, Client) {
    let server = TestServer::start().unwrap();
    let client = Client::connect(server.address());
    (server, client)
}

/// Asserts that the connection works: the next frame after a ping is its reply.
#[track_caller]
fn assert_answers_ping(client: &mut Client) {
    assert!(client.ping_and_collect_events().is_empty());
}

#[test]
fn dropping_the_server_closes_its_port_and_connections() {
    let (server, mut client) = connected();
    assert_eq!(server.connect_string(), format!("127.0.0.1:{}", server.port()));

    let address = server.address();
    drop(server);

    assert!(client.is_closed_by_server());
    assert!(TcpStream::connect(address).is_err());
}

#[test]
fn an_expired_session_is_refused_and_its_nodes_are_gone() {
    let (server, mut client) = connected();
    client.create("/e", "data", CreateMode::Ephemeral);
    assert_eq!(server.sessions()[0].ephemerals, ["/e"]);

    assert!(server.expire_session(client.session_id()));

    assert_eq!(server.get("/e"), None);
    assert_eq!(server.sessions().len(), 0);
    assert_eq!(server.connections(), 0);
    assert!(client.is_closed_by_server());
    let again = Client::handshake(server.address(), &client.resume_request()).unwrap();
    // A timeout of zero tells the client that its session has expired.
    assert_eq!(again.session.timeout_ms, 0);
    assert!(!server.expire_session(client.session_id()), "it has already expired");
}

#[test]
fn a_session_can_be_resumed_after_its_connection_is_cut() {
    let server = TestServer::start().unwrap();
    let mut one = Client::connect(server.address());
    let mut two = Client::connect(server.address());

    assert!(server.cut_session(one.session_id()));
    assert!(one.is_closed_by_server());
    assert!(!server.cut_session(one.session_id()), "it has no connection any more");
    assert_answers_ping(&mut two);
    server.cut_connections();
    assert!(two.is_closed_by_server());

    let mut again = Client::handshake(server.address(), &two.resume_request()).unwrap();
    assert_eq!(again.session_id(), two.session_id());
    assert_answers_ping(&mut again);
}

#[test]
fn refused_connections_end_at_once_and_others_stay() {
    let (server, mut client) = connected();

    server.refuse_connections(true);
    let mut refused = TcpStream::connect(server.address()).unwrap();
    // The server accepts the connection and closes it. The read sees either EOF or a reset.
    assert_eq!(refused.read(&mut [0; 1]).unwrap_or(0), 0);
    assert_answers_ping(&mut client);

    server.refuse_connections(false);
    // `connect` panics unless the server grants a session.
    Client::connect(server.address());
}

#[test]
fn a_paused_server_can_still_lose_its_connections() {
    let (server, mut client) = connected();
    server.pause();

    server.cut_connections();

    assert!(client.is_closed_by_server());
    server.resume();
    Client::connect(server.address());
}

#[test]
fn delayed_replies_come_late_and_in_order() {
    let (server, mut client) = connected();
    server.delay_replies(REPLY_DELAY);

    let begin = Instant::now();
    for number in 0..10 {
        client.send(OpCode::Create, &create_request(&format!("/n{number}"), "", CreateMode::Persistent));
    }
    let paths: Vec<_> = (0..10).map(|_| client.receive().decode::<CreateResponse>().path).collect();

    assert!(begin.elapsed() >= REPLY_DELAY);
    assert_eq!(paths, (0..10).map(|number| text(&format!("/n{number}"))).collect::<Vec<_>>());
    server.delay_replies(Duration::ZERO);
    assert_answers_ping(&mut client);
}

#[test]
fn a_cut_does_not_wait_for_delayed_replies() {
    let (server, mut client) = connected();
    server.delay_replies(Duration::from_hours(1));
    client.send(OpCode::Create, &create_request("/a", "", CreateMode::Persistent));
    // Once the node exists, the server has applied the create, and only its reply is outstanding.
    while server.get("/a").is_none() {
        thread::yield_now();
    }

    server.cut_connections();

    assert!(client.is_closed_by_server());
}

#[test]
fn nodes_and_watches_can_be_inspected() {
    let (server, mut client) = connected();
    client.create("/a", "1", CreateMode::Persistent);
    client.create("/a/b", "2", CreateMode::Persistent);
    client.call(OpCode::GetData, &read_request_with_watch("/a"));

    let (data, stat) = server.get("/a").unwrap();
    assert_eq!(data.as_deref(), Some(&b"1"[..]));
    assert_eq!(stat.num_children, 1);
    assert_eq!(server.dump("/a").len(), 2);
    let watches = server.watches();
    assert_eq!(watches.len(), 1);
    assert_eq!(watches[0].session, client.session_id());
    assert_eq!(&*watches[0].path, "/a");
}

#[test]
fn a_slow_reader_blocks_no_other_client_and_loses_no_reply() {
    // The replies total 150 MB, far more than the socket buffers hold, so the server cannot write
    // them all until `slow` reads.
    const READS: usize = 300;
    let server = TestServer::start().unwrap();
    let mut slow = Client::connect(server.address());
    let mut other = Client::connect(server.address());
    let large = "x".repeat(500_000);
    other.create("/large", &large, CreateMode::Persistent);
    for _ in 0..READS {
        slow.send(OpCode::GetData, &read_request("/large"));
    }

    assert_answers_ping(&mut other);

    for _ in 0..READS {
        assert!(slow.receive().body.len() > large.len());
    }
}

#[test]
fn an_event_reaches_hundreds_of_connections() {
    // Both ends of each connection are in this process, and other tests run at the same time.
    if skip::without_descriptors(2048) {
        return;
    }
    let server = TestServer::start().unwrap();
    let mut clients: Vec<_> = (0..500).map(|_| Client::connect(server.address())).collect();
    for client in &mut clients {
        client.call(OpCode::Exists, &read_request_with_watch("/all"));
    }

    Client::connect(server.address()).create("/all", "", CreateMode::Persistent);

    for client in &mut clients {
        assert_eq!(client.ping_and_collect_events().len(), 1);
    }
}

/// A client that keeps sending requests must not block inspection calls such as `get`, and those
/// calls must not disturb its requests.
#[test]
fn inspection_works_while_the_server_is_busy() {
    let server = TestServer::start().unwrap();
    let address = server.address();
    let busy = thread::spawn(move || {
        let mut client = Client::connect(address);
        for _ in 0..200 {
            for _ in 0..100 {
                client.send(OpCode::GetData, &read_request("/"));
            }
            for _ in 0..100 {
                client.receive();
            }
        }
    });

    while !busy.is_finished() {
        assert!(server.get("/zookeeper").is_some());
    }

    busy.join().unwrap();
    assert_eq!(server.requests()[&OpCode::GetData], 200 * 100);
}
