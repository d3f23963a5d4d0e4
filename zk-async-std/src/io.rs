//! async-std's socket, resolver and timer.

#[cfg(target_os = "linux")]
use std::fs::File;
use std::{
    cell::Cell,
    fmt,
    future::Future,
    io::{self, IoSlice},
    net::{SocketAddr, ToSocketAddrs},
    pin::Pin,
    task::{Context, Poll},
    time::{Duration, SystemTime},
};

use async_std::{
    io::{Read, Write},
    net::TcpStream,
    task,
};
use bytes::BytesMut;
#[cfg(target_os = "linux")]
use rustix::net::{AddressFamily, SocketFlags, SocketType, netlink, socket_with};
#[cfg(target_os = "linux")]
use zk_proto::{Delivery, client::ask_inet_diag};
use zk_proto::{
    Instant,
    client::{ClockedDriver, Driver, Io},
    internal::SleepTime,
};

/// The maximum number of bytes in a read.
const MAX_READ_BYTES: usize = 64 * 1024;

thread_local! {
    /// A buffer for reads, because async-std only reads into initialised memory. Zeroing this
    /// buffer once is cheaper than zeroing the end of the input buffer for every read. Each thread
    /// has one, instead of each socket, so that idle sessions need no memory for it.
    static SCRATCH: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
}

/// Runs a blocking lookup in a new thread, and fails if none can be started.
///
/// This avoids async-std's `spawn_blocking`, which reports no error if it cannot start a thread.
/// The lookup would stay queued until the program starts another blocking task.
async fn in_thread<T: Send + 'static>(look_up: impl FnOnce() -> io::Result<T> + Send + 'static) -> io::Result<T> {
    let (sender, receiver) = async_std::channel::bounded(1);
    std::thread::Builder::new().name("zk-lookup".into()).spawn(move || _ = sender.try_send(look_up()))?;
    receiver.recv().await.map_err(io::Error::other)?
}

/// Connects a driver to async-std's sockets, timers and clock. The clock starts at zero, and
/// keeps running while the machine is suspended.
#[derive(Clone, Copy, Debug)]
pub struct AsyncStdIo {
    origin: std::time::Instant,
    sleep_time: SleepTime,
    #[cfg(feature = "dns-srv")]
    name_server: Option<SocketAddr>,
}

impl AsyncStdIo {
    /// Creates an `Io` with a clock that starts now.
    pub fn new() -> Self {
        Self {
            origin: std::time::Instant::now(),
            sleep_time: SleepTime::start(),
            #[cfg(feature = "dns-srv")]
            name_server: None,
        }
    }

    /// Creates an `Io`, and tells the driver about its clock.
    pub(crate) fn for_driver(mut driver: Driver) -> (ClockedDriver, Self) {
        let io = Self::new();
        // The origin lets the client convert its instants to those of `std`. The clock lets lock
        // guards expire on time, even while the driver does not run.
        driver.set_origin(io.origin);
        driver.set_sleep_time(io.sleep_time);
        (driver.with_clock(move || io.now()), io)
    }

    /// Asks this DNS server for SRV records, instead of the system's.
    #[cfg(feature = "dns-srv")]
    pub fn name_server(mut self, address: SocketAddr) -> Self {
        self.name_server = Some(address);
        self
    }
}

impl Default for AsyncStdIo {
    fn default() -> Self {
        Self::new()
    }
}

impl Io for AsyncStdIo {
    type Stream = TcpStream;
    type Timer = AsyncStdTimer;

    fn now(&self) -> Instant {
        Instant::ORIGIN + (self.origin.elapsed() + self.sleep_time.measure())
    }

    fn wall_clock(&self) -> Option<Duration> {
        SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).ok()
    }

    /// Asks the kernel, over netlink, how many sent bytes the peer has not acknowledged.
    #[cfg(target_os = "linux")]
    fn delivery(&self, stream: &TcpStream) -> Option<Delivery> {
        let local = stream.local_addr().ok()?;
        let peer = stream.peer_addr().ok()?;
        let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
        let netlink = socket_with(AddressFamily::NETLINK, SocketType::DGRAM, flags, Some(netlink::SOCK_DIAG)).ok()?;
        ask_inet_diag(File::from(netlink), local, peer).ok()
    }

    async fn resolve(&self, host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
        if let Ok(address) = host.parse() {
            return Ok(vec![SocketAddr::new(address, port)]);
        }
        let host = host.to_owned();
        in_thread(move || Ok((host, port).to_socket_addrs()?.collect())).await
    }

    #[cfg(feature = "dns-srv")]
    async fn resolve_service(&self, name: &str) -> io::Result<Vec<zk_proto::Server>> {
        let name = name.to_owned();
        let name_server = self.name_server;
        in_thread(move || zk_dns::look_up(&name, name_server)).await
    }

    async fn connect(&self, address: SocketAddr) -> io::Result<TcpStream> {
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        Ok(stream)
    }

    fn poll_read(&self, stream: &mut TcpStream, cx: &mut Context<'_>, input: &mut BytesMut) -> Poll<io::Result<usize>> {
        // A large frame is read straight into `input`, without the copy through `SCRATCH`.
        #[cfg(unix)]
        if let Some(received) = crate::in_place::recv_large(stream, input) {
            return Poll::Ready(received);
        }
        read_into(stream, cx, input)
    }

    fn poll_write(
        &self,
        stream: &mut TcpStream,
        cx: &mut Context<'_>,
        chunks: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        poll_write(stream, cx, chunks)
    }

    fn timer(&self) -> AsyncStdTimer {
        AsyncStdTimer { armed: None }
    }

    fn poll_timer(&self, timer: &mut AsyncStdTimer, cx: &mut Context<'_>, deadline: Instant) -> Poll<()> {
        let sleep = match &mut timer.armed {
            Some(armed) if armed.deadline == deadline => &mut armed.sleep,
            armed => {
                let sleep = Box::pin(task::sleep(deadline.saturating_since(self.now())));
                &mut armed.insert(Armed { deadline, sleep }).sleep
            }
        };
        let polled = sleep.as_mut().poll(cx);
        if polled.is_ready() {
            timer.armed = None;
        }
        polled
    }
}

/// Writes without raising `SIGPIPE`, which ends a program that does not ignore it. async-std's
/// vectored write raises it.
#[cfg(all(unix, not(target_vendor = "apple")))]
fn poll_write(stream: &mut TcpStream, cx: &mut Context<'_>, chunks: &[IoSlice<'_>]) -> Poll<io::Result<usize>> {
    use rustix::net::{SendFlags, sendmsg};
    if chunks.len() > 1 {
        match sendmsg(&*stream, chunks, &mut Default::default(), SendFlags::NOSIGNAL) {
            // Only async-std's own write can register the waker.
            Err(rustix::io::Errno::WOULDBLOCK) => {}
            sent => return Poll::Ready(Ok(sent?)),
        }
    }
    Pin::new(stream).poll_write(cx, zk_proto::internal::first_chunk(chunks))
}

/// Writes. Windows has no signals, and on Apple's systems, sockets have `SO_NOSIGPIPE`.
#[cfg(not(all(unix, not(target_vendor = "apple"))))]
fn poll_write(stream: &mut TcpStream, cx: &mut Context<'_>, chunks: &[IoSlice<'_>]) -> Poll<io::Result<usize>> {
    Pin::new(stream).poll_write_vectored(cx, chunks)
}

/// Returns the end of a read pause. The timers of other systems than Linux can be much coarser.
pub(crate) fn next_tick(_: &impl Io, now: Instant) -> Option<Instant> {
    cfg!(target_os = "linux").then(|| now + Duration::from_millis(1))
}

/// Appends the available bytes to `input`, up to its spare capacity.
pub(crate) fn read_into(
    stream: &mut (impl Read + Unpin),
    cx: &mut Context<'_>,
    input: &mut BytesMut,
) -> Poll<io::Result<usize>> {
    let room = (input.capacity() - input.len()).min(MAX_READ_BYTES);
    let mut scratch = SCRATCH.take();
    if scratch.len() < room {
        scratch.resize(room, 0);
    }
    let polled = Pin::new(stream).poll_read(cx, &mut scratch[..room]);
    if let Poll::Ready(Ok(count)) = polled {
        input.extend_from_slice(&scratch[..count]);
    }
    SCRATCH.set(scratch);
    polled
}

/// The timer of an [`AsyncStdIo`].
pub struct AsyncStdTimer {
    armed: Option<Armed>,
}

/// A timer for a single deadline. async-std's timers cannot be reset.
struct Armed {
    deadline: Instant,
    sleep: Pin<Box<dyn Future<Output = ()> + Send>>,
}

impl fmt::Debug for AsyncStdTimer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("AsyncStdTimer").field(&self.armed.as_ref().map(|armed| armed.deadline)).finish()
    }
}

#[cfg(test)]
mod tests {
    use std::{future::poll_fn, io::Write as _, net::TcpListener, time::Duration};

    use bytes::BufMut;

    use super::*;

    /// Returns both ends of a connection. The second one is the driver's.
    async fn connection(io: &AsyncStdIo) -> (std::net::TcpStream, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let stream = io.connect(listener.local_addr().unwrap()).await.unwrap();
        (listener.accept().unwrap().0, stream)
    }

    async fn read(io: &AsyncStdIo, stream: &mut TcpStream, input: &mut BytesMut) -> io::Result<usize> {
        poll_fn(|cx| io.poll_read(stream, cx, input)).await
    }

    async fn wait(io: &AsyncStdIo, timer: &mut AsyncStdTimer, deadline: Instant) {
        poll_fn(|cx| io.poll_timer(timer, cx, deadline)).await;
    }

    #[test]
    fn a_read_fills_the_buffer_and_leaves_the_rest_in_the_socket() {
        task::block_on(async {
            let io = AsyncStdIo::new();
            let (mut peer, mut stream) = connection(&io).await;
            peer.write_all(b"abcdefghij").unwrap();
            drop(peer);
            let mut input = BytesMut::with_capacity(7);
            input.put_slice(b"...");
            let capacity = input.capacity();
            let pointer = input.as_ptr();

            assert_eq!(read(&io, &mut stream, &mut input).await.unwrap(), capacity - "...".len());
            assert_eq!(&input[..7], &b"...abcd"[..]);
            assert_eq!(input.capacity(), capacity);
            assert_eq!(input.as_ptr(), pointer);

            input.reserve(100);
            assert_eq!(read(&io, &mut stream, &mut input).await.unwrap(), "...abcdefghij".len() - capacity);
            assert_eq!(input, "...abcdefghij");
            assert_eq!(read(&io, &mut stream, &mut input).await.unwrap(), 0, "the end of the stream");
        });
    }

    /// Sends 640 KiB, appends them to `input`, and returns what was sent. After the first 64 KiB,
    /// the frame counts as large, and reads bypass `SCRATCH`.
    async fn receive_large(input: &mut BytesMut) -> Vec<u8> {
        let io = AsyncStdIo::new();
        let (mut peer, mut stream) = connection(&io).await;
        // A varying pattern reveals misplaced bytes.
        let frame: Vec<u8> = (0..10 * 64 * 1024).map(|index| index as u8 ^ (index >> 8) as u8).collect();
        let sent = frame.clone();
        let writing = std::thread::spawn(move || peer.write_all(&sent).unwrap());
        while input.len() < frame.len() {
            assert!(read(&io, &mut stream, input).await.unwrap() > 0);
        }
        writing.join().unwrap();
        assert_eq!(read(&io, &mut stream, input).await.unwrap(), 0, "the end of the stream");
        frame
    }

    #[test]
    fn a_large_frame_is_read_into_the_input_buffer() {
        // The extra byte leaves room for the read that finds the end of the stream.
        let mut input = BytesMut::with_capacity(10 * 64 * 1024 + 1);
        let pointer = input.as_ptr();
        let capacity = input.capacity();

        let frame = task::block_on(receive_large(&mut input));

        assert!(input == frame);
        assert_eq!(input.as_ptr(), pointer);
        assert_eq!(input.capacity(), capacity);
    }

    #[test]
    fn a_large_frame_does_not_overwrite_an_earlier_one_that_is_in_use() {
        let mut input = BytesMut::with_capacity(20 * 64 * 1024);
        input.put_slice(&[7; 1000]);
        let held = input.split().freeze();

        let frame = task::block_on(receive_large(&mut input));

        assert!(input == frame);
        assert!(held == [7; 1000][..]);
    }

    #[test]
    fn the_socket_does_not_delay_requests() {
        let (_peer, stream) = task::block_on(connection(&AsyncStdIo::new()));

        assert!(stream.nodelay().unwrap());
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn delivery_reports_when_the_peer_has_acknowledged_all_bytes() {
        task::block_on(async {
            let io = AsyncStdIo::new();
            let (_peer, mut stream) = connection(&io).await;
            poll_fn(|cx| io.poll_write(&mut stream, cx, &[IoSlice::new(b"heartbeat")])).await.unwrap();

            // TCP may delay the acknowledgement. The test passes when this loop ends.
            while io.delivery(&stream).unwrap().unacknowledged > 0 {}
        });
    }

    #[test]
    fn all_chunks_are_sent_in_one_write() {
        task::block_on(async {
            let io = AsyncStdIo::new();
            let (_peer, mut stream) = connection(&io).await;
            let chunks = [IoSlice::new(b"ab"), IoSlice::new(b""), IoSlice::new(b"cde")];

            assert_eq!(poll_fn(|cx| io.poll_write(&mut stream, cx, &chunks)).await.unwrap(), 5);
        });
    }

    #[test]
    fn a_vectored_write_to_a_full_socket_wakes_its_writer() {
        task::block_on(async {
            let io = AsyncStdIo::new();
            let (mut peer, mut stream) = connection(&io).await;
            let chunk = vec![0; 1 << 20];
            let chunks = [IoSlice::new(&chunk); 2];
            while poll_fn(|cx| Poll::Ready(io.poll_write(&mut stream, cx, &chunks))).await.is_ready() {}

            std::thread::spawn(move || io::copy(&mut peer, &mut io::sink()));

            assert!(poll_fn(|cx| io.poll_write(&mut stream, cx, &chunks)).await.unwrap() > 0);
        });
    }

    #[cfg(unix)]
    #[test]
    fn a_write_to_a_closed_connection_raises_no_signal() {
        use zk_proto::internal::StreamIo;
        let mut signals = signal_hook::iterator::Signals::new([signal_hook::consts::SIGPIPE]).unwrap();
        task::block_on(async {
            let io = AsyncStdIo::new();
            let (_peer, mut stream) = connection(&io).await;
            stream.shutdown(std::net::Shutdown::Write).unwrap();

            for count in [1, 2] {
                let chunks = vec![IoSlice::new(b"request"); count];
                let results = [
                    poll_fn(|cx| io.poll_write(&mut stream, cx, &chunks)).await,
                    // As a `Connector` writes.
                    poll_fn(|cx| AsyncStdIo::poll_write_stream(&mut stream, cx, &chunks)).await,
                ];

                assert_eq!(results.map(|result| result.unwrap_err().kind()), [io::ErrorKind::BrokenPipe; 2]);
                assert_eq!(signals.pending().count(), 0, "{count} chunks");
            }
        });
    }

    #[test]
    fn names_and_addresses_resolve() {
        task::block_on(async {
            let io = AsyncStdIo::new();

            assert!(io.resolve("localhost", 2181).await.unwrap().iter().all(|address| address.ip().is_loopback()));
            assert_eq!(io.resolve("::1", 2181).await.unwrap(), ["[::1]:2181".parse().unwrap()]);
        });
    }

    #[test]
    fn a_timer_can_be_moved_to_an_earlier_deadline() {
        task::block_on(async {
            let io = AsyncStdIo::new();
            let mut timer = io.timer();
            let soon = io.now() + Duration::from_millis(20);
            let late = io.now() + Duration::from_hours(1);

            let first_poll = poll_fn(|cx| Poll::Ready(io.poll_timer(&mut timer, cx, late))).await;
            wait(&io, &mut timer, soon).await;
            let fired = io.now();
            // A passed deadline is ready at every poll.
            wait(&io, &mut timer, soon).await;

            assert!(first_poll.is_pending() && soon <= fired && fired < late);
        });
    }

    #[test]
    fn a_postponed_timer_does_not_fire_at_its_old_deadline() {
        task::block_on(async {
            let io = AsyncStdIo::new();
            let mut timer = io.timer();
            let mut other = io.timer();
            let last = io.now() + Duration::from_hours(1);
            let first = loop {
                let first = io.now() + Duration::from_millis(10);
                if poll_fn(|cx| Poll::Ready(io.poll_timer(&mut timer, cx, first))).await.is_pending() {
                    break first;
                }
                // On a busy machine, the deadline can pass before the poll.
                assert!(io.now() >= first, "the timer has fired early");
            };

            wait(&io, &mut other, first + Duration::from_millis(1)).await;

            assert!(poll_fn(|cx| Poll::Ready(io.poll_timer(&mut timer, cx, last))).await.is_pending());
        });
    }
}
