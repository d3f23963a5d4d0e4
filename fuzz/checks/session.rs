//! A session keeps its guarantees under any interleaving of requests, received bytes, disconnects,
//! timeouts and watch removals.
//!
//! The first input byte selects honest or hostile servers. The rest supplies the random choices of
//! a [`RandomRun`].

// `model` belongs to the tests of `zk-proto`, so the fuzz crate includes it by path. Those tests
// compile this file too (`cfg(test)`), and then it uses their module.
#[cfg(not(test))]
#[path = "../../zk-proto/tests/protocol/session_random/model/mod.rs"]
#[allow(dead_code, unused_imports, reason = "the tests use other parts of it")]
mod model;
#[cfg(test)]
use crate::model;

use model::{RandomRun, Rng, ServerBehaviour};

/// Checks one input.
pub fn check(data: &[u8]) {
    let Some((&first, choices)) = data.split_first() else { return };
    let behaviour = if first % 4 == 0 { ServerBehaviour::Hostile } else { ServerBehaviour::Honest };
    RandomRun::new(Rng::from_input(choices), behaviour).run();
}
