//! Writes a release of [`ConfigReleases`](super::ConfigReleases) that is too large for one
//! transaction. Until it is complete, such a release is a *draft*.
//!
//! An ephemeral *marker* node shows that the draft's writer is alive. It keeps the writer from
//! racing with a client that [prunes](super::prune) abandoned drafts:
//!
//! * The pruning client flags the draft for deletion, in a transaction that fails if the marker
//!   exists.
//! * The writer's transactions fail if the draft was flagged, and are bound to the marker's
//!   session.
//!
//! The last transaction stores the *manifest* (the number of settings and their checksum) in the
//! release's node, and sets the *pointer*, the node that names the current release.
//! [`layout`](super::layout) describes the nodes.

use bytes::Bytes;

use super::{
    layout::{Part, ReleaseState},
    store::{Proof, Store, Switch},
};
use crate::{
    SessionId,
    client::{Client, Error},
    code::{CreateMode, ErrorCode},
    recipes::{
        delete::delete_recursive,
        support::{
            cleanup::{Removable, clean_up},
            leftover::Leftover,
            lost_write::write_once,
            parents::{ensure_container, with_parents},
            protected::OwnNode,
            retry::attempts::{RetryLoop, WriteAttempt},
            session::{ErrorClass, exists_now, is_refusal, session},
            write_budget::WriteBudget,
        },
        update::evidence::PriorState,
    },
    request::{Delete, Op, SetData, Version},
};

/// The version of a draft's node as it was created. Flagging it for deletion increments the
/// version.
const UNFLAGGED_VERSION: Version = Version::Exactly(0);

/// A release that this client is writing. Dropping it deletes the marker.
pub(super) struct Draft<'a> {
    store: &'a Store,
    pub(super) name: String,
    /// The path of the release's node.
    release: String,
    /// The node that shows that a client is writing the release.
    marker: OwnNode,
}

/// A cleanup job that deletes the draft at this path, after the server has refused to complete it.
/// The draft cannot wait for the prune that follows the next successful publish: it may fill a
/// quota, and then no publish succeeds.
struct RefusedDraft(String);

impl Removable for RefusedDraft {
    fn path(&self) -> String {
        self.0.clone()
    }

    async fn try_remove(&mut self, client: &Client, session: SessionId) -> Result<(), Error> {
        if exists_now(client, session, &self.0).await?.is_some() {
            delete_recursive(client, &self.0).await?;
        }
        Ok(())
    }
}

impl<'a> Draft<'a> {
    /// Writes all of a release except its manifest. Returns `Ok(Err(_))` for a failure that the
    /// caller's retry loop handles: a timeout, a conflict or an expired session.
    pub(super) async fn begin(
        store: &'a Store,
        retries: &RetryLoop<'_>,
        name: &str,
        batches: &[Vec<Part<'_>>],
    ) -> Result<Result<Self, WriteAttempt>, Error> {
        let Some(session) = retries.in_time(session(&store.client)).await? else {
            return Ok(Err(WriteAttempt::TimedOut));
        };
        let path = store.paths.marker(name);
        // Sends nothing. This guard deletes the marker when it is dropped, in case `write` below
        // has created it by then.
        let marker = OwnNode::before_create(&store.client, session, path.clone(), Leftover::Node { path });
        let draft = Draft { store, name: name.into(), release: store.paths.release(name), marker };
        match retries.in_time(draft.write(batches)).await {
            Ok(Some(())) => Ok(Ok(draft)),
            Ok(None) => Ok(Err(WriteAttempt::TimedOut)),
            Err(error) => draft.handle_write_error(retries, error).await.map(Err),
        }
    }

    /// Completes the release and sets the pointer, if that is still in the state `before`. After a
    /// conflict, also returns the draft, so that the caller can retry without writing it again.
    pub(super) async fn publish(
        self,
        retries: &RetryLoop<'_>,
        before: PriorState,
        manifest: Bytes,
    ) -> Result<(WriteAttempt, Option<Self>), Error> {
        let set = SetData { path: &self.release, data: manifest.into(), version: UNFLAGGED_VERSION };
        let ops = [Op::SetData(set), Op::Delete(Delete { path: self.marker.path(), version: Version::Any })];
        // One transaction sets the pointer and runs `ops`. If its reply is lost, the manifest in
        // the release's node shows whether it was applied (`Proof::Published`).
        let switch = Switch { before, name: &self.name, proof: Proof::Published, session: Some(self.marker.session()) };
        let switched = self.store.switch(retries, &switch, &ops).await;
        let attempt = switched.inspect_err(|error| self.discard_if_refused(error))?;
        match attempt {
            WriteAttempt::Conflict => return Ok((attempt, Some(self))),
            // The transaction has deleted the marker, so its guard has nothing left to do.
            WriteAttempt::Applied(()) => self.marker.forget(),
            _ => {}
        }
        Ok((attempt, None))
    }

    /// Deletes the draft in the background if a write was refused or is too large.
    fn discard_if_refused(&self, error: &Error) {
        if is_refusal(error) || matches!(error, Error::TooLarge { .. }) {
            clean_up(&self.store.client, self.marker.session(), RefusedDraft(self.release.clone()));
        }
    }

    /// Handles an error of `write`. Returns `Ok` if the caller's retry loop can deal with it.
    async fn handle_write_error(&self, retries: &RetryLoop<'_>, error: Error) -> Result<WriteAttempt, Error> {
        self.discard_if_refused(&error);
        match (&error, ErrorClass::of(&error)) {
            (_, ErrorClass::SessionOver) => retries.next_session().await,
            // Another client has deleted the release.
            (Error::Multi(failure), _) if matches!(failure.error, ErrorCode::NoNode | ErrorCode::BadVersion) => {
                Ok(WriteAttempt::Conflict)
            }
            (Error::Multi(failure), _) => Err(Error::Server(failure.error)),
            (_, _) => Err(error),
        }
    }

    /// Creates the marker and the release's node, and then writes each batch of settings in one
    /// transaction.
    async fn write(&self, batches: &[Vec<Part<'_>>]) -> Result<(), Error> {
        let store = self.store;
        let begin = || {
            let marker = store.create(self.marker.path(), Bytes::new(), CreateMode::Ephemeral);
            vec![marker, store.create(&self.release, ReleaseState::Writing.write(), CreateMode::Persistent)]
        };
        let create_parents = || async {
            ensure_container(&store.client, &store.paths.writing, store.acl.as_deref()).await?;
            ensure_container(&store.client, &store.paths.releases, store.acl.as_deref()).await
        };
        // `create_parents` runs only if the transaction finds a parent missing.
        with_parents(create_parents, || self.run_once(begin(), &self.release)).await?;
        for batch in batches {
            let Some((first, _)) = batch.first() else { continue };
            let check = Op::Check { path: &self.release, version: UNFLAGGED_VERSION };
            let ops = core::iter::once(check).chain(batch.iter().map(|part| store.setting(part))).collect();
            self.run_once(ops, first).await?;
        }
        Ok(())
    }

    /// Runs a transaction exactly once, however often the connection breaks. `proof` is a node
    /// that it creates, and shows whether it was applied.
    async fn run_once(&self, ops: Vec<Op<'_>>, proof: &str) -> Result<(), Error> {
        let client = &self.store.client;
        let session = self.marker.session();
        let write = || async {
            let multi = ops.iter().cloned().fold(client.multi(), |multi, op| multi.op(op));
            multi.in_session(session).await.map(|_| Some(()))
        };
        let find = || async { Ok(exists_now(client, session, proof).await?.map(|_| ())) };
        write_once(client, write, find).await?;
        // Charge this one transaction to the budget that limits the average size of transactions.
        let transactions = 1;
        WriteBudget::new(client).settle(&ops, transactions);
        Ok(())
    }
}
