//! Opens TCP connections for a program's own loop.

use std::{
    fmt,
    io::{self, Read, Write},
    net::{SocketAddr, TcpStream},
    time::Duration,
};

use zk_proto::{
    Instant, LinkId, Machine, Next, Pump, Server,
    internal::{Network, PumpDialer},
};

use crate::threads::{in_thread, resolve};

/// Opens the TCP connections of a [`Pump`] without blocking the loop. Call its
/// [`turn`](Self::turn) instead of the pump's, always with the same pump and machine. For a client
/// in a mio loop, [`MioDriver`](crate::MioDriver) is simpler.
///
/// A *machine* is a sans-IO session or client driver, and the pump moves bytes between it and its
/// streams. The dialer opens those streams as `zk-tokio` and the other runtime adapters do:
///
/// * It resolves the host name for each dial. An unfinished lookup is reused by the next dial. A
///   session that reconnects waits 100 ms for the lookup, and then uses the earlier addresses.
/// * It sorts the addresses, and tries another one every 250 ms. Addresses that did not respond
///   before come last.
/// * It reports progress and failures to the machine, and sets `TCP_NODELAY`.
/// * With the feature `dns-srv`, it finds servers through SRV records.
///
/// A connection (a *link*) to a `tls://` server needs a TLS layer. Either the machine has one, as a
/// client's driver does, or the loop has [its own](Self::own_tls). Without one, the link fails
/// before anything is written.
///
/// Each lookup and each attempt to connect runs in a short-lived thread, which calls the pump's
/// waker. If the pump has no waker, the timeout of `Next::Wait` is at most 10 ms while a connection
/// is being opened.
///
/// Each turn reads until a stream would block. On Windows, mio then reports the stream as writable
/// again. Take a turn for that event only if `Next::Wait` has `write` set, or the loop never sleeps.
///
/// ```
/// use std::{thread, time::Duration};
///
/// use zk_blocking::{Blocking, Dialer, embedding::Runtime};
/// use zk_proto::{
///     Config, ConnectString, Instant, Next, Pump, Session,
///     request::GetChildren,
///     session::{Event, SubmitOptions},
/// };
///
/// fn main() -> Result<(), Box<dyn std::error::Error>> {
///     let server = zk_testing::TestServer::start()?; // an in-memory server
///     let connect: ConnectString = server.connect_string().parse()?;
///     let mut session: Session<u32> = Session::new(Config::from(connect), Blocking.seed());
///     let timeout = Some(Duration::from_secs(10));
///     let options = SubmitOptions { resend: true, timeout, ..SubmitOptions::default() };
///     let tag = 7; // identifies the reply
///     session.submit(&GetChildren::new("/"), tag, options)?;
///
///     let mut pump = Pump::default();
///     let mut dialer = Dialer::new();
///     let began = std::time::Instant::now();
///     loop {
///         while let Some(event) = session.poll_event() {
///             match event {
///                 Event::Reply { tag, result } => {
///                     println!("{tag}: {:?}", result?.decode::<GetChildren>()?); // 7: ["zookeeper"]
///                     session.close();
///                 }
///                 Event::LinkFailed { server, cause } => eprintln!("{server}: {cause}"),
///                 _ => {}
///             }
///         }
///         match dialer.turn(&mut pump, &mut session, Instant::ORIGIN + began.elapsed()) {
///             // An event loop would wait for `pump.streams()`, for at most the `timeout` of `Wait`.
///             Next::Wait { .. } => thread::sleep(Duration::from_millis(5)),
///             Next::End(_) => return Ok(()),
///             _ => {}
///         }
///     }
/// }
/// ```
pub struct Dialer {
    inner: PumpDialer<Threads>,
    has_own_tls: bool,
}

impl Dialer {
    /// Creates a dialer. It has no thread and no file descriptor until it dials.
    pub fn new() -> Self {
        Self { inner: PumpDialer::new(Threads), has_own_tls: false }
    }

    /// Declares that the `prepare` function that you pass to [`turn_with`](Self::turn_with) wraps
    /// streams in TLS. `turn_with` tells the machine so, which then uses `tls://` servers without a
    /// TLS layer. The dialer itself encrypts nothing, and [`turn`](Self::turn) ignores this setting.
    #[must_use]
    pub fn own_tls(mut self) -> Self {
        self.has_own_tls = true;
        self
    }

    /// As [`Pump::turn`], but opens the streams too, so it never returns [`Next::Dial`]. The
    /// timeout of [`Next::Wait`] includes the dialer's deadlines.
    pub fn turn(&mut self, pump: &mut Pump<TcpStream>, machine: &mut impl Machine, now: Instant) -> Next {
        // There is no `prepare` function that could add TLS, so ignore `own_tls` for this call.
        self.inner.has_own_tls = false;
        self.inner.turn(pump, machine, now, |_, _, stream| Ok(stream))
    }

    /// As [`turn`](Self::turn), and passes each new stream through `prepare`, which registers it
    /// with the loop or wraps it. The stream is connected and does not block. An error of `prepare`
    /// fails the link.
    pub fn turn_with<S: Read + Write>(
        &mut self,
        pump: &mut Pump<S>,
        machine: &mut impl Machine,
        now: Instant,
        prepare: impl FnMut(LinkId, &Server, TcpStream) -> io::Result<S>,
    ) -> Next {
        self.inner.has_own_tls = self.has_own_tls;
        self.inner.turn(pump, machine, now, prepare)
    }
}

impl Default for Dialer {
    fn default() -> Self {
        Self::new()
    }
}

impl fmt::Debug for Dialer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Dialer").finish_non_exhaustive()
    }
}

/// The system's resolver and sockets, by blocking calls in threads.
#[derive(Clone)]
struct Threads;

impl Network for Threads {
    type Stream = TcpStream;

    async fn resolve(self, server: Server) -> io::Result<Vec<SocketAddr>> {
        resolve(&server.host, server.port).await
    }

    #[cfg(feature = "dns-srv")]
    async fn resolve_service(self, service: Server) -> io::Result<Vec<Server>> {
        in_thread(move || zk_dns::look_up(&service.host, None)).await
    }

    async fn connect(self, address: SocketAddr, timeout: Duration) -> io::Result<TcpStream> {
        let stream = in_thread(move || TcpStream::connect_timeout(&address, timeout)).await?;
        stream.set_nodelay(true)?;
        stream.set_nonblocking(true)?;
        Ok(stream)
    }
}

#[cfg(all(test, unix))]
mod tests {
    use std::net::{Shutdown, TcpListener};

    use signal_hook::{consts::SIGPIPE, iterator::Signals};
    use zk_proto::{Config, ConnectString, Session};

    use super::*;

    /// A connection whose first read shuts down its write half, so that the next write fails.
    struct Breaking(TcpStream);

    impl Read for Breaking {
        fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
            self.0.shutdown(Shutdown::Write)?;
            self.0.read(buffer)
        }
    }

    impl Write for Breaking {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.write(bytes)
        }

        fn write_vectored(&mut self, chunks: &[io::IoSlice<'_>]) -> io::Result<usize> {
            self.0.write_vectored(chunks)
        }

        fn flush(&mut self) -> io::Result<()> {
            self.0.flush()
        }
    }

    #[test]
    fn a_write_to_a_closed_connection_raises_no_signal() {
        let mut signals = Signals::new([SIGPIPE]).unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let connect: ConnectString = listener.local_addr().unwrap().to_string().parse().unwrap();
        let mut session: Session<()> = Session::new(Config::from(connect), [1; 32]);
        let mut pump = Pump::default();
        let mut dialer = Dialer::new();

        let cause = loop {
            dialer.turn_with(&mut pump, &mut session, Instant::ORIGIN, |_, _, stream| Ok(Breaking(stream)));
            if let Some(zk_proto::session::Event::LinkFailed { cause, .. }) = session.poll_event() {
                break cause.to_string();
            }
        };

        assert!(cause.contains("pipe"), "{cause}");
        assert_eq!(signals.pending().count(), 0);
    }
}
