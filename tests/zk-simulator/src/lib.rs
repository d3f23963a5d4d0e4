//! The simulator that tests this project's client. Begin with `sim`.

#[cfg(feature = "simulator")]
pub mod sim;
#[cfg(all(test, feature = "simulator"))]
#[allow(dead_code, reason = "the server's own tests use the rest")]
#[path = "../../../zk-testing/server/src/server/test_frames.rs"]
mod test_frames;

pub use zk_testing_server::{Rng, Server, server};
