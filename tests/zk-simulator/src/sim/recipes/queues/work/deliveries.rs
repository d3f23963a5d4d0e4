//! Checks each take and acknowledgement of a work queue against the committed history.
//!
//! Suppose that worker A has claimed an item. Worker B may get it only once that claim is gone, for
//! example because A's session has expired, or a simulated operator has deleted the claim. After A
//! has acknowledged the item, B must not get it, except in two known races.

use zk_proto::{
    SessionId, Zxid,
    client::{Error, ErrorKind},
    path,
    recipes::{Delivery, Item, LockStatus},
    session::WatchedEventKind,
};

use super::{QueuePaths, WorkScript, history::has_uncounted_claim};
use crate::sim::check::exceptions::Exception;
use crate::sim::recipes::counter;
use crate::sim::recipes::queues::{SEQUENCE_DIGITS, item_text};
use crate::sim::recipes::script::Worker;

/// What is known when an ack or a requeue begins.
pub(super) struct SettleAttempt {
    pub(super) entry: String,
    /// The transaction that created `entry`.
    czxid: Zxid,
    claim: String,
    /// The session that created `claim`.
    session: SessionId,
    last_committed: Zxid,
}

impl Worker<WorkScript> {
    /// Checks that a take has not skipped an older, unclaimed item of the same priority.
    /// `zxid_before_take` is the last zxid that the client had seen when the take began.
    pub(super) fn check_order(&self, paths: &QueuePaths, item: &Item, zxid_before_take: Zxid) {
        let prefix_len = priority_prefix_len(path::name(item.path()));
        let has_same_priority =
            |entry: &str| path::name(entry).get(..prefix_len) == path::name(item.path()).get(..prefix_len);
        // `item.id()` is the `czxid` of the item's entry, so an entry with a lower one is older.
        let skipped = self.entries_unclaimed_since(paths, zxid_before_take).into_iter().find(|(entry, created)| {
            *created < item.id() && has_same_priority(entry) && !self.shared.processes.may_have_set_aside(self, entry)
        });
        if let Some((skipped, _)) = skipped {
            self.fail("order", format!("{} was delivered before the older, unclaimed {skipped}", item.path()));
        }
    }

    /// Checks that a take which returned nothing has not overlooked an unclaimed item.
    pub(super) fn check_nothing_was_free(&self, paths: &QueuePaths, zxid_before_take: Zxid) {
        if let Some((free, _)) = self.entries_unclaimed_since(paths, zxid_before_take).first() {
            self.fail("gives up", format!("a take found no item, although {free} was unclaimed throughout"));
        }
    }

    /// Returns the path and `czxid` of each entry that has existed without a claim since `zxid`.
    fn entries_unclaimed_since(&self, paths: &QueuePaths, zxid: Zxid) -> Vec<(String, Zxid)> {
        let ledger = self.shared.ledger.borrow();
        let mut unclaimed = Vec::new();
        self.oracle(|oracle| {
            for entry in oracle.children(&paths.entries) {
                let Some(node) = oracle.node(entry).filter(|node| node.czxid <= zxid) else { continue };
                // The test also creates children that are not items, which the queue must ignore.
                let holds_item = ledger.items.contains_key(&item_text(oracle.data(entry)));
                let always_existed = !oracle.was_ever_absent_since(entry, zxid);
                let never_claimed = oracle.states(&paths.claim(entry), zxid, oracle.last()).iter().all(Option::is_none);
                if holds_item && always_existed && never_claimed {
                    unclaimed.push((entry.to_owned(), node.czxid));
                }
            }
        });
        unclaimed
    }

    /// Records a delivery, and checks that no other worker holds or has finished the same item.
    pub(super) fn check_delivery(&self, paths: &QueuePaths, delivery: &Delivery) {
        self.count("delivered");
        // The worker's session may have ended unnoticed. The worker's claim is then gone, so
        // another worker may rightly hold or have finished the item.
        if self.oracle(|oracle| oracle.is_alive(delivery.session())) {
            self.check_not_acked_before(delivery);
            self.check_no_other_holder(delivery);
            self.check_counted(delivery);
        }
        self.record_delivered_item(paths, delivery.item());
    }

    /// Checks that an acknowledged item is not delivered again, except in two known races.
    fn check_not_acked_before(&self, delivery: &Delivery) {
        let ledger = self.shared.ledger.borrow();
        let entry = delivery.item().path();
        if !ledger.acked.contains(&(entry.to_owned(), delivery.item().id())) {
            return;
        }
        let has_delivery_limit = delivery.count().is_some();
        let is_known_race = if has_delivery_limit {
            self.allow_if(self.was_entry_replaced(delivery.item()), Exception::ReplacedEntry)
        } else {
            self.allow_if(self.could_former_holder_ack(delivery), Exception::FormerHolder)
        };
        if !is_known_race {
            self.fail("delivered again", format!("{entry} was delivered after it had been acknowledged"));
        }
    }

    /// Detects the documented race of a queue with a delivery limit (`divert_after`).
    ///
    /// A worker reads an entry. The queue is then deleted and recreated, and a new entry gets the
    /// same name and version. The worker claims the new entry, but delivers the old item.
    fn was_entry_replaced(&self, item: &Item) -> bool {
        self.committed_czxid(item.path()).is_some_and(|czxid| czxid != item.id())
    }

    /// Detects the race of a queue without a delivery limit.
    ///
    /// An operator deletes worker A's claim, and worker B claims the item. A claim is named after
    /// its entry, so B's claim has the same path. A can therefore still acknowledge the item while
    /// B receives it. A delivery limit prevents that: B's claim then raises the entry's version, so
    /// A's delete fails.
    fn could_former_holder_ack(&self, delivery: &Delivery) -> bool {
        self.shared.ledger.borrow().operator_deletes.contains(delivery.claim())
    }

    /// Checks that a queue with a delivery limit has counted the claim, which stops a former holder.
    fn check_counted(&self, delivery: &Delivery) {
        let (entry, claim) = (delivery.item().path(), delivery.claim());
        // After an operator's delete, the claim may be that of the next worker.
        if delivery.count().is_none() || self.shared.ledger.borrow().operator_deletes.contains(claim) {
            return;
        }
        let is_uncounted = self.oracle(|oracle| has_uncounted_claim(oracle, entry, claim, oracle.last()));
        self.ensure(!is_uncounted, "uncounted", || format!("{entry} was delivered before its claim was counted"));
    }

    /// Checks that no other live worker holds the entry, unless an operator has deleted its claim.
    fn check_no_other_holder(&self, delivery: &Delivery) {
        let entry = delivery.item().path();
        let session = delivery.session();
        let is_alive = |session| self.oracle(|oracle| oracle.is_alive(session));
        // `unsettled` lists the deliveries that workers are processing. This one is not yet in it.
        let held_deliveries = self.shared.unsettled.all();
        let other = held_deliveries.into_iter().find(|other| {
            other.item().path() == entry && is_alive(other.session()) && !matches!(other.status(), LockStatus::Lost(_))
        });
        let Some(other) = other else { return };
        if !self.shared.ledger.borrow().operator_deletes.contains(other.claim()) {
            self.fail("two claims", format!("{entry} is held by two live sessions, one of them {session}"));
        }
    }

    /// Marks an item as delivered. Checks that a producer has put it into this queue and, in an
    /// `IdQueue`, that it still has the producer's key.
    fn record_delivered_item(&self, paths: &QueuePaths, item: &Item) {
        let mut ledger = self.shared.ledger.borrow_mut();
        let entry = item.path();
        let text = item_text(&item.data());
        match ledger.items.get_mut(&text) {
            Some(record) if record.queue == paths.queue && (record.key.is_none() || record.key == item.key()) => {
                // Redelivery is legal for an item that was not acknowledged, so only count it.
                self.count_if(record.was_delivered, "delivered again");
                record.was_delivered = true;
            }
            _ => self.fail("content", format!("{entry} has {text:?}, which no process has put there")),
        }
        ledger.serial += 1;
    }

    pub(super) fn begin_settling(&self, delivery: &Delivery) -> SettleAttempt {
        SettleAttempt {
            entry: delivery.item().path().to_owned(),
            czxid: delivery.item().id(),
            claim: delivery.claim().to_owned(),
            session: delivery.session(),
            last_committed: self.last_committed(),
        }
    }

    /// Records an acknowledged entry, and checks that it is gone.
    pub(super) fn check_acked(&self, SettleAttempt { entry, czxid, .. }: SettleAttempt) {
        self.count("acked");
        self.ensure(self.committed_czxid(&entry) != Some(czxid), "acked", || {
            format!("{entry} still exists after it was acknowledged")
        });
        self.shared.ledger.borrow_mut().acked.insert((entry, czxid));
    }

    /// Checks that a call has not deleted its entry, if its error says that it was not applied.
    pub(super) fn check_error_tells_outcome(&self, attempt: &SettleAttempt, error: &Error) {
        if !error.is_certainly_not_applied() {
            return;
        }
        let SettleAttempt { entry, claim, session, last_committed, .. } = attempt;
        // The operator uses the worker's session, and so may the worker that gets the item next.
        let operator_deletes = &self.shared.ledger.borrow().operator_deletes;
        if operator_deletes.contains(entry) || operator_deletes.contains(claim) {
            return;
        }
        let deleter = self.oracle(|oracle| {
            let mut changes = oracle.changes_since(*last_committed).iter();
            let deletion =
                changes.find(|change| *change.path == **entry && change.kind == WatchedEventKind::NodeDeleted)?;
            Some(oracle.transaction(deletion.zxid)?.session)
        });
        self.ensure(deleter != Some(*session), "refused", || {
            format!("a call has deleted {entry}, but failed as certainly not applied: {error}")
        });
    }

    /// Checks that an acknowledgement has failed for a reason: the session has ended, or an
    /// operator interfered. A failure is possible even after the faults have stopped, because the
    /// session may have ended earlier without the client knowing.
    ///
    /// `error` is `NotHeld` or `Lost`.
    pub(super) fn check_failed_ack(&self, attempt: &SettleAttempt, error: &Error) {
        let SettleAttempt { czxid, session, .. } = *attempt;
        let (entry, claim) = (attempt.entry.as_str(), attempt.claim.as_str());
        let ledger = self.shared.ledger.borrow();
        let has_session_ended = !self.oracle(|oracle| oracle.is_alive(session));
        let operator_deleted = |path| ledger.operator_deletes.contains(path);
        let was_hidden_by_acl = |path| self.oracle(|oracle| oracle.was_hidden_since(path, czxid));
        let was_finished_late = || {
            self.oracle(|oracle| {
                let last_change = oracle.changes_since(czxid).iter().rfind(|change| &*change.path == entry);
                oracle.node(entry).is_none() && last_change.is_some_and(|change| oracle.is_late_write(change.zxid))
            })
        };
        let (counter, is_allowed) = match error.kind() {
            // After a lost reply, an ACL may hide whether the entry or the claim is gone. And if a
            // late write overtakes the resend, the worker cannot tell who has finished the item.
            ErrorKind::Lost => (
                counter::ACK_UNKNOWN,
                has_session_ended
                    || self.allow_if(was_hidden_by_acl(entry) || was_hidden_by_acl(claim), Exception::UnreadableClaim)
                    || self.allow_if(was_finished_late(), Exception::LateAck),
            ),
            // The claim was lost before the acknowledgement.
            _ if self.committed_czxid(entry) == Some(czxid) => {
                ("ack refused", has_session_ended || operator_deleted(claim))
            }
            // A later holder or an operator has deleted the entry.
            _ => ("acked, but gone", has_session_ended || operator_deleted(claim) || operator_deleted(entry)),
        };
        self.count(counter);
        self.ensure(is_allowed, "refused", || {
            format!("an ack has failed without cause, while {session}, which created {claim}, is alive: {error}")
        });
    }
}

/// Returns the length of the name prefix that entries of one priority share. The client's own
/// (native) layout uses `e-<priority>-<GUID>-<sequence>`. In Curator's and kazoo's layouts, only
/// the sequence number follows the prefix.
fn priority_prefix_len(name: &str) -> usize {
    // Every priority has nine characters: a sign digit and eight hex digits. Here it is 5.
    const NATIVE_PREFIX_LEN: usize = "e-100000005-".len();
    if name.starts_with("e-") { NATIVE_PREFIX_LEN } else { name.len() - SEQUENCE_DIGITS }
}
