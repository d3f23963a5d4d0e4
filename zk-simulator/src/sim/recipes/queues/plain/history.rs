//! The checks of the plain queue workload. They compare what clients report to have put and taken
//! with the committed history: no item may be lost, duplicated or taken out of order.
//!
//! An *item* is what a client puts, and an *entry* is a node that holds it. With the `exact`
//! option, a take also creates a *receipt* node, which shows after a lost reply whether it has
//! deleted the entry. If such a take is cancelled, the client *puts the item back*: it recreates
//! the entry at the same path.
//!
//! The `Oracle` is the committed history: `deed(zxid)` returns a transaction, and
//! `states(path, from, to)` the states of a node between two zxids. `Item::id` is the `czxid` of
//! the item's entry. *Operators* delete entries directly, without the queue's API.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use zk_proto::{
    Instant, SessionId, Zxid,
    client::Error,
    path,
    recipes::{Item, Put},
    session::WatchedEventKind,
};

use super::{DELAY, PRIORITY, Plain, QUEUES};
use crate::sim::recipes::queues::{Clients, SEQUENCE_DIGITS, check_put, item_text};
use crate::sim::recipes::script::{Worker, check_none_left};
use crate::sim::{Change, Oracle, Process, Violation, report::ensure};

/// What is known of an item that a process has put, or tried to put.
#[derive(Default)]
pub(super) struct ItemRecord {
    pub(super) queue: &'static str,
    pub(super) process: u32,
    /// Whether the process allowed it to be put twice.
    pub(super) may_duplicate: bool,
    /// Its priority, or the time in milliseconds when it is due.
    pub(super) rank: i64,
    /// The result of the put, or `None` if it is pending or was cancelled.
    pub(super) outcome: Option<Result<Put, Error>>,
    /// How many sessions the process had had when it put the item.
    pub(super) sessions: usize,
    /// The nodes that were created for it.
    pub(super) paths: BTreeSet<Arc<str>>,
    /// How often it was put. Putting it back does not count.
    pub(super) puts: usize,
    /// How many processes report that they have taken it.
    pub(super) taken: usize,
}

/// Identifies an entry: the node at this path that this transaction created.
#[derive(PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct Entry {
    path: Arc<str>,
    czxid: Zxid,
}

impl Entry {
    pub(super) fn of(item: &Item) -> Self {
        Self { path: item.path().into(), czxid: item.id() }
    }
}

#[derive(Default)]
pub(super) struct History {
    /// The items by their data.
    pub(super) items: BTreeMap<String, ItemRecord>,
    /// The session that deleted each entry.
    deleted: BTreeMap<Entry, SessionId>,
    /// The process that reports to have taken each entry.
    pub(super) taken: BTreeMap<Entry, u32>,
    /// Entries for which a take reported an unknown outcome.
    pub(super) maybe_taken: BTreeSet<Entry>,
    /// Entries that operators tried to delete.
    pub(super) operator_deletes: BTreeSet<String>,

    /// Sessions in which a take was cancelled, and whether it would have left a receipt.
    pub(super) cancelled: BTreeSet<(SessionId, bool)>,
    pub(super) killed: BTreeSet<u32>,
}

impl History {
    /// Records an item that is about to be put. Returns its data.
    pub(super) fn add(&mut self, item: ItemRecord) -> String {
        let data = format!("<{}-{}>", item.process, self.items.len() + 1);
        self.items.insert(data.clone(), item);
        data
    }

    /// Records a change, and checks that no item was put twice.
    pub(super) fn check(&mut self, change: &Change, oracle: &Oracle) -> Result<(), Violation> {
        let is_entry = path::parent(&change.path).is_some_and(|parent| QUEUES.contains(&parent));
        if !is_entry {
            return Ok(());
        }
        let Some(transaction) = oracle.deed(change.zxid) else { return Ok(()) };
        let zxid_before = Zxid(change.zxid.0 - 1);
        match change.kind {
            WatchedEventKind::NodeDeleted => {
                if let Some(node) = oracle.node_at(&change.path, zxid_before) {
                    self.deleted.insert(Entry { path: change.path.clone(), czxid: node.czxid }, transaction.session);
                }
                Ok(())
            }
            WatchedEventKind::NodeCreated => {
                // Putting an item back deletes its receipt in the same transaction.
                let mut receipts = transaction.paths.iter().filter(|path| path.contains("-receipts/"));
                let is_put_back = receipts.any(|receipt| oracle.node_at(receipt, zxid_before).is_some());
                self.check_new_entry(change, is_put_back, oracle)
            }
            _ => Ok(()),
        }
    }

    fn check_new_entry(&mut self, change: &Change, is_put_back: bool, oracle: &Oracle) -> Result<(), Violation> {
        let text = item_text(oracle.data_at(&change.path, change.zxid));
        let Some(item) = self.items.get_mut(&text) else { return Ok(()) };
        item.paths.insert(change.path.clone());
        if !is_put_back {
            item.puts += 1;
        }
        ensure(item.puts <= 1 || item.may_duplicate, "put twice", || format!("{text} is there again: {:?}", item.paths))
    }

    /// Checks that no item and no receipt is left over or lost, and that no client waits in vain.
    pub(super) fn check_at_rest(&self, clients: &Clients, oracle: &Oracle) -> Result<(), Violation> {
        for (data, item) in &self.items {
            check_put(data, item.outcome.as_ref(), item.may_duplicate, item.paths.len())?;
        }
        self.check_takes_match_deletions(clients, oracle)?;
        self.check_waiting_takes(clients, oracle)?;
        QUEUES.iter().try_for_each(|queue| {
            check_none_left(oracle.children(&format!("{queue}-receipts")), "no process takes an item")
        })
    }

    fn check_takes_match_deletions(&self, clients: &Clients, oracle: &Oracle) -> Result<(), Violation> {
        for (entry, process) in &self.taken {
            let is_deleted =
                self.deleted.iter().any(|(deleted, by)| is_taken_by(clients, entry, *process, deleted, *by));
            ensure(is_deleted, "taken", || format!("P{process} has taken {entry:?}, which it has not deleted"))?;
        }
        for (entry, session) in &self.deleted {
            let is_known = self.is_accounted_for(clients, entry, *session, oracle);
            ensure(is_known, "lost", || format!("{entry:?} was deleted in {session}, and no process has it"))?;
        }
        Ok(())
    }

    /// Checks that no take waits at a queue in which an item is due.
    fn check_waiting_takes(&self, clients: &Clients, oracle: &Oracle) -> Result<(), Violation> {
        for take in clients.takes.all() {
            let queue = take.value;
            // A delayed item gets 1 s of slack, because the consumer reads its clock only now and
            // then.
            let is_due = |item: &ItemRecord| queue != DELAY || item.rank + 1_000 < millis(take.task.now());
            let mut entries = oracle.children(queue);
            if let Some(left) = entries.find(|entry| self.items.get(&item_text(oracle.data(entry))).is_some_and(is_due))
            {
                return Err(take.violation("liveness", format!("waits at {queue}, where {left} is")));
            }
        }
        Ok(())
    }

    /// Returns whether there is an explanation for the deletion of `entry` by `session`.
    fn is_accounted_for(&self, clients: &Clients, entry: &Entry, session: SessionId, oracle: &Oracle) -> bool {
        let is_taken = self.taken.iter().any(|(taken, process)| is_taken_by(clients, taken, *process, entry, session));
        let is_maybe_taken = self
            .maybe_taken
            .iter()
            .any(|maybe_taken| maybe_taken.path == entry.path && maybe_taken.czxid <= entry.czxid);
        if is_taken || is_maybe_taken || self.operator_deletes.contains(&*entry.path) {
            return true;
        }
        let later_states = oracle.states(&entry.path, entry.czxid, oracle.last());
        let was_put_back = later_states.into_iter().flatten().any(|state| state.czxid > entry.czxid);
        if was_put_back {
            return true;
        }
        // An item may be lost if its consumer was killed, or cancelled a take that has no receipt.
        // With a receipt, it may be lost only if the session has ended too.
        let was_killed = clients
            .sessions
            .borrow()
            .iter()
            .all(|(process, sessions)| !sessions.contains(&session) || self.killed.contains(process));
        let cancelled_without_receipt = self.cancelled.contains(&(session, false));
        let cancelled_with_receipt = self.cancelled.contains(&(session, true));
        was_killed || cancelled_without_receipt || (cancelled_with_receipt && !oracle.is_alive(session))
    }
}

/// Returns whether the deletion of `deleted` in session `by` can be the take of `entry` that
/// `process` has reported. `deleted` may be newer, if the item was put back after it was read.
fn is_taken_by(clients: &Clients, entry: &Entry, process: u32, deleted: &Entry, by: SessionId) -> bool {
    entry.path == deleted.path && entry.czxid <= deleted.czxid && clients.sessions_of(process).contains(&by)
}

pub(super) fn millis(at: Instant) -> i64 {
    i64::try_from(at.as_nanos() / 1_000_000).unwrap_or(i64::MAX)
}

impl Worker<Plain> {
    /// Records an item that was taken, and checks that no other process has it.
    pub(super) fn check_taken(&self, queue: &str, item: &Item) {
        self.count("taken");
        self.note(|| format!("has taken {} of {}", item.path(), item.id()));
        let mut history = self.shared.history.borrow_mut();
        history.taken.insert(Entry::of(item), self.number());
        let text = item_text(&item.data());
        let Some(record) = history.items.get_mut(&text).filter(|record| record.queue == queue) else {
            return self.fail("content", format!("{} has {text:?}, which no process has put there", item.path()));
        };
        record.taken += 1;
        self.ensure(record.taken <= record.puts, "taken twice", || {
            format!("{text} is taken {} times, and was put {} times", record.taken, record.puts)
        });
        let is_due = queue != DELAY || record.rank <= millis(self.now());
        self.ensure(is_due, "due", || format!("{} is taken before its time, {}", item.path(), record.rank));
        let was_there_before = |oracle: &Oracle| {
            let Some(first_path) = record.paths.first() else { return false };
            oracle.states(first_path, Zxid(0), item.id()).into_iter().flatten().any(|state| state.czxid < item.id())
        };
        self.count_if(self.oracle(was_there_before), "put back");
    }

    /// Checks that the take of `item` skipped no more urgent item that the same client had put, and
    /// that existed throughout the take.
    ///
    /// The other arguments are from the start of the take: `began` is the last committed zxid,
    /// `seen` the last one that the client had seen, and `sessions` its number of sessions.
    pub(super) fn check_priority_order(&self, item: &Item, began: Zxid, seen: Zxid, sessions: usize) {
        let Some(priority) = item.priority() else { return };
        if self.session_count() != sessions {
            return;
        }
        let is_kazoo = item.path().contains("/entry-");
        let until = self.last_committed();
        let own_sessions = self.shared.clients.sessions_of(self.number());
        // The client's server may lag, and not yet have an entry that another session has put back.
        let is_visible = |path: &str| {
            self.oracle(|oracle| {
                let is_own = |created| oracle.deed(created).is_some_and(|deed| own_sessions.contains(&deed.session));
                oracle.node(path).is_some_and(|node| node.czxid <= seen || is_own(node.czxid))
            })
        };
        for (data, record) in &self.shared.history.borrow().items {
            let is_own_certain_put = record.process == self.number()
                && record.queue == PRIORITY
                && matches!(record.outcome, Some(Ok(Put::Done)))
                && record.sessions == sessions
                && !record.may_duplicate;
            // Kazoo's layout has no priorities below zero.
            let stored_priority = if is_kazoo { record.rank.max(0) } else { record.rank };
            let is_more_urgent = stored_priority < i64::from(priority);
            if !is_own_certain_put || !is_more_urgent {
                continue;
            }
            let was_there =
                |path: &Arc<str>| self.oracle(|oracle| oracle.states(path, began, until).iter().all(Option::is_some));
            if let Some(path) = record.paths.iter().find(|path| was_there(path) && is_visible(path)) {
                self.fail("urgency", format!("{} is taken although {data} in {path} is more urgent", item.path()));
            }
        }
    }
}

/// The sequence number and `czxid` of the last entry that a task has taken in order.
#[derive(Default)]
pub(super) struct LastTaken(Option<(i64, Zxid)>);

impl LastTaken {
    /// Checks that a single taker gets the items in the order in which they were put, unless one
    /// was put back in between.
    pub(super) fn check(&mut self, process: &Process, item: &Item) {
        let digits = item.path().len() - SEQUENCE_DIGITS;
        let number: i64 = item.path()[digits..].parse().unwrap_or(-1);
        if let Some((before, created)) = self.0 {
            if number < before && item.id() < created {
                process.fail("order", format!("{} comes behind number {before}, which was put later", item.path()));
            }
        }
        self.0 = Some((number, item.id()));
    }
}
