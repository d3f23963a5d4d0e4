//! Turns the cached children of a group's node into a list of members.
//!
//! Suppose that the program calls `join("ann", ..)` and then `snapshot()`. The cache has not seen
//! Ann's node yet, but the snapshot should list her. So `server_view` decodes the cached nodes, and
//! `view_with_pending_joins` adds this process's own members that are still missing.

use std::sync::{Arc, Mutex, PoisonError};

use super::{
    GroupLayout, OwnMembers,
    member::{Member, MembersById},
};
use crate::{
    Zxid,
    client::Error,
    recipes::{
        cache::{CachedNode, ChildrenCache, ChildrenView, Decoded, Values},
        kept::KeptState,
    },
};

/// A local copy of a group's members, kept up to date until the last clone is dropped. Cheap to
/// clone.
#[derive(Clone, Debug)]
pub struct Members {
    cache: ChildrenCache,
    layout: GroupLayout,
    /// The memberships of this process.
    own: Arc<OwnMembers>,
    /// The members on the server, kept so that a new view decodes only the nodes that have changed.
    decoded: Arc<Decoded<Arc<Member>>>,
    /// The newest result of `server_view`. The next call updates its `by_id` index instead of
    /// building a new one.
    latest: Arc<Mutex<Option<GroupView>>>,
}

/// The members of a group at one moment. Cheap to clone.
#[derive(Clone, Debug)]
pub struct GroupView {
    /// The members by node name.
    members: Values<Arc<Member>>,
    by_id: MembersById,
    children: ChildrenView,
}

impl Members {
    pub(super) fn new(cache: ChildrenCache, layout: GroupLayout, own: Arc<OwnMembers>) -> Self {
        Self { cache, layout, own, decoded: Arc::default(), latest: Arc::default() }
    }

    /// Returns the members as far as they are known now. It includes memberships of this process,
    /// in the same [`Group`](super::Group), that the server does not show yet.
    pub fn snapshot(&self) -> GroupView {
        self.view_with_pending_joins(self.cache.snapshot())
    }

    /// Waits until the client has read all members, at the beginning or after a lost connection,
    /// and returns them. This method is cancel safe.
    ///
    /// The view is a snapshot. Keep this handle to get later ones.
    ///
    /// # Errors
    ///
    /// When the client has ended, and while it cannot read the member list, as with
    /// [`NoAuth`](crate::code::ErrorCode::NoAuth). You can call this method again to
    /// [retry](crate::recipes#when-the-server-refuses).
    #[doc(alias = "ready")]
    pub async fn synced(&self) -> Result<GroupView, Error> {
        Ok(self.view_with_pending_joins(self.cache.synced().await?))
    }

    /// Waits until the group on the server differs from `known`, and returns the new view. If the
    /// server refuses this client's own join, that does not count as a change;
    /// [`joined`](super::Membership::joined) reports that error. This method is cancel safe.
    ///
    /// # Errors
    ///
    /// When the client has ended.
    pub async fn changed(&self, known: &GroupView) -> Result<GroupView, Error> {
        Ok(self.view_with_pending_joins(self.cache.changed(&known.children).await?))
    }

    pub(super) fn server_snapshot(&self) -> GroupView {
        self.server_view(self.cache.snapshot())
    }

    pub(super) async fn next_server_snapshot(&self, known: &GroupView) -> Result<GroupView, Error> {
        Ok(self.server_view(self.cache.changed(&known.children).await?))
    }

    /// Returns the names of all members that may differ between two views; `None` if the cache
    /// no longer knows them.
    pub(super) fn changes(&self, from: &GroupView, to: &GroupView) -> Option<Vec<Arc<str>>> {
        self.cache.changes(&from.children, &to.children)
    }

    fn server_view(&self, children: ChildrenView) -> GroupView {
        let decode = |name: &str, node: &CachedNode, known: Option<&Arc<Member>>| {
            let joined = Some(node.stat.czxid);
            let updated = Some(node.stat.mzxid);
            let (id, payload) = self.layout.read(name, &node.data)?;
            let member = Member { id, payload, name: name.into(), joined, updated };
            match known {
                // Share an unchanged member with earlier views.
                Some(known) if **known == member => Some(known.clone()),
                _ => Some(Arc::new(member)),
            }
        };
        // Calls `decode` only for changed nodes, with the previous member of that name as `known`.
        let members = self.decoded.values(&self.cache, &children, decode);

        let mut latest = self.latest.lock().unwrap_or_else(PoisonError::into_inner);
        let updated_index = latest.as_ref().and_then(|latest| self.updated_index(latest, &children, &members));
        let by_id = updated_index.unwrap_or_else(|| MembersById::new(members.values()));
        let view = GroupView { members, by_id, children };
        // Another thread may have stored a newer view meanwhile.
        let is_superseded = latest.as_ref().is_some_and(|latest| latest.children.is_newer_than(&view.children));
        if !is_superseded {
            *latest = Some(view.clone());
        }
        view
    }

    /// Derives the index of `members` from that of `previous`. Returns `None` if the cache no
    /// longer knows which nodes have changed in between.
    fn updated_index(
        &self,
        previous: &GroupView,
        children: &ChildrenView,
        members: &Values<Arc<Member>>,
    ) -> Option<MembersById> {
        let changed = self.cache.changes(&previous.children, children)?;
        let mut by_id = previous.by_id.clone();
        for name in changed {
            if let Some(old) = previous.members.get(&name) {
                by_id.remove(old);
            }
            if let Some(new) = members.get(&name) {
                by_id.insert(new);
            }
        }
        Some(by_id)
    }

    fn view_with_pending_joins(&self, children: ChildrenView) -> GroupView {
        let mut view = self.server_view(children);
        for own in self.own.lock_active().iter() {
            // Even a `Present` node is missing from the view until the cache has read it.
            let is_joining_or_joined = match own.observer.state() {
                KeptState::Pending | KeptState::Present(_) => true,
                KeptState::Blocked { .. } | KeptState::Failed(_) | KeptState::Ended => false,
            };
            if is_joining_or_joined && !view.members.contains_key(own.name.as_str()) {
                let name: Arc<str> = own.name.as_str().into();
                let payload = self.layout.read(&name, &own.observer.data()).map(|(_, payload)| payload);
                let payload = payload.unwrap_or_default();
                let member = Member { id: own.id.clone(), payload, name: name.clone(), joined: None, updated: None };
                let member = Arc::new(member);
                view.by_id.insert(&member);
                view.members.insert(name, member);
            }
        }
        view
    }
}

impl GroupView {
    /// Returns all members, sorted by the names of their nodes.
    pub fn iter(&self) -> impl Iterator<Item = &Member> {
        self.members.values().map(|member| &**member)
    }

    /// Returns the members with this id. With Curator's layout there is at most one.
    pub fn by_id<'a>(&'a self, id: &'a str) -> impl Iterator<Item = &'a Member> {
        self.by_id.get(id)
    }

    /// Returns how many members there are.
    pub fn len(&self) -> usize {
        self.members.len()
    }

    /// Returns whether there are none.
    pub fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    /// Returns whether the client has read all members at least once.
    pub fn is_initialized(&self) -> bool {
        self.children.is_initialized()
    }

    /// Returns whether the view may be outdated: the client has no connection, or has not read all
    /// members again since it reconnected.
    pub fn is_stale(&self) -> bool {
        self.children.is_stale()
    }

    /// Returns a zxid such that the view includes every change up to it, or `None` if the view is
    /// stale.
    pub fn synced(&self) -> Option<Zxid> {
        self.children.synced()
    }

    /// Returns the paths of nodes that the client may not read, with the errors. The group's own
    /// path is among them when the client may not list its members.
    pub fn errors(&self) -> impl Iterator<Item = (&str, &Error)> {
        self.children.errors()
    }

    pub(super) fn members(&self) -> &Values<Arc<Member>> {
        &self.members
    }
}
