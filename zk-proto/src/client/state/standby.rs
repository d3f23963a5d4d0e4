//! What a client does while an adapter's standby thread runs its driver: it holds back its log.
//!
//! The program's blocked thread may be blocked in the log's output, or hold its lock, as after
//! `stdout().lock()`. A standby that wrote there would wait for that thread, which in turn waits
//! for the driver. It would also miss a subscriber that is the default of that thread alone.

use core::{mem, time::Duration};
use std::sync::{Mutex, MutexGuard, PoisonError};

use super::shared::Shared;
use crate::{metrics::Metrics, system::log_or_skip};

/// A stall ends after at most two intervals: a quarter of the session timeout. Guards are confirmed
/// eight times per timeout, and last for at least half of it.
pub(crate) const PROBES_PER_TIMEOUT: u32 = 8;

/// Later events are skipped, because the program may hang for good.
#[cfg(feature = "tracing")]
const MAX_HELD_EVENTS: usize = 1000;

/// Has its own mutex, so that a log event never takes the client's lock.
#[derive(Default)]
pub(crate) struct Standby(Mutex<State>);

#[derive(Default)]
struct State {
    is_active: bool,
    takeovers: u64,
    held_events: Vec<Box<dyn FnOnce() + Send>>,
}

impl Standby {
    /// Runs `emit`, which calls the `tracing` subscriber: now, or when the takeover has ended. It
    /// must not own a client, which would keep the session open.
    #[cfg(feature = "tracing")]
    pub(crate) fn log(&self, emit: impl FnOnce() + Send + 'static) {
        let mut state = self.lock();
        if !state.is_active {
            drop(state);
            log_or_skip(emit);
        } else if state.held_events.len() < MAX_HELD_EVENTS {
            state.held_events.push(Box::new(emit));
        }
    }

    #[cfg(feature = "tracing")]
    pub(crate) fn is_active(&self) -> bool {
        self.lock().is_active
    }

    /// Begins or ends a takeover. Call it between two polls of the driver.
    pub(crate) fn set_active(&self, is_active: bool) {
        let mut state = self.lock();
        state.takeovers += u64::from(is_active && !state.is_active);
        state.is_active = is_active;
    }

    /// Logs the events of past takeovers. Call it on the program's runtime.
    pub(crate) fn log_held_events(&self) {
        let events = mem::take(&mut self.lock().held_events);
        events.into_iter().for_each(log_or_skip);
    }

    pub(crate) fn add_to_metrics(&self, metrics: Metrics) -> Metrics {
        let state = self.lock();
        Metrics { on_standby: state.is_active, standby_takeovers: state.takeovers, ..metrics }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Shared {
    /// Warns of a long takeover at once. This can block, so call it in a thread that nothing
    /// awaits.
    #[cfg_attr(not(feature = "tracing"), expect(unused_variables, reason = "only the event has the time"))]
    pub(crate) fn warn_of_takeover(&self, lasted: Duration) {
        #[cfg(feature = "tracing")]
        log_or_skip(|| {
            let session = self.lock().session.id().unwrap_or_default();
            tracing::warn!(
                target: "zk", %session, standby_s = lasted.as_secs(),
                "the runtime is blocked, and a standby thread keeps the session and its locks; if the program hangs, restart it"
            );
        });
    }
}
