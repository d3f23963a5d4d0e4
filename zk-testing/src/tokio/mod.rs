//! Tests of programs on tokio, in virtual time and with a fault at each request.
//!
//! [`Cluster`] is the in-memory server inside the runtime of a test. It has no socket and no
//! thread, and uses tokio's clock, so with a paused clock minutes pass at once:
//!
//! ```
//! use std::time::Duration;
//! use zk_testing::tokio::Cluster;
//!
//! # #[tokio::main(flavor = "current_thread", start_paused = true)]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let cluster = Cluster::new();
//! let client: zk_tokio::Client = cluster.connect().await?;
//! client.create("/worker", b"").ephemeral().await?;
//!
//! cluster.refuse_connections(true);
//! cluster.cut_connections();
//! tokio::time::sleep(Duration::from_secs(60)).await;
//! assert!(cluster.get("/worker").is_none(), "its session has expired");
//! # Ok(())
//! # }
//! ```
//!
//! [`explore`] runs a test once for each request of its clients and each [`Fault`], and reports the
//! first run that fails. [`Explorer`] has its options. The guide, in the documentation of
//! `zk-tokio`, teaches both in its chapter on testing.

mod cluster;
mod explore;
mod recording;

pub use cluster::Cluster;
pub use explore::{Explorer, Failure, Outcome, Summary, explore};
pub use recording::Fault;
