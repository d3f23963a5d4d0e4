//! Handles data that another client may have written to a `KeptNode`. Depending on [`OnChange`],
//! the task overwrites that data, or adopts it as the desired data.
//!
//! The desired data has a `generation`, which increases whenever the caller sets new data.

use bytes::Bytes;

use super::{KnownData, Reconciler};
use crate::{recipes::kept::OnChange, record::Stat};

impl Reconciler {
    pub(super) fn adopt_or_overwrite(&mut self, data: Bytes, stat: Stat) {
        let desired = self.take_desired_data();
        self.last_stat = Some(stat);
        let differs = data != desired.data;
        if differs && !self.accepts_changes() {
            self.publish_present(stat);
            return self.repair_or_back_off(|reconciler| reconciler.start_write(stat));
        }
        self.known_data = Some(KnownData { generation: desired.generation, mzxid: stat.mzxid });
        if differs {
            self.adopt(data, desired.generation);
        }
        self.act_on_last_stat();
    }

    /// Returns whether to adopt data that another client has written. This needs
    /// `OnChange::Accept`, and the caller's latest data must already have been written.
    pub(super) fn accepts_changes(&self) -> bool {
        self.spec.on_change == OnChange::Accept
            && self.known_data.is_some_and(|known| known.generation == self.handled_generation)
    }

    /// Makes `data` the desired data, unless the caller has set new data since `generation`.
    fn adopt(&self, data: Bytes, generation: u64) {
        self.status.update(|status| {
            let is_adopted = status.generation == generation;
            if is_adopted {
                status.data = data;
            }
            is_adopted
        });
    }
}
