//! The list of all exceptions: results that contradict the plain form of a guarantee, and that the
//! checks accept. `CONTRIBUTING.md` says when you may add one.
//!
//! A check applies an exception through [`Oracle::allow_if`], which counts it. The coverage of a run
//! has these counts in the class `exception`.
//!
//! The effect of an option is no exception, such as a duplicate after `put_again`. Nor is an
//! error that a [server has sent](super::refusal_log).
//!
//! [`Oracle::allow_if`]: crate::sim::Oracle::allow_if

use std::sync::atomic::{AtomicU64, Ordering};

use crate::sim::Coverage;

/// Stands for every workload in the list.
const ANY: &str = "*";

/// Defines each exception with its printed name, and the workloads that can use it.
macro_rules! exceptions {
    ($($(#[$doc:meta])+ $variant:ident: $name:literal in $workloads:expr,)+) => {
        #[derive(Clone, Copy, Debug)]
        pub(crate) enum Exception {
            $($(#[$doc])+ $variant,)+
        }

        /// The name and the workloads of each exception, in the order of the variants.
        const LIST: &[(&str, &[&str])] = &[$(($name, &$workloads),)+];
    };
}

exceptions! {
    // Late writes (see `ensemble/stall.rs`).

    /// An abandoned `Barrier::set` creates its node after a later call has succeeded, but only once.
    LateBarrier: "late create of a barrier" in ["barriers"],
    /// The node of an earlier `enter` appears during the client's next call, and is there when the
    /// double barrier opens, although that call times out.
    LateMember: "late node of an earlier enter" in ["barriers"],
    /// A sequential kept node exists twice, because a late write has created one of the two.
    LateDuplicate: "late duplicate of a kept node" in ["discovery", "kept-nodes"],
    /// The owner deletes such a duplicate, which it has never reported as its node.
    LateDuplicateDeleted: "late duplicate deleted" in ["discovery", "kept-nodes"],
    /// A conditional write is applied after its call, because its node was deleted or recreated.
    LateUpdate: "late write to a recreated node" in ["numbers", "releases"],
    /// An ack fails with `Lost`, because a late write has deleted its item.
    LateAck: "ack overtaken by its late copy" in ["work-queues"],
    /// An exactly-once add or an ack fails with `Lost`, because a server has refused its resend
    /// while a late write was possible.
    RefusedResend: "resend refused during a stall" in ["numbers", "work-queues"],
    /// An idempotent set is applied twice and cannot read the node, so it returns the older version.
    OlderVersion: "older version of a resent set" in ["idempotent"],

    // ACLs and throttling.

    /// An exactly-once add fails with `Lost`, because the `exists` of its marker got `NoAuth`.
    UnreadableMarker: "unreadable marker" in ["numbers"],
    /// An ack fails with `Lost`, because an ACL has hidden its entry or its claim.
    UnreadableClaim: "unreadable entry or claim" in ["work-queues"],
    /// An item is overtaken, because two of the consumer's takes have failed at it. The docs of
    /// `Queue` say: "after its second error, the queue and its clones take all other items first".
    SetAside: "item set aside after two errors" in ["queues", "work-queues"],
    /// A view is outdated after `caught_up` or `Synced`, because an ACL has hidden a node from it.
    HiddenFromView: "node hidden from a view"
        in ["children-cache", "maps", "node-cache", "releases", "tree-cache", "values"],
    /// A waiter gets a lock out of turn, because a server has withheld the deletion of its node.
    WithheldFromWaiter: "event withheld from a waiter" in ["locks"],
    /// A watch is no longer checked, because a server has withheld one of its events.
    WithheldFromWatch: "event withheld from a watch" in ["mixed"],
    /// An event may follow the reply that shows its change, because `setWatches` was throttled.
    ThrottledSetWatches: "throttled setWatches" in ["mixed"],
    /// A guard is lost although a server was reachable in time, because its session was throttled.
    ThrottledHolder: "throttled holder" in ["holders"],

    // Nodes that are replaced by others of the same name.

    /// A conditional write or delete succeeds on a recreated node that has the expected version.
    SameVersion: "recreated node with the same version"
        in ["discovery", "groups", "kept-nodes", "maps", "releases", "values"],
    /// A cache briefly lacks a node that one transaction has replaced: its root, or a node whose
    /// parent is replaced too.
    ReplacedRoot: "replaced root or parent" in ["children-cache", "tree-cache"],
    /// The events before `Synced` lack a node that was deleted after its zxid, and recreated.
    ReplacedAfterSync: "node replaced after a sync" in ["children-cache", "tree-cache"],
    /// After an operator has deleted its claim, a worker takes the next claim for its own, because
    /// that is not counted, or not yet. The docs of `WorkQueue` say: "Until that event arrives, an ack
    /// or a transaction succeeds". If the next worker counts claims, its "take continues with the
    /// next item".
    FormerHolder: "former holder of a claim" in ["work-queues"],
    /// A worker claims an entry, but delivers the item of an earlier entry with that name.
    ReplacedEntry: "item of a replaced entry" in ["work-queues"],

    // Limits of sessions and watches.

    /// An item is lost, because its consumer was killed or its take was cancelled.
    AbandonedTake: "item lost by an abandoned take" in ["queues"],
    /// A persistent watch gets one child event for a change that its `Resync` has covered.
    LateChildEvent: "child event after a resync" in ["mixed"],
    /// A persistent watch gets a child event twice, because the server also has a recursive watch.
    RepeatedChildEvent: "repeated child event" in ["mixed"],
    /// A persistent watch gets an event that the server has replayed for a one-shot watch.
    ReplayedEvent: "replayed event of another watch" in ["mixed"],
    /// An expiry is not checked, because the leader may not have heard of the last heartbeat.
    UnreportedHeartbeat: "unreported heartbeat" in [ANY],
    /// A session expires although a server is reachable, because its logins have kept failing. The
    /// guide's "Logins that keep failing" says that "a client that may own ephemeral nodes lets its
    /// session expire", after it has retried for "2.5 session timeouts".
    FailedLogins: "expiry after failed logins" in ["mixed"],
    /// A client dials too slowly to save a session that only failed or unfinished logins have
    /// renewed. The docs of `Backoff` promise a fast pace only "for one and a half session timeouts
    /// after a disconnect". After that, attempts are longer, so that a slow login can succeed.
    SlowAfterFailedLogin: "slow dials after a failed login" in ["mixed"],
    /// A session outlives its client, because the server dropped the connection before the close.
    DroppedClose: "close dropped by the server" in [ANY],
}

/// How often a run has used each exception. The counters are atomic, because checks only borrow the
/// oracle, which is `Sync`.
#[derive(Debug, Default)]
pub(crate) struct ExceptionCounts([AtomicU64; LIST.len()]);

impl ExceptionCounts {
    pub(crate) fn count(&self, exception: Exception) {
        self.0[exception as usize].fetch_add(1, Ordering::Relaxed);
    }

    /// Adds the counts to `coverage`, with a zero for each unused exception of `workload`.
    pub(crate) fn add_to(&self, coverage: &mut Coverage, workload: &str) {
        for ((name, workloads), count) in LIST.iter().zip(&self.0) {
            let count = count.load(Ordering::Relaxed);
            if count > 0 || workloads.contains(&workload) || workloads.contains(&ANY) {
                coverage.count_many("exception", name, count);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_exception_has_its_own_name_and_names_existing_workloads() {
        for (name, workloads) in LIST {
            assert_eq!(LIST.iter().filter(|(other, _)| other == name).count(), 1, "{name}");
            for workload in *workloads {
                assert!(*workload == ANY || crate::sim::workload(workload).is_some(), "{name}: {workload}");
            }
        }
    }

    #[test]
    fn the_coverage_has_the_exceptions_of_a_workload_even_if_they_are_unused() {
        let counts = ExceptionCounts::default();
        counts.count(Exception::LateBarrier);
        counts.count(Exception::LateBarrier);
        let mut coverage = Coverage::default();

        counts.add_to(&mut coverage, "barriers");

        let count_of = |wanted| coverage.iter().find(|(_, name, _)| *name == wanted).map(|(_, _, count)| count);
        assert_eq!(count_of("late create of a barrier"), Some(2));
        assert_eq!(count_of("unreadable marker"), None);
    }
}
