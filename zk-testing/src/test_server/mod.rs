//! The in-memory server, served over TCP: for tests of any client, in any language.
//!
//! [`TestServer::start`] opens a free port of the loopback interface and serves a [`Server`] there,
//! from one thread, until it is dropped. Its methods cause faults on demand: sessions that expire,
//! connections that are cut or refused, silence, slowness, a lost reply, a restart. When such a
//! method returns, the fault has happened.
//!
//! ```
//! use zk_testing::TestServer;
//!
//! # fn main() -> std::io::Result<()> {
//! let server = TestServer::start()?;
//! println!("ZooKeeper at {}", server.connect_string());
//!
//! server.cut_connections();
//! assert!(server.sessions().is_empty(), "no client has connected yet");
//! // The node exists, and its data is empty rather than null.
//! assert_eq!(server.get("/zookeeper").map(|(data, _)| data), Some(Some("".into())));
//! # Ok(())
//! # }
//! ```
//!
//! It is a test double: **it keeps nothing on disk**, it has no replicas, and its data ends with
//! it. Production needs a ZooKeeper ensemble.
//!
//! # Capacity
//!
//! In the repository, `cargo run --release -p zk-tests --example measure` measures the server's
//! speed and memory with 10,000 sessions and 1,000,000 nodes.

mod builder;
mod event_loop;
pub(crate) mod hooks;
mod snapshot;
mod socket;
#[cfg(feature = "tls")]
mod tls;

use std::{
    fmt, io,
    net::SocketAddr,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicUsize, Ordering},
    },
    thread::{self, JoinHandle},
};

use mio::{Events, Poll, Waker};

use crate::server::Server;

pub use builder::Builder;

use event_loop::EventLoop;

/// The most events that are handled at once.
const MAX_EVENTS: usize = 1024;

/// An in-memory ZooKeeper server that serves a port of its own. See the [module](self).
///
/// It can be shared among threads. Dropping it closes the port and all connections.
pub struct TestServer {
    address: SocketAddr,
    shared: Arc<Shared>,
    thread: Option<JoinHandle<()>>,
}

struct Shared {
    event_loop: Mutex<EventLoop>,
    waker: Waker,
    /// The number of calls that wait for the mutex. The serving thread lets them go first.
    waiting: AtomicUsize,
}

impl TestServer {
    /// Starts a server with the [default settings](crate::server::Options) on a free port.
    ///
    /// # Errors
    ///
    /// When the operating system cannot open a port or start a thread.
    pub fn start() -> io::Result<Self> {
        Builder::new().start()
    }

    /// Returns a builder with the default settings.
    pub fn builder() -> Builder {
        Builder::new()
    }

    /// Starts the serving thread. The server's clock counts from `started`.
    fn serve(server: Server, started: std::time::Instant, address: SocketAddr) -> io::Result<Self> {
        let poll = Poll::new()?;
        let waker = Waker::new(poll.registry(), event_loop::WAKER)?;
        let event_loop = EventLoop::new(server, started, address, poll.registry().try_clone()?)?;
        let address = event_loop.address();
        let shared = Arc::new(Shared { event_loop: Mutex::new(event_loop), waker, waiting: AtomicUsize::new(0) });
        let thread = thread::Builder::new().name(format!("zookeeper {}", address.port()));
        let thread = thread.spawn({
            let shared = shared.clone();
            move || shared.run(poll)
        })?;
        Ok(Self { address, shared, thread: Some(thread) })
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

    /// Runs `action` while the server does nothing else, and then sends the effects to the
    /// connections.
    fn with_state<T>(&self, action: impl FnOnce(&mut EventLoop) -> T) -> T {
        self.shared.waiting.fetch_add(1, Ordering::Relaxed);
        let mut event_loop = self.shared.lock();
        self.shared.waiting.fetch_sub(1, Ordering::Relaxed);
        let outcome = action(&mut event_loop);
        event_loop.flush();
        drop(event_loop);
        // Wake the serving thread, because `action` may have left it work or a new deadline. If
        // waking fails, the thread catches up at its next event.
        _ = self.shared.waker.wake();
        outcome
    }
}

// Adds the fault injection and inspection methods, such as `cut_connections`.
hooks::hooks!(TestServer);

impl Shared {
    fn lock(&self) -> MutexGuard<'_, EventLoop> {
        self.event_loop.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn run(&self, mut poll: Poll) {
        let mut events = Events::with_capacity(MAX_EVENTS);
        loop {
            let event_loop = self.lock();
            if event_loop.is_stopped() {
                return;
            }
            let timeout = event_loop.timeout();
            drop(event_loop);
            if let Err(error) = poll.poll(&mut events, timeout) {
                assert!(error.kind() == io::ErrorKind::Interrupted, "the operating system has no events: {error}");
            }
            // Lets callers of `with_state` take the mutex first.
            while self.waiting.load(Ordering::Relaxed) > 0 {
                thread::yield_now();
            }
            self.lock().handle_events(&events);
        }
    }
}

impl Drop for TestServer {
    fn drop(&mut self) {
        self.shared.lock().stop();
        _ = self.shared.waker.wake();
        if let Some(thread) = self.thread.take() {
            _ = thread.join();
        }
    }
}

impl fmt::Debug for TestServer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TestServer").field("address", &self.address).finish_non_exhaustive()
    }
}
