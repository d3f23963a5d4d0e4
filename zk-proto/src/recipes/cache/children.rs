//! A cache of the children of a node.

use core::time::Duration;
use std::sync::Arc;

use super::{
    default_window,
    event_stream::CacheEvents,
    mirror::{Watching, nodes::CachedNode, scope::Scope},
    tree::Handle,
    view::CacheView,
};
use crate::{
    Zxid,
    client::{Client, Error},
    path,
    recipes::support::cleanup::child,
};

/// A local copy of a node's children, kept up to date: their names, data and `Stat`s.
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
///         println!("{name}: {:?}", member.data);
///     }
///     view = cache.changed(&view).await?;
/// }
/// # }
/// ```
///
/// # What it guarantees
///
/// The same as a [`TreeCache`](super::TreeCache), for one level: also when the connection is lost,
/// the session expires, the server refuses, or the cache is dropped. The cache does not read the
/// parent, which need not exist. While the parent is missing, there are no children; when a client
/// creates it, the cache shows its children. The cache never creates it.
///
/// A child that is deleted before the cache could read it is never shown (CURATOR-476). A child
/// that was deleted and created again is a new one, even if its version is the same (CURATOR-391).
/// If one transaction does both, no view lacks the child.
///
/// The cache sets one watch on the list and one on each child. It lists the children when one is
/// created or deleted, and reads a child when it is new or has changed. After each reconnect, it
/// compares every child's `Stat`. For more than a hundred children, it sets one recursive watch
/// instead if the server supports that (3.6 and later), and a new or deleted child then costs no
/// list. While much more happens below the children than to them, it uses single watches. A
/// transaction [costs](super::TreeCache#what-it-costs) each cache up to one event for each node.
#[must_use = "dropping it ends the watch on the children"]
#[derive(Clone, Debug)]
pub struct ChildrenCache(Arc<Handle>);

/// The children of a node at one moment. Cheap to clone.
#[derive(Clone, Debug)]
pub struct ChildrenView {
    parent: Arc<str>,
    view: Arc<CacheView>,
}

impl ChildrenCache {
    /// Starts to follow the children of a node, in the background.
    ///
    /// # Errors
    ///
    /// [`Error::Invalid`] when the path is not valid.
    pub fn new(client: &Client, parent: &str) -> Result<Self, Error> {
        Self::start(client, parent, true)
    }

    /// As [`new`](Self::new), but does not read the children's data.
    ///
    /// # Errors
    ///
    /// As [`new`](Self::new).
    pub fn without_data(client: &Client, parent: &str) -> Result<Self, Error> {
        Self::start(client, parent, false)
    }

    fn start(client: &Client, parent: &str, keeps_data: bool) -> Result<Self, Error> {
        path::validate(parent)?;
        let root = parent.into();
        let scope = Scope { root, shows_root: false, depth: 1, keeps_data, accept: None, descend: None };
        // A recursive watch would also report nodes below the children. The engine uses one when
        // the list is long.
        Ok(Self(Handle::start(client, scope, Watching::Each, default_window(client))))
    }

    /// Returns the path of the parent.
    pub fn path(&self) -> &str {
        &self.0.root
    }

    /// Returns a child as it was last read.
    pub fn get(&self, name: &str) -> Option<Arc<CachedNode>> {
        self.0.shared.with(|known| known.mirror.get(&child(self.path(), name)).cloned())
    }

    /// Returns the current view. The first call builds a map of all children; later views share
    /// what has not changed.
    pub fn snapshot(&self) -> ChildrenView {
        self.view(self.0.shared.view())
    }

    /// Waits until all children were read: for the first time, or again after a lost connection.
    /// Returns the view. The future may be dropped at any moment.
    ///
    /// The view is a snapshot. Keep this handle to get later ones.
    ///
    /// # Errors
    ///
    /// When the client has ended, and while it cannot read the list, as with
    /// [`NoAuth`](crate::code::ErrorCode::NoAuth). A repeated call
    /// [tries again](crate::recipes#when-the-server-refuses).
    #[doc(alias = "ready")]
    pub async fn synced(&self) -> Result<ChildrenView, Error> {
        Ok(self.view(self.0.shared.synced(&self.0.client, &self.0.demand).await?))
    }

    /// Waits until the view differs from `known`, and returns it. A change is a new or deleted
    /// child, other data, or that the view becomes stale or up to date. The future may be dropped
    /// at any moment.
    ///
    /// # Errors
    ///
    /// When the client has ended, so the view cannot change any more.
    pub async fn changed(&self, known: &ChildrenView) -> Result<ChildrenView, Error> {
        Ok(self.view(self.0.shared.changed(&known.view, &self.0.client).await?))
    }

    /// Waits until no child was created or deleted for the duration `quiet`, and returns the view.
    /// For programs that react to the set of children, when many change at the same time. The
    /// future may be dropped at any moment.
    ///
    /// The duration starts again when the connection is lost.
    ///
    /// # Errors
    ///
    /// When the client has ended, and while it cannot read the list, as with
    /// [`NoAuth`](crate::code::ErrorCode::NoAuth). A repeated call
    /// [tries again](crate::recipes#when-the-server-refuses).
    pub async fn settled(&self, quiet: Duration) -> Result<ChildrenView, Error> {
        loop {
            let view = self.synced().await?;
            match self.0.client.timeout(quiet, self.unsettled(&view)).await {
                Err(Error::TimedOut { .. }) => return Ok(self.snapshot()),
                Ok(Ok(())) => {}
                Ok(Err(error)) | Err(error) => return Err(error),
            }
        }
    }

    /// Waits until a child is created or deleted, or the view becomes stale.
    async fn unsettled(&self, settled: &ChildrenView) -> Result<(), Error> {
        let mut view = settled.clone();
        loop {
            let next = self.changed(&view).await?;
            let changed = self.changes(&view, &next);
            let is_same = match &changed {
                Some(names) => names.iter().all(|name| next.has_same(name, settled)),
                None => next.len() == settled.len() && next.names().all(|name| next.has_same(name, settled)),
            };
            if !is_same || next.is_stale() != settled.is_stale() {
                return Ok(());
            }
            view = next;
        }
    }

    /// Returns the names of all children that may differ between two views of this cache. Returns
    /// `None` when there were too many changes to remember.
    pub(crate) fn changes(&self, from: &ChildrenView, to: &ChildrenView) -> Option<Vec<Arc<str>>> {
        let paths = self.0.shared.changes(&from.view, &to.view)?;
        Some(paths.iter().map(|path| path::name(path).into()).collect())
    }

    /// Returns a stream of changes, which begins with all current children.
    pub fn events(&self) -> CacheEvents {
        CacheEvents::new(&self.0.shared)
    }

    fn view(&self, view: Arc<CacheView>) -> ChildrenView {
        ChildrenView { parent: self.0.root.clone(), view }
    }
}

impl ChildrenView {
    /// Returns a child.
    pub fn get(&self, name: &str) -> Option<&Arc<CachedNode>> {
        self.view.get(&child(&self.parent, name))
    }

    /// Returns all children with their names, sorted by them.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &Arc<CachedNode>)> {
        self.view.iter().map(|(path, node)| (path::name(path), node))
    }

    /// Returns the names of all children, sorted.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.iter().map(|(name, _)| name)
    }

    /// Returns how many children there are.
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

    /// Returns whether all children were read at least once.
    pub fn is_initialized(&self) -> bool {
        self.view.is_initialized()
    }

    /// Returns whether the view may be outdated: see [`CacheView::is_stale`].
    pub fn is_stale(&self) -> bool {
        self.view.is_stale()
    }

    /// Returns the transaction up to which the view is certainly complete. `None` when it is stale.
    pub fn synced(&self) -> Option<Zxid> {
        self.view.synced()
    }

    /// Returns the paths of children that the client may not read, with the errors.
    pub fn errors(&self) -> impl Iterator<Item = (&str, &Error)> {
        self.view.errors().iter().map(|(path, error)| (&**path, error))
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
    fn has_same(&self, name: &str, other: &Self) -> bool {
        let created = |view: &Self| view.get(name).map(|node| node.stat.czxid);
        created(self) == created(other)
    }
}
