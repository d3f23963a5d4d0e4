//! A connection without a session: for four-letter words, and to measure each step of a connection.

use std::{
    io::{self, ErrorKind, Read, Write},
    net::{SocketAddr, TcpStream, ToSocketAddrs},
    time::{Duration, Instant},
};

use zk_proto::{
    Server,
    admin::{LIMIT_BYTES, Word},
    tls::{
        Tls,
        rustls::{self, ClientConnection, StreamOwned, pki_types::CertificateDer},
    },
};

/// How long each step of a connection took.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ConnectTimings {
    pub(crate) lookup: Duration,
    /// The number of addresses to which the host name resolved.
    pub(crate) addresses: usize,
    pub(crate) connect: Duration,
    /// `None` in plain text.
    pub(crate) tls: Option<Duration>,
}

/// An open connection to a server.
pub(crate) struct ServerConnection {
    stream: Stream,
    deadline: Instant,
    pub(crate) timings: ConnectTimings,
}

enum Stream {
    Plain(TcpStream),
    Tls(Box<StreamOwned<ClientConnection, TcpStream>>),
}

impl ServerConnection {
    /// Connects to a server, with TLS if `tls` is given. `timeout` includes all later use of the
    /// connection.
    pub(crate) fn open(server: &Server, tls: Option<&Tls>, timeout: Duration) -> io::Result<Self> {
        let start = Instant::now();
        let deadline = start + timeout;
        let addresses: Vec<SocketAddr> = (&*server.host, server.port).to_socket_addrs()?.collect();
        let lookup = start.elapsed();
        let (socket, connect) = connect_to_any(&addresses, deadline)?;
        socket.set_nodelay(true)?;
        let timings = ConnectTimings { lookup, addresses: addresses.len(), connect, tls: None };
        let mut connection = Self { stream: Stream::Plain(socket), deadline, timings };
        if let Some(tls) = tls {
            connection = connection.start_tls(server, tls)?;
        }
        Ok(connection)
    }

    fn start_tls(self, server: &Server, tls: &Tls) -> io::Result<Self> {
        let Stream::Plain(socket) = self.stream else { return Ok(self) };
        let start = Instant::now();
        let connection = tls.connection(server).map_err(io::Error::other)?;
        let mut stream = StreamOwned::new(connection, socket);
        while stream.conn.is_handshaking() {
            set_timeouts(&stream.sock, self.deadline)?;
            stream.conn.complete_io(&mut stream.sock).map_err(normalize_timeout)?;
        }
        let timings = ConnectTimings { tls: Some(start.elapsed()), ..self.timings };
        Ok(Self { stream: Stream::Tls(Box::new(stream)), timings, ..self })
    }

    /// Returns the server's certificate chain, its own certificate first. Empty without TLS.
    pub(crate) fn certificates(&self) -> &[CertificateDer<'static>] {
        match &self.stream {
            Stream::Plain(_) => &[],
            Stream::Tls(stream) => stream.conn.peer_certificates().unwrap_or_default(),
        }
    }

    /// Sends a four-letter word, and reads until the server closes the connection.
    pub(crate) fn query(mut self, word: Word) -> io::Result<Vec<u8>> {
        self.send(word)?;
        self.receive()
    }

    pub(crate) fn send(&mut self, word: Word) -> io::Result<()> {
        set_timeouts(self.socket(), self.deadline)?;
        let stream = self.stream();
        stream.write_all(word.request())?;
        stream.flush()
    }

    /// Returns the first byte that the server has sent, without consuming it. Returns `None` if the
    /// connection ends without one, or if none arrives within `limit`.
    pub(crate) fn peek(&self, limit: Duration) -> Option<u8> {
        set_timeouts(self.socket(), self.deadline.min(Instant::now() + limit)).ok()?;
        let mut first = [0];
        matches!(self.socket().peek(&mut first), Ok(1)).then_some(first[0])
    }

    /// Reads until the server closes the connection.
    pub(crate) fn receive(mut self) -> io::Result<Vec<u8>> {
        let mut received = Vec::new();
        let mut chunk = [0; 16 * 1024];
        loop {
            set_timeouts(self.socket(), self.deadline)?;
            match self.stream().read(&mut chunk) {
                Ok(0) => return Ok(received),
                Ok(count) => received.extend_from_slice(&chunk[..count]),
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                // Both errors just end the answer. A server resets the connection if it closes with
                // unread data, as after an unknown word. It may also omit TLS's `close_notify`.
                Err(error) if matches!(error.kind(), ErrorKind::ConnectionReset | ErrorKind::UnexpectedEof) => {
                    return Ok(received);
                }
                Err(error) => return Err(normalize_timeout(error)),
            }
            if received.len() > LIMIT_BYTES {
                return Err(io::Error::other("the answer is too long"));
            }
        }
    }

    fn socket(&self) -> &TcpStream {
        match &self.stream {
            Stream::Plain(socket) => socket,
            Stream::Tls(stream) => &stream.sock,
        }
    }

    fn stream(&mut self) -> &mut dyn ReadWrite {
        match &mut self.stream {
            Stream::Plain(socket) => socket,
            Stream::Tls(stream) => stream,
        }
    }
}

/// Returns whether an error of [`ServerConnection::open`] shows that the server speaks TLS. A plain
/// port closes the connection instead, or sends something that is no TLS record.
pub(crate) fn is_tls_failure(error: &io::Error) -> bool {
    let cause = error.get_ref().and_then(|cause| cause.downcast_ref::<rustls::Error>());
    cause.is_some_and(|cause| !matches!(cause, rustls::Error::InvalidMessage(_)))
}

trait ReadWrite: Read + Write {}

impl<S: Read + Write> ReadWrite for S {}

/// Connects to the first address that answers, and returns how long that took.
fn connect_to_any(addresses: &[SocketAddr], deadline: Instant) -> io::Result<(TcpStream, Duration)> {
    let mut last_error = io::Error::new(ErrorKind::NotFound, "the name has no address");
    for address in addresses {
        let start = Instant::now();
        match TcpStream::connect_timeout(address, time_left(deadline)?) {
            Ok(stream) => return Ok((stream, start.elapsed())),
            Err(error) => last_error = error,
        }
    }
    Err(last_error)
}

/// Limits the next read and write of a socket to the time until the deadline.
fn set_timeouts(socket: &TcpStream, deadline: Instant) -> io::Result<()> {
    let timeout = Some(time_left(deadline)?);
    socket.set_read_timeout(timeout)?;
    socket.set_write_timeout(timeout)
}

fn time_left(deadline: Instant) -> io::Result<Duration> {
    let duration = deadline.saturating_duration_since(Instant::now());
    if duration.is_zero() { Err(timed_out()) } else { Ok(duration) }
}

/// Converts the error `WouldBlock`, which a socket returns after its timeout, to `TimedOut`.
fn normalize_timeout(error: io::Error) -> io::Error {
    if error.kind() == ErrorKind::WouldBlock { timed_out() } else { error }
}

fn timed_out() -> io::Error {
    io::Error::new(ErrorKind::TimedOut, "no answer in time")
}
