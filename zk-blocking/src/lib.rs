//! A blocking ZooKeeper client, for programs without an async runtime.
//!
//! ```no_run
//! use zk_blocking::{Wait, WaitForEvents};
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let client = zk_blocking::connect("zk1:2181,zk2:2181,zk3:2181/app")?;
//! let (path, _) = client.create("/job-", b"x").ephemeral().sequential().wait()?;
//! let (data, stat, mut watcher) = client.get_data(&path).watch().wait()?;
//! client.set_data(&path, b"y").version(stat.version).wait()?;
//! println!("{data:?} was replaced: {:?}", watcher.changed().wait()?);
//! # Ok(())
//! # }
//! ```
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
//! | [`Watcher`] | receives the events of a watch |
//! | [`State`] | whether the session is connected, expired or ended |
//! | [`Error`] | why a request failed, and whether it may have been applied |
//! | [`ErrorCode`] | an error returned by the server, such as `NoNode` or `BadVersion` |
//! | [`recipes`] | locks, elections, caches, queues, membership and shared data |
//!
//! The [`Client`] type is the same for every runtime. It is defined in `zk-proto`, but this crate
//! re-exports everything that you need to use it. Call [`wait`](Wait::wait) where async code would
//! use `.await`. Any number of threads can use clones of a client.
//!
//! The guide is in the `guide` module of `zk-tokio`. It also applies to this crate, with `.wait()`
//! in place of `.await`.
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
//! Only `tracing` is on by default. The [feature table](zk_proto#features) covers all crates. In
//! the repository, it is `zk-proto/docs/features.md`.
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

/// The earlier name of [`MioDriver`].
#[doc(hidden)]
#[deprecated(note = "renamed to MioDriver")]
pub type Link = MioDriver;

#[cfg(feature = "settings")]
pub use zk_settings as settings;

pub use crate::{
    connector::Connector,
    dialer::Dialer,
    mio_driver::{MioDriver, mio_waker},
    wait::{Elapsed, Events, Wait, WaitForEvents},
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
/// let builder = zk_blocking::builder("localhost/app")?.session_timeout(Duration::from_secs(6));
/// let client = builder.connect().wait()?;
/// # Ok(())
/// # }
/// ```
///
/// # Errors
///
/// When the text is not a valid [`ConnectString`].
pub fn builder(servers: &str) -> Result<Builder, ConnectStringError> {
    Ok(zk_proto::client::Builder::new(servers)?.with_runtime(Blocking))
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
        client_thread::ClientThread::start(driver, |driver, io| Box::pin(zk_proto::client::drive(driver, io)));
    }

    fn start_in_own_thread(&self, driver: Driver) {
        self.start(driver);
    }
}

/// The crate's README, so that its code is compiled as a test.
#[cfg(doctest)]
#[doc = include_str!("../README.md")]
pub struct Readme;
