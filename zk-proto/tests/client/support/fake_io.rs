//! A fake [`Io`] for the library's event loop: DNS, sockets and a virtual clock.
//!
//! All addresses lead to one in-memory server, unless a test sets another [`Listener`].
//! Nothing here registers a waker: the test polls the client again after each change.

use std::{
    cell::{RefCell, RefMut},
    collections::HashMap,
    future::poll_fn,
    io::{self, IoSlice},
    net::SocketAddr,
    rc::Rc,
    task::{Context, Poll},
    time::Duration,
};

use bytes::BytesMut;
use zk_proto::{
    Delivery, Instant, Server,
    client::{ClockedDriver, Driver, Io},
};
use zk_testing::{
    network::{self, Clock, Connection},
    server::Options,
};

/// The session timeout that servers grant.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(9);

/// How an address treats connections.
#[derive(Clone, Copy)]
pub(crate) enum Listener {
    Answering,
    /// Accepts connections, but never answers.
    Silent,
    ReadOnly,
    /// Closes the connection in the handshake.
    WithoutQuorum,
    /// Has lost its transactions, and closes the connection in the handshake.
    Behind,
    /// Closes the connection at the first input, like a load balancer without servers.
    Closing,
    /// Answers any input with this text, and closes the connection.
    Responding(&'static str),
    /// Makes connects and reads fail with this error.
    Failing(&'static str),
    Refusing,
    /// Drops all packets.
    Unreachable,
}

impl Listener {
    /// Returns the text with which this listener answers `input` before it closes the connection.
    /// Returns `None` if the in-memory server should handle `input` instead.
    fn text_before_closing(self, input: &[u8]) -> Option<&'static str> {
        // `srvr` and `isro` are the four-letter words with which the client probes.
        match (self, input) {
            (Self::Closing, _) => Some(""),
            (Self::Responding(text), _) => Some(text),
            (Self::Behind, b"srvr") => Some("Zxid: 0x0\nMode: standalone\n"),
            (Self::WithoutQuorum, b"srvr") => Some("This ZooKeeper instance is not currently serving requests\n"),
            (Self::Behind | Self::WithoutQuorum, _) => Some(""),
            (Self::ReadOnly, b"isro") => Some("ro"),
            (_, b"isro") => Some("rw"),
            _ => None,
        }
    }
}

#[derive(Default)]
pub(crate) struct Socket {
    pub(crate) address: Option<SocketAddr>,
    /// Holds the unread bytes of both directions.
    pub(crate) connection: Connection,
    pub(crate) is_closed_by_server: bool,
    pub(crate) is_closed_by_client: bool,
    pub(crate) fails_writes: bool,
    pub(crate) reads: usize,
    pub(crate) writes: usize,
    pub(crate) max_bytes_per_read: Option<usize>,
}

#[derive(Default)]
pub(crate) struct State {
    /// The DNS addresses of each host name.
    pub(crate) names: HashMap<String, Vec<SocketAddr>>,
    /// The servers that SRV records list, by name.
    pub(crate) services: HashMap<String, Vec<Server>>,
    listeners: HashMap<SocketAddr, Listener>,
    pub(crate) dialled: Vec<SocketAddr>,
    /// Chooses where each connection really goes, whichever address was dialled.
    pub(crate) balancer: Option<Box<dyn FnMut() -> SocketAddr>>,
    pub(crate) sockets: Vec<Rc<RefCell<Socket>>>,
    /// Whether each lookup begins with the next address, as round-robin name servers do.
    pub(crate) rotates_addresses: bool,
    /// The deadlines that the client's timer was set to.
    pub(crate) deadlines: Vec<Instant>,
    lookup_time: Duration,
    pub(crate) lookups: usize,
}

/// A handle to the network. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Network {
    state: Rc<RefCell<State>>,
    server: Rc<RefCell<network::Network>>,
    clock: Clock,
}

/// The client's end of a connection.
pub(crate) struct Stream(pub(crate) Rc<RefCell<Socket>>);

impl Drop for Stream {
    fn drop(&mut self) {
        self.0.borrow_mut().is_closed_by_client = true;
    }
}

pub(crate) fn address(text: &str) -> SocketAddr {
    text.parse().unwrap()
}

impl Network {
    /// Creates a network on which names resolve to these addresses, which all answer.
    pub(crate) fn new(names: &[(&str, &[&str])]) -> Self {
        Self::with_max_timeout(names, TIMEOUT)
    }

    /// As `new`, with servers that grant up to this session timeout.
    pub(crate) fn with_max_timeout(names: &[(&str, &[&str])], max_timeout: Duration) -> Self {
        let names = names.iter().map(|(name, list)| ((*name).to_owned(), list.iter().map(|a| address(a)).collect()));
        let state = State { names: names.collect(), ..State::default() };
        let mut options = Options::default();
        options.max_session_timeout = Some(max_timeout);
        // The origin of the clock is arbitrary.
        let clock = Clock::new(Instant::from_nanos(1));
        let server = network::Network::new(zk_testing::Server::new(options, 1));
        Self { state: Rc::new(state.into()), server: Rc::new(server.into()), clock }
    }

    pub(crate) fn lend_clock(&self, driver: Driver) -> ClockedDriver {
        self.clock.lend_to(driver)
    }

    pub(crate) fn state(&self) -> RefMut<'_, State> {
        self.state.borrow_mut()
    }

    pub(crate) fn set_listener(&self, addresses: &[&str], listener: Listener) {
        self.state().listeners.extend(addresses.iter().map(|text| (address(text), listener)));
    }

    pub(crate) fn advance(&self, duration: Duration) {
        self.clock.advance(duration);
    }

    pub(crate) fn slow_down_lookups(&self, time: Duration) {
        self.state().lookup_time = time;
    }

    pub(crate) fn dialled(&self) -> Vec<String> {
        self.state().dialled.iter().map(ToString::to_string).collect()
    }

    pub(crate) fn socket(&self, index: usize) -> Rc<RefCell<Socket>> {
        self.state().sockets[index].clone()
    }

    /// Lets each listener answer its input. Returns whether the in-memory server got any input.
    pub(crate) fn serve(&self) -> bool {
        let now = self.now();
        let state = self.state();
        let mut server_got_input = false;
        for socket in &state.sockets {
            let Socket { address, connection, is_closed_by_server, .. } = &mut *socket.borrow_mut();
            let listener = state.listeners.get(&address.unwrap()).copied().unwrap_or(Listener::Answering);
            if connection.to_server.is_empty() || matches!(listener, Listener::Silent | Listener::Unreachable) {
                continue;
            }
            if let Some(text) = listener.text_before_closing(&connection.to_server) {
                connection.to_server.clear();
                connection.to_client.extend_from_slice(text.as_bytes());
                *is_closed_by_server = true;
                continue;
            }
            server_got_input = true;
            let is_handshake = !connection.is_accepted();
            let stays_open = self.server.borrow_mut().serve(connection, now);
            if !stays_open {
                *is_closed_by_server = true;
            }
            if is_handshake && matches!(listener, Listener::ReadOnly) {
                // Set the `readOnly` flag, which is the last byte of the connect response.
                *connection.to_client.last_mut().unwrap() = 1;
            }
        }
        server_got_input
    }
}

impl Io for Network {
    type Stream = Stream;
    type Timer = ();

    fn now(&self) -> Instant {
        self.clock.get()
    }

    /// Returns made-up TCP statistics, or `None` if the test has set no listener for the address.
    /// An unreachable peer has three unacknowledged pings, and any other peer has none.
    fn delivery(&self, stream: &Stream) -> Option<Delivery> {
        let socket = stream.0.borrow();
        assert!(!socket.is_closed_by_client);
        let retransmissions = match self.state().listeners.get(&socket.address?)? {
            Listener::Unreachable => 3,
            _ => 0,
        };
        let ping_bytes = 12;
        Some(Delivery { unacknowledged: retransmissions * ping_bytes, retransmissions, last_acknowledged: TIMEOUT / 3 })
    }

    async fn resolve(&self, host: &str, _: u16) -> io::Result<Vec<SocketAddr>> {
        self.state().lookups += 1;
        let resolved_at = self.now() + self.state().lookup_time;
        poll_fn(|_| if self.now() >= resolved_at { Poll::Ready(()) } else { Poll::Pending }).await;
        let state = &mut *self.state();
        let addresses = state.names.get_mut(host).ok_or_else(|| io::Error::other("no such host"))?;
        if state.rotates_addresses {
            addresses.rotate_left(1);
        }
        Ok(addresses.clone())
    }

    async fn resolve_service(&self, name: &str) -> io::Result<Vec<Server>> {
        self.state().services.get(name).cloned().ok_or_else(|| io::Error::other("no such service"))
    }

    fn connect(&self, address: SocketAddr) -> impl Future<Output = io::Result<Stream>> {
        self.state().dialled.push(address);
        let address = self.state().balancer.as_mut().map_or(address, |choose| choose());
        poll_fn(move |_| {
            let mut state = self.state();
            match state.listeners.get(&address).copied().unwrap_or(Listener::Answering) {
                Listener::Refusing => Poll::Ready(Err(io::Error::other("connection refused"))),
                Listener::Failing(error) => Poll::Ready(Err(io::Error::other(error))),
                Listener::Unreachable => Poll::Pending,
                _ => {
                    let socket = Rc::new(RefCell::new(Socket { address: Some(address), ..Socket::default() }));
                    state.sockets.push(socket.clone());
                    Poll::Ready(Ok(Stream(socket)))
                }
            }
        })
    }

    fn poll_read(&self, stream: &mut Stream, _: &mut Context<'_>, input: &mut BytesMut) -> Poll<io::Result<usize>> {
        let room = input.capacity() - input.len();
        assert!(room > 0, "there is no room to read into");
        let mut socket = stream.0.borrow_mut();
        if let Some(Listener::Failing(error)) = self.state().listeners.get(&socket.address.unwrap()) {
            return Poll::Ready(Err(io::Error::other(*error)));
        }
        let count = socket.connection.to_client.len().min(room).min(socket.max_bytes_per_read.unwrap_or(usize::MAX));
        if count == 0 && !socket.is_closed_by_server {
            return Poll::Pending;
        }
        socket.reads += 1;
        input.extend_from_slice(&socket.connection.to_client.split_to(count));
        Poll::Ready(Ok(count))
    }

    fn poll_write(&self, stream: &mut Stream, _: &mut Context<'_>, chunks: &[IoSlice<'_>]) -> Poll<io::Result<usize>> {
        let mut socket = stream.0.borrow_mut();
        if socket.fails_writes {
            return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
        }
        socket.writes += 1;
        chunks.iter().for_each(|chunk| socket.connection.to_server.extend_from_slice(chunk));
        Poll::Ready(Ok(chunks.iter().map(|chunk| chunk.len()).sum()))
    }

    fn timer(&self) {}

    fn poll_timer(&self, (): &mut (), _: &mut Context<'_>, deadline: Instant) -> Poll<()> {
        if self.state().deadlines.last() != Some(&deadline) {
            self.state().deadlines.push(deadline);
        }
        if self.now() >= deadline { Poll::Ready(()) } else { Poll::Pending }
    }
}
