//! Checks the committed history of a work queue against what the clients report.
//!
//! A claim has the name of its entry. So a session that deletes `entries/x` must own `taken/x`.
//!
//! Also, an item stays until it is acknowledged. It may be put twice only if its producer has
//! allowed that.
//!
//! If the run's `WorkScript` sets `max_claims`, each claim raises the entry's version by one. An
//! item that is claimed more often than that is *diverted*: moved to the dead-letter queue.

use std::collections::{BTreeMap, BTreeSet};

use zk_proto::{Zxid, client::Error, path, session::WatchedEventKind};

use super::{QueuePaths, WorkScript};
use crate::sim::check::exceptions::Exception;
use crate::sim::recipes::queues::{FOREIGN_CHILD, check_put, item_text};
use crate::sim::recipes::script::check_none_left;
use crate::sim::{Change, Oracle, Violation, report::ensure};

#[derive(Default)]
pub(super) struct ItemRecord {
    pub(super) queue: &'static str,
    /// Only in an `IdQueue`: the id that the producer chose, by which clients can remove the item.
    pub(super) key: Option<&'static str>,
    /// Whether the process allowed it to be put twice.
    pub(super) may_duplicate: bool,
    /// The result of the put, or `None` if it is pending or was cancelled.
    pub(super) outcome: Option<Result<(), Error>>,
    /// How many entries were created for it. Requeueing does not count.
    pub(super) times_put: usize,
    pub(super) was_delivered: bool,
    /// Whether it was moved to the dead-letter queue.
    pub(super) was_diverted: bool,
}

/// What the clients have done and reported, for comparison with the committed history.
#[derive(Default)]
pub(super) struct Ledger {
    /// What the clients have reported about each item, by the item's data.
    pub(super) items: BTreeMap<String, ItemRecord>,
    /// The path and `czxid` of each entry that was acknowledged successfully.
    pub(super) acked: BTreeSet<(String, Zxid)>,
    /// The entries for which a worker has called `ack`.
    pub(super) begun_acks: BTreeSet<String>,
    /// Entries and claims that a simulated operator tried to delete, without using the recipe.
    pub(super) operator_deletes: BTreeSet<String>,
    /// The keys that clients have tried to remove. Such items may disappear undelivered.
    pub(super) removed_keys: BTreeSet<&'static str>,
    /// The number of puts and deliveries, which makes the data of an item unique.
    pub(super) serial: u64,
}

impl Ledger {
    /// Records an item that a process is about to put. Returns its data.
    pub(super) fn add(&mut self, process: u32, item: ItemRecord) -> String {
        self.serial += 1;
        let text = format!("<{process}-{}>", self.serial);
        self.items.insert(text.clone(), item);
        text
    }

    /// Checks one committed change.
    pub(super) fn check(&mut self, script: &WorkScript, change: &Change, oracle: &Oracle) -> Result<(), Violation> {
        match change.kind {
            WatchedEventKind::NodeCreated => self.check_created(script, change, oracle),
            WatchedEventKind::NodeDeleted => self.check_deleted(script, change, oracle),
            _ => Ok(()),
        }
    }

    /// Checks that an item is put once, and moved to the dead letters only if it has been claimed
    /// more than `max_claims` times.
    fn check_created(&mut self, script: &WorkScript, change: &Change, oracle: &Oracle) -> Result<(), Violation> {
        let paths = &script.paths;
        // Skip nodes that hold no client's item, such as claims and parents.
        let Some(item) = self.items.get_mut(&item_text(oracle.data_at(&change.path, change.zxid))) else {
            return Ok(());
        };
        let parent = path::parent(&change.path);
        // A move creates the new node and deletes the old entry in one transaction.
        let moved_from = entry_deleted_by(change.zxid, script, oracle);
        let is_dead_letter = paths.iter().any(|queue| parent == Some(&queue.dead_letters));
        let is_entry = paths.iter().any(|queue| parent == Some(&queue.entries));
        if is_dead_letter {
            item.was_diverted = true;
            check_diverted(script, change, moved_from.as_deref(), oracle)?;
        } else if is_entry && moved_from.is_none() {
            // A new entry is a put, unless it replaces an old entry, as in a requeue.
            item.times_put += 1;
            ensure(item.times_put <= 1 || item.may_duplicate, "put twice", || {
                format!("{} duplicates an item that was already put", change.path)
            })?;
        }
        Ok(())
    }

    /// Checks that only the holder of a claim deletes it, or its entry.
    fn check_deleted(&self, script: &WorkScript, change: &Change, oracle: &Oracle) -> Result<(), Violation> {
        let parent = path::parent(&change.path);
        let is_parent = |paths: &&QueuePaths| parent == Some(&paths.entries) || parent == Some(&paths.claims);
        let Some(paths) = script.paths.iter().find(is_parent) else { return Ok(()) };
        let zxid_before = Zxid(change.zxid.0 - 1);
        // The deleted node is an entry or its claim. Both have the same name, under different
        // parents.
        let entry = format!("{}/{}", paths.entries, path::name(&change.path));
        let Some(item) = self.items.get(&item_text(oracle.data_at(&entry, zxid_before))) else { return Ok(()) };
        if *change.path == entry {
            self.check_entry_was_settled(item, change, oracle)?;
        }
        let Some(transaction) = oracle.transaction(change.zxid) else { return Ok(()) };
        let claim_path = paths.claim(&change.path);
        // `None` means that the entry had no claim.
        let owner = oracle.node_at(&claim_path, zxid_before).map(|claim| claim.owner);
        // Suppose that an operator deletes worker A's claim, and worker B claims the item. A may
        // mistake B's claim for its own, and delete it. The check allows that only until B has
        // counted its claim, which raises the entry's version, so that A's transaction must fail.
        // With `max_claims`, B gets no delivery before that.
        let is_uncounted = script.max_claims.is_none() || has_uncounted_claim(oracle, &entry, &claim_path, zxid_before);
        let may_be_former_holder = is_uncounted && self.operator_deletes.contains(&claim_path);
        let may_be_operator = self.operator_deletes.contains(&*change.path);
        let is_valid = owner == Some(transaction.session)
            || may_be_operator
            || oracle.allow_if(may_be_former_holder, Exception::FormerHolder);
        ensure(is_valid, "without a claim", || {
            format!("session {} deleted {}, but the claim's owner is {owner:?}", transaction.session, change.path)
        })
    }

    /// Checks that `deletion` has moved `item`, or that a client has asked for it.
    fn check_entry_was_settled(&self, item: &ItemRecord, deletion: &Change, oracle: &Oracle) -> Result<(), Violation> {
        let Change { zxid, path: entry, .. } = deletion;
        let data = oracle.data_at(entry, Zxid(zxid.0 - 1));
        let is_moved = oracle.writes_of(data).contains(zxid);
        let is_requested = self.begun_acks.contains(&**entry)
            || self.operator_deletes.contains(&**entry)
            || item.key.is_some_and(|key| self.removed_keys.contains(key));
        ensure(is_moved || is_requested, "lost", || format!("{entry} was deleted at {zxid} without an ack"))
    }

    /// Checks that no item is lost, that no take misses an item, and that no claim is left.
    pub(super) fn check_at_rest(&self, script: &WorkScript, oracle: &Oracle) -> Result<(), Violation> {
        for paths in &script.paths {
            let queue = paths.queue;
            let entries = oracle.children(&paths.entries).map(|path| (item_text(oracle.data(path)), path));
            let entries: BTreeMap<_, _> = entries.filter(|(text, _)| self.items.contains_key(text)).collect();
            // No worker may still be waiting in `take` while its queue has an item.
            // A take's `value` is the path of its queue.
            let waiting_take = script.processes.waiting_takes.all().into_iter().find(|take| take.value == queue);
            if let (Some(take), Some((text, path))) = (waiting_take, entries.first_key_value()) {
                return Err(
                    take.violation("liveness", format!("still waits at {queue}, although {path} holds item {text}"))
                );
            }
            // `FOREIGN_CHILD` is not a claim: the workload plants it to test that the recipe
            // ignores it.
            let claims = oracle.children(&paths.claims).filter(|claim| path::name(claim) != FOREIGN_CHILD);
            // At rest, no worker is processing an item, so any remaining claim has leaked.
            check_none_left(claims, "no worker is processing an item")?;
            for (text, item) in self.items.iter().filter(|(_, item)| item.queue == queue) {
                let is_removed = item.key.is_some_and(|key| self.removed_keys.contains(key));
                let is_accounted_for =
                    item.was_delivered || item.was_diverted || is_removed || entries.contains_key(text);
                ensure(item.times_put == 0 || is_accounted_for, "lost", || {
                    format!("{text} was put, but never delivered")
                })?;
                check_put(text, item.outcome.as_ref(), item.times_put)?;
            }
        }
        Ok(())
    }
}

/// Checks that the entry `moved_from` had too many claims when `change` made it a dead letter.
fn check_diverted(
    script: &WorkScript,
    change: &Change,
    moved_from: Option<&str>,
    oracle: &Oracle,
) -> Result<(), Violation> {
    let zxid_before = Zxid(change.zxid.0 - 1);
    // Each claim raises the entry's version, so the version is the number of claims. A worker also
    // claims the item in order to divert it, so that number must exceed `max_claims`.
    let times_claimed = moved_from.and_then(|path| oracle.node_at(path, zxid_before)).map(|entry| entry.version);
    // Without `max_claims`, claims leave the version at 0, so a dead letter fails this check.
    let allowed_claims = i64::from(script.max_claims.unwrap_or(0));
    let has_too_many_claims = times_claimed.is_some_and(|times| i64::from(times) > allowed_claims);
    ensure(has_too_many_claims, "diverted", || {
        format!("{} became a dead letter after only {times_claimed:?} claims", change.path)
    })
}

/// Returns the path of the entry that transaction `zxid` has deleted, if any.
fn entry_deleted_by(zxid: Zxid, script: &WorkScript, oracle: &Oracle) -> Option<String> {
    let zxid_before = Zxid(zxid.0 - 1);
    let transaction = oracle.transaction(zxid)?;
    let entry: &str = transaction.paths.iter().find(|path| {
        let is_deleted = oracle.node_at(path, zxid_before).is_some() && oracle.node_at(path, zxid).is_none();
        is_deleted && script.paths.iter().any(|queue| path::parent(path) == Some(&queue.entries))
    })?;
    Some(entry.to_owned())
}

/// Returns whether, at `zxid`, the entry has a claim, and was not written with it or after it.
pub(super) fn has_uncounted_claim(oracle: &Oracle, entry: &str, claim: &str, zxid: Zxid) -> bool {
    let nodes = oracle.node_at(entry, zxid).zip(oracle.node_at(claim, zxid));
    nodes.is_some_and(|(entry, claim)| entry.mzxid < claim.czxid)
}
