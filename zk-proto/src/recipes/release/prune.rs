//! Deletes the old releases of [`ConfigReleases`](super::ConfigReleases), and abandoned *drafts*
//! (incomplete releases). [`layout`] describes the nodes, including the *pointer* to the current
//! release.
//!
//! A release's deletion begins by setting its state to `Leaving`, in a transaction that fails if
//! the pointer or the release was set since they were read. From then on, the release cannot become
//! current, and its nodes can be deleted one by one.
//!
//! A draft's *marker* is an ephemeral node that shows that its writer is alive.
//! A draft without a marker is abandoned.

use super::{
    layout::{self, ReleaseState},
    store::{Store, StoredRelease},
};
use crate::{
    client::Error,
    code::{CreateMode, ErrorCode},
    recipes::{
        delete::delete_recursive,
        support::{
            futures::first,
            parents::ensure_container,
            retry::{attempts::RetryLoop, backoff::Backoff},
            session::{is_refusal, sync_then_read, wait_for_close, wait_if_retryable},
        },
        update::Found,
    },
    request::{Delete, Op, SetData, Version},
    session::Sent,
};

/// How often a prune in the background is retried while the server refuses it.
const RETRIES: usize = 5;

/// The position of the marker's create in the transaction of [`Store::try_set_leaving`].
const CREATE_MARKER_INDEX: usize = 2;

/// The result of the transaction that sets a release to `Leaving`.
#[derive(PartialEq, Eq)]
enum TxnResult {
    Applied,
    /// The pointer or the release has changed, or the draft's writer is alive.
    Conflict,
    MarkerParentMissing,
    MarkerOverQuota,
}

impl Store {
    /// Prunes after a publish. If the server refuses all retries, the old releases stay until the
    /// next publish prunes again.
    pub(super) async fn prune_in_background(&self) {
        let mut backoff = Backoff::TREE;
        for retries_left in (0..=RETRIES).rev() {
            let was_refused = self.prune().await.is_err_and(|error| is_refusal(&error));
            if !was_refused || retries_left == 0 {
                return;
            }
            first! {
                () = wait_for_close(&self.client) => return,
                _ = backoff.wait(&self.client) => {},
            }
        }
    }

    /// Deletes old releases, and those that were never completed. Returns how many.
    pub(super) async fn prune(&self) -> Result<usize, Error> {
        let retries = RetryLoop::begin(&self.client, self.retry).await?;
        let mut deleted = 0;
        loop {
            // Pruning is idempotent, so it simply starts over after a connection loss.
            match retries.within_deadline(self.prune_once(&mut deleted)).await {
                Ok(Some(())) => return Ok(deleted),
                // The deadline of the retry policy has passed.
                Ok(None) => return Err(Error::TimedOut { sent: Sent::Perhaps }),
                Err(error) => _ = retries.within_deadline(wait_if_retryable(&self.client, error)).await?,
            }
        }
    }

    /// Makes one pass over all releases, and counts the deleted ones in `deleted`.
    async fn prune_once(&self, deleted: &mut usize) -> Result<(), Error> {
        let releases = self.releases().await?;
        // Read the pointer after the releases. A change between the two reads is seen here, and a
        // later one has increased the pointer's version.
        let Some(pointer) = Found::read(&self.client, &self.paths.current).await? else { return Ok(()) };
        let current_name = layout::parse_pointer(&pointer.data).unwrap_or_default();
        let mut published_seen = 0;
        // Newest first, so that the newest `self.keep` published releases stay.
        for StoredRelease { name, found: node, .. } in releases.iter().rev() {
            // Skip nodes that this recipe has not written.
            let Some(state) = ReleaseState::decode(&node.data) else { continue };
            let is_published = matches!(state, ReleaseState::Published(_));
            if is_published {
                published_seen += 1;
            }
            let is_recent = is_published && published_seen <= self.keep;
            if is_recent || name == current_name {
                continue;
            }
            let is_leaving = matches!(state, ReleaseState::Leaving);
            if is_leaving || self.try_set_leaving(name, node, &pointer).await? {
                delete_recursive(&self.client, &self.paths.release(name)).await?;
                *deleted += 1;
            }
        }
        Ok(())
    }

    /// Begins a release's deletion. Returns false if the release is being written, or if it or the
    /// pointer has changed since they were read as `node` and `pointer`.
    async fn try_set_leaving(&self, name: &str, node: &Found, pointer: &Found) -> Result<bool, Error> {
        let is_draft = matches!(ReleaseState::decode(&node.data), Some(ReleaseState::Writing));
        let release = self.paths.release(name);
        let marker = self.paths.marker(name);
        let exactly = |found: &Found| Version::Exactly(found.stat.version);
        let leaving = SetData { path: &release, data: ReleaseState::Leaving.encode().into(), version: exactly(node) };
        let mut ops = vec![Op::Check { path: &self.paths.current, version: exactly(pointer) }, Op::SetData(leaving)];
        if is_draft {
            // Prove that no client is writing it: creating the marker fails if there is one.
            ops.push(self.create_op(&marker, bytes::Bytes::new(), CreateMode::Ephemeral));
            ops.push(Op::Delete(Delete { path: &marker, version: Version::Any }));
        }
        let mut result = self.send_transaction(&ops).await?;
        if result == TxnResult::MarkerParentMissing {
            // The parent is a container, which the server deletes when it is empty.
            result = match ensure_container(&self.client, &self.paths.writing, self.acl.as_deref()).await {
                Ok(()) => self.send_transaction(&ops).await?,
                Err(error) if error.code() == Some(ErrorCode::QuotaExceeded) => TxnResult::MarkerOverQuota,
                Err(error) => return Err(error),
            };
        }
        if result == TxnResult::MarkerOverQuota {
            // The draft itself may have used up the quota, so read the marker instead of creating
            // it. That is safe, because a writer creates its marker only once, with the draft.
            let is_writer_alive =
                sync_then_read(self.client.sync(&marker), self.client.exists(&marker)).await?.is_some();
            if is_writer_alive {
                return Ok(false);
            }
            let without_marker = &ops[..CREATE_MARKER_INDEX];
            result = self.send_transaction(without_marker).await?;
        }
        Ok(result == TxnResult::Applied)
    }

    async fn send_transaction(&self, ops: &[Op<'_>]) -> Result<TxnResult, Error> {
        let failure = match self.client.multi().ops(ops.iter().cloned()).retry_throttled().await {
            Ok(_) => return Ok(TxnResult::Applied),
            Err(Error::Multi(failure)) => failure,
            Err(error) => return Err(error),
        };
        match (failure.error, failure.index) {
            (ErrorCode::NoNode, CREATE_MARKER_INDEX) => Ok(TxnResult::MarkerParentMissing),
            (ErrorCode::QuotaExceeded, CREATE_MARKER_INDEX) => Ok(TxnResult::MarkerOverQuota),
            (ErrorCode::BadVersion | ErrorCode::NoNode | ErrorCode::NodeExists, _) => Ok(TxnResult::Conflict),
            (code, _) => Err(Error::Server(code)),
        }
    }
}
