//! Tests of the example `mio_loop`: a TCP echo service that shares a mio loop with the client, and
//! sends the data of `/greeting` to its visitors.
//!
//! The service creates `/greeting` with the data "hello". The node is ephemeral, so it is deleted
//! when the session expires or is closed.

use std::{
    io::{BufRead, BufReader, ErrorKind, Write},
    net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream},
    thread,
    time::Duration,
};

use zk_blocking::Wait;
use zk_proto::{
    client::{Builder, Client},
    session::End,
};
use zk_testing::TestServer;
use zk_tests::program::wait_until;

use super::{assert_no_sessions_or_nodes, mio_loop, refusing_address};

/// The longest wait for a line or a reply, so that a stalled service fails its test.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Runs the service while `test` visits it, and closes its client afterwards.
/// The connect string makes the client resolve `localhost`, and skip an address that refuses
/// connections.
fn with_service(test: impl FnOnce(SocketAddr, &Client, &TestServer)) {
    let server = TestServer::start().unwrap();
    let servers = &format!("{},localhost:{}", refusing_address(), server.port());
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    let address = listener.local_addr().unwrap();
    let (client, driver) = Builder::new(servers).unwrap().build([7; 32]);
    let service = thread::spawn({
        let client = client.clone();
        move || mio_loop::serve(client, driver, listener).map_err(|error| error.to_string())
    });
    test(address, &client, &server);
    // The call starts closing, even if its future is never polled.
    drop(client.close());
    wait_until("the service ends", || service.is_finished());
    assert_eq!(service.join().unwrap(), Ok(End::Closed));
    assert_no_sessions_or_nodes(&server);
}

/// A TCP client of the service.
struct Visitor {
    stream: TcpStream,
    lines: std::io::Lines<BufReader<TcpStream>>,
}

impl Visitor {
    fn connect(service: SocketAddr) -> Self {
        let stream = TcpStream::connect(service).unwrap();
        stream.set_read_timeout(Some(TIMEOUT)).unwrap();
        let lines = BufReader::new(stream.try_clone().unwrap()).lines();
        let mut visitor = Self { stream, lines };
        assert_eq!(visitor.read_line(), "hello");
        visitor
    }

    #[track_caller]
    fn read_line(&mut self) -> String {
        self.lines.next().expect("the connection stays open").expect("a line arrives in time")
    }
}

#[test]
fn visitors_receive_the_greeting_their_echo_and_each_change() {
    with_service(|service, client, _| {
        let mut first = Visitor::connect(service);
        let mut second = Visitor::connect(service);

        first.stream.write_all(b"one\ntwo\n").unwrap();
        assert_eq!(first.read_line(), "one");
        assert_eq!(first.read_line(), "two");

        // `send` queues the write at once. The visitors' lines show that it was applied, so the
        // test need not await the reply.
        let writing = client.set_data("/greeting", b"good night").send();
        assert_eq!(first.read_line(), "good night");
        assert_eq!(second.read_line(), "good night");
        drop(writing);
    });
}

#[test]
fn changes_reach_visitors_after_a_reconnect() {
    with_service(|service, client, server| {
        let mut visitor = Visitor::connect(service);

        for round in 0..5 {
            server.cut_connections();
            let text = format!("round {round}");
            // The write may go out on the connection that was just cut, and be lost. Retry until
            // the server has the text.
            wait_until("the write is applied", || {
                _ = client.set_data("/greeting", text.as_bytes()).wait_timeout(TIMEOUT);
                server.get("/greeting").and_then(|(data, _)| data).as_deref() == Some(text.as_bytes())
            });
            assert_eq!(visitor.read_line(), text);
        }
    });
}

#[test]
fn the_service_survives_a_session_expiry() {
    with_service(|service, client, server| {
        let mut visitor = Visitor::connect(service);
        client.set_data("/greeting", b"before").wait_timeout(TIMEOUT).unwrap();
        assert_eq!(visitor.read_line(), "before");

        server.expire_sessions();

        assert_eq!(visitor.read_line(), "hello", "the new session creates the node again");
    });
}

#[test]
fn a_large_node_passes_in_pieces_through_all_sockets() {
    let text = "0123456789".repeat(100_000);
    with_service(|service, client, _| {
        let mut visitor = Visitor::connect(service);

        client.set_data("/greeting", text.as_bytes()).wait_timeout(TIMEOUT).unwrap();

        // `assert_eq!` would print megabytes on failure.
        assert!(visitor.read_line() == text);
    });
}

#[test]
fn a_visitor_that_never_reads_delays_no_other() {
    with_service(|service, client, _| {
        let mut never_reads = TcpStream::connect(service).unwrap();
        never_reads.set_nonblocking(true).unwrap();
        // Write without reading the echo, until the socket buffers are full.
        let refused = loop {
            if let Err(error) = never_reads.write(&[b'x'; 64 * 1024]) {
                break error;
            }
        };
        assert_eq!(refused.kind(), ErrorKind::WouldBlock);

        let mut visitor = Visitor::connect(service);
        client.set_data("/greeting", b"still here").wait_timeout(TIMEOUT).unwrap();
        assert_eq!(visitor.read_line(), "still here");
    });
}
