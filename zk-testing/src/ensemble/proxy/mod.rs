//! A TCP proxy in front of a server, with network faults on demand.
//!
//! It has a listening port, which it closes to refuse connections, and a [`Relay`], which forwards
//! the connections that it has accepted.
//!
//! [`pieces`] can split the forwarded bytes into small writes.

pub(super) mod pieces;
pub(super) mod relay;

use std::{
    io::{self, Read},
    net::{SocketAddr, TcpListener, TcpStream},
    panic::AssertUnwindSafe,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    thread::{self, JoinHandle},
};

use self::{
    pieces::Pieces,
    relay::{Forwarder, Relay},
};
use super::launch::ports::{free_port, loopback};

/// How many ports a proxy tries. Another process can take a free port before the proxy binds it.
const PORT_TRIES: usize = 5;

/// A TCP proxy in front of one server. Dropping it closes all of its connections.
#[derive(Debug)]
pub struct Proxy {
    address: SocketAddr,
    relay: Arc<Relay>,
    listening: Mutex<Option<Listener>>,
}

/// A direction through a [`Proxy`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    /// From clients to the server.
    ToServer,
    /// From the server to clients.
    ToClient,
    /// Both directions.
    Both,
}

impl Proxy {
    /// Starts a proxy in front of a server's [`address`](super::Server::address).
    ///
    /// # Errors
    ///
    /// Fails when no port is free.
    pub fn start(target: SocketAddr) -> io::Result<Self> {
        Self::listen_reserved(Relay::new(target, None))
    }

    /// Listens on a port that `free_port` has reserved. Other tests do not take that port, even
    /// while `refuse` keeps it closed.
    fn listen_reserved(relay: Relay) -> io::Result<Self> {
        let relay = Arc::new(relay);
        let mut tries = 1;
        loop {
            match Self::listen(loopback(free_port()?), Arc::clone(&relay)) {
                Err(error) if error.kind() == io::ErrorKind::AddrInUse && tries < PORT_TRIES => tries += 1,
                outcome => return outcome,
            }
        }
    }

    /// Starts a proxy at a given address.
    pub(crate) fn start_at(address: SocketAddr, target: SocketAddr) -> io::Result<Self> {
        Self::listen(address, Arc::new(Relay::new(target, None)))
    }

    /// Starts a proxy with custom forwarding. For each connection, a new thread calls
    /// `forward(client_socket, server_socket)`. The connection is closed when `forward` returns.
    ///
    /// `black_hole` and `set_pieces` have no effect on such a proxy. It listens on an ephemeral
    /// port, which another process may take after `refuse`.
    #[doc(hidden)]
    pub fn start_with(
        target: SocketAddr,
        forward: impl Fn(&TcpStream, &TcpStream) -> io::Result<()> + Send + Sync + 'static,
    ) -> io::Result<Self> {
        Self::listen(loopback(0), Arc::new(Relay::new(target, Some(Forwarder(AssertUnwindSafe(Box::new(forward)))))))
    }

    /// As [`start_with`](Self::start_with), for a proxy that will [`refuse`](Self::refuse): its
    /// port stays reserved until the process ends.
    #[doc(hidden)]
    pub fn start_reserved_with(
        target: SocketAddr,
        forward: impl Fn(&TcpStream, &TcpStream) -> io::Result<()> + Send + Sync + 'static,
    ) -> io::Result<Self> {
        Self::listen_reserved(Relay::new(target, Some(Forwarder(AssertUnwindSafe(Box::new(forward))))))
    }

    fn listen(address: SocketAddr, relay: Arc<Relay>) -> io::Result<Self> {
        let listening = Listener::start(address, &relay)?;
        Ok(Self { address: listening.address, relay, listening: Mutex::new(Some(listening)) })
    }

    /// Returns the address for clients.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Returns [`address`](Self::address) as a connect string.
    pub fn connect_string(&self) -> String {
        self.address.to_string()
    }

    /// Returns the port for clients.
    pub fn port(&self) -> u16 {
        self.address.port()
    }

    /// Returns the number of connections.
    pub fn connections(&self) -> usize {
        self.relay.connections()
    }

    /// Closes all connections. New ones are still accepted.
    pub fn cut(&self) {
        self.relay.cut();
    }

    /// Refuses new connections, as a host does when no process listens on the port. Existing
    /// connections stay open.
    pub fn refuse(&self) {
        *self.listening() = None;
    }

    /// Holds back everything in this direction, on present and future connections. New connections
    /// are still accepted.
    ///
    /// Nothing is lost: the bytes, and the ends of connections, arrive after
    /// [`allow`](Self::allow).
    pub fn black_hole(&self, direction: Direction) {
        self.relay.close_gates(direction);
    }

    /// Ends [`refuse`](Self::refuse) and [`black_hole`](Self::black_hole).
    ///
    /// # Errors
    ///
    /// Fails when another process has taken the port meanwhile.
    pub fn allow(&self) -> io::Result<()> {
        self.relay.open_gates();
        let mut listening = self.listening();
        if listening.is_none() {
            *listening = Some(Listener::start(self.address, &self.relay)?);
        }
        Ok(())
    }

    /// Sets how forwarded bytes are split into writes, for all future connections.
    pub fn set_pieces(&self, pieces: Pieces) {
        self.relay.set_pieces(pieces);
    }

    /// Refuses new connections, and closes the present ones at `end`. The other peer sees silence.
    pub(crate) fn cut_unnoticed(&self, end: relay::End) {
        self.refuse();
        self.black_hole(Direction::Both);
        self.relay.cut_one_end(end);
    }

    fn listening(&self) -> MutexGuard<'_, Option<Listener>> {
        self.listening.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.refuse();
        self.cut();
    }
}

/// Reads a frame, including its length prefix. Meant for the callback of [`Proxy::start_with`].
pub fn read_frame(mut from: impl Read) -> io::Result<Vec<u8>> {
    let mut length = [0; 4];
    from.read_exact(&mut length)?;
    let mut frame = length.to_vec();
    let length = u64::try_from(i32::from_be_bytes(length)).map_err(io::Error::other)?;
    // Does not allocate by `length`: a four-letter word would parse as a length of nearly 2 GB.
    if from.take(length).read_to_end(&mut frame)? as u64 != length {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    Ok(frame)
}

/// The open port. Dropping this closes it, so that it can be opened again.
#[derive(Debug)]
struct Listener {
    address: SocketAddr,
    is_stopped: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl Listener {
    fn start(address: SocketAddr, relay: &Arc<Relay>) -> io::Result<Self> {
        let listener = TcpListener::bind(address)?;
        let address = listener.local_addr()?;
        let is_stopped = Arc::new(AtomicBool::new(false));
        let accept = {
            let is_stopped = Arc::clone(&is_stopped);
            let relay = Arc::clone(relay);
            move || {
                for client in listener.incoming() {
                    if is_stopped.load(Ordering::Relaxed) {
                        return;
                    }
                    // If the server cannot be reached, the client's connection is closed.
                    let _ = client.and_then(|client| relay.connect(client));
                }
            }
        };
        Ok(Self { address, is_stopped, thread: Some(thread::spawn(accept)) })
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        self.is_stopped.store(true, Ordering::Relaxed);
        // The thread blocks in `accept`. Connecting wakes it, so that it sees `is_stopped`.
        if TcpStream::connect(self.address).is_ok()
            && let Some(thread) = self.thread.take()
        {
            // The thread does not panic. If it did, the port would be closed all the same.
            let _ = thread.join();
        }
    }
}
