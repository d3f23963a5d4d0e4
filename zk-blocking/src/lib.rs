//! A blocking ZooKeeper client, for programs without an async runtime.
//!
//! Import [`Wait`], and call `.wait()` where async code would use `.await`. The examples below are
//! the body of a `main` that returns `Result<(), Box<dyn Error>>`.
//!
//! # Connect, read and write
//!
//! ```
//! use zk_blocking::{ErrorCode, Wait};
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let server = zk_testing::TestServer::start()?;
//! let servers = "127.0.0.1:2181"; // or "zk1:2181,zk2:2181,zk3:2181"
//! # let servers: &str = &server.connect_string();
//! let client = zk_blocking::connect(servers)?;
//!
//! let (path, _) = client.create("/jobs/job-", b"new").sequential().parents().wait()?;
//! let (data, stat) = client.get_data(&path).wait()?;
//! assert_eq!(data, "new");
//! // This fails with `BadVersion` if another client has written since the read.
//! client.set_data(&path, b"done").version(stat.version).wait()?;
//!
//! client.delete(&path).wait()?;
//! let missing = client.get_data(&path).wait().unwrap_err();
//! assert_eq!(missing.code(), Some(ErrorCode::NoNode));
//! client.close().wait()?;
//! # Ok(())
//! # }
//! ```
//!
//! A write fails with [`ErrorKind::Lost`] if the connection breaks before the reply. The server may
//! have applied it.
//!
//! # Follow a value
//!
//! A plain [watch](Call::watch) fires once, and ends with its session. A
//! [`SharedValue`](recipes::SharedValue) keeps following its node, also after an expiry:
//!
//! ```
//! # use zk_blocking::Wait;
//! use zk_blocking::recipes::{SharedValue, Utf8};
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let server = zk_testing::TestServer::start()?;
//! # let client = zk_blocking::connect(&server.connect_string())?;
//! let motto = SharedValue::new(&client, "/motto", Utf8)?;
//! motto.set(&"first come".to_owned()).wait()?;
//!
//! // This view has the client's own writes. `changed` waits for the next view.
//! let view = motto.synced().wait()?;
//! assert_eq!(view.value().unwrap(), "first come");
//! # Ok(())
//! # }
//! ```
//!
//! # Work under a lock
//!
//! ```
//! # use zk_blocking::Wait;
//! use zk_blocking::recipes::Lock;
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let server = zk_testing::TestServer::start()?;
//! # let client = zk_blocking::connect(&server.connect_string())?;
//! # client.create("/report", b"").wait()?;
//! let lock = Lock::new(&client, "/locks/report")?;
//! let guard = lock.acquire().wait()?;
//! // The server refuses this write if the lock has passed on.
//! guard.transaction().set_data("/report", b"done", None).wait()?;
//! guard.release().wait()?;
//! # assert_eq!(client.get_data("/report").wait()?.0, "done");
//! # Ok(())
//! # }
//! ```
//!
//! # Set options
//!
//! [`builder`] returns a builder with [a method for each option](embedding::Builder), such as
//! [`session_timeout`](embedding::Builder::session_timeout) and [`auth`](embedding::Builder::auth).
//! Without a [`request_timeout`](embedding::Builder::request_timeout), calls wait through any
//! outage.
//!
//! ```
//! use std::time::Duration;
//! use zk_blocking::Wait;
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let server = zk_testing::TestServer::start()?;
//! # let servers: &str = &server.connect_string();
//! let builder = zk_blocking::builder(servers)?.request_timeout(Duration::from_secs(5));
//! let client = builder.connect().wait()?;
//! # client.close().wait()?;
//! # Ok(())
//! # }
//! ```
//!
//! # Recipes
//!
//! | to | use |
//! |---|---|
//! | follow a value, or a map of values | [`SharedValue`](recipes::SharedValue), [`SharedMap`](recipes::SharedMap) |
//! | follow a node, its children or a tree | [`NodeCache`](recipes::NodeCache), [`ChildrenCache`](recipes::ChildrenCache), [`TreeCache`](recipes::TreeCache) |
//! | create or update a node | [`Client::upsert`], or [`update`](recipes::update()) if the new data depends on the old |
//! | create a path, or delete a tree | [`ensure_path`](recipes::ensure_path), [`delete_recursive`](recipes::delete_recursive) |
//! | count | [`AtomicNumber`](recipes::AtomicNumber) |
//! | take turns | [`Lock`](recipes::Lock), [`RwLock`](recipes::RwLock), [`Semaphore`](recipes::Semaphore) |
//! | run a job in one process, periodically or once | [`run_every`](recipes::run_every), [`run_once`](recipes::run_once) |
//! | elect a leader | [`LeaderLatch`](recipes::LeaderLatch) |
//! | register a process, and find the others | [`Group`](recipes::Group), [`KeptNode`](recipes::KeptNode), `recipes::discovery` |
//! | hand out jobs | [`WorkQueue`](recipes::WorkQueue) |
//!
//! Dropping a handle, such as a cache or a membership, stops its recipe. [`zk_proto::recipes`]
//! lists all recipes, and the rules that they share.
//!
//! # Where to start
//!
//! | item | what it is |
//! |---|---|
//! | [`connect`] | opens a session with the default options |
//! | [`builder`] | opens a session with your own options: timeouts, credentials, TLS |
//! | [`Builder`](embedding::Builder) | has a method for each of these options |
//! | [`Client`] | the handle to a session, with a method for each operation; cheap to clone |
//! | [`Wait`] | provides `.wait()`, which sends a request and blocks until the reply arrives |
//! | [`Stat`] | a node's metadata: versions, timestamps and size |
//! | [`OneShotWatcher`], [`Watcher`] | receive the events of a one-shot and of a persistent watch |
//! | [`State`] | whether the session is connected, expired or ended |
//! | [`Error`] | which call failed and why ([`ErrorKind`]), and whether it may have been applied |
//! | [`ErrorCode`] | an error returned by the server, such as `NoNode` or `BadVersion` |
//! | [`recipes`] | locks, elections, caches, queues, membership and shared data |
//!
//! The [`Client`] type is the same for every runtime. It is defined in `zk-proto`, but this crate
//! re-exports everything that you need to use it. Any number of threads can use clones of a client.
//!
//! The guide is in the `guide` module of `zk-tokio`, and begins with complete programs for everyday
//! tasks. It also applies to this crate.
//!
//! # Threads
//!
//! Each client has one background thread, which does the IO with mio, keeps the session alive, and
//! exits when the client ends. Host names are resolved on short-lived threads, because the system's
//! resolver blocks.
//!
//! When only one request is outstanding, the thread that waits for it does the IO itself. It sends
//! the request and reads the reply, which avoids a switch to the background thread. As a result,
//! [background tasks](Client::spawn) and the wakers of other futures may run on any waiting thread.
//!
//! A program that has its own mio loop needs no background thread: see [`MioDriver`]. For any other
//! event loop, use a [`Dialer`] to open the connections.
//!
//! # Processes
//!
//! A client does not survive a `fork`. The child process gets a copy of the client's memory and
//! shares its connection, but has no background thread. A call in the child can hang for ever, even
//! with a time limit, and can consume replies that the parent is waiting for.
//!
//! Fork first, and then connect in each process. A daemon should connect after it has daemonized.
//! In a child process, do not use, close or drop the parent's clients. Starting a program with
//! [`Command`](std::process::Command) is safe, because it does not touch them.
//!
//! # Features
//!
//! | feature | what it adds |
//! |---|---|
//! | `recipes` (default) | the module `recipes`, `Client::follow_ensemble`, and the call options `.parents()`, `.protected()` and `.idempotent()` |
//! | `json` | `recipes::Json`, a codec for the data of nodes |
//! | `discovery` | `recipes::discovery`, service discovery that is compatible with Curator |
//! | `tls-ring` | TLS: the module `tls`, and the builder's method `tls` |
//! | `signal` | `stop_signal`, which waits for SIGTERM or Ctrl-C |
//! | `settings` | client settings from TOML, the environment and the Java client's files |
//! | `tracing` (default) | logs and spans |
//!
//! The [feature table](zk_proto#features) has the others. In the repository, it is
//! `zk-proto/docs/features.md`.
#![cfg_attr(docsrs, feature(doc_cfg))]

mod client_thread;
mod connector;
mod dialer;
#[cfg(all(test, feature = "dns-srv"))]
mod dns_srv_tests;
mod io;
#[cfg(test)]
mod io_fault_tests;
mod mio_driver;
mod role;
mod socket;
mod threads;
mod wait;

#[cfg(feature = "settings")]
pub use zk_settings as settings;

pub use crate::{
    connector::Connector,
    dialer::Dialer,
    mio_driver::{MioDriver, mio_waker},
    wait::Wait,
};

// Re-exports the items of `zk-proto` that every adapter offers, such as `Client` and `Error`.
zk_proto::adapter_exports! {
    /// The guide of `zk-tokio` explains these items in its chapter `embedding`.
    embedding: Dialer, MioDriver, mio_waker
}

/// Configures and connects a client; see [`builder`]. Its methods are those of
/// [`embedding::Builder`].
pub type Builder = zk_proto::client::Builder<Blocking>;

/// Connects to an ensemble, `host:port,host:port/chroot`, with default options. Waits until the
/// session is established.
///
/// To set options such as timeouts, credentials or TLS, start with [`builder`] instead, and call
/// the [builder's methods](embedding::Builder#implementations).
///
/// # Errors
///
/// When the text is not a valid [`ConnectString`], or there is no session within 30 s. The error
/// then contains the cause for each server. It also fails when the system cannot create a thread or
/// a file descriptor for the poll.
#[doc(alias = "newClient")]
pub fn connect(servers: &str) -> Result<Client, Error> {
    builder(servers)?.connect().wait()
}

/// Returns a builder with these servers and default options. Change them with the
/// [builder's methods](embedding::Builder#implementations). Finish with
/// [`connect`](embedding::Builder::connect) and [`wait`](Wait::wait), or with
/// [`connect_lazy`](embedding::Builder::connect_lazy), which does not wait for a connection.
///
/// ```no_run
/// # use std::time::Duration;
/// use zk_blocking::Wait;
/// # fn main() -> Result<(), zk_blocking::Error> {
/// let builder = zk_blocking::builder("localhost")?.session_timeout(Duration::from_secs(6));
/// let client = builder.connect().wait()?;
/// # Ok(())
/// # }
/// ```
///
/// # Errors
///
/// When the text is not a valid [`ConnectString`].
#[doc(alias = "connector", alias = "CuratorFrameworkFactory")]
#[doc(alias = "ZooKeeperBuilder")]
pub fn builder(servers: &str) -> Result<Builder, ConnectStringError> {
    Ok(zk_proto::client::Builder::new(servers)?.with_runtime(Blocking))
}

#[doc = zk_proto::stop_signal_docs!()]
#[cfg(feature = "signal")]
#[doc(alias = "ctrl_c", alias = "SIGTERM", alias = "shutdown_signal")]
pub fn stop_signal() -> std::io::Result<impl Future<Output = ()> + Send + Sync + Unpin> {
    static SIGNAL: zk_proto::internal::StopSignal = zk_proto::internal::StopSignal::new(std::process::exit);
    SIGNAL.listen()
}

/// Returns a builder with this configuration; see [`builder`].
pub fn builder_from_config(config: Config) -> Builder {
    zk_proto::client::Builder::from_config(config).with_runtime(Blocking)
}

/// Returns a builder with these settings, and reads the files that they name; see [`builder`].
///
/// # Errors
///
/// As [`Settings::builder`](settings::Settings::builder).
#[cfg(feature = "settings")]
pub fn builder_from_settings(settings: &settings::Settings) -> Result<Builder, settings::SettingsError> {
    Ok(settings.builder()?.with_runtime(Blocking))
}

/// Returns a builder with the settings in `ZK_SERVERS` and the other
/// [variables of `zk`](settings::Settings::from_env); see [`builder`].
///
/// # Errors
///
/// When no servers are set, or a variable or a file that it names is unusable.
#[cfg(feature = "settings")]
pub fn builder_from_env() -> Result<Builder, settings::SettingsError> {
    builder_from_settings(&settings::Settings::from_env()?)
}

/// Starts a background thread for each driver of a [`Builder`].
#[derive(Clone, Copy, Debug, Default)]
pub struct Blocking;

impl Runtime for Blocking {
    /// Asks the system each time, so forked processes get different seeds. Panics if the system
    /// provides no randomness.
    fn seed(&self) -> [u8; 32] {
        let mut seed = [0; 32];
        getrandom::fill(&mut seed).expect("the system provides randomness");
        seed
    }

    fn start(&self, driver: Driver) {
        client_thread::ClientThread::start(driver, |driver, io| {
            Box::pin(zk_proto::internal::drive_with_read_pause(driver, io, io::next_tick))
        });
    }

    fn start_in_own_thread(&self, driver: Driver) {
        self.start(driver);
    }
}

/// The crate's README, so that its code is compiled as a test.
#[cfg(doctest)]
#[doc = include_str!("../README.md")]
pub struct Readme;
