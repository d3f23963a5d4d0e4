//! What was put, claimed and acknowledged, and the checks on it.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use zk_proto::{
    SessionId, Zxid,
    client::Error,
    path,
    recipes::{Delivery, Put},
    session::WatchedEventKind,
};

use super::QueuePaths;
use crate::sim::{
    Change, Oracle, Violation,
    recipes::{
        common::{FOREIGN_CHILD, PendingCalls, Sessions, check_none_left, content},
        queues::client::check_put,
    },
};

/// What is known of an item.
#[derive(Default)]
pub(super) struct ItemRecord {
    pub(super) queue: &'static str,
    pub(super) id: Option<&'static str>,
    /// Whether the process allowed it to be put twice.
    pub(super) may_repeat: bool,
    pub(super) outcome: Option<Result<Put, Error>>,
    /// How many entries were created for it. Requeueing does not count.
    pub(super) puts: usize,
    pub(super) was_delivered: bool,
    pub(super) was_diverted: bool,
}

/// A claim that a worker holds.
pub(super) struct HeldClaim {
    pub(super) claim: String,
    pub(super) entry: String,
    pub(super) session: SessionId,
    pub(super) delivery: Rc<Delivery>,
}

pub(super) struct History {
    paths: [QueuePaths; 2],
    most_claims: Option<u32>,
    /// The items by their data.
    pub(super) items: BTreeMap<String, ItemRecord>,
    pub(super) held: BTreeMap<u64, HeldClaim>,
    /// Entries that were acknowledged with success.
    pub(super) acked: BTreeSet<(String, Zxid)>,
    /// Entries and claims that operators tried to delete.
    pub(super) operator_deletes: BTreeSet<String>,
    /// The ids that were removed.
    pub(super) removed: BTreeSet<&'static str>,
    pub(super) sessions: Sessions,
    next: u64,
    /// The last transaction up to which changes were checked.
    checked_until: Zxid,
}

impl History {
    pub(super) fn new(paths: [QueuePaths; 2], most_claims: Option<u32>) -> Self {
        Self {
            paths,
            most_claims,
            items: BTreeMap::new(),
            held: BTreeMap::new(),
            acked: BTreeSet::new(),
            operator_deletes: BTreeSet::new(),
            removed: BTreeSet::new(),
            sessions: Sessions::default(),
            next: 0,
            checked_until: Zxid(0),
        }
    }

    /// Returns a number that no other item or claim has.
    pub(super) fn number(&mut self) -> u64 {
        self.next += 1;
        self.next
    }

    pub(super) fn killed(&mut self, process: u32) {
        let sessions = self.sessions.of(process);
        self.held.retain(|_, held| !sessions.contains(&held.session));
    }

    /// Checks what was committed since the last call.
    pub(super) fn check(&mut self, oracle: &Oracle) -> Result<(), Violation> {
        for change in oracle.changes_since(self.checked_until) {
            match change.kind {
                WatchedEventKind::NodeCreated => self.check_created(change, oracle)?,
                WatchedEventKind::NodeDeleted => self.check_deleted(change, oracle)?,
                _ => {}
            }
        }
        self.checked_until = oracle.last();
        Ok(())
    }

    /// Checks that an item is put once, and diverted only after the most claims.
    fn check_created(&mut self, change: &Change, oracle: &Oracle) -> Result<(), Violation> {
        let Self { paths, items, most_claims, .. } = self;
        let Some(state) = oracle.node_at(&change.path, change.zxid) else { return Ok(()) };
        let Some(item) = items.get_mut(&content(state.data.as_deref().unwrap_or_default())) else { return Ok(()) };
        let parent = path::parent(&change.path);
        let before = Zxid(change.zxid.0 - 1);
        // The entry that the same transaction has deleted: the item was moved.
        let mut changed = oracle.deed(change.zxid).into_iter().flat_map(|deed| &deed.paths);
        let moved_from = changed.find(|path| {
            oracle.node_at(path, before).is_some()
                && oracle.node_at(path, change.zxid).is_none()
                && paths.iter().any(|paths| path::parent(path) == Some(&paths.entries))
        });
        if paths.iter().any(|paths| parent == Some(&paths.dead)) {
            item.was_diverted = true;
            let claims = moved_from.and_then(|path| oracle.node_at(path, before)).map(|entry| entry.version);
            let most_claims = most_claims.map_or(0, |most| i32::try_from(most).unwrap_or(0));
            if claims.is_none_or(|claims| claims <= most_claims) {
                let what = format!("{} is there after {claims:?} claims", change.path);
                return Err(Violation::new("diverted", what));
            }
        } else if moved_from.is_none() && paths.iter().any(|paths| parent == Some(&paths.entries)) {
            item.puts += 1;
            if item.puts > 1 && !item.may_repeat {
                return Err(Violation::new("put twice", format!("{} has been put before", change.path)));
            }
        }
        Ok(())
    }

    /// Checks that only the holder of its claim deletes an entry.
    fn check_deleted(&self, change: &Change, oracle: &Oracle) -> Result<(), Violation> {
        let parent = path::parent(&change.path);
        let Some(paths) = self.paths.iter().find(|paths| parent == Some(&paths.entries)) else { return Ok(()) };
        let before = Zxid(change.zxid.0 - 1);
        let data = oracle.node_at(&change.path, before).and_then(|state| state.data.as_ref());
        let is_entry = data.is_some_and(|data| self.items.contains_key(&content(data)));
        let Some(deed) = oracle.deed(change.zxid).filter(|_| is_entry) else { return Ok(()) };
        let claim_path = paths.claim(&change.path);
        let claim = oracle.node_at(&claim_path, before);
        // If an operator deleted the claim and claims are not counted, a later claim cannot be told
        // from it.
        let is_operators_delete = self.operator_deletes.contains(&*change.path)
            || self.most_claims.is_none() && self.operator_deletes.contains(&claim_path);
        if claim.is_none_or(|claim| claim.owner != deed.session) && !is_operators_delete {
            let owner = claim.map(|claim| claim.owner);
            let what = format!("{} deletes {}, claimed by {owner:?}", deed.session, change.path);
            return Err(Violation::new("without a claim", what));
        }
        Ok(())
    }

    /// Checks that no item is lost, that no client waits in vain, and that no claim is left.
    pub(super) fn check_at_rest(&self, takes: &PendingCalls, oracle: &Oracle) -> Result<(), Violation> {
        for paths in &self.paths {
            let queue = paths.queue;
            let data = |path| content(oracle.node(path).and_then(|node| node.data.as_deref()).unwrap_or_default());
            let entries = oracle.children(&paths.entries).map(|path| (data(path), path));
            let entries: BTreeMap<_, _> = entries.filter(|(text, _)| self.items.contains_key(text)).collect();
            if let (Some(process), Some((text, path))) = (takes.waiting_for(queue), entries.first_key_value()) {
                let what = format!("client P{process} waits at {queue}, where {text} is: {path}");
                return Err(Violation::new("liveness", what));
            }
            let is_claim = |name: &str| name != FOREIGN_CHILD && !name.starts_with("waiting-");
            let claims = oracle.children(&paths.claims).filter(|claim| is_claim(path::name(claim)));
            check_none_left(claims, "no client works")?;
            for (text, item) in self.items.iter().filter(|(_, item)| item.queue == queue) {
                let is_removed = item.id.is_some_and(|id| self.removed.contains(id));
                let is_done = item.was_delivered || item.was_diverted || is_removed || entries.contains_key(text);
                if item.puts > 0 && !is_done {
                    let what = format!("{text} was put, but never delivered");
                    return Err(Violation::new("lost", what));
                }
                check_put(text, item.outcome.as_ref(), item.may_repeat, item.puts)?;
            }
        }
        Ok(())
    }
}
