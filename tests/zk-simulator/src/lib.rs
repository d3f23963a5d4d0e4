//! The part of `zk-testing` that does no IO. Use it through `zk_testing`, which re-exports it.
//!
//! It is a separate crate because it is CPU-bound: test builds optimize it, and leave the rest of
//! `zk-testing` unoptimized for faster compilation.

#[cfg_attr(not(feature = "simulator"), allow(dead_code, reason = "only workloads call `rare_size`"))]
mod rng;
#[cfg_attr(not(feature = "simulator"), allow(dead_code, unused_imports, reason = "only the simulator replicates"))]
pub mod server;
#[cfg(feature = "simulator")]
pub mod sim;

pub use rng::Rng;
#[doc(inline)]
pub use server::Server;
