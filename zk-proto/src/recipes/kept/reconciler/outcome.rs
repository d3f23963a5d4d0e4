//! Handles replies for the task that keeps a `KeptNode` in existence, with the caller's data.
//!
//! The task works in *steps*. For example, one step pipelines a `setData` with a *check*: an
//! `exists` that sets a watch. If both return the same `mzxid`, the node still has the data that
//! was written. So the task stores both results, and chooses the next step from them.
//! The stored `Stat` is `Fresh` if this step has read it.
//!
//! A *generation* identifies the data. It grows each time the caller sets new data.

use super::{Effect, KeptMode, KnownData, Location, Outcome, Reconciler, StepKind, failures::StatFreshness};
use crate::{Zxid, client::Error};

/// A TTL node is renewed halfway to its expiry.
const RENEWALS_PER_TTL: u32 = 2;

impl Reconciler {
    pub(super) fn handle_outcome(&mut self, Outcome { effect, check }: Outcome) {
        // A later removal uses this flag to decide whether there may be a node to delete.
        self.node.is_seen_or_maybe_written |= effect.may_have_written();
        let (stat_freshness, check_error) = match check {
            Some(Ok((stat, watcher))) => {
                self.node.is_seen_or_maybe_written |= stat.is_some();
                self.node.last_stat = stat;
                self.node.watcher = Some(watcher);
                (StatFreshness::Fresh, None)
            }
            Some(Err(error)) => (StatFreshness::Stale, Some(error)),
            // The step had no check.
            None => (StatFreshness::Stale, None),
        };

        match effect {
            // The step was only a check.
            Effect::Nothing => self.continue_after_check(check_error),
            Effect::Wrote { generation, mzxid } => {
                self.record_write(generation, mzxid);
                self.continue_after_check(check_error);
            }
            // The next three steps have no check, and so no `check_error`.
            Effect::SequentialCreated { path, stat, generation } => {
                self.location = Location::Known(path.into());
                // If a search found the node after a lost reply, its data is unknown (`None`).
                self.known_data = generation.map(|generation| KnownData { generation, mzxid: stat.mzxid });
                // The server chose the name, so the node could not be watched earlier.
                self.start_check();
            }
            // Another client may have changed the data.
            Effect::Read { data, stat } => self.accept_or_overwrite(data, stat),
            // The step has renewed the node's TTL.
            Effect::Touched => {
                self.schedule_ttl_renewal();
                self.start_next_step();
            }
            // The step's own error takes precedence over `check_error`.
            Effect::Failed { error, step } => self.handle_failure(&error, step, stat_freshness),
        }
    }

    fn continue_after_check(&mut self, check_error: Option<Error>) {
        match check_error {
            None => self.start_next_step(),
            Some(error) => self.handle_failure(&error, StepKind::Check, StatFreshness::Stale),
        }
    }

    fn record_write(&mut self, generation: u64, mzxid: Option<Zxid>) {
        // `mzxid` is `None` after a create in a multi, for which servers before 3.9 return no
        // `Stat`. Use the check's `mzxid` then, if version 0 shows that nothing was written since.
        let checked_mzxid = self.node.last_stat.filter(|stat| stat.version == 0).map(|stat| stat.mzxid);
        self.known_data = mzxid.or(checked_mzxid).map(|mzxid| KnownData { generation, mzxid });
    }

    fn schedule_ttl_renewal(&mut self) {
        if let KeptMode::Ttl(ttl) = self.spec.mode {
            self.node.ttl_timer = Some(self.client.sleep(ttl / RENEWALS_PER_TTL));
        }
    }
}
