//! The library behind the fuzz targets: their checks, and fixtures from the tests of `zk-proto`.

mod checks;

// By path, because a crate cannot depend on the tests of another.
#[path = "../../zk-proto/tests/protocol/session_random/model/mod.rs"]
#[allow(dead_code, unused_imports, reason = "the tests use other parts of it")]
mod model;
#[path = "../../zk-proto/tests/data/stores/mod.rs"]
mod stores;

pub use checks::*;
