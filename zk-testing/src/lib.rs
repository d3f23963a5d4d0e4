//! Test support for ZooKeeper clients.
//!
//! ```
//! use zk_testing::TestServer;
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # tokio::runtime::Runtime::new()?.block_on(async {
//! let server = TestServer::start()?;
//! let client = zk_tokio::connect(&server.connect_string()).await?;
//! client.create("/job", b"build it").await?;
//!
//! server.cut_connections();
//! assert_eq!(client.get_data("/job").await?.0, "build it");
//! # Ok(())
//! # })
//! # }
//! ```
//!
//! [`ensemble`] starts real ZooKeeper servers as child processes, alone or as an ensemble, and
//! breaks them on demand: kill, pause, restart, partition. It knows nothing about any client
//! library, so a test can use whichever it likes.
//!
//! [`server`] is an in-memory ZooKeeper server, written as a sans-IO state machine, and
//! [`TestServer`] serves it on a port of the loopback interface. It gives a real server's answers
//! in a millisecond, needs no Java, and injects faults on demand.
//!
//! The guide in the documentation of `zk-tokio` has a chapter on testing a program with these tools.
//!
//! # Features
//!
//! One table lists the [features of all crates](zk_proto#features):
//! `zk-proto/docs/features.md` in the repository.
#![cfg_attr(docsrs, feature(doc_cfg))]

#[cfg(feature = "tls")]
mod authority;
// Unit tests do not use `conformance`, and compile ten times faster without it.
#[cfg(all(feature = "conformance", not(test)))]
pub mod conformance;
pub mod ensemble;
#[doc(hidden)]
pub mod size;
mod temp_dir;
pub mod test_server;
#[cfg(feature = "tokio")]
pub mod tokio;

#[cfg(feature = "tls")]
pub use authority::{Authority, Identity};
#[doc(inline)]
pub use test_server::TestServer;
#[doc(inline)]
pub use zk_testing_server::{Rng, Server, server};

#[doc(hidden)]
pub use zk_testing_server::network;

/// The README of the crate. Its code must compile too.
#[cfg(doctest)]
#[doc = include_str!("../README.md")]
pub struct Readme;
