//! Handles data that another client may have written to a `KeptNode`.
//!
//! Suppose the caller wants `a`, and a read returns `b`. Depending on [`OnChange`], the node's
//! background task writes `a` again, or accepts `b` as the desired data.
//!
//! Each new value from the caller gets the next *generation* number. `known_data` says which
//! generation the node last had.

use bytes::Bytes;

use super::{KnownData, Reconciler};
use crate::{recipes::kept::OnChange, record::Stat};

impl Reconciler {
    /// Handles the `data` and `stat` that a read of the node has returned.
    pub(super) fn accept_or_overwrite(&mut self, data: Bytes, stat: Stat) {
        // This also stores the latest generation in `handled_generation`, for `accepts_changes`.
        let desired = self.take_desired_data();
        self.last_stat = Some(stat);
        let differs = data != desired.data;
        if differs && !self.accepts_changes() {
            // Report that the node exists, but not that it is up to date. The back-off slows down
            // two clients that keep overwriting each other.
            self.publish_present(stat);
            return self.repair_or_back_off(|reconciler| reconciler.start_write(stat));
        }
        self.known_data = Some(KnownData { generation: desired.generation, mzxid: stat.mzxid });
        if differs {
            self.accept(data, desired.generation);
        }
        // Reports the node as up to date, or writes data that the caller has set meanwhile.
        self.act_on_last_stat();
    }

    /// Returns whether to accept data that another client has written. This needs
    /// `OnChange::Accept`, and the caller's latest data must already have been written. Otherwise
    /// accepting would discard that data.
    pub(super) fn accepts_changes(&self) -> bool {
        self.spec.on_change == OnChange::Accept
            && self.known_data.is_some_and(|known| known.generation == self.handled_generation)
    }

    /// Makes `data` the desired data, unless the caller has set new data since `generation`.
    fn accept(&self, data: Bytes, generation: u64) {
        self.status.update(|status| {
            let is_accepted = status.generation == generation;
            if is_accepted {
                status.data = data;
            }
            // Whether to wake the readers of the status.
            is_accepted
        });
    }
}
