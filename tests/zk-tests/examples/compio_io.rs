//! Runs the client on compio, a completion-based runtime (io_uring, IOCP): the kernel owns each
//! buffer until its operation completes. `docs/embedding/event-loops.md` explains it.
//!
//! "The program's part" below uses the client. "The loop's part" adapts compio's sockets and
//! timers.
//!
//! ```text
//! cargo run -q -p zk-tests --example compio_io # on an in-memory server
//! ZK_SERVERS=localhost:2181 cargo run -q -p zk-tests --example compio_io # on yours
//! ```

use std::{
    env,
    error::Error,
    future::{self, Future},
    io::{self, IoSlice},
    net::SocketAddr,
    pin::Pin,
    task::{Context, Poll, ready},
    time::Duration,
};

// Unlike the clock of `std`, this one counts a suspend, during which the session can expire.
use boot_time::Instant as SystemInstant;
use bytes::BytesMut;
use compio::{
    buf::BufResult,
    io::{AsyncRead, AsyncWrite},
    net::{TcpStream, ToSocketAddrsAsync},
    time::sleep,
};
use zk_proto::{
    Instant,
    client::{Builder, Driver, Io, OnExpiry, Runtime, drive},
};
use zk_testing::TestServer;

/// How long to try to reach a server: at the start, and after a lost connection. By default, a
/// client that has connected waits through any outage.
const TIMEOUT: Duration = Duration::from_secs(5);

fn main() -> Result<(), Box<dyn Error>> {
    let runtime = compio::runtime::Runtime::new()?;
    match env::var("ZK_SERVERS") {
        Ok(servers) => runtime.block_on(run(&servers)),
        Err(_) => runtime.block_on(run(&TestServer::start()?.connect_string())),
    }
}

// The program's part.

/// Creates, watches, changes and deletes a node.
pub(crate) async fn run(servers: &str) -> Result<(), Box<dyn Error>> {
    let builder = Builder::new(servers)?.connect_timeout(TIMEOUT).give_up_after(TIMEOUT).on_expiry(OnExpiry::End);
    let client = builder.with_runtime(OnCompio).connect().await?;
    let (path, _) = client.create("/compio-", b"hello").ephemeral().sequential().await?;
    let (data, stat, watcher) = client.get_data(&path).watch().await?;
    println!("read      {:?} from {path}", String::from_utf8_lossy(&data));

    client.set_data(&path, b"hello, compio").version(stat.version).await?;
    let event = watcher.changed().await?;
    println!("heard     {:?} {}", event.kind, event.path);

    client.delete(&path).await?;
    client.close().await?;
    println!("closed    and nothing is left behind");
    Ok(())
}

/// Spawns the client's driver on compio, and provides its random seed.
#[derive(Clone, Copy, Debug)]
pub(crate) struct OnCompio;

impl Runtime for OnCompio {
    fn seed(&self) -> [u8; 32] {
        let mut seed = [0; 32];
        getrandom::fill(&mut seed).expect("the system provides randomness");
        seed
    }

    fn start(&self, driver: Driver) {
        let start = SystemInstant::now();
        // With a clock, lock guards expire on time, even while the runtime is blocked.
        let driver = driver.with_clock(move || Instant::ORIGIN + start.elapsed());
        compio::runtime::spawn(drive(driver, CompioIo(start))).detach();
    }
}

// The loop's part.

/// compio's sockets and timers. The field is the origin of the client's clock.
struct CompioIo(SystemInstant);

/// A read or a write that the system has not completed yet. It owns the buffer.
type Completion = Pin<Box<dyn Future<Output = BufResult<usize, Vec<u8>>>>>;

struct Stream {
    socket: TcpStream,
    reading: Option<Completion>,
    writing: Option<Completion>,
}

impl Io for CompioIo {
    type Stream = Stream;
    /// A deadline (`.0`), and the sleep that ends at it (`.1`).
    type Timer = (Instant, Pin<Box<dyn Future<Output = ()>>>);

    fn now(&self) -> Instant {
        Instant::ORIGIN + self.0.elapsed()
    }

    async fn resolve(&self, host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
        Ok((host, port).to_socket_addrs_async().await?.collect())
    }

    async fn connect(&self, address: SocketAddr) -> io::Result<Stream> {
        let socket = TcpStream::connect(address).await?;
        socket.set_nodelay(true)?;
        Ok(Stream { socket, reading: None, writing: None })
    }

    fn poll_read(&self, stream: &mut Stream, cx: &mut Context<'_>, input: &mut BytesMut) -> Poll<io::Result<usize>> {
        let mut socket = stream.socket.clone();
        let read = || Box::pin(async move { socket.read(Vec::with_capacity(16 * 1024)).await }) as _;
        let BufResult(outcome, bytes) = ready!(stream.reading.get_or_insert_with(read).as_mut().poll(cx));
        stream.reading = None;
        input.extend_from_slice(&bytes);
        Poll::Ready(outcome)
    }

    fn poll_write(&self, stream: &mut Stream, cx: &mut Context<'_>, chunks: &[IoSlice<'_>]) -> Poll<io::Result<usize>> {
        let mut socket = stream.socket.clone();
        let write = |bytes| Box::pin(async move { socket.write(bytes).await }) as _;
        // The kernel needs an owned buffer, so copy the first chunk. The driver offers the rest
        // again.
        let writing = stream.writing.get_or_insert_with(|| write(chunks[0].to_vec()));
        let BufResult(outcome, _) = ready!(writing.as_mut().poll(cx));
        stream.writing = None;
        Poll::Ready(outcome)
    }

    fn timer(&self) -> Self::Timer {
        (Instant::ORIGIN, Box::pin(future::pending()))
    }

    fn poll_timer(&self, timer: &mut Self::Timer, cx: &mut Context<'_>, deadline: Instant) -> Poll<()> {
        if timer.0 != deadline {
            *timer = (deadline, Box::pin(sleep(deadline.saturating_since(self.now()))));
        }
        // A finished sleep must not be polled again, so reset the timer.
        timer.1.as_mut().poll(cx).map(|()| *timer = self.timer())
    }
}
