//! The in-memory server behind a stream with short writes and optional TLS, in virtual time.
//!
//! The server answers once per pass, in `Network::advance`. `Network` also supplies the loop's
//! clock and waker, a second session (the *helper*) that causes watch events, and calls from
//! another thread.
//!
//! A loop can use a `Network` directly as its stream. A loop that opens real sockets connects to
//! its listener instead, and the test copies bytes between that socket and the `Network`.

use std::{
    cell::RefCell,
    collections::VecDeque,
    io::{self, ErrorKind, Read, Write},
    net::{TcpListener, TcpStream},
    rc::Rc,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
    task::{Wake, Waker},
    thread,
    time::Duration,
};

use bytes::BufMut;
use rustls::ServerConnection;
use zk_proto::{
    Instant, Machine, Session,
    request::{Create2, Request, SetData, Version},
    session::SubmitOptions,
};
use zk_testing::{
    Identity,
    network::{Connection, Link},
};

use super::Conditions;
use crate::{
    tls::pair::{ServerProtocol, tls_server},
    virtual_server::{VirtualServer, session},
};

pub(super) const WATCHED_PATH: &str = "/watched";
pub(super) const WRITTEN_PATH: &str = "/written";

/// A handle of the network. It is also the client's stream, because a run has only one connection.
#[derive(Clone)]
pub(super) struct Network {
    state: Rc<RefCell<State>>,
    woken: Arc<WakeFlag>,
    /// Accepts the connections of the loops that open real sockets.
    listener: Rc<TcpListener>,
}

struct State {
    /// Limits the bytes that the client may send in one write, and in one pass.
    conditions: Conditions,
    server: VirtualServer,
    /// The client's connection, as plain text.
    connection: Connection,
    tls: Option<ServerConnection>,
    dials: usize,
    /// What the client has written in this pass.
    to_server: Vec<u8>,
    to_client: VecDeque<u8>,
    /// Whether a write has returned `WouldBlock` since the last `take_wakeup`.
    was_blocked: bool,
    /// A client call that `run_concurrent_call` will make from another thread.
    concurrent_call: Option<Box<dyn FnOnce() + Send>>,
    /// The session that changes the watched node, and its connection.
    helper: Session<u32>,
    helper_link: Link,
}

#[derive(Default)]
struct WakeFlag(AtomicBool);

impl Wake for WakeFlag {
    fn wake(self: Arc<Self>) {
        self.0.store(true, SeqCst);
    }
}

impl Network {
    pub(super) fn new(conditions: Conditions, identity: Option<&Identity>) -> Self {
        let tls = identity.map(|identity| {
            let ServerProtocol::Tls(config) = tls_server(identity, None) else { unreachable!() };
            ServerConnection::new(config).unwrap()
        });
        let mut state = State {
            conditions,
            server: VirtualServer::new(),
            connection: Connection::default(),
            tls,
            dials: 0,
            to_server: Vec::new(),
            to_client: VecDeque::new(),
            was_blocked: false,
            concurrent_call: None,
            helper: session("zk1"),
            helper_link: Link::default(),
        };
        state.submit(&Create2::new(WATCHED_PATH, b""));
        state.submit(&Create2::new(WRITTEN_PATH, b""));
        Self {
            state: Rc::new(RefCell::new(state)),
            woken: Arc::default(),
            listener: Rc::new(TcpListener::bind("127.0.0.1:0").unwrap()),
        }
    }

    pub(super) fn connect_string(&self) -> String {
        self.listener.local_addr().unwrap().to_string()
    }

    /// Returns the server's end of a real connection, if the client has opened one.
    pub(super) fn accept(&self) -> Option<TcpStream> {
        self.listener.set_nonblocking(true).unwrap();
        let (socket, _) = self.listener.accept().ok()?;
        socket.set_nonblocking(true).unwrap();
        socket.set_nodelay(true).unwrap();
        self.state.borrow_mut().dials += 1;
        Some(socket)
    }

    /// Counts a connection attempt, and returns the client's stream.
    pub(super) fn dial(&self) -> Self {
        self.state.borrow_mut().dials += 1;
        self.clone()
    }

    pub(super) fn dials(&self) -> usize {
        self.state.borrow().dials
    }

    pub(super) fn has_client_session(&self) -> bool {
        // One session is always the helper's.
        self.state.borrow().server.state().sessions().len() > 1
    }

    pub(super) fn now(&self) -> Instant {
        self.state.borrow().server.now()
    }

    pub(super) fn clock(&self) -> impl Fn() -> Instant + Send + Sync + use<> {
        self.state.borrow().server.clock()
    }

    pub(super) fn waker(&self) -> Waker {
        self.woken.clone().into()
    }

    /// Lets the server answer what the client has written. Then lets time pass.
    pub(super) fn advance(&self, time: Duration) {
        let mut state = self.state.borrow_mut();
        state.answer_client();
        state.server.advance(time);
        state.run_helper();
    }

    pub(super) fn change_watched_node(&self) {
        self.state.borrow_mut().submit(&SetData { path: WATCHED_PATH, data: b"".into(), version: Version::Any });
    }

    /// Returns whether a sleeping loop would wake up: its waker was called, the stream is ready, or
    /// `deadline` has passed. Clears `woken` and `was_blocked`.
    pub(super) fn take_wakeup(&self, deadline: Option<Instant>) -> bool {
        let mut state = self.state.borrow_mut();
        // Each pass makes room for more bytes, so a stream that was blocked is now writable again.
        let is_writable = std::mem::take(&mut state.was_blocked);
        let is_woken = self.woken.0.swap(false, SeqCst);
        is_woken || is_writable || !state.to_client.is_empty() || deadline.is_some_and(|due| due <= state.server.now())
    }

    /// Schedules `call` to run on another thread while the loop is inside its next
    /// `Network::write`. If the loop writes nothing, the test runs `call` at the end of the pass.
    pub(super) fn schedule_concurrent_call(&self, call: impl FnOnce() + Send + 'static) {
        self.state.borrow_mut().concurrent_call = Some(Box::new(call));
    }

    pub(super) fn run_concurrent_call(&self) {
        if let Some(call) = self.state.borrow_mut().concurrent_call.take() {
            thread::spawn(call).join().unwrap();
        }
    }
}

impl State {
    /// Sends a request in the helper's session.
    fn submit(&mut self, request: &impl Request) {
        self.helper.submit(request, 0, SubmitOptions::default()).unwrap();
        self.run_helper();
    }

    /// Runs the helper's timers, and exchanges its bytes with the server. Discards its events.
    fn run_helper(&mut self) {
        let now = self.server.now();
        self.helper.handle_timeout(now);
        while self.helper_link.exchange(&mut self.helper, &mut self.server.state(), now) {
            while self.helper.poll_event().is_some() {}
        }
        assert!(self.helper_link.id.is_some(), "the helper has lost its link");
    }

    /// Passes the client's bytes to the server and queues the replies, through TLS if that is on.
    fn answer_client(&mut self) {
        self.receive_from_client();
        self.server.state().serve(&mut self.connection, self.server.now());
        self.queue_server_output();
    }

    fn receive_from_client(&mut self) {
        let mut received = &self.to_server[..];
        match &mut self.tls {
            None => self.connection.to_server.put(received),
            Some(tls) => {
                while !received.is_empty() && tls.read_tls(&mut received).unwrap() > 0 {
                    let mut plain = vec![0; tls.process_new_packets().unwrap().plaintext_bytes_to_read()];
                    tls.reader().read_exact(&mut plain).unwrap();
                    self.connection.to_server.put(&plain[..]);
                }
            }
        }
        self.to_server.clear();
    }

    fn queue_server_output(&mut self) {
        let plain = self.connection.to_client.split();
        let Some(tls) = &mut self.tls else { return self.to_client.extend(plain) };
        tls.writer().write_all(&plain).unwrap();
        while tls.wants_write() {
            tls.write_tls(&mut self.to_client).unwrap();
        }
    }
}

impl Read for Network {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let to_client = &mut self.state.borrow_mut().to_client;
        if to_client.is_empty() { Err(ErrorKind::WouldBlock.into()) } else { to_client.read(buffer) }
    }
}

impl Write for Network {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.run_concurrent_call();
        let mut state = self.state.borrow_mut();
        let left_in_pass = state.conditions.max_bytes_per_pass - state.to_server.len();
        let room = state.conditions.max_bytes_per_write.min(left_in_pass);
        if room == 0 {
            state.was_blocked = true;
            return Err(ErrorKind::WouldBlock.into());
        }
        state.to_server.write(&bytes[..bytes.len().min(room)])
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
