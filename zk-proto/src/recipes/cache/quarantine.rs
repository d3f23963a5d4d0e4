//! Keeps a cache from retrying reads that cause a disconnect.
//!
//! The session detects such a read, and fails it with [`Error::LostRepeatedly`]. But after each
//! disconnect the cache checks every node, which would send the same read again. So the cache sends
//! a *probe* instead, which reads only the node's `Stat`, until the node has shrunk or a back-off
//! has passed.

use std::{collections::BTreeMap, sync::Arc};

use super::mirror::{
    pending_reads::PendingRead,
    reads::{Answer, ReadKind},
};
use crate::{
    Instant,
    client::{Client, Error},
    recipes::support::retry::pause::{Backoff, jittered},
};

/// The reads that have caused disconnects, by path.
#[derive(Default)]
pub(super) struct Quarantine(BTreeMap<Arc<str>, CostlyRead>);

/// A read in quarantine.
struct CostlyRead {
    read_kind: ReadKind,
    error: Error,
    backoff: Backoff,
    /// When the read may be sent again.
    until: Instant,
    /// The fewest bytes or children that a probe has shown.
    least_size: Option<i32>,
}

impl Quarantine {
    /// Returns whether a probe has to take the place of a read.
    pub(super) fn holds(&self, client: &Client, pending: &PendingRead) -> bool {
        let costly = self.0.get(&pending.path);
        costly.is_some_and(|costly| costly.read_kind == pending.read_kind && client.driver_time() < costly.until)
    }

    /// Begins, prolongs or ends the quarantine of a read, by its answer.
    pub(super) fn handle_answer(&mut self, client: &Client, pending: &PendingRead, answer: &Answer) {
        let PendingRead { path, read_kind, .. } = pending;
        if let Answer::Refused(error @ Error::LostRepeatedly { .. }) = answer {
            self.begin_or_prolong(client, pending, error);
            return;
        }
        let Some(costly) = self.0.get(path) else { return };
        // The quarantine ends if the node is gone, or if the same kind of read (node or child list)
        // has succeeded.
        let is_over = match answer {
            Answer::Absent => true,
            Answer::Node(_) | Answer::Children(..) | Answer::Present => costly.read_kind == *read_kind,
            Answer::Refused(_) | Answer::Lost => false,
        };
        if is_over {
            self.0.remove(path);
        }
    }

    /// Quarantines a read for the next step of its back-off.
    fn begin_or_prolong(&mut self, client: &Client, pending: &PendingRead, error: &Error) {
        let read_kind = pending.read_kind;
        let (mut backoff, least_size) = match self.0.remove(&pending.path) {
            Some(earlier) if earlier.read_kind == read_kind => (earlier.backoff, earlier.least_size),
            _ => (Backoff::COSTLY, None),
        };
        let now = client.driver_time();
        let delay = backoff.count(now);
        let until = now + jittered(client, delay);
        self.0.insert(pending.path.clone(), CostlyRead { read_kind, error: error.clone(), backoff, until, least_size });
    }

    /// Converts a probe's answer into an answer to the read that the probe replaced. Returns
    /// whether the node has shrunk, so that the read is worth another attempt.
    pub(super) fn handle_probe(&mut self, path: &str, answer: &mut Answer) -> bool {
        if let Answer::Absent = answer {
            self.0.remove(path);
        }
        let Answer::Node(node) = answer else { return false };
        let Some(costly) = self.0.get_mut(path) else {
            // The quarantined node was deleted meanwhile, and this is a new one. `Present` makes
            // the cache read it.
            *answer = Answer::Present;
            return true;
        };
        let size = if costly.read_kind == ReadKind::Children { node.stat.num_children } else { node.stat.data_length };
        // The first probe only records the size, for later probes to compare with.
        let least_size = *costly.least_size.get_or_insert(size);
        let has_shrunk = size < least_size;
        if has_shrunk {
            costly.least_size = Some(size);
            // End the back-off, by moving its deadline into the past.
            costly.until = Instant::ORIGIN;
        }
        // A probe fetches neither data nor children, so the read still reports its old error.
        *answer = Answer::Refused(costly.error.clone());
        has_shrunk
    }
}
