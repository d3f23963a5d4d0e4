//! The mio event loop of a [`TestServer`](super::TestServer): accepts connections, and moves bytes
//! between their sockets and the in-memory server.

use std::{collections::BTreeSet, io, net::SocketAddr, time::Duration};

use mio::{
    Events, Interest, Registry, Token,
    net::{TcpListener, TcpStream},
};
use zk_proto::Instant;

use super::socket::{Disconnected, Socket};
use crate::server::{ConnectionId, Server};

pub(super) const WAKER: Token = Token(usize::MAX);
const LISTENER: Token = Token(usize::MAX - 1);

/// The size of a read.
const SCRATCH_BYTES: usize = 64 * 1024;

/// The most reads for one connection in one iteration, so that it cannot starve the others.
const MAX_READS_PER_POLL: usize = 8;

/// How long to wait after a failed `accept`, for instance without free descriptors.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(10);

/// The state that the serving thread shares with the methods of `TestServer`, behind one mutex.
pub(super) struct EventLoop {
    pub(super) server: Server,
    /// Whether nothing is read, written or accepted.
    pub(super) is_paused: bool,
    /// Whether new connections are closed at once.
    pub(super) is_refusing: bool,
    /// The delay of replies and events.
    pub(super) delay: Duration,
    /// The maximum size of a request (`jute.maxbuffer`).
    frame_limit: usize,
    started: std::time::Instant,
    registry: Registry,
    /// `None` once the server has stopped.
    listener: Option<TcpListener>,
    address: SocketAddr,
    /// The sockets, by the index of the connection.
    sockets: Vec<Option<Socket>>,
    /// When output held back by `delay` is due, with the index of its connection.
    delayed: BTreeSet<(Instant, usize)>,
    /// The indices of connections that had more to read or write than one iteration allows.
    unfinished: Vec<usize>,
    /// Whether connections may be waiting to be accepted.
    is_listener_ready: bool,
    scratch: Vec<u8>,
    #[cfg(feature = "tls")]
    pub(super) tls: Option<super::tls::TlsAcceptor>,
}

impl EventLoop {
    pub(super) fn new(
        mut server: Server,
        started: std::time::Instant,
        address: SocketAddr,
        registry: Registry,
    ) -> io::Result<Self> {
        let mut listener = TcpListener::bind(address)?;
        let address = listener.local_addr()?;
        registry.register(&mut listener, LISTENER, Interest::READABLE)?;
        server.set_client_port(address.port());
        Ok(Self {
            frame_limit: server.options().jute_max_buffer,
            server,
            is_paused: false,
            is_refusing: false,
            delay: Duration::ZERO,
            started,
            registry,
            listener: Some(listener),
            address,
            sockets: Vec::new(),
            delayed: BTreeSet::new(),
            unfinished: Vec::new(),
            is_listener_ready: true,
            scratch: vec![0; SCRATCH_BYTES],
            #[cfg(feature = "tls")]
            tls: None,
        })
    }

    pub(super) fn address(&self) -> SocketAddr {
        self.address
    }

    pub(super) fn now(&self) -> Instant {
        Instant::ORIGIN + self.started.elapsed()
    }

    /// Ends the server. The serving thread exits in its next iteration.
    pub(super) fn stop(&mut self) {
        self.listener = None;
        self.sockets.clear();
    }

    pub(super) fn is_stopped(&self) -> bool {
        self.listener.is_none()
    }

    /// Returns the timeout for the next poll, or `None` to wait indefinitely.
    pub(super) fn timeout(&self) -> Option<Duration> {
        if self.is_paused {
            return None;
        }
        if !self.unfinished.is_empty() {
            return Some(Duration::ZERO);
        }
        let now = self.now();
        let delayed = self.delayed.first().map(|(due, _)| *due);
        // After a failed `accept`, `is_listener_ready` is still set. Retry after a delay.
        let accept = self.is_listener_ready.then(|| now + ACCEPT_RETRY_DELAY);
        let due = [self.server.poll_timeout(), delayed, accept].into_iter().flatten().min();
        due.map(|due| due.saturating_since(now))
    }

    /// Runs one iteration of the loop.
    pub(super) fn handle_events(&mut self, events: &Events) {
        let mut ready = std::mem::take(&mut self.unfinished);
        for event in events {
            match event.token() {
                WAKER => {}
                LISTENER => self.is_listener_ready = true,
                Token(index) => {
                    if let Some(Some(socket)) = self.sockets.get_mut(index) {
                        socket.is_readable |= event.is_readable() || event.is_error();
                        socket.is_writable |= event.is_writable() || event.is_error();
                        ready.push(index);
                    }
                }
            }
        }
        if self.is_paused {
            // `ready` can be dropped, because `resume` serves every connection.
            return;
        }
        self.accept();
        ready.into_iter().for_each(|index| self.serve_connection(index));
        let now = self.now();
        self.serve_delayed(now);
        // Handles received bytes before timeouts, so that a session does not expire when its client
        // has just sent something.
        if self.server.poll_timeout().is_some_and(|due| due <= now) {
            self.server.handle_timeout(now);
        }
        self.flush();
    }

    fn serve_delayed(&mut self, now: Instant) {
        while let Some(&(due, index)) = self.delayed.first() {
            if due > now {
                break;
            }
            self.delayed.pop_first();
            self.serve_connection(index);
        }
    }

    /// Sends the output of the in-memory server. While paused, only closes connections.
    pub(super) fn flush(&mut self) {
        while let Some(id) = self.server.poll_ready() {
            if !self.is_paused {
                self.serve_connection(id.index());
            }
            self.close_if_wanted(id);
        }
    }

    /// Resumes after a pause. Before it reads anything, expires sessions that were silent for too
    /// long.
    pub(super) fn resume(&mut self) {
        self.is_paused = false;
        self.is_listener_ready = true;
        let now = self.now();
        self.server.handle_timeout(now);
        for index in 0..self.sockets.len() {
            self.serve_connection(index);
        }
    }

    fn accept(&mut self) {
        while self.is_listener_ready {
            let Some(listener) = &self.listener else { return };
            match listener.accept() {
                Ok((stream, peer)) if !self.is_refusing => self.add(stream, peer),
                // Refuses the connection by dropping it.
                Ok(_) => {}
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => self.is_listener_ready = false,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                // Most likely there is no free descriptor. The connection waits in the backlog.
                Err(_) => return,
            }
        }
    }

    fn add(&mut self, mut stream: TcpStream, peer: SocketAddr) {
        _ = stream.set_nodelay(true);
        let id = self.server.connect(peer, self.now());
        let index = id.index();
        if self.registry.register(&mut stream, Token(index), Interest::READABLE | Interest::WRITABLE).is_err() {
            return self.server.handle_disconnected(id);
        }
        if self.sockets.len() <= index {
            self.sockets.resize_with(index + 1, || None);
        }
        #[cfg_attr(not(feature = "tls"), expect(unused_mut, reason = "TLS changes it"))]
        let mut socket = Socket::new(id, stream);
        #[cfg(feature = "tls")]
        if let Some(tls) = self.tls.as_ref().and_then(|acceptor| acceptor.accept().ok()) {
            socket.enable_tls(tls);
        }
        self.sockets[index] = Some(socket);
        self.serve_connection(index);
    }

    /// Reads and writes a connection as long as there is something to do.
    fn serve_connection(&mut self, index: usize) {
        let Some(Some(socket)) = self.sockets.get(index) else { return };
        let id = socket.id;
        for _ in 0..MAX_READS_PER_POLL {
            match self.read_and_write(index, id) {
                Ok(true) => {}
                Ok(false) => return self.close_if_wanted(id),
                Err(Disconnected) => return self.close(index, id),
            }
        }
        self.unfinished.push(index);
        self.close_if_wanted(id);
    }

    /// Reads once, and writes the replies. Returns whether any bytes moved.
    fn read_and_write(&mut self, index: usize, id: ConnectionId) -> Result<bool, Disconnected> {
        let now = self.now();
        let Some(Some(socket)) = self.sockets.get_mut(index) else { return Ok(false) };
        let mut made_progress = false;
        if self.server.wants_input(id) {
            made_progress |= socket.read(&mut self.scratch, self.frame_limit)?;
        }
        #[cfg(feature = "tls")]
        if let Some(subject) = socket.take_subject() {
            // The certificate's subject becomes the connection's `x509` identity.
            self.server.certified(id, &subject);
        }
        if !socket.input.is_empty() && self.server.wants_input(id) {
            let before = socket.input.len();
            self.server.handle_input(id, &mut socket.input, now);
            made_progress |= socket.input.len() != before;
        }
        while socket.has_room() {
            let Some(bytes) = self.server.poll_transmit(id) else { break };
            socket.push(now + self.delay, bytes);
        }
        made_progress |= socket.write(now)?;
        if let Some(due) = socket.next_due().filter(|due| *due > now) {
            self.delayed.insert((due, index));
        }
        Ok(made_progress)
    }

    /// Closes a connection at the request of the server: after its output is flushed
    /// (`wants_close`), or at once (`wants_drop`).
    fn close_if_wanted(&mut self, id: ConnectionId) {
        let Some(Some(socket)) = self.sockets.get(id.index()) else { return };
        let must_close = (socket.is_flushed() && self.server.wants_close(id)) || self.server.wants_drop(id);
        // A newer connection may have reused the index.
        if socket.id == id && must_close {
            self.close(id.index(), id);
        }
    }

    fn close(&mut self, index: usize, id: ConnectionId) {
        if let Some(socket) = self.sockets.get_mut(index).and_then(Option::take) {
            // Drains unread input into `scratch`, which avoids a TCP reset.
            socket.close(&mut self.scratch);
        }
        self.server.handle_disconnected(id);
    }
}
