//! Prevents a cache from retrying reads that cause a disconnect, as an oversized reply does.
//!
//! Suppose that the reply to `getData` of `/big` breaks every connection. The session detects that,
//! and fails the read with [`ErrorKind::LostRepeatedly`]. But a cache rereads its nodes after each
//! reconnect, so it would break the next connection too.
//!
//! `Quarantine` therefore suspends that read. In its place the cache probes the node with `exists`.
//! The read is allowed again once a probe shows a smaller node, or after a back-off.

use std::{collections::BTreeMap, sync::Arc};

use super::mirror::{
    pending_reads::PendingRead,
    reads::{Answer, ReadKind},
};
use crate::{
    Instant,
    client::{Client, Error, ErrorKind},
    recipes::requests::backoff::{Backoff, jittered},
};

/// The reads that have caused disconnects, by path.
#[derive(Default)]
pub(super) struct Quarantine(BTreeMap<Arc<str>, SuspendedRead>);

struct SuspendedRead {
    read_kind: ReadKind,
    error: Error,
    backoff: Backoff,
    /// When the read may be sent again.
    until: Instant,
    /// The fewest bytes or children that a probe has shown.
    min_size: Option<i32>,
}

pub(super) struct ProbeOutcome {
    pub(super) answer: Answer,
    /// Whether the node has shrunk or was replaced, so that the read may succeed now.
    pub(super) should_retry: bool,
}

impl Quarantine {
    /// Returns whether a probe has to take the place of a read.
    pub(super) fn is_suspended(&self, client: &Client, pending: &PendingRead) -> bool {
        let read = self.0.get(&pending.path);
        read.is_some_and(|read| read.read_kind == pending.read_kind && client.driver_time() < read.until)
    }

    /// Suspends a read that has caused disconnects. Forgets the read when it succeeds, or when its
    /// node is deleted.
    pub(super) fn handle_answer(&mut self, client: &Client, pending: &PendingRead, answer: &Answer) {
        let PendingRead { path, read_kind, .. } = pending;
        match answer {
            Answer::Refused(error) if matches!(error.kind(), ErrorKind::LostRepeatedly { .. }) => {
                return self.suspend(client, pending, error);
            }
            _ => {}
        }
        let Some(read) = self.0.get(path) else { return };
        let should_forget = match answer {
            Answer::Absent => true,
            Answer::Node(_) | Answer::Children(..) | Answer::Present => read.read_kind == *read_kind,
            Answer::Refused(_) | Answer::Lost => false,
        };
        if should_forget {
            self.0.remove(path);
        }
    }

    /// Suspends a read for the next delay of its back-off.
    fn suspend(&mut self, client: &Client, pending: &PendingRead, error: &Error) {
        let read_kind = pending.read_kind;
        let (mut backoff, min_size) = match self.0.remove(&pending.path) {
            Some(earlier) if earlier.read_kind == read_kind => (earlier.backoff, earlier.min_size),
            _ => (Backoff::DISCONNECTING_READ, None),
        };
        let now = client.driver_time();
        let delay = backoff.next_delay(now);
        let until = now + jittered(client, delay);
        self.0
            .insert(pending.path.clone(), SuspendedRead { read_kind, error: error.clone(), backoff, until, min_size });
    }

    /// Converts a probe's answer into one for the read that it replaced.
    /// If the probe has failed or found no node, its answer is passed on unchanged.
    pub(super) fn handle_probe(&mut self, path: &str, answer: Answer) -> ProbeOutcome {
        if let Answer::Absent = answer {
            self.0.remove(path);
        }
        let Answer::Node(node) = &answer else { return ProbeOutcome { answer, should_retry: false } };
        let Some(read) = self.0.get_mut(path) else {
            // The suspension has ended because the oversized node was deleted, so the probe has
            // found a new node. `Present` makes the cache read it.
            return ProbeOutcome { answer: Answer::Present, should_retry: true };
        };
        let size = if read.read_kind == ReadKind::Children { node.stat.num_children } else { node.stat.data_length };
        // The first probe only records the size, for later probes to compare with.
        let min_size = *read.min_size.get_or_insert(size);
        let has_shrunk = size < min_size;
        if has_shrunk {
            read.min_size = Some(size);
            // End the back-off, by moving its deadline into the past.
            read.until = Instant::ORIGIN;
        }
        // A probe fetches neither data nor children, so the read still reports its old error.
        ProbeOutcome { answer: Answer::Refused(read.error.clone()), should_retry: has_shrunk }
    }
}
