//! Tests of the codec and the session, which need no client and no server.

mod fuzz_seeds;
mod samples;
mod serde;
mod session;
mod session_random;
#[cfg(feature = "storage")]
mod storage;
// Key stores and certificates. The module lives beside its data, which other crates' tests share.
#[path = "../data/stores/mod.rs"]
mod stores;
mod vectors;
mod wire;

// `fuzz_seeds` includes code from `fuzz/checks`, which refers to `crate::model`.
use session_random::model;
