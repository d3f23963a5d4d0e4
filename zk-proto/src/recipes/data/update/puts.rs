//! The queue items that a [`Transaction`](super::Transaction) puts.
//!
//! After a lost reply, a missing item proves nothing, because a worker may have finished it. So the
//! `multi` also creates a receipt, which works as a [`marker`] does.

use std::sync::Arc;

use bytes::Bytes;

use super::marker;
use crate::{
    SessionId,
    client::{Client, Error},
    code::CreateMode,
    path,
    recipes::{
        lost_write::{LateWriteTracker, Verdict},
        nodes::{
            cleanup::child, guid::Guid, node_to_delete::NodeToDelete, orphans::new_node_guid, own_node::OwnNode,
            parents::ensure_container, sequence_limit::ensure_orderable,
        },
        reporting::report::warn_of_high_number,
        requests::session::exists_after_sync,
    },
    record::Acl,
    request::{Create2, Op, OpResult},
};

#[derive(Debug)]
pub(in crate::recipes) struct Put {
    /// The parent of the entries.
    pub(in crate::recipes) parent: Arc<str>,
    /// Returns the entry's name for a UUID, without the sequence number.
    pub(in crate::recipes) name: fn(&str) -> String,
    pub(in crate::recipes) data: Bytes,
    pub(in crate::recipes) acl: Option<Arc<[Acl]>>,
    pub(in crate::recipes) receipts_path: Arc<str>,
    pub(in crate::recipes) receipt_acl: Option<Arc<[Acl]>>,
}

/// The puts of one attempt to commit.
pub(super) struct PreparedPuts<'a> {
    client: &'a Client,
    /// Not empty. The first one decides where the receipt is.
    puts: &'a [Put],
    prefixes: Vec<String>,
    receipt: Option<OwnNode>,
    tracker: LateWriteTracker,
}

impl<'a> PreparedPuts<'a> {
    /// `needs_receipt` is false if other operations show whether the `multi` was applied.
    pub(super) fn new(client: &'a Client, session: SessionId, puts: &'a [Put], needs_receipt: bool) -> Self {
        let prefix = |put: &Put| child(&put.parent, &(put.name)(&Guid::new(client, session).dashed()));
        let receipt = needs_receipt.then(|| {
            let parent = &puts[0].receipts_path;
            let path = child(parent, &new_node_guid(client, session, parent).to_hex());
            OwnNode::before_create(client, session, path.clone(), NodeToDelete::AtPath { path })
        });
        let tracker = LateWriteTracker::begin(client);
        Self { client, puts, prefixes: puts.iter().map(prefix).collect(), receipt, tracker }
    }

    /// Returns the session to which the receipt binds the `multi`.
    pub(super) fn session(&self) -> Option<SessionId> {
        self.receipt.as_ref().map(OwnNode::session)
    }

    pub(super) fn ops(&self) -> Vec<Op<'_>> {
        let creates = self.puts.iter().zip(&self.prefixes).map(|(put, prefix)| {
            let create = Create2::new(prefix, &put.data).mode(CreateMode::PersistentSequential);
            Op::Create(Create2 { acl: put.acl.as_deref(), ..create })
        });
        let acl = self.puts[0].receipt_acl.as_deref();
        creates.chain(self.receipt.iter().flat_map(|receipt| self.client.receipt_ops(receipt.path(), acl))).collect()
    }

    /// Creates the parent that the operation `index` of [`ops`](Self::ops) has missed.
    pub(super) async fn create_parent(&self, index: usize) -> Result<(), Error> {
        let (parent, put) = match self.puts.get(index) {
            Some(put) => (&put.parent, put),
            None => (&self.puts[0].receipts_path, &self.puts[0]),
        };
        ensure_container(self.client, parent, put.acl.as_deref()).await
    }

    /// Checks the `results` of [`ops`](Self::ops) for an entry that no worker would take.
    pub(super) fn check_numbers(&self, results: &[OpResult]) -> Result<(), Error> {
        for (prefix, result) in self.prefixes.iter().zip(results) {
            if let OpResult::Created { path, .. } = result {
                warn_of_high_number(self.client, path);
                // The other writes of the transaction cannot be undone.
                ensure_orderable(path::name(prefix), path).map_err(Error::after_unknown_outcome)?;
            }
        }
        Ok(())
    }

    /// Notes that the `multi` was certainly not applied, so that there is no receipt to delete.
    pub(super) fn forget(self) {
        self.receipt.into_iter().for_each(OwnNode::forget);
    }

    /// Finds out whether the `multi` was applied, after its reply was lost.
    pub(super) async fn resolve_lost_reply(self) -> Result<Verdict, Error> {
        let Some(receipt) = self.receipt else { return Ok(Verdict::Unknown) };
        if exists_after_sync(self.client, receipt.session(), receipt.path()).await?.is_some() {
            return Ok(Verdict::Applied(()));
        }
        if !self.tracker.may_be_late(self.client) {
            return Ok(Verdict::NotApplied);
        }
        marker::block_late_write(receipt, self.tracker, self.puts[0].receipt_acl.as_deref()).await
    }
}
