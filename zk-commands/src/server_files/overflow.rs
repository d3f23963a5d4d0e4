//! Accounts for the wrong digests that a server logs once a sequence counter is exhausted.
//!
//! The leader computes a transaction's digest in advance, on top of the transactions that it has
//! not applied yet (`PrepRequestProcessor`). For a create, it assumes that the parent gets a new
//! `cversion` and `pzxid`. At an exhausted counter, that `cversion` is negative, and
//! `DataTree.createNode` leaves the parent unchanged. Such a create is an *overflow*.
//!
//! The digest of an overflow is therefore not that of the tree. Nor are the following digests,
//! until the leader has applied all of its transactions. The log does not show when that is.
//!
//! A new leader starts from its tree. So the digest of an epoch's first overflow is wrong in a
//! known way, and can still show that the log of an earlier epoch is missing.

use std::{collections::BTreeMap, mem};

use zk_proto::{
    Zxid, path,
    storage::{LogRecord, Tree, Txn},
};

use super::digest::matches_digest;
use crate::note::note;

/// A transaction that creates nodes below a parent whose sequence counter is exhausted.
pub(super) struct Overflow {
    pub(super) zxid: Zxid,
    /// The paths of those parents, each with the `cversion` that the leader has assumed.
    parents: BTreeMap<String, i32>,
}

impl Overflow {
    /// Returns `None` if `record`, which has just been applied to `tree`, is no overflow.
    pub(super) fn find_in(record: &LogRecord, tree: &Tree) -> Option<Self> {
        let is_exhausted = |parent: &str| tree.get(parent).is_some_and(|node| node.stat.cversion == i32::MAX);
        let overflowed = |txn| {
            let (parent, cversion) = parent_of_create(txn)?;
            (cversion < 0 && is_exhausted(parent)).then(|| (parent.to_owned(), cversion))
        };
        let parents: BTreeMap<_, _> = match &record.txn {
            Txn::Multi(parts) => parts.iter().filter_map(|part| overflowed(&part.txn)).collect(),
            txn => overflowed(txn).into_iter().collect(),
        };
        (!parents.is_empty()).then_some(Self { zxid: record.header.zxid, parents })
    }

    /// Returns whether `tree`, with the parents that the leader has assumed, has the digest of
    /// `record`. This must be the first overflow of its epoch. Leaves `tree` unchanged.
    pub(super) fn matches_digest(&self, record: &LogRecord, tree: &mut Tree) -> Option<bool> {
        let mut actual_stats = Vec::new();
        for (parent, cversion) in &self.parents {
            let Some(stat) = tree.stat_mut(parent) else { continue };
            let mut assumed = *stat;
            assumed.cversion = *cversion;
            assumed.pzxid = self.zxid;
            actual_stats.push((parent, mem::replace(stat, assumed)));
        }
        let matches = matches_digest(tree, record.digest);
        for (parent, actual) in actual_stats {
            if let Some(stat) = tree.stat_mut(parent) {
                *stat = actual;
            }
        }
        matches
    }

    /// Warns that the digest of the transaction `last` differs from the tree's for this reason.
    pub(super) fn warn(&self, last: Zxid) {
        for parent in self.parents.keys() {
            note(format_args!(
                "zk: warning: {last}: the digest cannot be checked: the server logs wrong digests because the \
                 sequence counter of {parent} is exhausted; to restart the counter, delete that node while it is \
                 empty and idle"
            ));
        }
    }
}

/// Returns the parent of the node that `txn` creates, and the `cversion` that was logged for it.
fn parent_of_create(txn: &Txn) -> Option<(&str, i32)> {
    let (created, cversion) = match txn {
        Txn::Create(txn) => (&txn.path, txn.parent_cversion),
        Txn::CreateTtl(txn) => (&txn.path, txn.parent_cversion),
        Txn::CreateContainer(txn) => (&txn.path, txn.parent_cversion),
        _ => return None,
    };
    Some((path::parent(created.as_deref()?)?, cversion))
}
