//! The view of a value or a release, which the background task publishes to the handles.

use std::sync::Arc;

use super::CodecError;
use crate::{
    Zxid,
    client::{Client, Error, ErrorKind},
    code::ErrorCode,
    recipes::{
        cache::NodeCache,
        nodes::revision::Revision,
        requests::session::{not_loaded_error, or_client_ended},
        tasks::observable::{Observable, Status, Subscription},
    },
};

/// A value at one moment.
#[derive(Debug)]
pub struct SharedView<T> {
    pub(in crate::recipes) value: Option<Arc<T>>,
    /// The `Stat` fields that identify this version of the data. `None` when there is no node.
    pub(in crate::recipes) revision: Option<Revision>,
    pub(in crate::recipes) rejected: Option<CodecError>,
    pub(in crate::recipes) is_stale: bool,
}

impl<T> Clone for SharedView<T> {
    fn clone(&self) -> Self {
        let Self { value, revision, rejected, is_stale } = self;
        Self { value: value.clone(), revision: *revision, rejected: rejected.clone(), is_stale: *is_stale }
    }
}

impl<T> SharedView<T> {
    /// The view before the first read.
    pub(in crate::recipes) fn unread() -> Self {
        Self { value: None, revision: None, rejected: None, is_stale: true }
    }

    /// Returns the value, or the last one that the codec could read. `None` when there is no node,
    /// or was none before the codec [rejected](Self::rejected) its data.
    pub fn value(&self) -> Option<&T> {
        self.value.as_deref()
    }

    /// Returns the value as a shared pointer.
    pub fn shared(&self) -> Option<Arc<T>> {
        self.value.clone()
    }

    /// Returns why the codec could not read the node's data. [`value`](Self::value) then returns
    /// the last readable value, if any.
    pub fn rejected(&self) -> Option<&CodecError> {
        self.rejected.as_ref()
    }

    /// Returns whether the value may be outdated: the client has no connection, or has not read the
    /// node again since it reconnected.
    pub fn is_stale(&self) -> bool {
        self.is_stale
    }

    /// Returns the zxid that last set the node's data. `None` when there is no node.
    pub fn set_by(&self) -> Option<Zxid> {
        self.revision.map(Revision::set_by)
    }

    /// Fails if the value is an older one, because the node's data was rejected.
    pub(in crate::recipes) fn ensure_accepted(&self) -> Result<(), Error> {
        self.rejected.clone().map_or(Ok(()), |why| Err(why.into()))
    }

    /// Compares two views. The revision stands in for the value, which need not be `PartialEq`.
    pub(in crate::recipes) fn is_same_as(&self, other: &Self) -> bool {
        self.revision == other.revision && self.is_stale == other.is_stale && self.rejected == other.rejected
    }
}

/// State shared by the handles and the background task.
#[derive(Debug)]
pub(in crate::recipes) struct Published<T> {
    pub(in crate::recipes) observed: SharedView<T>,
    /// Whether the node has been missing or valid at least once.
    pub(in crate::recipes) is_loaded: bool,
    /// Why the latest read of the node has failed.
    pub(in crate::recipes) read_error: Option<Error>,
    /// Whether `synced` returns `read_error` instead of waiting, whatever its kind.
    pub(in crate::recipes) fails_synced: bool,
}

impl<T> Default for Published<T> {
    fn default() -> Self {
        Self { observed: SharedView::unread(), is_loaded: false, read_error: None, fails_synced: false }
    }
}

impl<T> Status for Published<T> {
    fn end(&mut self) {
        self.observed.is_stale = true;
    }
}

impl<T> Published<T> {
    /// Returns the error of a read that waiting is unlikely to fix.
    fn lasting_read_error(&self) -> Option<Error> {
        let error = self.read_error.as_ref()?;
        let is_lasting = matches!(
            error.kind(),
            ErrorKind::Server(ErrorCode::NoAuth) | ErrorKind::NoChroot(_) | ErrorKind::ReplyTooLarge { .. }
        );
        (is_lasting || self.fails_synced).then(|| error.clone())
    }

    /// Returns the view, or why it has not loaded. `None` while the first read is under way.
    fn loaded(&self) -> Option<Result<SharedView<T>, Error>> {
        if self.is_loaded {
            return Some(Ok(self.observed.clone()));
        }
        self.lasting_read_error().or_else(|| self.observed.ensure_accepted().err()).map(Err)
    }

    /// Returns the view of the node's current data, or why there is none. `None` while a read is
    /// under way.
    fn fresh(&self) -> Option<Result<SharedView<T>, Error>> {
        if self.observed.is_stale {
            return self.lasting_read_error().map(Err);
        }
        Some(self.observed.ensure_accepted().map(|()| self.observed.clone()))
    }
}

impl<T> Subscription<Published<T>> {
    /// Waits until the view is as new as every reply. `cache` is the one that the task follows.
    ///
    /// If an error dates from before this call, the cause may be fixed by now. So the task first
    /// gets time to read again.
    pub(in crate::recipes) async fn synced(&self, client: &Client, cache: &NodeCache) -> Result<SharedView<T>, Error> {
        cache.synced().await?;
        self.catch_up_with(client, cache).await?;
        cache.retry_trigger().wait_for_result(client, self, |published| published.fresh()).await
    }

    /// Waits until the task has published what `cache` has now.
    async fn catch_up_with(&self, client: &Client, cache: &NodeCache) -> Result<(), Error> {
        let node = cache.latest();
        // Waking the task without need would make it read a rejected release again.
        let is_shown = self.with(|published| {
            let SharedView { revision, is_stale, .. } = published.observed;
            published.loaded().is_some()
                && revision == node.revision()
                && (is_stale == node.is_stale || published.fails_synced)
        });
        if is_shown { Ok(()) } else { self.catch_up(client).await }
    }
}

impl<T> Observable<Published<T>> {
    pub(in crate::recipes) fn view(&self) -> SharedView<T> {
        self.with(|published| published.observed.clone())
    }

    pub(in crate::recipes) fn current(&self, client: &Client) -> Result<SharedView<T>, Error> {
        let found = self.with(|published| published.loaded().ok_or_else(|| published.read_error.clone()));
        found.unwrap_or_else(|read_error| Err(not_loaded_error(client, read_error)))
    }

    pub(in crate::recipes) async fn view_when(
        &self,
        client: &Client,
        predicate: impl Fn(&Published<T>) -> bool,
    ) -> Result<SharedView<T>, Error> {
        let found = self.wait_for_or_end(|published| predicate(published).then(|| published.observed.clone()));
        or_client_ended(client, found.await).await
    }
}
