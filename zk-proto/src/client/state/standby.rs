//! What a client knows of the standby thread, which runs its driver while the runtime is blocked.

use core::{
    sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst},
    time::Duration,
};

use super::shared::Shared;
use crate::metrics::Metrics;

/// A stall ends after at most two intervals: a quarter of the session timeout. Guards are confirmed
/// eight times per timeout, and last for at least half of it. For an idle client without guards, the
/// quarter counts from about when its next heartbeat is due.
pub(crate) const PROBES_PER_TIMEOUT: u32 = 8;

/// Outside the client's lock, for which an idle standby must not wait.
#[derive(Default)]
pub(crate) struct Standby {
    is_active: AtomicBool,
    takeovers: AtomicUsize,
    /// The most probes that a withdrawn waiter has missed before it returned.
    #[cfg(feature = "recipes")]
    longest_hang: core::sync::atomic::AtomicU32,
}

impl Standby {
    /// Begins or ends a takeover. Call it between two polls of the driver.
    pub(crate) fn set_active(&self, is_active: bool) {
        self.takeovers.fetch_add(is_active.into(), SeqCst);
        self.is_active.store(is_active, SeqCst);
    }

    #[cfg(feature = "recipes")]
    pub(crate) fn record_hang(&self, probes: u32) {
        self.longest_hang.fetch_max(probes, SeqCst);
    }

    #[cfg(feature = "recipes")]
    pub(crate) fn longest_hang(&self) -> u32 {
        self.longest_hang.load(SeqCst)
    }

    pub(crate) fn add_to_metrics(&self, metrics: Metrics) -> Metrics {
        let on_standby = self.is_active.load(SeqCst);
        Metrics { on_standby, standby_takeovers: self.takeovers.load(SeqCst) as u64, ..metrics }
    }
}

impl Shared {
    #[cfg_attr(not(feature = "tracing"), expect(unused_variables, reason = "only the event has the time"))]
    pub(crate) fn warn_of_takeover(&self, lasted: Duration) {
        #[cfg(feature = "tracing")]
        {
            let session = self.lock().session.id().unwrap_or_default();
            self.log.emit(tracing::Level::WARN, move || {
                tracing::warn!(
                    target: "zk", %session, standby_s = lasted.as_secs(),
                    "the runtime is blocked, and a standby thread keeps the session and its locks, but not its waiters; if the program hangs, restart it"
                );
            });
        }
    }
}
