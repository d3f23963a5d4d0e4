//! Connections that are lost while threads wait on them.
//!
//! A client that overlooked a disconnect would still notice it at its next heartbeat. To catch
//! that, each wait is limited to `TIMEOUT`, which is no longer than the heartbeat interval.

use std::{
    assert_matches,
    io::{Read, Write},
    net::{TcpListener, TcpStream},
};

use crate::{TIMEOUT, make_serial_requests, prelude::*, server_and_client, wait_or_panic};

#[test]
fn a_thread_blocked_on_the_socket_notices_a_disconnect() {
    let (server, client) = server_and_client();

    for round in 0..50 {
        // A caller waits in the mio poll at first, but switches to blocking reads after many
        // uninterrupted requests. Each round makes more requests, to test both ways of waiting.
        make_serial_requests(&client, round);
        // A paused server does not answer, so the next request stays pending until the cut.
        server.pause();
        thread::scope(|scope| {
            let waiting = scope.spawn(|| wait_or_panic(client.exists("/")));
            server.cut_connections();
            // The client resends a read, so this one succeeds on the next connection, whether or
            // not it was sent before the cut.
            server.resume();
            waiting.join().unwrap().unwrap();
        });
        assert_matches!(wait_or_panic(client.exists("/")), Ok(Some(_)));
    }
}

fn answer_handshake(stream: &mut TcpStream) {
    // Closing with unread bytes would reset the connection, which can discard the response.
    let mut length = [0; 4];
    stream.read_exact(&mut length).unwrap();
    stream.read_exact(&mut vec![0; u32::from_be_bytes(length) as usize]).unwrap();
    let mut response = Vec::new();
    response.extend(37_u32.to_be_bytes()); // frame length
    response.extend(0_u32.to_be_bytes()); // protocol version
    response.extend(60_000_u32.to_be_bytes()); // session timeout in ms
    response.extend(1_u64.to_be_bytes()); // session id
    response.extend(16_u32.to_be_bytes()); // password length
    response.extend([0_u8; 16]); // password
    response.push(0); // read-only flag
    stream.write_all(&response).unwrap();
}

#[test]
fn a_close_right_after_the_handshake_is_noticed_at_once() {
    // Sends only a connect response, so that bytes and the end of the stream arrive together.
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let servers = listener.local_addr().unwrap().to_string();
    let (sender, receiver) = mpsc::channel();
    thread::spawn(move || {
        for stream in listener.incoming() {
            let mut stream = stream.unwrap();
            answer_handshake(&mut stream);
            if sender.send(()).is_err() {
                return;
            }
        }
    });
    let client = zk_blocking::builder(&servers).unwrap().session_timeout(crate::SESSION_TIMEOUT).connect_lazy();
    let mut states = client.states();

    let begin = Instant::now();
    for _ in 0..5 {
        receiver.recv_timeout(TIMEOUT).unwrap();
        while !matches!(wait_or_panic(states.next()), Some(State::Suspended { .. })) {}
    }

    assert!(begin.elapsed() < TIMEOUT);
    drop((receiver, client));
}

#[test]
fn waiting_threads_reconnect_to_a_restarted_server() {
    let (server, client) = server_and_client();

    thread::scope(|scope| {
        let workers: Vec<_> = (0..8).map(|_| scope.spawn(|| make_serial_requests(&client, 200))).collect();
        while workers.iter().any(|worker| !worker.is_finished()) {
            server.restart();
            // Lets the client reconnect before the next restart.
            wait_or_panic(client.exists("/")).unwrap();
        }
    });

    // Sessions survive a restart, so the client must have resumed its own instead of opening more.
    assert_eq!(server.sessions().len(), 1);
    client.close().wait().unwrap();
}
