//! The checks of the work queue workload. They compare what clients report to have put, claimed and
//! acknowledged with the committed history: no item may be lost, or held by two live workers.
//!
//! An *item* is what a client puts, an *entry* is the node that holds it, and a *claim* is the
//! ephemeral node with which a worker reserves an entry.
//!
//! With `max_claims`, claims are *counted*: each one increments the entry's version. An item with
//! too many claims is *diverted* to the dead-letter queue. An *operator* is a task that deletes
//! nodes without using the recipe.
//!
//! The `Oracle` holds the committed history, and `oracle.deed(zxid)` returns one transaction of it.
//! `History` holds only the clients' reports.

use std::collections::{BTreeMap, BTreeSet};

use zk_proto::{
    SessionId, Zxid,
    client::Error,
    path,
    recipes::{Delivery, Item, LockStatus, Put, Settled},
    session::WatchedEventKind,
};

use super::{QueuePaths, Work};
use crate::sim::recipes::queues::{FOREIGN_CHILD, SEQUENCE_DIGITS, check_put, item_text};
use crate::sim::recipes::script::{Worker, check_none_left};
use crate::sim::{Change, Oracle, Violation, report::ensure};

/// What is known of an item.
#[derive(Default)]
pub(super) struct ItemRecord {
    pub(super) queue: &'static str,
    pub(super) id: Option<&'static str>,
    /// Whether the process allowed it to be put twice.
    pub(super) may_duplicate: bool,
    pub(super) outcome: Option<Result<Put, Error>>,
    /// How many entries were created for it. Requeueing does not count.
    pub(super) puts: usize,
    pub(super) was_delivered: bool,
    pub(super) was_diverted: bool,
}

#[derive(Default)]
pub(super) struct History {
    /// The items by their data.
    pub(super) items: BTreeMap<String, ItemRecord>,
    /// Entries that were acknowledged with success.
    acked: BTreeSet<(String, Zxid)>,
    /// Entries and claims that operators tried to delete.
    pub(super) operator_deletes: BTreeSet<String>,
    /// The ids that were removed.
    pub(super) removed: BTreeSet<&'static str>,
    /// The number of puts and deliveries, which makes the data of an item unique.
    events: u64,
}

impl History {
    /// Records an item that a process is about to put. Returns its data.
    pub(super) fn add(&mut self, process: u32, item: ItemRecord) -> String {
        self.events += 1;
        let text = format!("<{process}-{}>", self.events);
        self.items.insert(text.clone(), item);
        text
    }

    pub(super) fn check(&mut self, work: &Work, change: &Change, oracle: &Oracle) -> Result<(), Violation> {
        match change.kind {
            WatchedEventKind::NodeCreated => self.check_created(work, change, oracle),
            WatchedEventKind::NodeDeleted => self.check_deleted(work, change, oracle),
            _ => Ok(()),
        }
    }

    /// Checks that an item is put once, and moved to the dead letters only after `max_claims`
    /// claims.
    fn check_created(&mut self, work: &Work, change: &Change, oracle: &Oracle) -> Result<(), Violation> {
        let Work { paths, max_claims, .. } = work;
        let Some(item) = self.items.get_mut(&item_text(oracle.data_at(&change.path, change.zxid))) else {
            return Ok(());
        };
        let parent = path::parent(&change.path);
        let before = Zxid(change.zxid.0 - 1);
        // A move creates the new node and deletes the old entry in one transaction.
        let moved_from = entry_deleted_by(change.zxid, work, oracle);
        let is_dead_letter = paths.iter().any(|queue| parent == Some(&queue.dead_letters));
        let is_entry = paths.iter().any(|queue| parent == Some(&queue.entries));
        if is_dead_letter {
            item.was_diverted = true;
            let claims = moved_from.as_deref().and_then(|path| oracle.node_at(path, before)).map(|entry| entry.version);
            let max_claims = max_claims.map_or(0, |most| i32::try_from(most).unwrap_or(0));
            let has_too_many_claims = claims.is_some_and(|claims| claims > max_claims);
            ensure(has_too_many_claims, "diverted", || format!("{} is there after {claims:?} claims", change.path))?;
        } else if is_entry && moved_from.is_none() {
            item.puts += 1;
            ensure(item.puts <= 1 || item.may_duplicate, "put twice", || {
                format!("{} has been put before", change.path)
            })?;
        }
        Ok(())
    }

    /// Checks that only the holder of a claim deletes it, or its entry.
    fn check_deleted(&self, work: &Work, change: &Change, oracle: &Oracle) -> Result<(), Violation> {
        let parent = path::parent(&change.path);
        let is_parent = |paths: &&QueuePaths| parent == Some(&paths.entries) || parent == Some(&paths.claims);
        let Some(paths) = work.paths.iter().find(is_parent) else { return Ok(()) };
        let before = Zxid(change.zxid.0 - 1);
        let entry = format!("{}/{}", paths.entries, path::name(&change.path));
        let is_entry = self.items.contains_key(&item_text(oracle.data_at(&entry, before)));
        if !is_entry {
            return Ok(());
        }
        let Some(transaction) = oracle.deed(change.zxid) else { return Ok(()) };
        let claim_path = paths.claim(&change.path);
        let owner = oracle.node_at(&claim_path, before).map(|claim| claim.owner);
        // After an operator has deleted a claim, its former holder may mistake the next worker's
        // claim for its own. Only counted claims prevent that.
        let is_operators_delete = self.operator_deletes.contains(&*change.path)
            || (work.max_claims.is_none() && self.operator_deletes.contains(&claim_path));
        let is_valid = owner == Some(transaction.session) || is_operators_delete;
        ensure(is_valid, "without a claim", || {
            format!("{} deletes {}, claimed by {owner:?}", transaction.session, change.path)
        })
    }

    /// Checks that no item is lost, that no client waits in vain, and that no claim is left.
    pub(super) fn check_at_rest(&self, work: &Work, oracle: &Oracle) -> Result<(), Violation> {
        for paths in &work.paths {
            let queue = paths.queue;
            let entries = oracle.children(&paths.entries).map(|path| (item_text(oracle.data(path)), path));
            let entries: BTreeMap<_, _> = entries.filter(|(text, _)| self.items.contains_key(text)).collect();
            // No worker may still be waiting in `take` while its queue has an item.
            let waiting_take = work.clients.takes.all().into_iter().find(|take| take.value == queue);
            if let (Some(take), Some((text, path))) = (waiting_take, entries.first_key_value()) {
                return Err(take.violation("liveness", format!("waits at {queue}, where {text} is: {path}")));
            }
            let claims = oracle.children(&paths.claims).filter(|claim| path::name(claim) != FOREIGN_CHILD);
            check_none_left(claims, "no client works")?;
            for (text, item) in self.items.iter().filter(|(_, item)| item.queue == queue) {
                let is_removed = item.id.is_some_and(|id| self.removed.contains(id));
                let is_done = item.was_delivered || item.was_diverted || is_removed || entries.contains_key(text);
                ensure(item.puts == 0 || is_done, "lost", || format!("{text} was put, but never delivered"))?;
                check_put(text, item.outcome.as_ref(), item.may_duplicate, item.puts)?;
            }
        }
        Ok(())
    }
}

/// Returns the path of the entry that transaction `zxid` has deleted, if any.
fn entry_deleted_by(zxid: Zxid, work: &Work, oracle: &Oracle) -> Option<String> {
    let before = Zxid(zxid.0 - 1);
    let transaction = oracle.deed(zxid)?;
    let entry: &str = transaction.paths.iter().find(|path| {
        let is_deleted = oracle.node_at(path, before).is_some() && oracle.node_at(path, zxid).is_none();
        is_deleted && work.paths.iter().any(|queue| path::parent(path) == Some(&queue.entries))
    })?;
    Some(entry.to_owned())
}

impl Worker<Work> {
    /// Returns the path and `czxid` of each entry that existed at transaction `seen`, and has been
    /// unclaimed ever since.
    fn free_since(&self, paths: &QueuePaths, seen: Zxid) -> Vec<(String, Zxid)> {
        let history = self.shared.history.borrow();
        self.oracle(|oracle| {
            let if_free = |entry: &str| {
                let node = oracle.node(entry).filter(|node| node.czxid <= seen)?;
                let is_entry = history.items.contains_key(&item_text(oracle.data(entry)));
                let has_existed = oracle.states(entry, seen, oracle.last()).iter().all(Option::is_some);
                let claims = oracle.states(&paths.claim(entry), seen, oracle.last());
                let was_never_claimed = claims.iter().all(Option::is_none);
                (is_entry && has_existed && was_never_claimed).then(|| (entry.to_owned(), node.czxid))
            };
            oracle.children(&paths.entries).filter_map(if_free).collect()
        })
    }

    /// Checks that no earlier item of the same priority was free all the time.
    pub(super) fn check_order(&self, paths: &QueuePaths, item: &Item, seen: Zxid) {
        // Entries of one priority share the start of their names. In the native layout (`e-`), a
        // unique id follows that prefix. In the others, the sequence number does.
        const NATIVE_PREFIX_LEN: usize = 12;
        let prefix_len = if path::name(item.path()).starts_with("e-") {
            NATIVE_PREFIX_LEN
        } else {
            path::name(item.path()).len() - SEQUENCE_DIGITS
        };
        let has_same_priority =
            |entry: &str| path::name(entry).get(..prefix_len) == path::name(item.path()).get(..prefix_len);
        let skipped = self
            .free_since(paths, seen)
            .into_iter()
            .find(|(entry, created)| *created < item.id() && has_same_priority(entry));
        if let Some((skipped, _)) = skipped {
            self.fail("order", format!("{} is delivered while {skipped} is free", item.path()));
        }
    }

    /// Checks that a take which found nothing was right: no item that the worker must have seen was
    /// free all the time.
    pub(super) fn check_nothing_was_free(&self, paths: &QueuePaths, seen: Zxid) {
        if let Some((free, _)) = self.free_since(paths, seen).first() {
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
        let other = self.shared.held.all().into_iter().find(|other| {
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
        history.events += 1;
    }

    /// Records an acknowledged entry, and checks that it is gone.
    pub(super) fn check_acked(&self, entry: String, id: Zxid) {
        self.count("acked");
        self.ensure(self.czxid_of(&entry) != Some(id), "acked", || format!("{entry} was acked, and is there"));
        self.shared.history.borrow_mut().acked.insert((entry, id));
    }

    /// Checks that an acknowledgement was refused for a reason: the session has ended, or an
    /// operator interfered. The phase of the run does not matter: the session may have ended
    /// earlier, without the client knowing.
    pub(super) fn check_refusal(&self, refused: &Settled, entry: &str, id: Zxid, claim: &str, session: SessionId) {
        let history = self.shared.history.borrow();
        let has_session_ended = !self.oracle(|oracle| oracle.is_alive(session));
        let is_deleted = |path| history.operator_deletes.contains(path);
        let was_hidden = |path| self.oracle(|oracle| oracle.was_hidden_since(path, id));
        let (counter, is_allowed) = match refused {
            Settled::ClaimLost => ("ack refused", has_session_ended || is_deleted(claim)),
            // After a lost reply, an ACL may hide whether the entry or the claim is gone.
            Settled::Unknown => ("acked perhaps", has_session_ended || was_hidden(entry) || was_hidden(claim)),
            // A later holder or an operator has deleted the entry.
            Settled::Gone => ("acked, but gone", has_session_ended || is_deleted(claim) || is_deleted(entry)),
            other => return self.fail("settled", format!("{other:?}")),
        };
        self.count(counter);
        self.ensure(is_allowed, "refused", || {
            format!("{entry}: {refused:?}, with {claim} in hand and {session} alive")
        });
    }
}
