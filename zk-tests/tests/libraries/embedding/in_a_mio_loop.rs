//! The client beside a service, in one mio loop.

use std::{
    io::{BufRead, BufReader, ErrorKind, Write},
    net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream},
    thread,
};

use zk_proto::{
    client::{Builder, Client},
    session::End,
};
use zk_testing::TestServer;

use super::{assert_nothing_is_left, mio_loop, refusing_address};

/// Runs the service while `test` visits it, and closes its client afterwards.
/// The client must look up the name of its server, and pass over another that refuses.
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
    drop(client.close());
    assert_eq!(service.join().unwrap(), Ok(End::Closed));
    assert_nothing_is_left(&server);
}

/// A visitor of the service.
struct Visitor {
    stream: TcpStream,
    lines: std::io::Lines<BufReader<TcpStream>>,
}

impl Visitor {
    fn of(service: SocketAddr) -> Self {
        let stream = TcpStream::connect(service).unwrap();
        let lines = BufReader::new(stream.try_clone().unwrap()).lines();
        let mut visitor = Self { stream, lines };
        assert_eq!(visitor.hears(), "hello");
        visitor
    }

    fn hears(&mut self) -> String {
        self.lines.next().unwrap().unwrap()
    }
}

#[test]
fn visitors_are_greeted_echoed_and_told_of_changes() {
    with_service(|service, client, _| {
        let mut first = Visitor::of(service);
        let mut second = Visitor::of(service);

        first.stream.write_all(b"one\ntwo\n").unwrap();
        assert_eq!((first.hears(), first.hears()), ("one".into(), "two".into()));

        let writing = client.set_data("/greeting", b"good night").send();
        assert_eq!((first.hears(), second.hears()), ("good night".into(), "good night".into()));
        drop(writing);
    });
}

#[test]
fn a_lost_link_is_made_anew_and_changes_are_told_again() {
    with_service(|service, client, server| {
        let mut visitor = Visitor::of(service);

        for round in 0..5 {
            server.cut_connections();
            let text = format!("round {round}");
            // A request that is cut off in flight is in doubt. One that waits for the next
            // connection is not lost.
            while server.get("/greeting").is_none_or(|(data, _)| data.as_deref() != Some(text.as_bytes())) {
                _ = smol::block_on(client.set_data("/greeting", text.as_bytes()).send());
            }
            assert_eq!(visitor.hears(), text);
        }
    });
}

#[test]
fn the_service_goes_on_after_its_session_has_expired() {
    with_service(|service, client, server| {
        let mut visitor = Visitor::of(service);
        smol::block_on(client.set_data("/greeting", b"before").send()).unwrap();
        assert_eq!(visitor.hears(), "before");

        server.expire_sessions();

        assert_eq!(visitor.hears(), "hello", "the node is another one, and so is the session");
    });
}

#[test]
fn a_large_node_passes_in_pieces_through_all_sockets() {
    let text = "0123456789".repeat(100_000);
    with_service(|service, client, _| {
        let mut visitor = Visitor::of(service);

        smol::block_on(client.set_data("/greeting", text.as_bytes()).send()).unwrap();

        assert!(visitor.hears() == text);
    });
}

#[test]
fn a_visitor_that_never_reads_delays_no_other() {
    with_service(|service, client, _| {
        let mut chatterbox = TcpStream::connect(service).unwrap();
        chatterbox.set_nonblocking(true).unwrap();
        let refused = loop {
            if let Err(error) = chatterbox.write(&[b'x'; 64 * 1024]) {
                break error;
            }
        };
        assert_eq!(refused.kind(), ErrorKind::WouldBlock);

        let mut visitor = Visitor::of(service);
        smol::block_on(client.set_data("/greeting", b"still here").send()).unwrap();
        assert_eq!(visitor.hears(), "still here");
    });
}
