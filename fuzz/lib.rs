//! The library behind the fuzz targets: their checks, and fixtures from the tests of `zk-proto`.

mod checks;

// By path, because a crate cannot depend on the tests of another.
#[path = "../zk-proto/tests/protocol/samples.rs"]
#[allow(dead_code, reason = "the tests use other parts of it")]
mod samples;
#[path = "../zk-proto/tests/data/stores/mod.rs"]
mod stores;

pub use checks::*;
