//! A cache of the children of a node.

use core::{
    fmt,
    task::{Context, Poll, ready},
    time::Duration,
};
use std::sync::Arc;

use super::{
    default_window,
    event_stream::CacheEvents,
    mirror::{WatchMode, nodes::CachedNode, scope::Scope},
    tree::Handle,
    view::CacheView,
};
use crate::{
    Zxid,
    client::{Client, Error, ErrorKind},
    path,
    recipes::{nodes::cleanup::child, tasks::wakers::Wait},
};

/// A local copy of a node's children (their names, data and `Stat`s), kept up to date.
///
/// ```
/// # use zk_proto::client::{Client, Error};
/// # use zk_proto::recipes::ChildrenCache;
/// # async fn example(client: Client) -> Result<(), Error> {
/// let cache = ChildrenCache::new(&client, "/members")?;
///
/// let mut view = cache.synced().await?;
/// loop {
///     println!("{} members", view.len());
///     for (name, member) in view.iter() {
///         println!("{name}: {:?}", member?.data);
///     }
///     view = cache.changed(&view).await?;
/// }
/// # }
/// ```
///
/// # What it guarantees
///
/// The [guarantees of `TreeCache`](super::TreeCache#what-it-guarantees) apply, for one level of
/// nodes. In addition:
///
/// * The parent need not exist. While it is missing, the cache is empty; once a client creates it,
///   the cache shows its children. The cache never creates the parent, and does not read the
///   parent's data.
/// * A child that is deleted before the cache could read it never appears (CURATOR-476).
/// * A child that was deleted and recreated counts as a new child, even if its version is the same
///   (CURATOR-391). If one transaction does both, every view contains either the old or the new
///   child.
///
/// # Disconnects, expiry and drop
///
/// * **Connection lost:** the cache keeps its last view. The view is
///   [stale](ChildrenView::is_stale) until the cache has checked all children again.
/// * **Session expired:** the same. The cache reads and watches the children in the next session.
/// * **Last clone and event stream dropped:** the cache removes its watches from the server.
///
/// Refused reads and [other failures](super::TreeCache#other-failures) are handled as in
/// `TreeCache`.
///
/// # What it costs
///
/// The cache sets one watch on the child list and one on each child. It lists the children whenever
/// one is created or deleted, and reads each new or changed child. After a reconnect, it compares
/// every child's `Stat`.
///
/// With more than 100 children, the cache switches to one recursive watch if the server supports it
/// (3.6 and later). It then no longer lists the children when one is created or deleted. A
/// recursive watch also reports changes to the children's descendants. If those far outnumber the
/// changes to the children, the cache returns to individual watches for as long as that lasts.
///
/// A transaction sends each cache up to one event for each node that it changes, which [delays the
/// server's other clients](super::TreeCache#what-it-costs).
#[doc(alias = "PathChildrenCache", alias = "ChildrenWatch")]
#[doc(alias = "watch_children")]
#[must_use = "dropping it ends the watch on the children"]
#[derive(Clone)]
pub struct ChildrenCache(Arc<Handle>);

/// An immutable snapshot of a [`ChildrenCache`]. Cheap to clone.
#[derive(Clone, Debug)]
pub struct ChildrenView {
    parent: Arc<str>,
    view: Arc<CacheView>,
}

impl ChildrenCache {
    /// Creates a cache of the children of `parent`, and starts loading it in the background.
    ///
    /// # Errors
    ///
    /// Returns [`ErrorKind::Invalid`] if the path is not valid.
    pub fn new(client: &Client, parent: &str) -> Result<Self, Error> {
        path::validate(parent)?;
        Ok(Self::start(client, Scope::children_of(parent.into())))
    }

    /// Like [`new`](Self::new), but caches only the children's names and `Stat`s, and does not read
    /// their data.
    ///
    /// On a server that cannot remove watches, such as ZooKeeper 3.4, each deleted node leaves a
    /// watch there until the connection ends. Keep the data if many nodes come and go.
    ///
    /// # Errors
    ///
    /// Returns [`ErrorKind::Invalid`] if the path is not valid.
    pub fn without_data(client: &Client, parent: &str) -> Result<Self, Error> {
        path::validate(parent)?;
        Ok(Self::start(client, Scope { keeps_data: false, ..Scope::children_of(parent.into()) }))
    }

    fn start(client: &Client, scope: Scope) -> Self {
        // A recursive watch would also report nodes below the children. So start with a watch per
        // node; the background task switches when there are many children.
        Self(Handle::start(client, scope, WatchMode::PerNode, default_window(client)))
    }

    /// Returns the path of the parent.
    pub fn path(&self) -> &str {
        &self.0.root
    }

    /// Returns the cached child with this name, if there is one.
    ///
    /// # Errors
    ///
    /// As [`snapshot`](Self::snapshot) and [`ChildrenView::get`].
    pub fn get(&self, name: &str) -> Result<Option<Arc<CachedNode>>, Error> {
        self.0.get(&child(self.path(), name)).map_err(self.0.at("ChildrenCache::get"))
    }

    /// Returns the last view, without waiting. It may be [stale](ChildrenView::is_stale), or lack
    /// the latest writes.
    ///
    /// The first call builds a map of all children. Later views share the unchanged entries.
    ///
    /// # Errors
    ///
    /// Fails until the cache has loaded: with the error of the load, or else with
    /// [`ErrorKind::NotLoaded`].
    #[doc(alias = "current", alias = "get_current_data")]
    #[doc(alias = "getCurrentData")]
    pub fn snapshot(&self) -> Result<ChildrenView, Error> {
        Ok(self.view(self.0.snapshot().map_err(self.at("ChildrenCache::snapshot"))?))
    }

    /// Returns a view that is as new as every reply that this client has received.
    /// [`TreeCache::synced`](super::TreeCache::synced) says what it waits for.
    ///
    /// The view is a snapshot: keep the cache to get later ones. This method is cancel safe.
    ///
    /// # Errors
    ///
    /// Fails if the client has ended, or if it cannot read the child list, for example because of
    /// [`NoAuth`](crate::code::ErrorCode::NoAuth). You can call this method again to
    /// [retry](crate::recipes#when-the-server-refuses).
    #[doc(alias = "ready")]
    pub async fn synced(&self) -> Result<ChildrenView, Error> {
        Ok(self.view(self.0.synced().await.map_err(self.at("ChildrenCache::synced"))?))
    }

    /// Returns a view that shows every write that any client had completed before this call.
    /// [`TreeCache::caught_up`](crate::recipes::TreeCache::caught_up) gives the cost and the limits.
    ///
    /// # Errors
    ///
    /// As [`synced`](Self::synced). Also fails on a read-only server, and at the `request_timeout`.
    pub async fn caught_up(&self) -> Result<ChildrenView, Error> {
        Ok(self.view(self.0.caught_up().await.map_err(self.at("ChildrenCache::caught_up"))?))
    }

    /// Waits until the view differs from `known`, and returns the new view.
    ///
    /// The view changes when a child is created or deleted, when a child's data is set, and when
    /// the view becomes stale or stops being stale. This method is cancel safe.
    ///
    /// # Errors
    ///
    /// Fails if the client has ended, because the view can no longer change.
    pub async fn changed(&self, known: &ChildrenView) -> Result<ChildrenView, Error> {
        Ok(self.view(
            self.0
                .shared
                .wait_for_newer(&known.view, &self.0.client)
                .await
                .map_err(self.at("ChildrenCache::changed"))?,
        ))
    }

    /// Returns the current view, even if the cache has not loaded.
    pub(in crate::recipes) fn latest(&self) -> ChildrenView {
        self.view(self.0.shared.view())
    }

    /// As [`synced`](Self::synced), but does not wait for the pending reads of a view that is not
    /// stale.
    pub(in crate::recipes) async fn complete_view(&self) -> Result<ChildrenView, Error> {
        Ok(self.view(self.0.complete_view().await?))
    }

    pub(in crate::recipes) fn at(&self, operation: &'static str) -> impl FnOnce(Error) -> Error {
        self.0.at(operation)
    }

    /// Returns the waker registration for [`poll_changed`](Self::poll_changed).
    pub(in crate::recipes) fn wait(&self) -> Wait {
        self.0.shared.wait()
    }

    /// As [`changed`](Self::changed), for a stream. Returns `None` when the client has ended.
    pub(in crate::recipes) fn poll_changed(
        &self,
        known: &ChildrenView,
        wait: &mut Wait,
        cx: &Context<'_>,
    ) -> Poll<Option<ChildrenView>> {
        let newer = ready!(self.0.shared.poll_wait_for_or_end(wait, cx, |state| state.view_if_newer(&known.view)));
        Poll::Ready(newer.map(|view| self.view(view)))
    }

    pub(in crate::recipes) fn client(&self) -> &Client {
        &self.0.client
    }

    /// Formats a handle that is built on this cache for `Debug`, with the cache's path and status.
    pub(in crate::recipes) fn fmt_handle(&self, name: &str, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.shared.fmt_handle(name, f)
    }

    /// Waits until no child has been created or deleted for the duration `quiet`, and returns the
    /// view.
    ///
    /// Use this to react once when many children are created or deleted in a burst. A disconnect
    /// restarts the quiet period. This method is cancel safe.
    ///
    /// # Errors
    ///
    /// The same as for [`synced`](Self::synced).
    pub async fn settled(&self, quiet: Duration) -> Result<ChildrenView, Error> {
        let at = || self.at("ChildrenCache::settled");
        loop {
            let view = self.synced().await.map_err(at())?;
            match self.0.client.limit_time(quiet, self.membership_changed(&view)).await {
                Err(error) if matches!(error.kind(), ErrorKind::TimedOut { .. }) => return Ok(self.latest()),
                // The children have changed, so the quiet period restarts.
                Ok(Ok(())) => {}
                Ok(Err(error)) | Err(error) => return Err(at()(error)),
            }
        }
    }

    /// Waits until a child is created or deleted, or the view becomes stale.
    async fn membership_changed(&self, start: &ChildrenView) -> Result<(), Error> {
        let mut view = start.clone();
        loop {
            let next = self.changed(&view).await?;
            let changed = self.changes(&view, &next);
            let is_same = match &changed {
                Some(names) => names.iter().all(|name| next.has_same_child(name, start)),
                // The cache no longer knows which children have changed, so compare all of them.
                None => next.len() == start.len() && next.names().all(|name| next.has_same_child(name, start)),
            };
            if !is_same || next.is_stale() != start.is_stale() {
                return Ok(());
            }
            view = next;
        }
    }

    /// Returns the names of all children that may differ between two views of this cache. Returns
    /// `None` when there were too many changes to remember.
    pub(crate) fn changes(&self, from: &ChildrenView, to: &ChildrenView) -> Option<Vec<Arc<str>>> {
        let paths = self.0.shared.changed_paths_between(&from.view, &to.view)?;
        Some(paths.iter().map(|path| path::name(path).into()).collect())
    }

    /// Returns a stream that reports all current children as added, and then reports changes.
    #[doc(alias = "add_listener", alias = "getListenable")]
    pub fn events(&self) -> CacheEvents {
        CacheEvents::new(self.0.clone())
    }

    fn view(&self, view: Arc<CacheView>) -> ChildrenView {
        ChildrenView { parent: self.0.root.clone(), view }
    }
}

impl fmt::Debug for ChildrenCache {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.fmt_handle("ChildrenCache", f)
    }
}

impl ChildrenView {
    /// Returns the child with this name, if the view contains it.
    ///
    /// # Errors
    ///
    /// Fails if the client cannot read that child.
    pub fn get(&self, name: &str) -> Result<Option<&Arc<CachedNode>>, Error> {
        self.view.get(&child(&self.parent, name))
    }

    /// Returns all children with their names, sorted by name. A child that the client cannot read
    /// is listed with its error, and counts in all other methods.
    pub fn iter(&self) -> impl Iterator<Item = (&str, Result<&Arc<CachedNode>, Error>)> {
        self.view.iter().map(|(path, node)| (path::name(path), node))
    }

    /// Returns the names of all children, sorted.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.iter().map(|(name, _)| name)
    }

    /// Returns the number of children.
    pub fn len(&self) -> usize {
        self.view.len()
    }

    /// Returns whether there are no children.
    pub fn is_empty(&self) -> bool {
        self.view.is_empty()
    }

    /// Returns whether the parent exists.
    pub fn has_parent(&self) -> bool {
        self.view.has_root()
    }

    /// Returns whether the view may be out of date. [`CacheView::is_stale`] lists the cases.
    pub fn is_stale(&self) -> bool {
        self.view.is_stale()
    }

    /// Returns a zxid such that the view includes every change up to it, or `None` if the view is
    /// stale. See [`CacheView::synced`].
    pub fn synced(&self) -> Option<Zxid> {
        self.view.synced()
    }

    /// Returns the view with full paths, and with what only recipes may see.
    pub(in crate::recipes) fn tree(&self) -> &CacheView {
        &self.view
    }

    /// Returns the path of a child.
    #[cfg(feature = "discovery")]
    pub(crate) fn path(&self, name: &str) -> String {
        child(&self.parent, name)
    }

    /// Returns whether this view was made after the other one, of the same cache.
    pub(crate) fn is_newer_than(&self, other: &Self) -> bool {
        self.view.is_newer_than(&other.view)
    }

    /// Returns whether both views have the same child of that name, or both have none. Ignores its
    /// data.
    fn has_same_child(&self, name: &str, other: &Self) -> bool {
        let created = |view: &Self| view.get(name).map(|node| node.map(|node| node.stat.czxid));
        created(self) == created(other)
    }
}
