//! What was put, taken and deleted, and the checks on it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use zk_proto::{Instant, SessionId, Zxid, client::Error, path, recipes::Put, session::WatchedEventKind};

use super::{DELAY, QUEUES};
use crate::sim::{
    Change, Oracle, Violation,
    recipes::{
        common::{Sessions, check_none_left, content},
        queues::client::check_put,
    },
};

/// What is known of an item that a process has put, or tried to put.
#[derive(Default)]
pub(super) struct ItemRecord {
    pub(super) queue: &'static str,
    pub(super) process: u32,
    /// Whether the process allowed it to be put twice.
    pub(super) may_repeat: bool,
    /// Its priority, or the time in milliseconds when it is due.
    pub(super) rank: i64,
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
pub(super) type Entry = (Arc<str>, Zxid);

#[derive(Default)]
pub(super) struct History {
    /// The items by their data.
    pub(super) items: BTreeMap<String, ItemRecord>,
    /// The session that deleted each entry.
    deleted: BTreeMap<Entry, SessionId>,
    /// The process that reports to have taken each entry.
    pub(super) taken: BTreeMap<Entry, u32>,
    /// Entries for which a take reported an unknown outcome.
    pub(super) perhaps: BTreeSet<Entry>,
    /// Entries that operators tried to delete.
    pub(super) operator_deletes: BTreeSet<String>,
    /// The sessions of each process, in their order.
    pub(super) sessions: Sessions,
    /// Sessions in which a take was cancelled, and whether it would have left a receipt.
    pub(super) cancelled: BTreeSet<(SessionId, bool)>,
    pub(super) killed: BTreeSet<u32>,
    /// The last transaction up to which changes were checked.
    checked_until: Zxid,
}

impl History {
    /// Notes an item that is about to be put. Returns its data.
    pub(super) fn add(&mut self, item: ItemRecord) -> String {
        let data = format!("<{}-{}>", item.process, self.items.len() + 1);
        self.items.insert(data.clone(), item);
        data
    }

    /// Notes what was committed since the last call, and checks that no item was put twice.
    pub(super) fn check(&mut self, oracle: &Oracle) -> Result<(), Violation> {
        for change in oracle.changes_since(self.checked_until) {
            if !path::parent(&change.path).is_some_and(|parent| QUEUES.contains(&parent)) {
                continue;
            }
            match change.kind {
                WatchedEventKind::NodeCreated => self.note_created(change, oracle)?,
                WatchedEventKind::NodeDeleted => {
                    let entry = oracle.node_at(&change.path, Zxid(change.zxid.0 - 1));
                    if let (Some(entry), Some(deed)) = (entry, oracle.deed(change.zxid)) {
                        self.deleted.insert((change.path.clone(), entry.czxid), deed.session);
                    }
                }
                _ => {}
            }
        }
        self.checked_until = oracle.last();
        Ok(())
    }

    fn note_created(&mut self, change: &Change, oracle: &Oracle) -> Result<(), Violation> {
        let state = oracle.node_at(&change.path, change.zxid);
        let Some(data) = state.and_then(|state| state.data.as_ref()) else { return Ok(()) };
        let Some(item) = self.items.get_mut(&content(data)) else { return Ok(()) };
        item.paths.insert(change.path.clone());
        // Putting an item back deletes its receipt in the same transaction.
        let before = Zxid(change.zxid.0 - 1);
        let mut changed = oracle.deed(change.zxid).into_iter().flat_map(|deed| &deed.paths);
        let is_back = changed.any(|path| path.contains("-receipts/") && oracle.node_at(path, before).is_some());
        item.puts += usize::from(!is_back);
        if item.puts > 1 && !item.may_repeat {
            let what = format!("{} is there for the second time: {:?}", content(data), item.paths);
            return Err(Violation::new("put twice", what));
        }
        Ok(())
    }

    /// Checks that no item and no receipt is left over or lost.
    pub(super) fn check_at_rest(&self, oracle: &Oracle) -> Result<(), Violation> {
        for (data, item) in &self.items {
            check_put(data, item.outcome.as_ref(), item.may_repeat, item.paths.len())?;
        }
        for (entry, process) in &self.taken {
            if !self.deleted.iter().any(|(deleted, by)| self.is_taken_by(entry, *process, deleted, *by)) {
                let what = format!("P{process} has taken {entry:?}, which it has not deleted");
                return Err(Violation::new("taken", what));
            }
        }
        for (entry, session) in &self.deleted {
            if !self.is_accounted_for(entry, *session, oracle) {
                let what = format!("{entry:?} was deleted in {session}, and no process has it");
                return Err(Violation::new("lost", what));
            }
        }
        QUEUES.iter().try_for_each(|queue| {
            check_none_left(oracle.children(&format!("{queue}-receipts")), "no process takes an item")
        })
    }

    /// Returns an entry that a waiting process should have taken.
    pub(super) fn due<'a>(&self, queue: &str, now_ms: i64, oracle: &'a Oracle) -> Option<&'a str> {
        oracle.children(queue).find(|entry| {
            let data = oracle.node(entry).and_then(|node| node.data.as_ref());
            let item = data.and_then(|data| self.items.get(&content(data)));
            // The process reads its clock only now and then.
            item.is_some_and(|item| queue != DELAY || item.rank + 1_000 < now_ms)
        })
    }

    /// Returns whether a process may have taken an entry by this deletion. The entry may have been
    /// put back since it was read, at the same path and with the same data.
    fn is_taken_by(&self, entry: &Entry, process: u32, deleted: &Entry, by: SessionId) -> bool {
        let is_own = self.sessions.of(process).contains(&by);
        entry.0 == deleted.0 && entry.1 <= deleted.1 && is_own
    }

    /// Returns whether a deleted entry has a known fate, or one that no process can know.
    fn is_accounted_for(&self, entry: &Entry, session: SessionId, oracle: &Oracle) -> bool {
        let is_taken = self.taken.iter().any(|(taken, process)| self.is_taken_by(taken, *process, entry, session));
        let is_perhaps = self.perhaps.iter().any(|perhaps| perhaps.0 == entry.0 && perhaps.1 <= entry.1);
        if is_taken || is_perhaps || self.operator_deletes.contains(&*entry.0) {
            return true;
        }
        // The entry was put back.
        if oracle.states(&entry.0, entry.1, oracle.last()).into_iter().flatten().any(|state| state.czxid > entry.1) {
            return true;
        }
        let is_dead = self.sessions.owner(session).is_none_or(|process| self.killed.contains(&process));
        let is_over = oracle.session(session).is_none_or(|life| life.ended.is_some());
        let without_receipt = self.cancelled.contains(&(session, false));
        is_dead || without_receipt || is_over && self.cancelled.contains(&(session, true))
    }
}

pub(super) fn millis(at: Instant) -> i64 {
    i64::try_from(at.as_nanos() / 1_000_000).unwrap_or(i64::MAX)
}
