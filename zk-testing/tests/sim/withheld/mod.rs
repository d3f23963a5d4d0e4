//! Recipes whose events a server withholds or delays: it may not tell a client about a node, or is
//! too busy to set a watch.

mod bench;
mod cost;
mod views;
mod waiters;

use std::time::Duration;

/// The default time between two checks of a client: a sixth of the session timeout.
const TURN: Duration = Duration::from_millis(1_667);

/// The documented time in which a recipe notices a withheld change, if its client watches up to
/// four nodes.
const BOUND: Duration = TURN.saturating_mul(5);

const MOMENT: Duration = Duration::from_millis(10);
