//! Connections that are lost while threads wait on them.
//!
//! `in_time` blocks on a future, and panics after `TIMEOUT`. `send_requests(client, n)` makes `n`
//! requests, one at a time.

use std::{
    io::{Read, Write},
    net::{TcpListener, TcpStream},
};

use crate::{TIMEOUT, connected, in_time, prelude::*, send_requests};

#[test]
fn a_thread_blocked_on_the_socket_notices_a_disconnect() {
    let (server, client) = connected();

    for round in 0..50 {
        // A caller waits in the mio poll at first, and in a blocking read after many uninterrupted
        // requests. So the number of requests before the disconnect varies.
        send_requests(&client, round);
        server.pause();
        thread::scope(|scope| {
            let waiting = scope.spawn(|| in_time(client.exists("/")));
            server.cut_connections();
            // Whether the request was sent before the cut or not, it is sent on the next
            // connection, without waiting for a heartbeat.
            server.resume();
            waiting.join().unwrap().unwrap();
        });
        assert!(matches!(in_time(client.exists("/")), Ok(Some(_))));
    }
}

fn answer_handshake(stream: &mut TcpStream) {
    // Closing with unread bytes would reset the connection, which can discard the response.
    let mut length = [0; 4];
    stream.read_exact(&mut length).unwrap();
    stream.read_exact(&mut vec![0; u32::from_be_bytes(length) as usize]).unwrap();
    // Length 37, protocol version 0, timeout 60 s, session id 1, a password of 16 zeros.
    let mut response = vec![0, 0, 0, 37, 0, 0, 0, 0, 0, 0, 0xea, 0x60, 0, 0, 0, 0, 0, 0, 0, 1, 0, 0, 0, 16];
    response.resize(4 + 37, 0);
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
        while !matches!(in_time(states.next()), Some(State::Suspended { .. })) {}
    }

    assert!(begin.elapsed() < TIMEOUT);
    drop((receiver, client));
}

#[test]
fn waiting_threads_reconnect_to_a_restarted_server() {
    let (server, client) = connected();

    thread::scope(|scope| {
        let workers: Vec<_> = (0..8).map(|_| scope.spawn(|| send_requests(&client, 200))).collect();
        while workers.iter().any(|worker| !worker.is_finished()) {
            server.restart();
            // Waits until a request succeeds again.
            in_time(client.exists("/").resend()).unwrap();
        }
    });

    assert_eq!(server.sessions().len(), 1);
    client.close().wait();
}
