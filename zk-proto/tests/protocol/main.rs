//! Tests of the codec and the session, which need no client and no server.

mod fuzz_seeds;
mod samples;
mod serde;
mod session;
mod session_random;
#[cfg(feature = "storage")]
mod storage;
mod vectors;
mod wire;
