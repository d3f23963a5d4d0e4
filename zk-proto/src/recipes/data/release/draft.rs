//! Writes a release that is too large for one transaction.
//!
//! For example, 1,000 small settings take six transactions by default:
//!
//! * The first creates the release's node, and an ephemeral marker node.
//! * The next four create a child for each setting.
//! * The last stores the settings' count and checksum (`manifest`), deletes the marker, and writes
//!   the release's name to the pointer.
//!
//! Until then, the release is a *draft*. If the writer's session ends, the server deletes the
//! marker. Other clients may then flag the draft for deletion (`Store::try_set_leaving`).

use bytes::Bytes;

use super::{
    layout::{ReleaseState, SettingNode},
    store::{ReleaseWrite, Store, Switch},
};
use crate::{
    SessionId,
    client::{Client, Error, ErrorKind},
    code::{CreateMode, ErrorCode},
    recipes::{
        data::delete::delete_recursive,
        lost_write::{
            evidence::PriorState,
            retry_loop::{RetryLoop, WriteAttempt},
            write_or_find,
        },
        nodes::{
            cleanup::{Removable, remove_in_background},
            node_to_delete::NodeToDelete,
            own_node::OwnNode,
            parents::{ensure_container, with_parents},
        },
        requests::{
            session::{ErrorClass, exists_after_sync, is_temporary_refusal},
            write_budget::WriteBudget,
        },
    },
    request::{Delete, Op, SetData, Version},
};

/// The writer's transactions expect this version of the draft's node. Flagging the draft for
/// deletion raises the version, and so makes them fail.
const UNFLAGGED_VERSION: Version = Version::Exactly(0);

/// A release that this client is writing. Dropping it deletes the marker.
pub(super) struct Draft<'a> {
    store: &'a Store,
    pub(super) name: String,
    path: String,
    marker: OwnNode,
}

pub(super) struct DraftAttempt<'a> {
    pub(super) result: WriteAttempt,
    /// The complete draft, if publishing it met a conflict. A retry can reuse it.
    pub(super) unpublished: Option<Draft<'a>>,
}

impl<'a> Draft<'a> {
    pub(super) fn new(store: &'a Store, session: SessionId, name: &str) -> Self {
        let path = store.paths.marker(name);
        // Sends nothing. When dropped, this guard deletes the marker if `write` has created it.
        let marker = OwnNode::before_create(&store.client, session, path.clone(), NodeToDelete::AtPath { path });
        Self { store, name: name.into(), path: store.paths.release(name), marker }
    }

    /// Writes everything except the manifest. After `Applied`, the draft can be published.
    pub(super) async fn write(
        &self,
        retries: &RetryLoop<'_>,
        batches: &[Vec<SettingNode<'_>>],
    ) -> Result<WriteAttempt, Error> {
        match retries.within_deadline(self.create_nodes(batches)).await {
            Ok(Some(())) => Ok(WriteAttempt::Applied(())),
            Ok(None) => Ok(WriteAttempt::TimedOut),
            Err(error) => self.handle_write_error(retries, error).await,
        }
    }

    /// Completes the release and sets the pointer, if that still matches `prior_pointer`.
    pub(super) async fn publish(
        self,
        retries: &RetryLoop<'_>,
        prior_pointer: PriorState,
        manifest: Bytes,
    ) -> Result<DraftAttempt<'a>, Error> {
        let set_manifest = SetData { path: &self.path, data: manifest.into(), version: UNFLAGGED_VERSION };
        let ops = [Op::SetData(set_manifest), Op::Delete(Delete { path: self.marker.path(), version: Version::Any })];
        // The switch sets the pointer in one transaction with `ops`.
        let switch = Switch {
            prior_pointer,
            name: &self.name,
            release_write: ReleaseWrite::Publish,
            required_session: Some(self.marker.session()),
        };
        let switched = self.store.apply_switch(retries, &switch, &ops).await;
        let result = switched.inspect_err(|error| self.discard_if_refused(error))?;
        match result {
            WriteAttempt::Conflict => return Ok(DraftAttempt { result, unpublished: Some(self) }),
            // The transaction has deleted the marker, so its guard has nothing left to do.
            WriteAttempt::Applied(()) => self.marker.forget(),
            // Dropping `self` deletes the marker. Other clients can then flag an incomplete draft.
            WriteAttempt::NotApplied | WriteAttempt::TimedOut | WriteAttempt::Unknown => {}
        }
        Ok(DraftAttempt { result, unpublished: None })
    }

    async fn create_nodes(&self, batches: &[Vec<SettingNode<'_>>]) -> Result<(), Error> {
        let store = self.store;
        let first_ops = || {
            let marker = store.create_op(self.marker.path(), Bytes::new(), CreateMode::Ephemeral);
            vec![marker, store.create_op(&self.path, ReleaseState::Writing.encode(), CreateMode::Persistent)]
        };
        let create_parents = || async {
            ensure_container(&store.client, &store.paths.writing, store.acl.as_deref()).await?;
            ensure_container(&store.client, &store.paths.releases, store.acl.as_deref()).await
        };
        with_parents(create_parents, || self.run_exactly_once(first_ops(), &self.path)).await?;
        for batch in batches {
            let Some((first_path, _)) = batch.first() else { continue };
            let check = Op::Check { path: &self.path, version: UNFLAGGED_VERSION };
            let ops = core::iter::once(check).chain(batch.iter().map(|node| store.create_setting_op(node))).collect();
            self.run_exactly_once(ops, first_path).await?;
        }
        Ok(())
    }

    /// Sends `ops` as one transaction, in the marker's session. `created_path` is a node that they
    /// create. After a lost reply, its existence shows that the transaction was applied.
    async fn run_exactly_once(&self, ops: Vec<Op<'_>>, created_path: &str) -> Result<(), Error> {
        let client = &self.store.client;
        let session = self.marker.session();
        // After a lost reply, `write_or_find` calls `find`. `Some` from either means "applied".
        let write = || async {
            let multi = ops.iter().cloned().fold(client.multi(), |multi, op| multi.op(op));
            multi.in_session(session).await.map(|_| Some(()))
        };
        let find = || async { Ok(exists_after_sync(client, session, created_path).await?.map(|_| ())) };
        write_or_find(client, write, find).await?;
        // Servers keep their last 500 transactions in memory. To limit their heap use, follow a
        // large transaction with tiny ones that change nothing.
        WriteBudget::new(client).send_padding_transactions(&ops, 1);
        Ok(())
    }

    async fn handle_write_error(&self, retries: &RetryLoop<'_>, error: Error) -> Result<WriteAttempt, Error> {
        self.discard_if_refused(&error);
        match (error.kind(), ErrorClass::of(&error)) {
            // Waits for a new session, in which the caller writes a new draft.
            (_, ErrorClass::SessionOver) => retries.next_session().await,
            // Another client has deleted the draft, or flagged it for deletion.
            (ErrorKind::Multi(failure), _) if matches!(failure.error, ErrorCode::NoNode | ErrorCode::BadVersion) => {
                Ok(WriteAttempt::Conflict)
            }
            (_, _) => Err(error.into_single()),
        }
    }

    /// Deletes the draft in the background if a write is too large, or was refused by an ACL, a
    /// quota or a read-only server.
    fn discard_if_refused(&self, error: &Error) {
        if is_temporary_refusal(error) || matches!(error.kind(), ErrorKind::TooLarge { .. }) {
            remove_in_background(&self.store.client, self.marker.session(), RefusedDraft(self.path.clone()));
        }
    }
}

/// Deletes the draft at this path, after the server has refused to complete it. Normally the next
/// successful publish cleans up. But this draft may fill a quota, so that no publish succeeds.
struct RefusedDraft(String);

impl Removable for RefusedDraft {
    fn path(&self) -> String {
        self.0.clone()
    }

    async fn try_remove(&mut self, client: &Client, session: SessionId) -> Result<(), Error> {
        // After a reconnect, a lagging server may not show the draft without a `sync`.
        if exists_after_sync(client, session, &self.0).await?.is_some() {
            delete_recursive(client, &self.0).await?;
        }
        Ok(())
    }
}
