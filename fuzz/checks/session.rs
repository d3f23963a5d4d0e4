//! A session keeps its guarantees in any order of requests, bytes, lost links, time, and watches
//! that are given up.
//!
//! The first byte of the input says whether servers are honest; the others take the place of random
//! numbers.

#[path = "../../zk-proto/tests/protocol/session_random/worlds/mod.rs"]
#[allow(dead_code, unused_imports, reason = "the tests use other parts of it")]
mod worlds;

use worlds::{Rng, ServerBehaviour, World};

/// Checks one input.
pub fn check(data: &[u8]) {
    let Some((&first, told)) = data.split_first() else { return };
    let behaviour = if first % 4 == 0 { ServerBehaviour::Hostile } else { ServerBehaviour::Honest };
    World::new(Rng::from_input(told), behaviour).run();
}
