//! Timers that pace the *rechecks* of recipes.
//!
//! A server withholds a watch event if an ACL denies the client read access to the node. So recipes
//! periodically read the `Stat` of the nodes that they watch: see [`Config::recheck_interval`].
//!
//! A recipe first waits for a random *pause*, and then for its *turn* among the client's recipes.
//! The turns limit the client's total rate of checks.

use core::time::Duration;

use super::{Client, Sleep, state::timers::When};
use crate::{Config, session::State};

/// The shortest interval, so that a mistaken setting does not flood the server.
const MIN_INTERVAL: Duration = Duration::from_millis(100);

/// How many nodes a client checks at most in an interval that the program has set.
const MAX_NODES_PER_INTERVAL: u32 = 32;

struct Rate {
    /// The longest pause of a recipe between its checks.
    pause: Duration,
    /// The least time between two checks of the client.
    turn: Duration,
}

impl Client {
    /// Returns the pause before a recipe's next check, or `None` if checks are turned off. It is
    /// random, so that clients which one event has woken do not check together.
    pub(crate) fn recheck_pause(&self) -> Option<Sleep> {
        let half = self.recheck_rate()?.pause / 2;
        let mut random = [0];
        self.fill_random(&mut random);
        // Between half of the longest pause and all of it.
        let pause = half + half / 256 * u32::from(random[0]);
        // A test cluster holds the pause back (`When::Held`) until an ACL denies a read. Before
        // that, its server cannot withhold events.
        let shared = &self.session_ref.shared;
        #[cfg(feature = "test-hooks")]
        if shared.lock().holds_rechecks {
            return Some(Sleep::new(shared, When::Held(pause)));
        }
        Some(Sleep::new(shared, When::In(pause)))
    }

    /// Returns the wait until a recipe may check a node, or `None` if checks are turned off.
    /// Recipes get their turns in order, even if an earlier one is not polled. All caches share one
    /// place in that order, so that they delay a lock's holder or waiter by one turn at most.
    pub(crate) fn recheck_turn(&self, is_cache: bool) -> Option<Sleep> {
        let turn = self.recheck_rate()?.turn;
        Some(Sleep::new(&self.session_ref.shared, if is_cache { When::InSharedTurn(turn) } else { When::InTurn(turn) }))
    }

    /// Tells a test cluster that the next read of this node's `Stat` is a check.
    #[cfg(feature = "test-hooks")]
    pub(crate) fn note_check(&self, path: &str) {
        if let Some(checks) = &mut self.session_ref.shared.lock().checks {
            checks.push(self.root().to_server(path).into_owned());
        }
    }

    fn recheck_rate(&self) -> Option<Rate> {
        let state = self.session_ref.shared.lock();
        Some(match state.session.config().recheck_interval? {
            // The default: check at least once per heartbeat interval, so that the checks replace
            // the heartbeats. With a 12 s session timeout, that interval is 3 s: a pause of up to 1
            // s, and a turn of 2 s.
            Config::RECHECK_BY_HEARTBEATS => {
                let turn = match state.session.state() {
                    State::Connected { timeout, .. } => *timeout / 6,
                    _ => state.session.config().session_timeout / 6,
                };
                Rate { pause: turn / 2, turn }
            }
            interval => {
                let pause = interval.max(MIN_INTERVAL);
                Rate { pause, turn: pause / MAX_NODES_PER_INTERVAL }
            }
        })
    }
}
