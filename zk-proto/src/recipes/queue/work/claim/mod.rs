//! Reserves an item of a work queue for one worker.
//!
//! The item is stored in a node, its *entry*, such as `/jobs/entries/x`. To reserve it, a worker
//! creates the ephemeral node `/jobs/taken/x`, the *claim*. Only one worker can succeed.
//!
//! After a lost reply, the worker must find out whose claim exists. The node's session does not
//! tell, because several workers may share a client. So the claim's data is a unique token.

mod count;
mod read_back;

use crate::{
    SessionId, Zxid,
    client::{Call, Error},
    code::{CreateMode, ErrorCode},
    path,
    recipes::{
        queue::entries::{item::Item, store::Store},
        support::{
            cleanup::child,
            futures::join,
            node_to_delete::NodeToDelete,
            orphans::new_node_guid,
            parents::{ensure_path_with_mode, with_parents},
            protected::OwnNode,
            search::find_by_token,
        },
    },
    request::{Create2, Multi, Op, OpResult, SetData},
};

/// The positions of the operations in [`ClaimTarget::transaction`].
const ENTRY_OP: usize = 0;
const CLAIM_OP: usize = 1;

/// Whether a worker reads the entry before, with or after its claim.
///
/// A queue can limit how often an item is delivered. The worker then [*counts*](count) each claim:
/// it writes the entry's data back unchanged, which raises the entry's version by one. So it can
/// count only after it has read the entry.
#[derive(Debug)]
pub(super) enum Strategy {
    /// Sends the read right behind the claim. That saves a round trip, but the read is wasted if
    /// the claim fails. Leaves the entry's version unchanged.
    PipelineRead,
    /// Reads only after a successful claim, for an entry that many workers want. The winner can
    /// then count its claim with [`ClaimTarget::count_won_claim`].
    ReadAfterWinning,
    /// The caller has already read the entry, so the transaction can count the claim.
    ReadFirstAndCount(Box<Item>),
}

#[derive(Debug)]
pub(super) enum ClaimOutcome {
    /// Holds the guard of the claim, and the item as of that claim.
    Won(OwnNode, Box<Item>),
    HeldByOther,
    EntryGone,
    /// The entry has changed since it was read, or another client has deleted the claim.
    EntryOrClaimChanged,
}

enum CreateOutcome {
    /// `czxid` tells this claim from later ones. `item` is set if a `PipelineRead` returned it.
    Created { czxid: Zxid, item: Option<Item> },
    /// Holds the reason, which is never `ClaimOutcome::Won`.
    Unclaimable(ClaimOutcome),
}

impl CreateOutcome {
    /// For a claim that a search has found by its token.
    fn found(czxid: Zxid) -> Self {
        Self::Created { czxid, item: None }
    }
}

/// An entry that a worker is about to claim.
#[derive(Debug)]
pub(super) struct ClaimTarget<'a> {
    pub(super) store: &'a Store,
    pub(super) session: SessionId,
    /// The parent of the claims.
    pub(super) claims_path: &'a str,
    pub(super) token: String,
    pub(super) strategy: Strategy,
    entry_path: String,
    claim_path: String,
}

impl<'a> ClaimTarget<'a> {
    pub(super) fn new(store: &'a Store, session: SessionId, claims_path: &'a str, name: &str) -> Self {
        let token = new_node_guid(&store.client, session, claims_path).to_hex();
        Self {
            store,
            session,
            claims_path,
            token,
            strategy: Strategy::PipelineRead,
            entry_path: store.child_path(name),
            claim_path: child(claims_path, name),
        }
    }

    pub(super) fn name(&self) -> &str {
        path::name(&self.entry_path)
    }

    /// Tries to claim the entry. The winner then reads it, if it has not done so yet.
    pub(super) async fn claim(&self) -> Result<ClaimOutcome, Error> {
        let Self { store, session, claim_path, token, .. } = self;
        let client = &store.client;
        let session = *session;
        let mut guard = self.guard();
        let create_parent =
            || ensure_path_with_mode(client, self.claims_path, store.acl(), store.name_format.parent_mode());
        let create = || with_parents(create_parent, || self.try_create());
        // After a lost reply, a resend could mistake this worker's claim for another's. So
        // `guard.create` first calls `find`.
        let find = || async { Ok(find_by_token(client, session, claim_path, token).await?.map(CreateOutcome::found)) };
        match guard.create(create, find).await? {
            CreateOutcome::Created { czxid, item } => self.read_after_win(guard, czxid, item).await,
            CreateOutcome::Unclaimable(reason) => {
                // No claim was created, so the guard has nothing to delete.
                guard.forget();
                Ok(reason)
            }
        }
    }

    /// Returns the guard that deletes the claim when it is dropped. Call this before sending the
    /// transaction.
    pub(super) fn guard(&self) -> OwnNode {
        // The node at this path may be another worker's claim, so the guard deletes it only if its
        // data is this token.
        let to_delete = NodeToDelete::ByToken { path: self.claim_path.clone(), token: self.token.clone() };
        OwnNode::before_create(&self.store.client, self.session, self.claim_path.clone(), to_delete)
    }

    /// Returns the transaction that creates the claim. It fails if the entry is gone.
    pub(super) fn transaction(&self) -> Call<'_, Multi<'_>, Vec<OpResult>> {
        let entry_op = match &self.strategy {
            Strategy::ReadFirstAndCount(item) => {
                Op::SetData(SetData { path: &self.entry_path, data: item.raw().into(), version: item.version() })
            }
            Strategy::PipelineRead | Strategy::ReadAfterWinning => {
                Op::Check { path: &self.entry_path, version: None.into() }
            }
        };
        let mut create = Create2::new(&self.claim_path, self.token.as_bytes()).mode(CreateMode::Ephemeral);
        create.acl = self.store.acl();
        self.store.client.multi().op(entry_op).create_with(create).in_session(self.session)
    }

    /// Makes one attempt to create the claim. Returns `None` if the claim was created, but no reply
    /// shows its `czxid`, as can happen before ZooKeeper 3.9. `guard.create` then searches for it.
    async fn try_create(&self) -> Result<Option<CreateOutcome>, Error> {
        // `read_back` sends the reads that the strategy needs, if any, behind the transaction.
        let (written, read_back) = join(self.transaction().into_future(), self.read_back()).await;
        let results = match written {
            Ok(results) => results,
            Err(error) => {
                let Some(reason) = why_unclaimable(&error) else { return Err(error) };
                return Ok(Some(CreateOutcome::Unclaimable(reason)));
            }
        };
        let Some(czxid) = read_back.claim_czxid(&results) else { return Ok(None) };
        Ok(Some(CreateOutcome::Created { czxid, item: read_back.item }))
    }
}

pub(super) fn why_unclaimable(error: &Error) -> Option<ClaimOutcome> {
    let Error::Multi(failure) = error else { return None };
    match (failure.index, failure.error) {
        (ENTRY_OP, ErrorCode::NoNode) => Some(ClaimOutcome::EntryGone),
        (ENTRY_OP, ErrorCode::BadVersion) => Some(ClaimOutcome::EntryOrClaimChanged),
        (CLAIM_OP, ErrorCode::NodeExists) => Some(ClaimOutcome::HeldByOther),
        _ => None,
    }
}
