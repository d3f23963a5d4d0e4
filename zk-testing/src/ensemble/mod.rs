//! Real ZooKeeper servers for integration tests, with faults on demand.
//!
//! A [`Server`] is one ZooKeeper process, with data, configuration and log in its own temporary
//! directory. An [`Ensemble`] is several servers that elect a leader. [`shared()`] returns a server
//! that all tests of a process use, each below its own chroot. A [`Proxy`] in front of a server
//! cuts, stalls or refuses connections. Everything here blocks; asynchronous tests call it directly
//! or on a blocking thread. Servers start only on Unix.
//!
//! ```no_run
//! use std::time::Duration;
//! use zk_testing::ensemble::Builder;
//!
//! # fn main() -> std::io::Result<()> {
//! let ensemble = Builder::new().read_only().start_ensemble(3)?;
//! let leader = ensemble.leader().expect("a quorum has a leader");
//! ensemble.server(leader).kill()?;
//! let successor = ensemble.wait_quorum(Duration::from_secs(30))?;
//! assert_ne!(successor, leader);
//! # Ok(())
//! # }
//! ```
//!
//! # What must be installed
//!
//! Java and ZooKeeper's jars, which `.ci/install zookeeper` of this repository installs on Debian.
//! Without them a start fails with an error that says so; nothing is skipped. The environment can
//! point elsewhere:
//!
//! * `ZOOKEEPER_CLASSPATH`: the class path to use as it is, such as
//!   `/opt/zookeeper/lib/*:/opt/zookeeper/conf`. It must contain a logging library, and should
//!   configure it to log to the console.
//! * `JAVA_HOME`: the Java installation to use instead of the `java` in `PATH`.
//!
//! # Nothing is left behind
//!
//! Dropping a server kills it and removes its directory. But a server is never dropped if it is in
//! a static, or if the test process is killed. For these cases, a helper shell waits on a pipe from
//! the test process, and cleans up when the pipe closes. A stopped server has no such helper, so
//! its directory remains in these cases.

mod builder;
#[doc(hidden)]
pub mod keeper;
mod kerberos;
mod launch;
mod mode;
mod nodes;
mod peers;
mod proxy;
mod quorum;
mod server;
mod shared;
#[doc(hidden)]
pub mod skip;
mod wire;

pub use builder::Builder;
pub use kerberos::Kdc;
pub use mode::Mode;
pub use peers::Peers;
#[doc(hidden)]
pub use proxy::read_frame;
pub use proxy::{Direction, Proxy, pieces::Pieces};
pub use quorum::Ensemble;
pub use server::Server;
pub use shared::shared;
