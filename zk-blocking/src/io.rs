//! The driver's [`Io`] on mio: sockets, the system's resolver, and a timer that the loop waits for.
//!
//! A *turn* is one call of [`MioDriver::turn`](crate::MioDriver::turn), which polls the driver.
//! The loop turns the driver after every mio event, so the `poll_*` methods register no wakers.
//!
//! A *read-ahead* is a short blocking read that the loop makes instead of a mio poll. The socket
//! keeps its result until the driver's next `poll_read`.

use std::{
    future::poll_fn,
    io::{self, ErrorKind, IoSlice},
    net::SocketAddr,
    ops::Range,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    task::{Context, Poll},
    time::{Duration, SystemTime},
};

use bytes::BytesMut;
use mio::{Interest, Registry, Token, event::Event, net::TcpStream};
#[cfg(target_os = "linux")]
use rustix::net::{AddressFamily, SocketFlags, SocketType, netlink, socket_with};
#[cfg(target_os = "linux")]
use zk_proto::{Delivery, client::ask_inet_diag};
use zk_proto::{Instant, client::Io};

use crate::{
    connector::Connect,
    socket::{READ_BYTES, ReadAhead, Socket},
    threads::{in_thread, resolve},
};

/// If more time than this has passed since the last turn, sockets are read without an event: the
/// process may have been stopped, and the driver must see what the server has sent meanwhile before
/// it concludes that the server is silent.
const LONG_PAUSE: Duration = Duration::from_millis(10);

/// Whether the socket is empty after a read that did not fill the buffer. On other systems, the
/// poll only reports new bytes after a read that returned none.
const SHORT_READ_DRAINS_SOCKET: bool = cfg!(unix);

/// What a driver shares with the loop that polls for it: events go in, and a deadline comes out.
///
/// After any event, the loop turns the driver, which checks all its sockets. There is usually one,
/// so all have the same token, and an event counts for all.
#[derive(Debug)]
pub(crate) struct Reactor {
    registry: Registry,
    tokens: Range<usize>,
    pub(crate) origin: std::time::Instant,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// Counts the reasons to read the sockets again: mio events, long pauses, and read-aheads that
    /// did not drain the socket. A drained connection is not read until this number changes.
    events: u64,
    /// The value of `events` when mio last reported a closed or failed stream. mio reports that
    /// only once, perhaps in the same event as the last bytes.
    last_close_event: u64,
    /// The time at which the driver's turn began.
    now: Instant,
    /// When the driver has to be turned next.
    deadline: Option<Instant>,
    /// The sockets of all connections, also of those that are still being opened.
    sockets: Vec<Arc<Socket>>,
    /// Whether the last write found no room, so that the driver waits for an event.
    is_write_blocked: bool,
}

impl Reactor {
    pub(crate) fn new(registry: Registry, tokens: Range<usize>) -> Self {
        Self { registry, tokens, origin: std::time::Instant::now(), state: Mutex::default() }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn now(&self) -> Instant {
        Instant::ORIGIN + self.origin.elapsed()
    }

    /// Begins a turn of the driver at this time.
    fn begin_turn(&self, now: Instant) {
        let mut state = self.state();
        if state.now + LONG_PAUSE <= now {
            state.events += 1;
        }
        state.now = now;
    }

    /// Handles an event. Returns whether it belongs to this reactor.
    pub(crate) fn handle(&self, event: &Event) -> bool {
        let is_own = self.tokens.contains(&event.token().0);
        if is_own {
            let mut state = self.state();
            state.events += 1;
            if event.is_read_closed() || event.is_error() {
                state.last_close_event = state.events;
            }
        }
        is_own
    }

    /// Blocks briefly in a socket read, which saves the system call of a poll. Returns whether it
    /// got bytes, an error or the end of the stream for the driver's next turn.
    ///
    /// Does nothing unless there is exactly one socket and no write is blocked.
    pub(crate) fn read_ahead(&self) -> bool {
        let mut state = self.state();
        let read = match &state.sockets[..] {
            [socket] if !state.is_write_blocked => socket.read_ahead(),
            _ => ReadAhead::Nothing,
        };
        if read == ReadAhead::Part {
            // The socket has more bytes or has ended, so the driver must read it again.
            state.events += 1;
        }
        read != ReadAhead::Nothing
    }

    /// Returns the time until the driver has to be turned.
    pub(crate) fn timeout(&self) -> Option<Duration> {
        let deadline = self.state().deadline?;
        Some(deadline.saturating_since(self.now()))
    }

    /// Clears the deadline, because the driver sets a new one when it is polled.
    pub(crate) fn clear_deadline(&self) {
        self.state().deadline = None;
    }
}

/// A connection. Dropping it closes it.
#[derive(Debug)]
pub(crate) struct Connection {
    reactor: Arc<Reactor>,
    socket: Arc<Socket>,
    /// [`State::events`] when the socket was last found empty.
    drained_at: u64,
    /// Whether the last read filled a large buffer. If that completed a frame, the session has made
    /// room for another one of this size.
    has_filled_buffer: bool,
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.reactor.state().sockets.retain(|socket| !Arc::ptr_eq(socket, &self.socket));
        if let Some(socket) = Arc::get_mut(&mut self.socket) {
            // If this fails, the poll may report events of a socket that is closed.
            _ = self.reactor.registry.deregister(&mut socket.stream);
        }
    }
}

/// The [`Io`] of a reactor. With `BY_NAME`, it passes unresolved host names to the user's `connect`
/// function, instead of resolving them and connecting itself.
pub(crate) struct MioIo<const BY_NAME: bool = false> {
    reactor: Arc<Reactor>,
    connect: Option<Arc<Connect>>,
    /// The DNS server to ask for SRV records, instead of the system's.
    #[cfg(feature = "dns-srv")]
    pub(crate) name_server: Option<SocketAddr>,
}

impl<const BY_NAME: bool> MioIo<BY_NAME> {
    pub(crate) fn new(reactor: Arc<Reactor>, connect: Option<Arc<Connect>>) -> Self {
        Self {
            reactor,
            connect,
            #[cfg(feature = "dns-srv")]
            name_server: None,
        }
    }

    /// Opens connections by name, with this function.
    pub(crate) fn by_name(self, connect: Arc<Connect>) -> MioIo<true> {
        MioIo::new(self.reactor, Some(connect))
    }

    /// Registers a connection, and waits until it is open, as the docs of [`TcpStream::connect`]
    /// prescribe.
    async fn open(&self, mut stream: TcpStream) -> io::Result<Connection> {
        let Reactor { registry, tokens, .. } = &*self.reactor;
        let token = tokens.clone().next().ok_or_else(|| io::Error::other("there is no token for the socket"))?;
        let drained_at = self.reactor.state().events;
        registry.register(&mut stream, Token(token), Interest::READABLE | Interest::WRITABLE)?;
        let socket = Arc::new(Socket::new(stream));
        self.reactor.state().sockets.push(socket.clone());
        let connection = Connection { reactor: self.reactor.clone(), socket, drained_at, has_filled_buffer: false };
        poll_fn(|_| {
            // The socket is checked only after the first event since its registration.
            if self.reactor.state().events == drained_at {
                return Poll::Pending;
            }
            if let Some(error) = connection.socket.stream.take_error()? {
                return Poll::Ready(Err(error));
            }
            match connection.socket.stream.peer_addr() {
                Err(error) if error.kind() == ErrorKind::NotConnected => Poll::Pending,
                result => Poll::Ready(result),
            }
        })
        .await?;
        connection.socket.configure()?;
        Ok(connection)
    }
}

impl<const BY_NAME: bool> Io for MioIo<BY_NAME> {
    type Stream = Connection;
    type Timer = ();

    /// Callers run in their own threads.
    const SHARES_EXECUTOR: bool = false;
    /// The deprecated name of `SHARES_EXECUTOR`.
    const HAS_NEIGHBOURS: bool = Self::SHARES_EXECUTOR;
    const CONNECTS_BY_NAME: bool = BY_NAME;

    fn now(&self) -> Instant {
        let now = self.reactor.now();
        // The driver reads the clock when its turn begins, so the reactor records that time here.
        self.reactor.begin_turn(now);
        now
    }

    fn wall_clock(&self) -> Option<Duration> {
        SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).ok()
    }

    /// Asks the kernel, over netlink, how many sent bytes the peer has not acknowledged.
    #[cfg(target_os = "linux")]
    fn delivery(&self, connection: &Connection) -> Option<Delivery> {
        let stream = &connection.socket.stream;
        let local = stream.local_addr().ok()?;
        let peer = stream.peer_addr().ok()?;
        let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
        let netlink = socket_with(AddressFamily::NETLINK, SocketType::DGRAM, flags, Some(netlink::SOCK_DIAG)).ok()?;
        ask_inet_diag(std::fs::File::from(netlink), local, peer).ok()
    }

    async fn resolve(&self, host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
        resolve(host, port).await
    }

    #[cfg(feature = "dns-srv")]
    async fn resolve_service(&self, name: &str) -> io::Result<Vec<zk_proto::Server>> {
        let name = name.to_owned();
        let name_server = self.name_server;
        in_thread(move || zk_dns::look_up(&name, name_server)).await
    }

    async fn connect(&self, address: SocketAddr) -> io::Result<Connection> {
        self.open(TcpStream::connect(address)?).await
    }

    async fn connect_by_name(&self, host: &str, port: u16) -> io::Result<Connection> {
        let connect = self.connect.clone().ok_or(ErrorKind::Unsupported)?;
        let host = host.to_owned();
        let stream = in_thread(move || connect(&host, port)).await?;
        stream.set_nonblocking(true)?;
        self.open(TcpStream::from_std(stream)).await
    }

    fn poll_read(
        &self,
        connection: &mut Connection,
        _: &mut Context<'_>,
        input: &mut BytesMut,
    ) -> Poll<io::Result<usize>> {
        if let Some(read) = connection.socket.take_ahead(input) {
            return Poll::Ready(read);
        }
        let State { events, last_close_event, .. } = *self.reactor.state();
        // Nothing has happened since the socket was last found empty.
        if connection.drained_at == events {
            return Poll::Pending;
        }

        // A large frame is read into all spare capacity, which `Socket::read` can do on Unix
        // without zeroing.
        let is_inside_large_frame = input.len() >= READ_BYTES;
        let follows_large_frame = input.is_empty() && connection.has_filled_buffer;
        let is_large = cfg!(unix) && (is_inside_large_frame || follows_large_frame);
        let spare = input.capacity() - input.len();
        let room = if is_large { spare } else { spare.min(READ_BYTES) };
        let polled = pending_if_would_block(connection.socket.read(input, room));
        if polled.is_ready() {
            connection.has_filled_buffer = input.len() > READ_BYTES && input.len() == input.capacity();
        }

        let is_drained = match polled {
            Poll::Ready(Ok(count)) => {
                // No event follows a close event, so reading must continue to the stream's end.
                let may_be_closed = last_close_event > connection.drained_at;
                SHORT_READ_DRAINS_SOCKET && count < room && !may_be_closed
            }
            Poll::Ready(Err(_)) => false,
            Poll::Pending => true,
        };
        if is_drained {
            connection.drained_at = events;
        }
        polled
    }

    fn poll_write(
        &self,
        connection: &mut Connection,
        _: &mut Context<'_>,
        chunks: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let polled = pending_if_would_block(connection.socket.write(chunks));
        self.reactor.state().is_write_blocked = polled.is_pending();
        polled
    }

    fn timer(&self) {}

    fn poll_timer(&self, (): &mut (), _: &mut Context<'_>, deadline: Instant) -> Poll<()> {
        let mut state = self.reactor.state();
        if deadline <= state.now {
            return Poll::Ready(());
        }
        state.deadline = Some(state.deadline.map_or(deadline, |other| other.min(deadline)));
        Poll::Pending
    }
}

fn pending_if_would_block(result: io::Result<usize>) -> Poll<io::Result<usize>> {
    match result {
        Err(error) if error.kind() == ErrorKind::WouldBlock => Poll::Pending,
        result => Poll::Ready(result),
    }
}

#[cfg(test)]
mod tests {
    use std::{
        io::Write,
        net::{self, Shutdown, TcpListener},
        pin::pin,
        task::Waker,
    };

    use mio::Events;

    use super::*;

    /// Sockets with a poll that the test calls, and a listener to connect to.
    struct Harness {
        io: MioIo,
        poll: mio::Poll,
        listener: TcpListener,
    }

    impl Harness {
        fn new() -> Self {
            let poll = mio::Poll::new().unwrap();
            let reactor = Reactor::new(poll.registry().try_clone().unwrap(), 1..2);
            let io = MioIo::new(Arc::new(reactor), None);
            Self { io, poll, listener: TcpListener::bind("127.0.0.1:0").unwrap() }
        }

        /// Opens a connection without anything to read. Returns both ends.
        fn connect(&mut self) -> (Connection, net::TcpStream) {
            let io = MioIo::<false>::new(self.io.reactor.clone(), None);
            let mut connecting = pin!(io.connect(self.listener.local_addr().unwrap()));
            let mut connection = loop {
                match connecting.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
                    Poll::Ready(connection) => break connection.unwrap(),
                    Poll::Pending => self.poll(),
                }
            };
            assert_eq!(self.read_at(&mut connection, 0), None);
            (connection, self.listener.accept().unwrap().0)
        }

        /// Waits for events, and passes them to the reactor.
        fn poll(&mut self) {
            let mut events = Events::with_capacity(8);
            self.poll.poll(&mut events, Some(Duration::from_secs(10))).unwrap();
            assert!(!events.is_empty(), "there are events");
            events.iter().for_each(|event| assert!(self.io.reactor.handle(event)));
        }

        /// Reads in a turn that begins at `time_ms`. Returns `None` if the read is pending, and no
        /// bytes at the end of the stream.
        fn read_at(&self, connection: &mut Connection, time_ms: u64) -> Option<Vec<u8>> {
            self.io.reactor.begin_turn(Instant::ORIGIN + Duration::from_millis(time_ms));
            let mut input = BytesMut::with_capacity(1024);
            match self.io.poll_read(connection, &mut Context::from_waker(Waker::noop()), &mut input) {
                Poll::Ready(result) => {
                    assert_eq!(result.unwrap(), input.len());
                    Some(input.to_vec())
                }
                Poll::Pending => None,
            }
        }
    }

    #[test]
    fn an_empty_socket_is_read_again_after_an_event_or_some_time() {
        let mut harness = Harness::new();
        let (mut connection, mut peer) = harness.connect();
        assert_eq!(harness.read_at(&mut connection, 100), None);
        peer.write_all(b"bytes").unwrap();
        while connection.socket.stream.peek(&mut [0]).is_err() {}

        assert_eq!(harness.read_at(&mut connection, 105), None, "there was no event yet");
        assert_eq!(harness.read_at(&mut connection, 5000), Some(b"bytes".to_vec()), "as after a process was stopped");
    }

    #[test]
    fn the_end_of_a_stream_is_not_missed_when_it_comes_with_the_last_bytes() {
        let mut harness = Harness::new();
        let (mut connection, mut peer) = harness.connect();
        peer.write_all(b"bytes").unwrap();
        peer.shutdown(Shutdown::Both).unwrap();

        let mut read = Vec::new();
        loop {
            harness.poll();
            while let Some(bytes) = harness.read_at(&mut connection, 1) {
                if bytes.is_empty() {
                    assert_eq!(read, b"bytes");
                    return;
                }
                read.extend(bytes);
            }
        }
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn bytes_that_were_read_ahead_come_first_and_the_rest_needs_no_event() {
        let mut harness = Harness::new();
        let (mut connection, mut peer) = harness.connect();
        let sent: Vec<u8> = (0..10_000).map(|index| (index % 251) as u8).collect();
        peer.write_all(&sent).unwrap();
        while connection.socket.stream.peek(&mut [0; 10_000]).ok() != Some(sent.len()) {}

        assert!(harness.io.reactor.read_ahead());
        assert!(!harness.io.reactor.read_ahead(), "the driver has not taken the first bytes yet");

        let read: Vec<u8> = std::iter::from_fn(|| harness.read_at(&mut connection, 1)).flatten().collect();
        assert_eq!(read, sent);
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn a_read_ahead_passes_on_the_end_of_the_stream_and_its_error() {
        for is_reset in [false, true] {
            let mut harness = Harness::new();
            let (mut connection, peer) = harness.connect();
            // With a linger time of zero, closing the socket sends a reset.
            rustix::net::sockopt::set_socket_linger(&peer, is_reset.then_some(Duration::ZERO)).unwrap();
            drop(peer);

            while !harness.io.reactor.read_ahead() {}

            let mut input = BytesMut::with_capacity(1024);
            let read = harness.io.poll_read(&mut connection, &mut Context::from_waker(Waker::noop()), &mut input);
            let expected = if is_reset { Err(ErrorKind::ConnectionReset) } else { Ok(0) };
            assert_eq!(read.map_err(|error| error.kind()), Poll::Ready(expected));
        }
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn read_ahead_needs_bytes_a_single_socket_and_no_blocked_write() {
        let mut harness = Harness::new();
        let (mut connection, mut peer) = harness.connect();
        assert!(!harness.io.reactor.read_ahead(), "the peer is silent");

        let other = harness.connect();
        peer.write_all(b"bytes").unwrap();
        while connection.socket.stream.peek(&mut [0]).is_err() {}
        assert!(!harness.io.reactor.read_ahead(), "there are two sockets");
        drop(other);
        assert!(harness.io.reactor.read_ahead());
        assert_eq!(harness.read_at(&mut connection, 1), Some(b"bytes".to_vec()));

        let mut cx = Context::from_waker(Waker::noop());
        let chunk = vec![0; 1 << 20];
        while harness.io.poll_write(&mut connection, &mut cx, &[IoSlice::new(&chunk)]).is_ready() {}
        peer.write_all(b"more").unwrap();
        while connection.socket.stream.peek(&mut [0]).is_err() {}
        assert!(!harness.io.reactor.read_ahead(), "the driver waits for room to write");
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn a_read_ahead_does_not_take_the_error_of_an_attempt_to_connect() {
        let mut harness = Harness::new();
        // Bound but not listening: the port refuses connections, and no other test can take it.
        let refusing = rustix::net::socket(AddressFamily::INET, SocketType::STREAM, None).unwrap();
        rustix::net::bind(&refusing, &SocketAddr::from(([127, 0, 0, 1], 0))).unwrap();
        let address = rustix::net::getsockname(&refusing).unwrap().try_into().unwrap();
        let io = MioIo::<false>::new(harness.io.reactor.clone(), None);
        let mut connecting = pin!(io.connect(address));
        let mut cx = Context::from_waker(Waker::noop());
        assert!(connecting.as_mut().poll(&mut cx).is_pending());
        harness.poll();

        assert!(!harness.io.reactor.read_ahead());

        let connected = connecting.poll(&mut cx).map_ok(drop).map_err(|error| error.kind());
        assert_eq!(connected, Poll::Ready(Err(ErrorKind::ConnectionRefused)));
    }

    #[cfg(unix)]
    #[test]
    fn a_write_to_a_closed_connection_raises_no_signal() {
        let mut signals = signal_hook::iterator::Signals::new([signal_hook::consts::SIGPIPE]).unwrap();
        let mut harness = Harness::new();
        let (mut connection, _peer) = harness.connect();
        connection.socket.stream.shutdown(Shutdown::Write).unwrap();

        for count in [1, 2] {
            let chunks = vec![IoSlice::new(b"request"); count];
            let written = harness.io.poll_write(&mut connection, &mut Context::from_waker(Waker::noop()), &chunks);

            assert_eq!(written.map_err(|error| error.kind()), Poll::Ready(Err(ErrorKind::BrokenPipe)));
            assert_eq!(signals.pending().count(), 0, "{count} chunks");
        }
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn delivery_reports_when_the_peer_has_acknowledged_all_bytes() {
        let mut harness = Harness::new();
        let (mut connection, _peer) = harness.connect();
        let mut cx = Context::from_waker(Waker::noop());
        assert!(harness.io.poll_write(&mut connection, &mut cx, &[IoSlice::new(b"heartbeat")]).is_ready());

        // TCP may delay the acknowledgement. The test passes when this loop ends.
        while harness.io.delivery(&connection).unwrap().unacknowledged > 0 {}
    }
}
