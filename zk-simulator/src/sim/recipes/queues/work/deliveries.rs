//! The checks that a work queue's consumer makes after each take and acknowledgement: items come in
//! order, no two live workers hold the same one, and an acknowledged one is gone.
//!
//! An *entry* is the node of an item, and `Item::id` is its `czxid`. A *claim* is the ephemeral
//! node that reserves an entry. With `divert_after`, claims are *counted* in the entry's version.
//! An *operator* deletes nodes without using the recipe. The oracle is the committed history.

use zk_proto::{
    SessionId, Zxid, path,
    recipes::{Delivery, Item, LockStatus, Settled},
};

use super::{QueuePaths, WorkScript};
use crate::sim::recipes::queues::{SEQUENCE_DIGITS, item_text};
use crate::sim::recipes::script::Worker;

impl Worker<WorkScript> {
    /// Returns the path and `czxid` of each entry that existed at transaction `seen_zxid`, and has
    /// been unclaimed ever since.
    fn entries_unclaimed_since(&self, paths: &QueuePaths, seen_zxid: Zxid) -> Vec<(String, Zxid)> {
        let history = self.shared.history.borrow();
        self.oracle(|oracle| {
            let if_free = |entry: &str| {
                let node = oracle.node(entry).filter(|node| node.czxid <= seen_zxid)?;
                let is_entry = history.items.contains_key(&item_text(oracle.data(entry)));
                let has_existed = oracle.states(entry, seen_zxid, oracle.last()).iter().all(Option::is_some);
                let claims = oracle.states(&paths.claim(entry), seen_zxid, oracle.last());
                let was_never_claimed = claims.iter().all(Option::is_none);
                (is_entry && has_existed && was_never_claimed).then(|| (entry.to_owned(), node.czxid))
            };
            oracle.children(&paths.entries).filter_map(if_free).collect()
        })
    }

    /// Checks that no earlier item of the same priority was free all the time.
    pub(super) fn check_order(&self, paths: &QueuePaths, item: &Item, seen_zxid: Zxid) {
        let prefix_len = priority_prefix_len(path::name(item.path()));
        let has_same_priority =
            |entry: &str| path::name(entry).get(..prefix_len) == path::name(item.path()).get(..prefix_len);
        let skipped = self
            .entries_unclaimed_since(paths, seen_zxid)
            .into_iter()
            .find(|(entry, created)| *created < item.id() && has_same_priority(entry));
        if let Some((skipped, _)) = skipped {
            self.fail("order", format!("{} is delivered while {skipped} is free", item.path()));
        }
    }

    /// Checks that a take which found nothing was right: no item that the worker must have seen was
    /// free all the time.
    pub(super) fn check_nothing_was_free(&self, paths: &QueuePaths, seen_zxid: Zxid) {
        if let Some((free, _)) = self.entries_unclaimed_since(paths, seen_zxid).first() {
            self.fail("gives up", format!("nothing is found, although {free} was free all the time"));
        }
    }

    /// Records a delivery, and checks that no other worker holds or has finished the same item.
    pub(super) fn check_delivery(&self, paths: &QueuePaths, delivery: &Delivery) {
        self.count("delivered");
        self.count_if(self.was_created_with_marker(delivery.claim()), "claimed with a marker");
        // The worker may have lost its session without having learned of that yet.
        if self.oracle(|oracle| oracle.is_alive(delivery.session())) {
            self.check_not_acked_before(delivery);
            self.check_no_other_holder(delivery);
        }
        self.record_delivered_item(paths, delivery.item());
    }

    /// Returns whether the transaction that created `claim` also changed a `marker-` node.
    fn was_created_with_marker(&self, claim: &str) -> bool {
        self.oracle(|oracle| {
            let transaction = oracle.node(claim).and_then(|node| oracle.deed(node.czxid));
            transaction.is_some_and(|transaction| transaction.paths.iter().any(|path| path.contains("/marker-")))
        })
    }

    fn check_not_acked_before(&self, delivery: &Delivery) {
        let history = self.shared.history.borrow();
        let entry = delivery.item().path();
        let is_counted = delivery.count().is_some();
        // An acknowledged entry must not be delivered again, with two exceptions. First, if an
        // operator deleted an uncounted claim, its former holder can still acknowledge the entry
        // while this worker claims it.
        let former_holder_can_ack = !is_counted && history.operator_deletes.contains(delivery.claim());
        // Second, with counted claims, a new entry that reuses a name may get the data of the old
        // one. The worker then holds the new entry.
        let is_new_entry = is_counted && self.czxid_of(entry).is_some_and(|id| id != delivery.item().id());
        let is_acked = history.acked.contains(&(entry.to_owned(), delivery.item().id()));
        if is_acked && !former_holder_can_ack && !is_new_entry {
            self.fail("delivered again", format!("{entry} was acked"));
        }
    }

    /// Checks that no other live worker holds the entry, unless an operator has deleted its claim.
    fn check_no_other_holder(&self, delivery: &Delivery) {
        let entry = delivery.item().path();
        let session = delivery.session();
        let is_alive = |session| self.oracle(|oracle| oracle.is_alive(session));
        let other = self.shared.unsettled.all().into_iter().find(|other| {
            other.item().path() == entry && is_alive(other.session()) && !matches!(other.status(), LockStatus::Lost(_))
        });
        let Some(other) = other else { return };
        if !self.shared.history.borrow().operator_deletes.contains(other.claim()) {
            self.fail("two claims", format!("{entry} is held by two live sessions, one of them {session}"));
        }
    }

    /// Marks an item as delivered. It must be one that was put into this queue.
    fn record_delivered_item(&self, paths: &QueuePaths, item: &Item) {
        let mut history = self.shared.history.borrow_mut();
        let entry = item.path();
        let text = item_text(&item.data());
        match history.items.get_mut(&text) {
            Some(record) if record.queue == paths.queue && (record.id.is_none() || record.id == item.key()) => {
                self.count_if(record.was_delivered, "delivered again");
                record.was_delivered = true;
            }
            _ => self.fail("content", format!("{entry} has {text:?}, which no process has put there")),
        }
        history.serial += 1;
    }

    /// Records an acknowledged entry, and checks that it is gone.
    pub(super) fn check_acked(&self, entry: String, czxid: Zxid) {
        self.count("acked");
        self.ensure(self.czxid_of(&entry) != Some(czxid), "acked", || format!("{entry} was acked, and is there"));
        self.shared.history.borrow_mut().acked.insert((entry, czxid));
    }

    /// Checks that an acknowledgement was refused for a reason: the session has ended, or an
    /// operator interfered. The phase of the run does not matter: the session may have ended
    /// earlier, without the client knowing.
    pub(super) fn check_refusal(&self, refused: &Settled, entry: &str, czxid: Zxid, claim: &str, session: SessionId) {
        let history = self.shared.history.borrow();
        let has_session_ended = !self.oracle(|oracle| oracle.is_alive(session));
        let operator_deleted = |path| history.operator_deletes.contains(path);
        let was_hidden_by_acl = |path| self.oracle(|oracle| oracle.was_hidden_since(path, czxid));
        let (counter, is_allowed) = match refused {
            Settled::ClaimLost => ("ack refused", has_session_ended || operator_deleted(claim)),
            // After a lost reply, an ACL may hide whether the entry or the claim is gone.
            Settled::Unknown => {
                ("acked perhaps", has_session_ended || was_hidden_by_acl(entry) || was_hidden_by_acl(claim))
            }
            // A later holder or an operator has deleted the entry.
            Settled::Gone => {
                ("acked, but gone", has_session_ended || operator_deleted(claim) || operator_deleted(entry))
            }
            other => return self.fail("settled", format!("{other:?}")),
        };
        self.count(counter);
        self.ensure(is_allowed, "refused", || {
            format!("{entry}: {refused:?}, with {claim} in hand and {session} alive")
        });
    }
}

/// Returns the length of the name prefix that entries of one priority share. In the native layout
/// (`e-`), a unique id follows that prefix. In the others, the sequence number does.
fn priority_prefix_len(name: &str) -> usize {
    const NATIVE_PREFIX_LEN: usize = 12;
    if name.starts_with("e-") { NATIVE_PREFIX_LEN } else { name.len() - SEQUENCE_DIGITS }
}
