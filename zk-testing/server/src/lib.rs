//! The part of `zk-testing` that does no IO. Use it through `zk_testing`, which re-exports it.
//!
//! It is a separate crate because it is CPU-bound: test builds optimize it, and leave the rest of
//! `zk-testing` unoptimized for faster compilation.

#[doc(hidden)]
pub mod network;
mod rng;
pub mod server;

pub use rng::Rng;
#[doc(inline)]
pub use server::Server;
