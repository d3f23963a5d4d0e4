//! The property that each fuzz target checks.
//!
//! These modules do not depend on libFuzzer, so `zk-proto/tests/protocol/fuzz_seeds` also compiles
//! them, to replay the seeds on stable Rust.

pub mod admin;
pub mod decode;
pub mod frame;
pub mod path_and_chroot;
mod reply;
pub mod request;
pub mod roundtrip;
pub mod sasl;
pub mod seeds;
pub mod session;
pub mod storage;
pub mod text;
