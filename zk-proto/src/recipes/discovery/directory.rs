//! A cache of a service's instances.
//!
//! Each child of a node such as `/services/search` describes one instance in JSON. A
//! `ChildrenCache` watches these children, and this file decodes them.

use std::{
    cell::OnceCell,
    collections::BTreeMap,
    fmt,
    ops::{Bound, Deref},
    sync::{Arc, OnceLock},
    task::{Context, Poll, ready},
};

use super::{InstanceError, ServiceInstance, down::Identity};
use crate::{
    Zxid,
    client::{Client, Error, for_recipes::Skip},
    recipes::{
        cache::{CachedNode, ChildrenCache, ChildrenView, Decoded, Values},
        support::{report::Report, revision::Revision, wakers::Wait},
    },
};

/// A local copy of a service's instances, kept up to date until the last clone is dropped. Cheap to
/// clone. Reads the same nodes as Curator's `ServiceCache`.
#[doc(alias = "ServiceCache")]
#[derive(Clone)]
pub struct ServiceDirectory {
    client: Client,
    cache: ChildrenCache,
    /// The decoded children, kept so that a new view decodes only those that have changed.
    decoded: Arc<Decoded<Arc<Node>>>,
}

/// An instance of a service, with its node. Dereferences to the [`ServiceInstance`].
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct DiscoveredInstance {
    /// The instance.
    pub instance: ServiceInstance,
    /// The name of the instance's node: the id, followed by the number if the instance is
    /// sequential.
    pub node: String,
    /// The transaction that created the node.
    pub created: Zxid,
}

impl Deref for DiscoveredInstance {
    type Target = ServiceInstance;

    fn deref(&self) -> &ServiceInstance {
        &self.instance
    }
}

impl DiscoveredInstance {
    /// Returns the node's name and `czxid`, which distinguish it from a recreated node.
    pub(super) fn identity(&self) -> Identity {
        (self.node.clone(), self.created)
    }

    pub(super) fn is_node(&self, node: &str, created: Zxid) -> bool {
        self.node == node && self.created == created
    }

    #[cfg(test)]
    pub(super) fn of(instance: ServiceInstance, created: Zxid) -> Self {
        Self { node: instance.id.clone(), instance, created }
    }
}

/// The instances of a service at one moment. Cheap to clone.
#[derive(Clone, Debug)]
pub struct ServiceView {
    nodes: Values<Arc<Node>>,
    /// The result of `unreadable()`, computed at its first call.
    unreadable: Arc<OnceLock<BTreeMap<Arc<str>, InstanceError>>>,
    children: ChildrenView,
}

/// A child of the service's node: the decoded instance, or why decoding failed.
#[derive(Debug)]
struct Node {
    /// The `Stat` fields that change when the node is written or recreated.
    revision: Revision,
    instance: Result<Arc<DiscoveredInstance>, InstanceError>,
}

impl Node {
    /// Decodes `node`, or reuses the previous result, `known`, if the node is unchanged.
    fn decode(name: &str, node: &CachedNode, known: Option<&Arc<Self>>) -> Arc<Self> {
        let revision = Revision::of(&node.stat);
        if let Some(same) = known.filter(|known| known.revision == revision) {
            return same.clone();
        }
        let parsed = ServiceInstance::from_json(&node.data);
        let discovered = |instance| DiscoveredInstance { instance, node: name.to_string(), created: node.stat.czxid };
        Arc::new(Self { revision, instance: parsed.map(|instance| Arc::new(discovered(instance))) })
    }
}

impl ServiceDirectory {
    pub(super) fn new(client: &Client, cache: ChildrenCache) -> Self {
        Self { client: client.clone(), cache, decoded: Arc::default() }
    }

    pub(super) fn client(&self) -> &Client {
        &self.client
    }

    pub(super) fn cache(&self) -> &ChildrenCache {
        &self.cache
    }

    /// Returns the current view. Until the directory has loaded, the view looks empty or lacks
    /// instances: see [`is_initialized`](ServiceView::is_initialized).
    pub fn snapshot(&self) -> ServiceView {
        self.view(self.cache.snapshot())
    }

    /// Waits until all instances were read: for the first time, or again after a lost connection.
    /// Returns the view. This method is cancel safe.
    ///
    /// Otherwise it returns at once, so the view may lack the latest writes.
    /// [`caught_up`](Self::caught_up) waits for them.
    ///
    /// The view is a snapshot. Keep this handle to get later ones.
    ///
    /// # Errors
    ///
    /// When the client has ended, and while it cannot read the instance list, as with
    /// [`NoAuth`](crate::code::ErrorCode::NoAuth). You can call this method again to
    /// [retry](crate::recipes#when-the-server-refuses).
    #[doc(alias = "ready")]
    pub async fn synced(&self) -> Result<ServiceView, Error> {
        Ok(self.view(self.cache.synced().await?))
    }

    /// Returns a view that shows every write that any client had completed before this call.
    /// [`TreeCache::caught_up`](crate::recipes::TreeCache::caught_up) gives the cost and the limits.
    ///
    /// # Errors
    ///
    /// As [`synced`](Self::synced). Also fails on a read-only server, and at the `request_timeout`.
    pub async fn caught_up(&self) -> Result<ServiceView, Error> {
        Ok(self.view(self.cache.caught_up().await?))
    }

    /// Waits until the view differs from `known`, and returns it. This method is cancel safe.
    ///
    /// # Errors
    ///
    /// When the client has ended, so the view cannot change any more.
    pub async fn changed(&self, known: &ServiceView) -> Result<ServiceView, Error> {
        Ok(self.view(self.cache.changed(&known.children).await?))
    }

    /// As [`changed`](Self::changed), for a stream. Returns `None` when the client has ended.
    pub(super) fn poll_changed(
        &self,
        known: &ServiceView,
        wait: &mut Wait,
        cx: &Context<'_>,
    ) -> Poll<Option<ServiceView>> {
        let children = ready!(self.cache.poll_changed(&known.children, wait, cx));
        Poll::Ready(children.map(|children| self.view(children)))
    }

    /// Returns the names of all nodes that may differ between two views. Returns `None` if the
    /// cache no longer remembers all changes between them.
    pub(super) fn changes(&self, from: &ServiceView, to: &ServiceView) -> Option<Vec<Arc<str>>> {
        self.cache.changes(&from.children, &to.children)
    }

    fn view(&self, children: ChildrenView) -> ServiceView {
        // A node without data gets no warning, because it may just be the parent of other nodes.
        let is_invalid = |node: &Arc<Node>| matches!(node.instance, Err(InstanceError::Json(_)));
        let newly_invalid = OnceCell::new();
        let nodes = self.decoded.values(&self.cache, &children, |name, node, known| {
            let decoded = Node::decode(name, node, known);
            if is_invalid(&decoded) && !known.is_some_and(is_invalid) {
                newly_invalid.get_or_init(|| children.path(name));
            }
            Some(decoded)
        });
        // `values` holds a lock, so warn after it.
        if let Some(path) = newly_invalid.get() {
            if self.client.note_skip(Skip::NotAnInstance, self.cache.path()) {
                Report::NotAnInstance.emit(&self.client, path);
            }
        }
        ServiceView { nodes, unreadable: Arc::default(), children }
    }
}

impl fmt::Debug for ServiceDirectory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.cache.fmt_handle("ServiceDirectory", f)
    }
}

impl ServiceView {
    /// Returns all instances, including disabled ones, sorted by the names of their nodes.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<DiscoveredInstance>> {
        self.nodes.values().filter_map(|node| node.instance.as_ref().ok())
    }

    pub(super) fn get(&self, node: &str) -> Option<&Arc<DiscoveredInstance>> {
        self.nodes.get(node)?.instance.as_ref().ok()
    }

    /// Returns all instances as [`iter`](Self::iter) does, but starts after the name `node`, and
    /// wraps around.
    pub(super) fn iter_after<'a>(&'a self, node: &str) -> impl Iterator<Item = &'a Arc<DiscoveredInstance>> {
        let after = self.nodes.range((Bound::Excluded(node), Bound::Unbounded));
        let up_to = self.nodes.range((Bound::Unbounded, Bound::Included(node)));
        after.chain(up_to).filter_map(|(_, node)| node.instance.as_ref().ok())
    }

    pub(super) fn is_newer_than(&self, other: &Self) -> bool {
        self.children.is_newer_than(&other.children)
    }

    /// Returns how many instances there are.
    pub fn len(&self) -> usize {
        self.iter().count()
    }

    /// Returns whether there are no instances.
    pub fn is_empty(&self) -> bool {
        self.iter().next().is_none()
    }

    /// Returns an error, by path, for each node that contains no instance or that the client may
    /// not read. If the client may not list the instances, the error is at the service's own path.
    ///
    /// An instance that the client may no longer read stays in the view as it was last read.
    pub fn unreadable(&self) -> &BTreeMap<Arc<str>, InstanceError> {
        self.unreadable.get_or_init(|| {
            let mut errors = BTreeMap::<Arc<str>, InstanceError>::new();
            for (name, node) in self.nodes.iter() {
                if let Err(error) = &node.instance {
                    errors.insert(self.children.path(name).into(), error.clone());
                }
            }
            for (path, error) in self.children.errors() {
                errors.insert(path.into(), InstanceError::Refused(error.clone()));
            }
            errors
        })
    }

    /// Returns whether all instances have been read at least once.
    pub fn is_initialized(&self) -> bool {
        self.children.is_initialized()
    }

    /// Returns whether the view may be outdated: there is no connection, or the client has not read
    /// all instances again since it reconnected.
    pub fn is_stale(&self) -> bool {
        self.children.is_stale()
    }
}
