//! Timers that pace the *rechecks* of recipes.
//!
//! A server withholds a watch event if an ACL denies the client read access to the node. So recipes
//! periodically read the `Stat` of the nodes that they watch: see [`Config::recheck_interval`].
//!
//! Before a recheck, a recipe sleeps for a random time. It then waits in a queue that limits the
//! recheck rate of the whole client.

use core::time::Duration;

use crate::{
    Config,
    client::{Client, Sleep, state::timers::When},
    session::State,
};

/// The shortest interval, so that a mistaken setting does not flood the server.
const MIN_INTERVAL: Duration = Duration::from_millis(100);

/// With a custom `recheck_interval`, the most nodes that a client rechecks per interval.
const MAX_NODES_PER_INTERVAL: u32 = 32;

struct Rate {
    /// The longest pause of a recipe between its rechecks.
    max_pause: Duration,
    /// The least time between two rechecks of the client.
    min_spacing: Duration,
}

impl Rate {
    /// The default. Rechecks keep the session alive as pings would, so spacing and pause add up to
    /// the ping interval: 1/6 + 1/12 = 1/4 of the session timeout.
    fn in_place_of_pings(session_timeout: Duration) -> Self {
        Self { min_spacing: session_timeout / 6, max_pause: session_timeout / 12 }
    }

    fn for_interval(interval: Duration) -> Self {
        let max_pause = interval.max(MIN_INTERVAL);
        Self { max_pause, min_spacing: max_pause / MAX_NODES_PER_INTERVAL }
    }
}

impl Client {
    /// Returns the pause before a recipe's next recheck, or `None` if rechecks are off. It is
    /// random, so that clients which one event has woken do not all read at once.
    pub(crate) fn recheck_pause(&self) -> Option<Sleep> {
        let half = self.recheck_rate()?.max_pause / 2;
        let mut random = [0];
        self.fill_random(&mut random);
        // Between half of the longest pause and all of it.
        let pause = half + half / 256 * u32::from(random[0]);
        let shared = &self.session_ref.shared;
        // Rechecks are needless until an ACL denies a read, so a test cluster suspends them.
        #[cfg(feature = "test-hooks")]
        if shared.lock().are_rechecks_suspended {
            return Some(Sleep::new(shared, When::Suspended(pause)));
        }
        Some(Sleep::new(shared, When::In(pause)))
    }

    /// Returns a timer that fires at the caller's turn to recheck, or `None` if rechecks are off.
    ///
    /// Turns are granted in call order, and a timer that is not polled does not block later ones.
    /// All caches share one position in the queue, so they delay a lock by at most one turn.
    pub(crate) fn recheck_permit(&self, is_cache: bool) -> Option<Sleep> {
        let spacing = self.recheck_rate()?.min_spacing;
        let when = if is_cache { When::CacheRecheck(spacing) } else { When::Recheck(spacing) };
        Some(Sleep::new(&self.session_ref.shared, when))
    }

    /// Tells a test cluster that the next read of this node's `Stat` is a recheck.
    #[cfg(feature = "test-hooks")]
    pub(crate) fn report_recheck_to_test_cluster(&self, path: &str) {
        if let Some(rechecks_in_flight) = &mut self.session_ref.shared.lock().rechecks_in_flight {
            rechecks_in_flight.push(self.root().to_server(path).into_owned());
        }
    }

    fn recheck_rate(&self) -> Option<Rate> {
        let state = self.session_ref.shared.lock();
        let config = state.session.config();
        let interval = config.recheck_interval?;
        // The default is a marker value, not a real interval.
        if interval != Config::DEFAULT_RECHECK_INTERVAL {
            return Some(Rate::for_interval(interval));
        }
        let session_timeout = match state.session.state() {
            State::Connected { timeout, .. } => *timeout,
            _ => config.session_timeout,
        };
        Some(Rate::in_place_of_pings(session_timeout))
    }
}
