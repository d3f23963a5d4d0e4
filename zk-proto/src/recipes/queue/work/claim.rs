//! Creates a *claim*: an ephemeral node with the name of a queue's *entry* (the node that stores an
//! item). It reserves that entry for one worker.
//!
//! All workers use the same name, so only one of them can create the node. The claim's data is a
//! unique token, by which a worker recognizes its own claim after a lost reply. The node's session
//! is not enough for that, because several workers may share a client.
//!
//! Once the claim exists, its guard recognizes it by its `czxid`, because other clients can change
//! the data. Old servers omit that zxid from a transaction's reply, so the claim is *read back*.
//!
//! If the queue limits deliveries (`divert_after`), claims are *counted*: each one rewrites the
//! entry's data unchanged, so the entry's version is the number of its claims.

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
            parents::{ensure_path_as, with_parents},
            protected::OwnNode,
            search::find_by_token,
            session::{retry_in_session, retry_throttled},
        },
    },
    request::{Create2, Multi, Op, OpResult, SetData},
};

/// The positions of the operations in [`ClaimTarget::transaction`].
const CHECK_ENTRY: usize = 0;
const CREATE_CLAIM: usize = 1;

#[derive(Debug)]
pub(super) enum ClaimOutcome {
    /// Holds the guard of the claim, and the item as of that claim.
    Won(OwnNode, Box<Item>),
    HeldByOther,
    /// The entry was deleted.
    Gone,
    /// The entry has changed since it was read, or another client has deleted the claim.
    Changed,
}

/// Whether the transaction has created the claim.
enum Created {
    /// `item` is set if a pipelined read has returned it.
    Yes { czxid: Zxid, item: Option<Item> },
    /// The entry cannot be claimed, for this reason. Never `ClaimOutcome::Won`.
    No(ClaimOutcome),
}

impl Created {
    /// For a claim that a search has found by its token, for example after a lost reply.
    fn found(czxid: Zxid) -> Self {
        Self::Yes { czxid, item: None }
    }
}

/// What the reads that follow a claim have returned. A failed read leaves its field `None`.
#[derive(Default)]
struct ReadBack {
    /// The transaction that created the claim, if it is this worker's.
    czxid: Option<Zxid>,
    item: Option<Item>,
}

/// When a worker reads the entry, and whether the claim's transaction counts the claim.
#[derive(Debug)]
pub(super) enum Strategy {
    /// Sends the read right behind the claim. That saves a round trip, but the read is wasted if
    /// the claim fails. Does not count.
    PipelineRead,
    /// For a *contested* entry, which many workers claim at once. Only the winner reads it, and can
    /// then count its claim with [`ClaimTarget::count_won_claim`].
    ReadAfterWinning,
    /// The caller has read this item, and the transaction rewrites its data.
    ReadFirstAndCount(Box<Item>),
}

/// An entry to claim.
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

    /// Claims the entry, unless another worker has claimed it.
    ///
    /// # Errors
    ///
    /// When the session has ended, and the server's errors.
    pub(super) async fn claim(&self) -> Result<ClaimOutcome, Error> {
        let Self { store, session, claim_path, token, .. } = self;
        let client = &store.client;
        let session = *session;
        let mut guard = self.guard();
        // Create the claim, and its parent if that is missing. After a lost reply, `find` checks
        // whether the claim exists with this session and token.
        let create_parent = || ensure_path_as(client, self.claims_path, store.acl(), store.name_format.parent_mode());
        let create = || with_parents(create_parent, || self.try_create());
        let find = || async { Ok(find_by_token(client, session, claim_path, token).await?.map(Created::found)) };
        match guard.create(create, find).await? {
            Created::Yes { czxid, item } => self.finish_won_claim(guard, czxid, item).await,
            Created::No(reason) => {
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

    /// Returns the transaction that creates the claim. Its first operation fails if the entry is
    /// gone. With `ReadFirstAndCount`, that operation also increments the count.
    pub(super) fn transaction(&self) -> Call<'_, Multi<'_>, Vec<OpResult>> {
        let condition = match &self.strategy {
            Strategy::ReadFirstAndCount(item) => {
                Op::SetData(SetData { path: &self.entry_path, data: item.raw().into(), version: item.version() })
            }
            Strategy::PipelineRead | Strategy::ReadAfterWinning => {
                Op::Check { path: &self.entry_path, version: None.into() }
            }
        };
        let mut create = Create2::new(&self.claim_path, self.token.as_bytes()).mode(CreateMode::Ephemeral);
        create.acl = self.store.acl();
        self.store.client.multi().op(condition).create_with(create).in_session(self.session)
    }

    /// Makes one attempt to create the claim. Returns `None` if no reply shows its `czxid`. The
    /// caller then searches for the claim, as after a lost reply.
    async fn try_create(&self) -> Result<Option<Created>, Error> {
        let (written, read_back) = join(self.transaction().into_future(), self.read_back()).await;
        let results = match written {
            Ok(results) => results,
            Err(error) => {
                let Some(reason) = why_unclaimable(&error) else { return Err(error) };
                return Ok(Some(Created::No(reason)));
            }
        };
        let Some(czxid) = zxid_of(&results).or(read_back.czxid) else { return Ok(None) };
        Ok(Some(Created::Yes { czxid, item: read_back.item }))
    }

    /// Reads the claim's zxid, and the entry unless it is contested. The server executes the
    /// requests of a session in order, so these reads see a claim that was sent just before them.
    ///
    /// `ReadFirstAndCount` needs neither read, because its write returns the zxid.
    async fn read_back(&self) -> ReadBack {
        let reads_entry = match self.strategy {
            Strategy::PipelineRead => true,
            Strategy::ReadAfterWinning => false,
            Strategy::ReadFirstAndCount(_) => return ReadBack::default(),
        };
        let Self { store, session, token, .. } = self;
        let read = |path| store.client.get_data(path).in_session(*session).into_future();
        let entry = async { if reads_entry { read(&self.entry_path).await.ok() } else { None } };
        let (claim, entry) = join(read(&self.claim_path), entry).await;
        let our_claim = claim.ok().filter(|(data, stat)| stat.ephemeral_owner == *session && data == token);
        let item = entry.map(|(data, stat)| Item::new(self.entry_path.clone(), store.name_format, data, &stat));
        ReadBack { czxid: our_claim.map(|(_, stat)| stat.czxid), item }
    }

    /// Reads the entry, unless the item is known already.
    async fn finish_won_claim(
        &self,
        mut guard: OwnNode,
        czxid: Zxid,
        item: Option<Item>,
    ) -> Result<ClaimOutcome, Error> {
        guard.identify_by_czxid(czxid);
        let item = match (item, &self.strategy) {
            (Some(item), _) => Some(item),
            (None, Strategy::ReadFirstAndCount(item)) => Some(Item::clone(item).with_next_version()),
            (None, Strategy::PipelineRead | Strategy::ReadAfterWinning) => {
                self.store.read_entry(self.session, self.name()).await?
            }
        };
        match item {
            Some(item) => Ok(ClaimOutcome::Won(guard, Box::new(item))),
            // Delete the claim, or it would block a future entry with the same name.
            None => guard.delete().await.map(|()| ClaimOutcome::Gone),
        }
    }

    /// Finishes a claim whose [`transaction`](Self::transaction) has succeeded in a batch.
    pub(super) async fn finish_batched_claim(
        &self,
        guard: OwnNode,
        results: &[OpResult],
    ) -> Result<ClaimOutcome, Error> {
        let client = &self.store.client;
        let read_back = self.read_back().await;
        // If neither reply has the claim's creation zxid, look the claim up by its token.
        let czxid = match zxid_of(results).or(read_back.czxid) {
            Some(czxid) => Some(czxid),
            None => {
                retry_throttled(client, || find_by_token(client, self.session, &self.claim_path, &self.token)).await?
            }
        };
        match czxid {
            Some(czxid) => self.finish_won_claim(guard, czxid, read_back.item).await,
            None => Ok(ClaimOutcome::Changed),
        }
    }

    /// Counts a contested claim after this worker has won it. If counting were part of the claim,
    /// every competing worker would have to read and send the item's data.
    pub(super) async fn count_won_claim(&self, guard: OwnNode, item: Item) -> Result<ClaimOutcome, Error> {
        let client = &self.store.client;
        let session = self.session;
        let rewrite_entry = || {
            let data = SetData { path: &self.entry_path, data: item.raw().into(), version: item.version() };
            client.request(data).in_session(session)
        };
        // If the claim has lasted since the entry was read, no other worker has counted in between.
        let still_holds_claim = || async {
            let claim = retry_in_session(client, || client.exists(&self.claim_path).in_session(session)).await?;
            Ok::<_, Error>(claim.is_some_and(|claim| claim.czxid == guard.created()))
        };
        let (rewritten, is_held) = join(retry_in_session(client, rewrite_entry), still_holds_claim()).await;
        // `None` if the claim or the entry is gone.
        let updated_item = match rewritten {
            Ok(_) => {
                if is_held? {
                    Some(item.with_next_version())
                } else {
                    None
                }
            }
            // An earlier attempt of this write may have been applied, and its reply lost.
            Err(Error::Server(ErrorCode::BadVersion)) => {
                let current =
                    self.store.read_entry(session, self.name()).await?.filter(|current| current.id() == item.id());
                if still_holds_claim().await? { current } else { None }
            }
            Err(Error::Server(ErrorCode::NoNode)) => None,
            Err(error) => return Err(error),
        };
        match updated_item {
            Some(item) => Ok(ClaimOutcome::Won(guard, Box::new(item))),
            None => guard.delete().await.map(|()| ClaimOutcome::Changed),
        }
    }
}

/// Returns the zxid of a transaction, if its results tell it. In a transaction, servers before
/// 3.9.0 answer a create2 without a `Stat` (ZOOKEEPER-4026).
fn zxid_of(results: &[OpResult]) -> Option<Zxid> {
    results.iter().find_map(|result| match result {
        OpResult::Created { stat: Some(stat), .. } | OpResult::DataSet(stat) => Some(stat.mzxid),
        OpResult::Created { stat: None, .. } | OpResult::Deleted | OpResult::Checked => None,
    })
}

/// Returns why the entry cannot be claimed, if this error of a claim's transaction gives a reason.
pub(super) fn why_unclaimable(error: &Error) -> Option<ClaimOutcome> {
    let Error::Multi(failure) = error else { return None };
    match (failure.index, failure.error) {
        (CHECK_ENTRY, ErrorCode::NoNode) => Some(ClaimOutcome::Gone),
        (CHECK_ENTRY, ErrorCode::BadVersion) => Some(ClaimOutcome::Changed),
        (CREATE_CLAIM, ErrorCode::NodeExists) => Some(ClaimOutcome::HeldByOther),
        _ => None,
    }
}
