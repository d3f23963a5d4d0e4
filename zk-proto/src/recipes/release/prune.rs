//! Deletes the old releases of [`ConfigReleases`](super::ConfigReleases).
//!
//! It keeps the newest published ones, those still being written, and the current one, which the
//! *pointer* node names. Deleting a release takes several requests, so it is first flagged as
//! `Leaving`, which keeps it from becoming current meanwhile.

use super::{
    layout::{self, ReleaseState},
    store::{Store, StoredRelease},
};
use crate::{
    client::Error,
    recipes::{
        delete::delete_recursive,
        support::{
            futures::first,
            retry::{attempts::RetryLoop, backoff::Backoff},
            session::{is_temporary_refusal, wait_for_close, wait_if_retryable},
        },
        update::Found,
    },
    session::Sent,
};

/// How many times a prune in the background is retried while an ACL, a quota or a read-only server
/// refuses it.
const RETRIES: usize = 5;

impl Store {
    /// Prunes after a publish. If the server refuses all retries, the old releases stay until the
    /// next publish prunes again.
    pub(super) async fn prune_in_background(&self) {
        // The slow back-off, because each attempt may send a request for each of many nodes.
        let mut backoff = Backoff::LONG;
        for retries_left in (0..=RETRIES).rev() {
            let was_refused = self.prune().await.is_err_and(|error| is_temporary_refusal(&error));
            if !was_refused || retries_left == 0 {
                return;
            }
            first! {
                () = wait_for_close(&self.client) => return,
                _ = backoff.wait(&self.client) => {},
            }
        }
    }

    /// Deletes old releases, and incomplete ones whose writer is gone. Returns how many.
    pub(super) async fn prune(&self) -> Result<usize, Error> {
        let retries = RetryLoop::begin(&self.client, self.retry).await?;
        let mut deleted = 0;
        loop {
            // Pruning is idempotent, so it simply starts over after a connection loss.
            match retries.within_deadline(self.prune_once(&mut deleted)).await {
                Ok(Some(())) => return Ok(deleted),
                // The deadline of the retry policy has passed, perhaps after some deletes.
                Ok(None) => return Err(Error::TimedOut { sent: Sent::Perhaps }),
                // If the deadline passes during this wait, the next iteration reports it.
                Err(error) => _ = retries.within_deadline(wait_if_retryable(&self.client, error)).await?,
            }
        }
    }

    async fn prune_once(&self, deleted: &mut usize) -> Result<(), Error> {
        let releases = self.releases().await?;
        // `try_set_leaving` checks the pointer's version, in case another client makes an old
        // release current after this read. Without a pointer to check, nothing is safe to delete.
        let Some(pointer) = Found::read(&self.client, &self.paths.current).await? else { return Ok(()) };
        // A malformed pointer gives "", which matches no release.
        let current_name = layout::parse_pointer(&pointer.data).unwrap_or_default();
        let mut published_seen = 0;
        // Newest first, so that the newest `self.keep` published releases stay.
        for StoredRelease { name, node, .. } in releases.iter().rev() {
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
            // Flagging fails if the release or the pointer has changed, or the writer is alive.
            if is_leaving || self.try_set_leaving(name, node, &pointer).await? {
                delete_recursive(&self.client, &self.paths.release(name)).await?;
                *deleted += 1;
            }
        }
        Ok(())
    }
}
