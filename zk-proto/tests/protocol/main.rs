//! Tests of the codec and the session, which need no client and no server.

mod fuzz_seeds;
mod samples;
mod serde;
mod session;
mod session_random;
#[cfg(feature = "storage")]
mod storage;
// By path, because it is next to its data, which other crates' tests share.
#[path = "../data/stores/mod.rs"]
mod stores;
mod vectors;
mod wire;

// The fuzz checks expect this module in the crate root.
use session_random::model;
// The mutation tests build the tests of the session without zk-testing, and supply this module.
use zk_testing::size;
