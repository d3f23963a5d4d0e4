//! A ZooKeeper client for async-std.
//!
//! The examples below are the body of an async function that returns `Result<(), Box<dyn Error>>`.
//! Run it with `async_std::task::block_on`.
//!
//! # Connect, read and write
//!
//! ```
//! use zk_async_std::ErrorCode;
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> { async_std::task::block_on(async {
//! # let server = zk_testing::TestServer::start()?;
//! let servers = "127.0.0.1:2181"; // or "zk1:2181,zk2:2181,zk3:2181"
//! # let servers: &str = &server.connect_string();
//! let client = zk_async_std::connect(servers).await?;
//!
//! let (path, _) = client.create("/jobs/job-", b"new").sequential().parents().await?;
//! let (data, stat) = client.get_data(&path).await?;
//! assert_eq!(data, "new");
//! // This fails with `BadVersion` if another client has written since the read.
//! client.set_data(&path, b"done").version(stat.version).await?;
//!
//! client.delete(&path).await?;
//! let missing = client.get_data(&path).await.unwrap_err();
//! assert_eq!(missing.code(), Some(ErrorCode::NoNode));
//! client.close().await?;
//! # Ok(())
//! # }) }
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
//! use zk_async_std::recipes::{SharedValue, Utf8};
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> { async_std::task::block_on(async {
//! # let server = zk_testing::TestServer::start()?;
//! # let client = zk_async_std::connect(&server.connect_string()).await?;
//! let motto = SharedValue::new(&client, "/motto", Utf8)?;
//! motto.set(&"first come".to_owned()).await?;
//!
//! // This view has the client's own writes. `changed` waits for the next view.
//! let view = motto.synced().await?;
//! assert_eq!(view.value().unwrap(), "first come");
//! # Ok(())
//! # }) }
//! ```
//!
//! # Work under a lock
//!
//! ```
//! use zk_async_std::recipes::Lock;
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> { async_std::task::block_on(async {
//! # let server = zk_testing::TestServer::start()?;
//! # let client = zk_async_std::connect(&server.connect_string()).await?;
//! # client.create("/report", b"").await?;
//! let lock = Lock::new(&client, "/locks/report")?;
//! let guard = lock.acquire().await?;
//! // The server refuses this write if the lock has passed on.
//! guard.transaction().set_data("/report", b"done", None).await?;
//! guard.release().await?;
//! # assert_eq!(client.get_data("/report").await?.0, "done");
//! # Ok(())
//! # }) }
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
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> { async_std::task::block_on(async {
//! # let server = zk_testing::TestServer::start()?;
//! # let servers: &str = &server.connect_string();
//! let builder = zk_async_std::builder(servers)?.request_timeout(Duration::from_secs(5));
//! let client = builder.connect().await?;
//! # client.close().await?;
//! # Ok(())
//! # }) }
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
//! | [`Call`] | a request that has not been sent yet; add a watch, a version or a timeout, then await it |
//! | [`Stat`] | a node's metadata: versions, timestamps and size |
//! | [`OneShotWatcher`], [`Watcher`] | receive the events of a one-shot and of a persistent watch |
//! | [`State`] | whether the session is connected, expired or ended |
//! | [`Error`] | which call failed and why ([`ErrorKind`]), and whether it may have been applied |
//! | [`ErrorCode`] | an error returned by the server, such as `NoNode` or `BadVersion` |
//! | [`recipes`] | locks, elections, caches, queues, membership and shared data |
//!
//! The [`Client`] type is the same for every runtime. It is defined in `zk-proto`, but this crate
//! re-exports everything that you need to use it. This crate adds the socket, the timer and the
//! background task that drive the client.
//!
//! The guide is in the `guide` module of `zk-tokio`, and begins with complete programs for everyday
//! tasks. It also applies to this crate.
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
//!
//! # Why async-std is still supported
//!
//! async-std is no longer developed, and its authors recommend smol. However, existing programs
//! still use it, and their users asked for this crate. This crate needs only async-std's sockets,
//! timers, name resolution and `spawn`. Those are thin layers over `async-io`, `blocking` and
//! `async-executor`, which are maintained and which smol uses too.
//!
//! # Under another executor
//!
//! async-std drives its sockets and timers on a separate thread, which wakes the waiting tasks. So
//! a client works under any executor. [`connect`] runs the driver on async-std's workers, where the
//! tasks of another executor cannot block it. A smol program that wants no such workers can spawn
//! the future of [`drive`] itself. That driver has a [standby](AsyncStd) too:
//!
//! ```
//! use zk_async_std::{AsyncStd, Client, Driver, Error, Runtime, drive};
//!
//! struct OnSmol;
//!
//! impl Runtime for OnSmol {
//!     fn seed(&self) -> [u8; 32] {
//!         AsyncStd.seed()
//!     }
//!
//!     fn start(&self, driver: Driver) {
//!         smol::spawn(drive(driver)).detach();
//!     }
//! }
//!
//! async fn connect(servers: &str) -> Result<Client, Error> {
//!     zk_async_std::builder(servers)?.with_runtime(OnSmol).connect().await
//! }
//! # let server = zk_testing::TestServer::start().unwrap();
//! # smol::block_on(async { connect(&server.connect_string()).await?.exists("/").await }).unwrap();
//! ```
#![cfg_attr(docsrs, feature(doc_cfg))]

mod connector;
#[cfg(unix)]
mod in_place;
mod io;
mod standby;

use std::future::Future;

#[cfg(feature = "settings")]
pub use zk_settings as settings;

pub use crate::{
    connector::Connector,
    io::{AsyncStdIo, AsyncStdTimer},
};

// Re-exports the API that all runtimes share, such as `Client`, `Error` and `recipes`.
zk_proto::adapter_exports! {
    /// The guide of `zk-tokio` explains these items in its chapter `embedding`.
    embedding: AsyncStdIo
}

/// Configures and connects a client; see [`builder`]. Its methods are those of
/// [`embedding::Builder`].
pub type Builder = zk_proto::client::Builder<AsyncStd>;

/// Connects to an ensemble, `host:port,host:port/chroot`, with default options. Waits until the
/// session is established.
///
/// To set options such as timeouts, credentials or TLS, start with [`builder`] instead, and call
/// the [builder's methods](embedding::Builder#implementations).
///
/// # Errors
///
/// When the text is not a valid [`ConnectString`], or there is no session within 30 s. The error
/// then contains the cause for each server.
#[doc(alias = "newClient")]
pub async fn connect(servers: &str) -> Result<Client, Error> {
    builder(servers)?.connect().await
}

/// Returns a builder with these servers and default options. Change them with the
/// [builder's methods](embedding::Builder#implementations). Finish with
/// [`connect`](embedding::Builder::connect), or with
/// [`connect_lazy`](embedding::Builder::connect_lazy), which does not wait for a connection.
///
/// ```no_run
/// # use std::time::Duration;
/// # async fn example() -> Result<(), zk_async_std::Error> {
/// let builder = zk_async_std::builder("localhost")?.session_timeout(Duration::from_secs(6));
/// let client = builder.connect().await?;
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
    Ok(zk_proto::client::Builder::new(servers)?.with_first_runtime(AsyncStd))
}

/// Returns a builder with this configuration; see [`builder`].
pub fn builder_from_config(config: Config) -> Builder {
    zk_proto::client::Builder::from_config(config).with_first_runtime(AsyncStd)
}

/// Returns a builder with these settings, and reads the files that they name; see [`builder`].
///
/// # Errors
///
/// As [`Settings::builder`](settings::Settings::builder).
#[cfg(feature = "settings")]
pub fn builder_from_settings(settings: &settings::Settings) -> Result<Builder, settings::SettingsError> {
    Ok(settings.builder()?.with_first_runtime(AsyncStd))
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

#[doc = zk_proto::stop_signal_docs!()]
#[cfg(feature = "signal")]
#[doc(alias = "ctrl_c", alias = "SIGTERM", alias = "shutdown_signal")]
pub fn stop_signal() -> std::io::Result<impl Future<Output = ()> + Send + Sync + Unpin> {
    static SIGNAL: zk_proto::internal::StopSignal = zk_proto::internal::StopSignal::new(std::process::exit);
    SIGNAL.listen()
}

/// Calls the `tracing` subscriber for all clients.
static LOG_THREAD: zk_proto::internal::LogThread = zk_proto::internal::LogThread::new(std::process::id);

/// Drives a client on async-std's sockets and timers. Use this to choose where the driver runs,
/// such as in your own task or on another executor. Returns how the session ended.
///
/// From the first poll on, a [standby](AsyncStd) runs the driver whenever this future is not polled
/// in time. Dropping the future ends the client. For a driver without a standby, call
/// [`embedding::drive`] with an [`AsyncStdIo`].
pub fn drive(driver: Driver) -> impl Future<Output = End> + Send {
    let (driver, io) = AsyncStdIo::for_driver(driver);
    async move {
        let Some(at_home) = standby::start(driver, move |driver| zk_proto::client::drive(driver, io)) else {
            return End::Closed;
        };
        zk_proto::internal::standby::with_stable_waker(at_home).await
    }
}

/// Starts the driver on async-std's runtime, which starts with the first task and can be used from
/// any thread.
///
/// If the program's tasks block all workers, a *standby* thread runs the driver until a worker is
/// free, so the session and its locks survive. The chapter `operating` of `zk-tokio`'s guide has
/// the details.
#[derive(Clone, Copy, Debug, Default)]
pub struct AsyncStd;

impl Runtime for AsyncStd {
    /// Asks the system each time, so forked processes get different seeds. Panics if the system
    /// provides no randomness.
    fn seed(&self) -> [u8; 32] {
        let mut seed = [0; 32];
        getrandom::fill(&mut seed).expect("the system provides randomness");
        seed
    }

    fn start(&self, driver: Driver) {
        let (driver, io) = AsyncStdIo::for_driver(driver);
        standby::start(driver, move |driver| zk_proto::internal::drive_with_read_pause(driver, io, io::next_tick))
            .map(async_std::task::spawn);
    }

    /// Drives the client on a new thread. That thread or async-std's IO thread polls the sockets and
    /// timers. Neither runs the program's tasks, so those cannot delay the client.
    fn start_in_own_thread(&self, driver: Driver) {
        OwnThread::start(driver, |driver| {
            driver.set_log_thread(&LOG_THREAD);
            let (driver, io) = AsyncStdIo::for_driver(driver);
            // The `OwnThread` wrapper tells the driver that it need not yield to callers.
            async_std::task::block_on(zk_proto::internal::drive_with_read_pause(driver, OwnThread(io), io::next_tick));
        });
    }
}

/// The crate's README, so that its code is compiled as a test.
#[cfg(doctest)]
#[doc = include_str!("../README.md")]
pub struct Readme;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn futures_and_handles_can_move_between_threads() {
        fn assert_send<T: Send>(_: &T) {}
        fn assert_send_and_sync<T: Send + Sync>() {}
        assert_send(&connect("localhost"));
        assert_send_and_sync::<Client>();
        assert_send_and_sync::<Watcher>();
        assert_send_and_sync::<ResponseFuture<()>>();
    }

    #[test]
    fn seeds_are_all_different() {
        assert_ne!(AsyncStd.seed(), AsyncStd.seed());
    }
}
