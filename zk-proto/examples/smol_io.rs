//! Runs the client on smol. The adapter consists of [`OnSmol`] and [`SmolIo`].
//! `docs/embedding/event-loops.md` explains it.
//!
//! ```text
//! # with an in-memory server:
//! cargo run -q -p zk-proto --example smol_io
//! # with your own server:
//! ZK_SERVERS=localhost:2181 cargo run -q -p zk-proto --example smol_io
//! ```

use std::{
    env,
    error::Error,
    future::Future,
    io::{self, IoSlice},
    net::{SocketAddr, TcpStream},
    pin::Pin,
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::BytesMut;
use smol::{
    Async, Timer,
    io::{AsyncRead, AsyncWrite},
};
use zk_proto::{
    Instant,
    client::{Builder, Driver, Io, OnExpiry, Runtime, drive},
    session::WatchedEventKind,
};
use zk_testing::TestServer;

/// How long to try to reach a server: at the start, and after a lost connection. By default, a
/// client that has connected waits through any outage.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Starts the driver, and provides the random seed.
#[derive(Clone, Copy, Debug)]
pub(crate) struct OnSmol;

impl Runtime for OnSmol {
    fn seed(&self) -> [u8; 32] {
        let mut seed = [0; 32];
        getrandom::fill(&mut seed).expect("the system provides randomness");
        seed
    }

    fn start(&self, driver: Driver) {
        // Unlike the clock of `std`, this one counts a suspend, during which the session can expire.
        let origin = boot_time::Instant::now();
        let driver = driver.with_clock(move || Instant::ORIGIN + origin.elapsed());
        smol::spawn(drive(driver, SmolIo { origin })).detach();
    }
}

fn main() -> Result<(), Box<dyn Error>> {
    if let Ok(servers) = env::var("ZK_SERVERS") {
        return smol::block_on(run(&servers));
    }
    let server = TestServer::start()?;
    smol::block_on(run(&server.connect_string()))
}

/// Creates, watches, changes and deletes a node. The node is ephemeral, so the client ends if its
/// session expires, instead of starting a new one.
pub(crate) async fn run(servers: &str) -> Result<(), Box<dyn Error>> {
    let builder = Builder::new(servers)?.connect_timeout(TIMEOUT).give_up_after(TIMEOUT).on_expiry(OnExpiry::End);
    let client = builder.with_runtime(OnSmol).connect().await?;
    let (path, _) = client.create("/smol-io-", b"hello").ephemeral().sequential().await?;
    let (data, stat, watcher) = client.get_data(&path).watch().await?;
    println!("read      {:?} from {path}", String::from_utf8_lossy(&data));
    assert_eq!(data, "hello");

    let writing = smol::spawn({
        let client = client.clone();
        let path = path.clone();
        async move { client.set_data(&path, b"hello, smol").version(stat.version).await }
    });
    let event = watcher.changed().await?;
    println!("heard     {:?} {}", event.kind, event.path);
    assert_eq!(event.kind, WatchedEventKind::NodeDataChanged);
    assert_eq!(&*event.path, &*path);
    assert_eq!(writing.await?.version, 1);

    client.delete(&path).version(1).await?;
    client.close().await?;
    println!("closed    and nothing is left behind");
    Ok(())
}

// The loop's part.
// This is the code to copy: it gives the driver's I/O loop what it needs from a runtime. The driver
// always passes `poll_read` a buffer with spare capacity.

/// Provides smol's sockets and timers to a driver.
struct SmolIo {
    origin: boot_time::Instant,
}

/// A socket with a zeroed buffer, because smol only reads into initialised memory.
struct Stream {
    socket: Async<TcpStream>,
    buffer: Box<[u8; 16 * 1024]>,
}

impl Io for SmolIo {
    type Stream = Stream;
    /// The timer, and the deadline that it is set to.
    type Timer = (Timer, Option<Instant>);

    fn now(&self) -> Instant {
        Instant::ORIGIN + self.origin.elapsed()
    }

    async fn resolve(&self, host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
        smol::net::resolve((host, port)).await
    }

    async fn connect(&self, address: SocketAddr) -> io::Result<Stream> {
        let socket = Async::<TcpStream>::connect(address).await?;
        socket.get_ref().set_nodelay(true)?;
        Ok(Stream { socket, buffer: Box::new([0; 16 * 1024]) })
    }

    fn poll_read(&self, stream: &mut Stream, cx: &mut Context<'_>, input: &mut BytesMut) -> Poll<io::Result<usize>> {
        let room = (input.capacity() - input.len()).min(stream.buffer.len());
        let count = ready!(Pin::new(&mut stream.socket).poll_read(cx, &mut stream.buffer[..room]))?;
        input.extend_from_slice(&stream.buffer[..count]);
        Poll::Ready(Ok(count))
    }

    fn poll_write(&self, stream: &mut Stream, cx: &mut Context<'_>, chunks: &[IoSlice<'_>]) -> Poll<io::Result<usize>> {
        Pin::new(&mut stream.socket).poll_write_vectored(cx, chunks)
    }

    fn timer(&self) -> Self::Timer {
        (Timer::never(), None)
    }

    fn poll_timer(&self, (timer, armed): &mut Self::Timer, cx: &mut Context<'_>, deadline: Instant) -> Poll<()> {
        if *armed != Some(deadline) {
            timer.set_after(deadline.saturating_since(self.now()));
            *armed = Some(deadline);
        }
        ready!(Pin::new(timer).poll(cx));
        *armed = None;
        Poll::Ready(())
    }
}
