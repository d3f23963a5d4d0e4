//! A cache of a service's instances.
//!
//! Each child of a node such as `/services/search` describes one instance in JSON. A
//! `ChildrenCache` watches these children, and this file decodes them.

use std::{
    cell::OnceCell,
    fmt,
    ops::{Bound, Deref},
    sync::{Arc, OnceLock},
    task::{Context, Poll, ready},
};

use super::{ServiceInstance, bridge::Bridge, down::Identity};
use crate::{
    Zxid,
    client::{Client, Error, for_recipes::Skip},
    recipes::{
        cache::{CachedNode, ChildrenCache, ChildrenView, Decoded, Values},
        data::change::is_placeholder,
        nodes::revision::Revision,
        reporting::report::Report,
        tasks::wakers::Wait,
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
    /// Starts with the first provider, and serves all of them.
    bridge: Arc<OnceLock<Bridge>>,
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
    children: ChildrenView,
}

/// A child of the service's node: the decoded instance, or why reading or decoding failed.
#[derive(Debug)]
struct Node {
    /// The `Stat` fields that change when the node is written or recreated. `None` if it is
    /// unreadable.
    revision: Option<Revision>,
    instance: Result<Arc<DiscoveredInstance>, Error>,
}

impl Node {
    /// Decodes `node`, or reuses the previous result, `known`, if the node is unchanged.
    fn decode(children: &ChildrenView, name: &str, node: &CachedNode, known: Option<&Arc<Self>>) -> Arc<Self> {
        let revision = Some(Revision::of(&node.stat));
        if let Some(same) = known.filter(|known| known.revision == revision) {
            return same.clone();
        }
        let instance = match ServiceInstance::from_json(&node.data) {
            Ok(instance) => Ok(Arc::new(DiscoveredInstance { instance, node: name.into(), created: node.stat.czxid })),
            Err(error) => Err(Error::from(error).at("decode", &children.path(name))),
        };
        Arc::new(Self { revision, instance })
    }

    fn is_invalid(&self) -> bool {
        self.revision.is_some() && self.instance.is_err()
    }
}

impl ServiceDirectory {
    pub(super) fn new(client: &Client, cache: ChildrenCache) -> Self {
        Self { client: client.clone(), cache, decoded: Arc::default(), bridge: Arc::default() }
    }

    /// Returns the bridge, and starts it if necessary.
    pub(super) fn bridge(&self) -> &Bridge {
        self.bridge.get_or_init(|| Bridge::start(Self { bridge: Arc::default(), ..self.clone() }))
    }

    pub(super) fn client(&self) -> &Client {
        &self.client
    }

    pub(super) fn cache(&self) -> &ChildrenCache {
        &self.cache
    }

    /// Returns the current view, even if the directory has not loaded.
    pub(super) fn latest(&self) -> ServiceView {
        self.view(self.cache.latest())
    }

    /// Returns the last view, without waiting. It may be [stale](ServiceView::is_stale), or lack
    /// the latest writes.
    ///
    /// # Errors
    ///
    /// Fails until the directory has loaded: with the error of the load, or else with
    /// [`ErrorKind::NotLoaded`](crate::ErrorKind::NotLoaded).
    pub fn snapshot(&self) -> Result<ServiceView, Error> {
        Ok(self.view(self.cache.snapshot().map_err(self.cache.at("ServiceDirectory::snapshot"))?))
    }

    /// Returns a view that is as new as every reply that this client has received.
    /// [`TreeCache::synced`](crate::recipes::TreeCache::synced) says what it waits for. This method
    /// is cancel safe.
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
        Ok(self.view(self.cache.synced().await.map_err(self.cache.at("ServiceDirectory::synced"))?))
    }

    /// Returns a view that shows every write that any client had completed before this call.
    /// [`TreeCache::caught_up`](crate::recipes::TreeCache::caught_up) gives the cost and the limits.
    ///
    /// # Errors
    ///
    /// As [`synced`](Self::synced). Also fails on a read-only server, and at the `request_timeout`.
    pub async fn caught_up(&self) -> Result<ServiceView, Error> {
        Ok(self.view(self.cache.caught_up().await.map_err(self.cache.at("ServiceDirectory::caught_up"))?))
    }

    /// Waits until the view differs from `known`, and returns it. This method is cancel safe.
    ///
    /// # Errors
    ///
    /// When the client has ended, so the view cannot change any more.
    pub async fn changed(&self, known: &ServiceView) -> Result<ServiceView, Error> {
        Ok(self.view(self.cache.changed(&known.children).await.map_err(self.cache.at("ServiceDirectory::changed"))?))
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
        let newly_invalid = OnceCell::new();
        let nodes = self.decoded.values(&self.cache, &children, |name, node, known| {
            let node = match node {
                // It may just be the parent of other nodes.
                Ok(node) if is_placeholder(&node.data, &node.stat) => return None,
                Ok(node) => node,
                Err(error) => return Some(Arc::new(Node { revision: None, instance: Err(error) })),
            };
            let decoded = Node::decode(&children, name, node, known);
            if decoded.is_invalid() && !known.is_some_and(|known| known.is_invalid()) {
                newly_invalid.get_or_init(|| children.path(name));
            }
            Some(decoded)
        });
        // `values` holds a lock, so warn after it.
        if let Some(path) = newly_invalid.get()
            && self.client.note_skip(Skip::NotAnInstance, self.cache.path())
        {
            Report::NotAnInstance.emit(&self.client, path);
        }
        ServiceView { nodes, children }
    }
}

impl fmt::Debug for ServiceDirectory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.cache.fmt_handle("ServiceDirectory", f)
    }
}

impl ServiceView {
    /// Returns all instances, including disabled ones, sorted by the names of their nodes.
    ///
    /// A node that the client cannot read is listed with that error, and one that contains no
    /// instance with [`ErrorKind::NotAValue`](crate::ErrorKind::NotAValue). An empty node that was
    /// never written is left out.
    pub fn iter(&self) -> impl Iterator<Item = Result<&Arc<DiscoveredInstance>, Error>> {
        self.nodes.values().map(|node| node.instance.as_ref().map_err(Error::clone))
    }

    /// Returns the instances of [`iter`](Self::iter), without the errors.
    pub(super) fn instances(&self) -> impl Iterator<Item = &Arc<DiscoveredInstance>> {
        self.nodes.values().filter_map(|node| node.instance.as_ref().ok())
    }

    pub(super) fn get(&self, node: &str) -> Option<&Arc<DiscoveredInstance>> {
        self.nodes.get(node)?.instance.as_ref().ok()
    }

    /// As [`instances`](Self::instances), but starts after the name `node`, and
    /// wraps around.
    pub(super) fn iter_after<'a>(&'a self, node: &str) -> impl Iterator<Item = &'a Arc<DiscoveredInstance>> {
        let after = self.nodes.range((Bound::Excluded(node), Bound::Unbounded));
        let up_to = self.nodes.range((Bound::Unbounded, Bound::Included(node)));
        after.chain(up_to).filter_map(|(_, node)| node.instance.as_ref().ok())
    }

    /// Returns this view, and in addition the nodes that only `earlier` has.
    pub(super) fn with_missing_nodes_of(&self, earlier: &Self) -> Self {
        let mut nodes = earlier.nodes.clone();
        self.nodes.iter().for_each(|(name, node)| nodes.insert(name.clone(), node.clone()));
        Self { nodes, children: self.children.clone() }
    }

    pub(super) fn is_newer_than(&self, other: &Self) -> bool {
        self.children.is_newer_than(&other.children)
    }

    /// Returns how many instances there are, including unreadable and invalid ones.
    pub fn len(&self) -> usize {
        self.nodes.len()
    }

    /// Returns whether there are no instances, not even unreadable or invalid ones.
    pub fn is_empty(&self) -> bool {
        self.nodes.is_empty()
    }

    /// Returns whether the view may be outdated: there is no connection, or the client has not read
    /// all instances again since it reconnected.
    pub fn is_stale(&self) -> bool {
        self.children.is_stale()
    }
}
