//! Group membership: processes join a group and see each other.
//!
//! A member is an ephemeral node that its client [recreates](super::KeptNode) when it is missing. A
//! [`ChildrenCache`] watches these nodes. `Members` decodes them into views by the `GroupLayout`,
//! and `GroupEvents` derives events from two views.

use std::{
    cmp::Ordering,
    collections::{BTreeSet, VecDeque},
    fmt,
    future::poll_fn,
    pin::Pin,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use futures_core::{FusedStream, Stream};
use rpds::RedBlackTreeMapSync;

use super::kept::{Kept, KeptNode, KeptObserver, KeptState, Presence};
use crate::{
    Zxid,
    client::{Client, Error, budget::Debt},
    path,
    recipes::{
        ChildrenCache,
        cache::{CachedNode, ChildrenView, Decoded, Values},
        nodes::{
            cleanup::child,
            guid::{NameFormat, ProvisionalName},
        },
        tasks::{futures::HandleFuture, wakers::Wait},
    },
    record::Acl,
};

/// The suffix of the names in kazoo's `Party`.
const PARTY: &str = "__party__";

/// A group that processes join and leave. All clients can see the members. Works beside Curator's
/// `GroupMember` by default, kazoo's `Party` only with [`GroupLayout::KazooParty`], and its
/// `ShallowParty` only with [`GroupLayout::KazooShallowParty`].
///
/// ```
/// # use zk_proto::client::{Client, Error};
/// # use zk_proto::recipes::{Group, GroupEvent};
/// # async fn example(client: Client) -> Result<(), Error> {
/// let group = Group::new(&client, "/groups/workers")?;
/// let me = group.join("worker-17", b"10.0.0.7:9000")?.await?;
///
/// let members = group.members()?;
/// for member in members.synced().await?.iter() {
///     println!("{}: {:?}", member.id, member.payload()?);
/// }
///
/// let mut events = members.events();
/// while let Some(event) = events.next().await {
///     match event {
///         GroupEvent::Joined(member) => println!("welcome, {}", member.id),
///         GroupEvent::Left(member) => println!("farewell, {}", member.id),
///         _ => {}
///     }
/// }
///
/// me.leave().await?;
/// # Ok(())
/// # }
/// ```
///
/// # What it guarantees
///
/// A process that has joined is a member as long as it lives and has a session, and again as soon
/// as it has a new session.
///
/// # Failures and drop
///
/// * **Connection lost:** a [`Membership`] lasts as long as the session. [`Members`] keeps its last
///   view, marked as [stale](GroupView::is_stale).
/// * **Session expired:** the client joins again at once, without a gap if the old node is still
///   there. [`Members`] reads the group again, and reports only real changes.
/// * **[`Membership`] dropped:** the client leaves the group in the background.
/// * **Another client deletes the member's node:** the client joins again. [`Members`] reports
///   [`Left`](GroupEvent::Left) and [`Joined`](GroupEvent::Joined), or
///   [`Rejoined`](GroupEvent::Rejoined).
/// * **[`Members`] and its events dropped:** the client stops watching the group.
/// * **The program [blocks](crate::recipes#blocking) the driver:** views do not change meanwhile,
///   and the session can expire.
/// * **The client may not read a member's node:** the member is listed, and its
///   [`payload`](Member::payload) is that error.
/// * **The server [refuses](crate::recipes#when-the-server-refuses):** a membership is
///   [`Failed`](super::KeptState::Failed) until a retry succeeds.
/// * **Another member has the same id:** in kazoo's layouts, both are members. In Curator's, the
///   membership is [`Blocked`](super::KeptState::Blocked) until the other member has left, with a
///   [warning](super::OnForeign::Wait) after two session timeouts. [`Members`] lists one member
///   with that id.
///
/// Other clients cannot tell a member that left from one whose session expired. A member that wants
/// to show the difference writes it into its [payload](Membership::set_payload), and awaits
/// [`joined`](Membership::joined) before it leaves. Other clients see that farewell only if they
/// read it in time, so stay for a moment longer.
///
/// [`GroupLayout`] decides which other libraries see the members. The client creates the group's
/// node when it is missing, as a container.
#[doc(alias = "GroupMember", alias = "Party", alias = "ShallowParty")]
#[derive(Clone)]
pub struct Group {
    client: Client,
    path: Arc<str>,
    layout: GroupLayout,
    acl: Option<Arc<[Acl]>>,
    own: Arc<OwnMembers>,
}

impl Group {
    /// Creates a group at `path`. Sends nothing yet.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Invalid`](crate::ErrorKind::Invalid) when `path` is not a valid path.
    pub fn new(client: &Client, path: &str) -> Result<Self, Error> {
        path::validate(path)?;
        let layout = GroupLayout::default();
        Ok(Self { client: client.for_recipe(), path: path.into(), layout, acl: None, own: Arc::default() })
    }

    /// Sets how members are named. Default: as Curator's `GroupMember` does.
    pub fn layout(mut self, layout: GroupLayout) -> Self {
        // Forget earlier memberships, because their node names follow the old layout. Views then
        // show them only if they are read from the server.
        self.layout = layout;
        self.own = Arc::default();
        self
    }

    /// Sets the ACL of the nodes that this client creates, the group's own included. Default: the
    /// client's [`default_acl`](crate::client::Builder::default_acl).
    pub fn acl(mut self, acl: &[Acl]) -> Self {
        self.acl = Some(acl.into());
        self
    }

    /// Returns the path.
    pub fn path(&self) -> &str {
        &self.path
    }

    /// Joins the group, in the background, as soon as the client has a connection.
    /// To wait for that, await the membership.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Invalid`](crate::ErrorKind::Invalid) when the layout puts `id` in the node's
    /// name, and `id` is not valid there; [`NodeExists`](crate::code::ErrorCode::NodeExists) when
    /// ids must be unique, and this client is already a member with this id.
    ///
    #[doc = burst_docs!(holds_node)]
    #[doc(alias = "register")]
    pub fn join(&self, id: &str, payload: impl AsRef<[u8]>) -> Result<Membership, Error> {
        let name = ProvisionalName::new(&self.client, id, self.layout.name_format());
        path::validate_name(name.as_str())?;
        let path = child(&self.path, name.as_str());
        let mut node = KeptNode::new(&self.client, &path)?.in_container().data(self.layout.data(id, payload.as_ref()));
        if let Some(acl) = &self.acl {
            node = node.acl(acl);
        }
        // `named` makes the task use the final name, once there is a session.
        let kept = node.named(&name).keep().unless_kept_twice().map_err(self.client.at("Group::join", &path))?;
        self.own.lock_active().push(OwnMember { id: id.to_string(), name: name.clone(), observer: kept.observer() });
        Ok(Membership::new(id, name, self.layout, kept))
    }

    /// Creates a cache of the members, and starts loading it in the background.
    ///
    /// # Errors
    ///
    /// None in practice, because the path has already been checked.
    #[doc(alias = "getCurrentMembers")]
    pub fn members(&self) -> Result<Members, Error> {
        Ok(Members::new(ChildrenCache::new(&self.client, &self.path)?, self.layout, self.own.clone()))
    }
}

impl fmt::Debug for Group {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Group").field("path", &self.path).field("layout", &self.layout).finish_non_exhaustive()
    }
}

/// The names and data of members' nodes.
///
/// | layout | name | data | ids |
/// |---|---|---|---|
/// | `Curator` | `<id>` | the payload | valid in a path, unique |
/// | `KazooParty` | `<32 digits>__party__` | the id; no payload | any |
/// | `KazooShallowParty` | `<32 digits>-<id>` | the payload | valid in a path |
///
/// Members with different layouts do not see each other, but Curator counts every node below the
/// path.
///
/// If another member already has an id, Curator overwrites its payload, whereas this client waits
/// in that layout. Members of kazoo do not join again after their session has expired.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum GroupLayout {
    /// As Apache Curator's `GroupMember`.
    #[default]
    Curator,
    /// As kazoo's `Party`.
    KazooParty,
    /// As kazoo's `ShallowParty`.
    KazooShallowParty,
}

impl GroupLayout {
    /// Returns the function that names a member's node, given the member's id and a unique `guid`.
    fn name_format(self) -> NameFormat {
        match self {
            Self::Curator => |id, _| id.to_string(),
            Self::KazooParty => |_, guid| format!("{}{PARTY}", guid.to_hex()),
            Self::KazooShallowParty => |id, guid| format!("{}-{id}", guid.to_hex()),
        }
    }

    fn data<'a>(self, id: &'a str, payload: &'a [u8]) -> &'a [u8] {
        match self {
            Self::Curator | Self::KazooShallowParty => payload,
            Self::KazooParty => id.as_bytes(),
        }
    }

    /// Parses a node as a member, and returns its id and payload. `None` when the node is not a
    /// member's.
    fn read(self, name: &str, data: &Bytes) -> Option<(String, Bytes)> {
        match self {
            Self::Curator => Some((name.to_string(), data.clone())),
            Self::KazooParty if name.contains(PARTY) => {
                Some((String::from_utf8_lossy(data).into_owned(), Bytes::new()))
            }
            Self::KazooParty => None,
            Self::KazooShallowParty => name.split_once('-').map(|(_, id)| (id.to_string(), data.clone())),
        }
    }
}

/// A membership, until the member [leaves](Self::leave) or the handle is dropped. A dropped
/// membership ends in the background.
///
/// Awaiting it waits as [`joined`](Self::joined) does, and returns it. An error or a cancellation
/// drops it.
#[must_use = "dropping it leaves the group"]
pub struct Membership {
    id: String,
    /// The name of the member's node.
    name: ProvisionalName,
    layout: GroupLayout,
    /// The member's node, which a background task creates and restores.
    kept: Kept,
}

impl Membership {
    fn new(id: &str, name: ProvisionalName, layout: GroupLayout, kept: Kept) -> Self {
        Self { id: id.to_string(), name, layout, kept }
    }

    /// Returns the id with which the member has joined.
    pub fn id(&self) -> &str {
        &self.id
    }

    /// Returns the name of the member's node.
    ///
    /// In groups that are compatible with the Python client kazoo, the name has a unique part,
    /// derived from the session id. If you call this method before the client has a session, the
    /// name is chosen without that id, and does not change later. It is then unique only if no
    /// other client has the same [seed](crate::client::Builder::random_seed).
    pub fn name(&self) -> &str {
        let client = self.kept.client();
        self.name.finalize(client, client.session())
    }

    /// Returns the current state: [`Blocked`](KeptState::Blocked) when ids must be
    /// [unique](GroupLayout), and another process is a member with the same id.
    pub fn state(&self) -> KeptState {
        self.kept.state()
    }

    /// Waits until the state differs from `known`, and returns it. This method is cancel safe.
    pub async fn changed(&self, known: &KeptState) -> KeptState {
        self.kept.changed(known).await
    }

    /// Waits until this client is a member with the latest payload. When ids must be unique and
    /// another process has the same id, this waits until that process has left.
    ///
    /// This is for a membership that is already in a variable. Otherwise, await the membership
    /// itself. Dropping this future only ends the wait.
    ///
    /// # Errors
    ///
    /// An error that a retry would not fix, or [`ErrorKind::Ended`](crate::ErrorKind::Ended) when
    /// the client has ended.
    pub async fn joined(&self) -> Result<Presence, Error> {
        self.kept.established().await.map_err(self.kept.at("Membership::joined"))
    }

    pub(super) fn observer(&self) -> KeptObserver {
        self.kept.observer()
    }

    /// Sets the payload. The client writes it in the background, at once or when it has a
    /// connection. After several calls it may write only the last payload.
    ///
    /// Await [`joined`](Self::joined) before you [`leave`](Self::leave) or close the client. Both
    /// drop a payload that is not written yet.
    #[doc(alias = "setThisData")]
    pub fn set_payload(&self, payload: impl AsRef<[u8]>) {
        self.kept.set_data(self.layout.data(&self.id, payload.as_ref()));
    }

    /// Retries now, after a [failure](KeptState::Failed).
    pub fn retry(&self) {
        self.kept.retry();
    }

    /// Leaves the group, and waits until the server has deleted the member's node, even across
    /// reconnects.
    ///
    /// # Errors
    ///
    /// As [`Kept::remove`]: the server's errors, and
    /// [`ErrorKind::TimedOut`](crate::ErrorKind::TimedOut) in an outage. The client then retries in
    /// the background, until the node is gone or the session ends.
    pub async fn leave(self) -> Result<(), Error> {
        self.kept.withdraw().await.map_err(self.kept.at("Membership::leave"))
    }

    /// As [`leave`](Self::leave), for a membership that several tasks share. The member never joins
    /// again through this handle: see [`Kept::withdraw`].
    ///
    /// # Errors
    ///
    /// As [`leave`](Self::leave).
    pub async fn withdraw(&self) -> Result<(), Error> {
        self.kept.withdraw().await.map_err(self.kept.at("Membership::withdraw"))
    }
}

impl IntoFuture for Membership {
    type Output = Result<Self, Error>;
    type IntoFuture = HandleFuture<Self>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move { self.joined().await.map(|_| self) })
    }
}

impl fmt::Debug for Membership {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Membership").field("id", &self.id).field("node", &self.kept).finish_non_exhaustive()
    }
}

/// A local copy of a group's members, kept up to date until the last clone is dropped. Cheap to
/// clone.
#[derive(Clone)]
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

impl Members {
    fn new(cache: ChildrenCache, layout: GroupLayout, own: Arc<OwnMembers>) -> Self {
        Self { cache, layout, own, decoded: Arc::default(), latest: Arc::default() }
    }

    /// Returns the members as far as they are known now. It includes memberships of this process,
    /// in the same [`Group`], that the server does not show yet.
    ///
    /// # Errors
    ///
    /// Fails until the members have loaded: with the error of the load, or else with
    /// [`ErrorKind::NotLoaded`](crate::ErrorKind::NotLoaded).
    #[doc(alias = "current")]
    pub fn snapshot(&self) -> Result<GroupView, Error> {
        Ok(self.view_with_pending_joins(self.cache.snapshot().map_err(self.cache.at("Members::snapshot"))?))
    }

    /// Returns a view that is as new as every reply that this client has received.
    /// [`TreeCache::synced`](crate::recipes::TreeCache::synced) says what it waits for. This method
    /// is cancel safe.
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
        Ok(self.view_with_pending_joins(self.cache.synced().await.map_err(self.cache.at("Members::synced"))?))
    }

    /// Returns a view that shows every write that any client had completed before this call.
    /// [`TreeCache::caught_up`](crate::recipes::TreeCache::caught_up) gives the cost and the limits.
    ///
    /// Like [`snapshot`](Self::snapshot), it includes this process's own memberships even while the
    /// server lacks their nodes.
    ///
    /// # Errors
    ///
    /// As [`synced`](Self::synced). Also fails on a read-only server, and at the `request_timeout`.
    pub async fn caught_up(&self) -> Result<GroupView, Error> {
        Ok(self.view_with_pending_joins(self.cache.caught_up().await.map_err(self.cache.at("Members::caught_up"))?))
    }

    /// Waits until the group on the server differs from `known`, and returns the new view. If the
    /// server refuses this client's own join, that does not count as a change;
    /// [`joined`](Membership::joined) reports that error. This method is cancel safe.
    ///
    /// # Errors
    ///
    /// When the client has ended.
    pub async fn changed(&self, known: &GroupView) -> Result<GroupView, Error> {
        Ok(self.view_with_pending_joins(
            self.cache.changed(&known.children).await.map_err(self.cache.at("Members::changed"))?,
        ))
    }

    /// Returns the events from now on, beginning with the current members.
    pub fn events(&self) -> GroupEvents {
        GroupEvents::new(self.clone())
    }

    fn server_snapshot(&self) -> GroupView {
        self.server_view(self.cache.latest())
    }

    fn poll_server_snapshot(&self, known: &GroupView, wait: &mut Wait, cx: &Context<'_>) -> Poll<Option<GroupView>> {
        let children = ready!(self.cache.poll_changed(&known.children, wait, cx));
        Poll::Ready(children.map(|children| self.server_view(children)))
    }

    /// Returns the names of all members that may differ between two views; `None` if the cache
    /// no longer knows them.
    fn changes(&self, from: &GroupView, to: &GroupView) -> Option<Vec<Arc<str>>> {
        self.cache.changes(&from.children, &to.children)
    }

    /// Decodes the cached nodes into members.
    fn server_view(&self, children: ChildrenView) -> GroupView {
        let decode = |name: &str, node: Result<&Arc<CachedNode>, Error>, known: Option<&Arc<Member>>| {
            let member = match node {
                Ok(node) => {
                    let (id, payload) = self.layout.read(name, &node.data)?;
                    let (joined, updated) = (Some(node.stat.czxid), Some(node.stat.mzxid));
                    Member { id, payload: Ok(payload), name: name.into(), joined, updated }
                }
                Err(error) => {
                    // Where the id is in the data, the name takes its place.
                    let (id, _) = self.layout.read(name, &Bytes::copy_from_slice(name.as_bytes()))?;
                    let (joined, updated) = known.map_or((None, None), |known| (known.joined, known.updated));
                    Member { id, payload: Err(error), name: name.into(), joined, updated }
                }
            };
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

    /// Adds this process's own members that are still missing from `server_view`.
    ///
    /// Suppose that the program calls `join("ann", ..)` and then `snapshot()`. The cache has not
    /// seen Ann's node yet, but the snapshot should list her.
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
                let payload = Ok(payload.unwrap_or_default());
                let member = Member { id: own.id.clone(), payload, name: name.clone(), joined: None, updated: None };
                let member = Arc::new(member);
                view.by_id.insert(&member);
                view.members.insert(name, member);
            }
        }
        view
    }
}

impl fmt::Debug for Members {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.cache.fmt_handle("Members", f)
    }
}

/// The members of a group at one moment. Cheap to clone.
#[derive(Clone, Debug)]
pub struct GroupView {
    /// The members by node name.
    members: Values<Arc<Member>>,
    by_id: MembersById,
    children: ChildrenView,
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

    fn members(&self) -> &Values<Arc<Member>> {
        &self.members
    }
}

/// A member of a group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    /// The id. If it is stored in data that the client cannot read, this is the node's name.
    pub id: String,
    payload: Result<Bytes, Error>,
    /// The name of the node, which distinguishes members with the same id.
    pub name: Arc<str>,
    /// The transaction that created the member's node. `None` for this process's own membership
    /// before the server shows it, and for a member that was never readable.
    pub joined: Option<Zxid>,
    /// The transaction that set the payload. `None` as for `joined`.
    pub updated: Option<Zxid>,
}

impl Member {
    /// Returns the data that the member publishes.
    ///
    /// # Errors
    ///
    /// Fails if the client cannot read the member's node.
    pub fn payload(&self) -> Result<&Bytes, Error> {
        self.payload.as_ref().map_err(Error::clone)
    }
}

/// A change in a group.
///
/// The events of one member are [`Joined`](Self::Joined), any number of [`Updated`](Self::Updated)
/// and [`Rejoined`](Self::Rejoined), then [`Left`](Self::Left), and so on.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum GroupEvent {
    /// A new member.
    Joined(Member),
    /// A member has changed its payload, or that has become readable or unreadable.
    Updated(Member),
    /// A member's node was replaced, and this client never saw the member missing. Either the
    /// member has a new session after an expiry, or another client had deleted the node.
    Rejoined(Member),
    /// A member has left, or its session has ended. Contains its last known state.
    Left(Member),
    /// All members are known. The first `Synced` follows the events of the initial members; another
    /// one follows each [`Stale`](Self::Stale).
    Synced,
    /// The view is [stale](GroupView::is_stale), as when the connection is lost. This client may
    /// miss changes until the next [`Synced`](Self::Synced).
    Stale,
}

/// The events of a group: first the current members, as [`GroupEvent::Joined`], then all changes.
///
/// A slow consumer gets only the latest state of each member, not every change.
///
/// This is a fused `Stream`: it ends with the client, and then keeps returning `None`.
#[must_use = "streams do nothing unless polled"]
pub struct GroupEvents {
    members: Members,
    /// The last view that was turned into events.
    previous: Option<GroupView>,
    /// Whether the last status event was `Synced`.
    is_synced: bool,
    pending: VecDeque<GroupEvent>,
    wait: Wait,
    is_terminated: bool,
    debt: Debt,
}

impl GroupEvents {
    fn new(members: Members) -> Self {
        let wait = members.cache.wait();
        let debt = Debt::default();
        Self { members, previous: None, is_synced: false, pending: VecDeque::new(), wait, is_terminated: false, debt }
    }

    /// Waits for the next event. `None` when the client has ended. This method is cancel safe.
    pub async fn next(&mut self) -> Option<GroupEvent> {
        poll_fn(|cx| Pin::new(&mut *self).poll_next(cx)).await
    }

    fn queue_events(&mut self, after: GroupView) {
        self.queue_member_events(&after);
        self.queue_status_event(&after);
        self.previous = Some(after);
    }

    fn queue_member_events(&mut self, after: &GroupView) {
        // Compare only the changed nodes, or all nodes if the changes are not known.
        let changed = self.previous.as_ref().and_then(|before| self.members.changes(before, after));
        let nothing = Values::default();
        let before = self.previous.as_ref().map_or(&nothing, GroupView::members);
        let names: BTreeSet<&str> = match &changed {
            Some(names) => names.iter().map(|name| &**name).collect(),
            None => before.keys().chain(after.members().keys()).map(|name| &**name).collect(),
        };
        self.pending.extend(difference(before, after.members(), &names));
    }

    fn queue_status_event(&mut self, after: &GroupView) {
        let is_synced = !after.is_stale();
        if self.is_synced != is_synced {
            self.is_synced = is_synced;
            self.pending.push_back(if self.is_synced { GroupEvent::Synced } else { GroupEvent::Stale });
        }
    }
}

impl fmt::Debug for GroupEvents {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.members.cache.fmt_handle("GroupEvents", f)
    }
}

impl Stream for GroupEvents {
    type Item = GroupEvent;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<GroupEvent>> {
        let this = self.get_mut();
        ready!(this.debt.poll_pay(this.members.cache.client().budget(), cx));
        while !this.is_terminated {
            if let Some(event) = this.pending.pop_front() {
                this.debt = Debt::ONE;
                return Poll::Ready(Some(event));
            }
            // These snapshots omit this client's pending joins, so that a member gets no `Joined`
            // event before its node exists.
            let after = match &this.previous {
                None => Some(this.members.server_snapshot()),
                Some(previous) => ready!(this.members.poll_server_snapshot(previous, &mut this.wait, cx)),
            };
            match after {
                Some(after) => this.queue_events(after),
                None => this.is_terminated = true,
            }
        }
        this.debt = Debt::ONE;
        Poll::Ready(None)
    }
}

impl FusedStream for GroupEvents {
    fn is_terminated(&self) -> bool {
        self.is_terminated
    }
}

/// Returns the events for the nodes in `names` between two views, with all `Left` events first.
fn difference(before: &Values<Arc<Member>>, after: &Values<Arc<Member>>, names: &BTreeSet<&str>) -> Vec<GroupEvent> {
    let left = names.iter().filter(|name| !after.contains_key(name)).filter_map(|name| before.get(name));
    let left = left.map(|member| GroupEvent::Left((**member).clone()));
    let present = names.iter().filter_map(|name| {
        let member = after.get(name)?;
        let event = match before.get(name) {
            None => GroupEvent::Joined,
            // `joined` is the node's `czxid`.
            Some(was) if was.joined.is_some() && was.joined != member.joined => GroupEvent::Rejoined,
            Some(was) if was != member => GroupEvent::Updated,
            Some(_) => return None,
        };
        Some(event((**member).clone()))
    });
    left.chain(present).collect()
}

/// The memberships created through a `Group` and its clones. Views include them even before their
/// nodes exist on the server.
#[derive(Debug, Default)]
struct OwnMembers(Mutex<Vec<OwnMember>>);

#[derive(Clone, Debug)]
struct OwnMember {
    id: String,
    /// The name of the member's node. Some layouts put a UUID in it, which depends on the session
    /// id. Such a name is provisional until there is a session.
    name: ProvisionalName,
    /// Reads the state and data of the member's node.
    observer: KeptObserver,
}

impl OwnMembers {
    /// Locks the list, and removes the memberships that have ended or are ending.
    fn lock_active(&self) -> MutexGuard<'_, Vec<OwnMember>> {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        all.retain(|own| !own.observer.is_ending());
        all
    }
}

/// Members, sorted by id and then by node name. The map is persistent, so clones are cheap and
/// share their unchanged entries.
#[derive(Clone, Debug)]
struct MembersById(RedBlackTreeMapSync<Key, Arc<Member>>);

impl MembersById {
    fn new<'a>(members: impl IntoIterator<Item = &'a Arc<Member>>) -> Self {
        let mut all = Self(RedBlackTreeMapSync::new_sync());
        members.into_iter().for_each(|member| all.insert(member));
        all
    }

    fn insert(&mut self, member: &Arc<Member>) {
        self.0.insert_mut(Key::of(member), member.clone());
    }

    fn remove(&mut self, member: &Member) {
        self.0.remove_mut(&Key::of(member));
    }

    /// Returns the members with this id.
    fn get<'a>(&'a self, id: &'a str) -> impl Iterator<Item = &'a Member> {
        // The empty name sorts before every node name.
        let first = Key { id: id.into(), name: "".into() };
        self.0.range(first..).take_while(move |(key, _)| *key.id == *id).map(|(_, member)| &**member)
    }
}

#[derive(Debug, PartialEq, Eq)]
struct Key {
    id: Arc<str>,
    name: Arc<str>,
}

impl Key {
    fn of(member: &Member) -> Self {
        Self { id: member.id.as_str().into(), name: member.name.clone() }
    }
}

impl Ord for Key {
    fn cmp(&self, other: &Self) -> Ordering {
        // Lets the test below check that a lookup does not scan all members.
        #[cfg(test)]
        member_tests::COMPARISONS.set(member_tests::COMPARISONS.get() + 1);
        self.id.cmp(&other.id).then_with(|| self.name.cmp(&other.name))
    }
}

impl PartialOrd for Key {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

#[cfg(test)]
mod member_tests {
    use std::cell::Cell;

    use super::*;

    thread_local! {
        pub(super) static COMPARISONS: Cell<usize> = const { Cell::new(0) };
    }

    fn member(id: &str, name: &str) -> Arc<Member> {
        let id = id.to_owned();
        let name = name.into();
        Arc::new(Member { id, payload: Ok(Bytes::new()), name, joined: None, updated: None })
    }

    #[test]
    fn members_are_found_by_their_ids_without_a_linear_scan() {
        // Each id has two members. Those of `id-700` have the node names 1400 and 1401.
        let all: Vec<_> =
            (0..50_000).map(|number| member(&format!("id-{}", number / 2), &number.to_string())).collect();
        let mut members = MembersById::new(&all);
        members.remove(&member("id-700", "1400"));
        members.insert(&member("id-700", "9"));

        COMPARISONS.set(0);
        let names: Vec<&str> = members.get("id-700").map(|member| &*member.name).collect();

        assert_eq!(names, ["1401", "9"], "names sort as strings");
        // A balanced tree of 50,000 entries is at most 32 levels deep.
        assert!(COMPARISONS.get() < 100, "{} comparisons", COMPARISONS.get());
        assert_eq!(members.get("id-").count(), 0, "a prefix does not match");
    }
}

#[cfg(test)]
mod events_tests {
    use bytes::Bytes;

    use super::*;
    use crate::Zxid;

    /// Returns a member whose node is named after its `id`, and has the `czxid` `joined` and the
    /// `mzxid` `updated`.
    fn member(id: &str, joined: i64, updated: i64) -> Member {
        Member {
            id: id.to_string(),
            payload: Ok(Bytes::new()),
            name: id.into(),
            joined: Some(Zxid(joined)),
            updated: Some(Zxid(updated)),
        }
    }

    fn group(members: &[Member]) -> Values<Arc<Member>> {
        members.iter().map(|member| (member.name.clone(), Arc::new(member.clone()))).collect()
    }

    #[test]
    fn events_follow_from_the_czxid_and_mzxid_of_each_member() {
        struct Case {
            before: Vec<Member>,
            after: Vec<Member>,
            expected: Vec<GroupEvent>,
        }
        use GroupEvent::{Joined, Left, Rejoined, Updated};
        let ann = member("ann", 1, 1);
        let cases = [
            Case { before: vec![], after: vec![ann.clone()], expected: vec![Joined(ann.clone())] },
            Case { before: vec![ann.clone()], after: vec![], expected: vec![Left(ann.clone())] },
            Case { before: vec![ann.clone()], after: vec![ann.clone()], expected: vec![] },
            Case {
                before: vec![ann.clone()],
                after: vec![member("ann", 1, 2)],
                expected: vec![Updated(member("ann", 1, 2))],
            },
            Case {
                before: vec![ann.clone()],
                after: vec![member("ann", 3, 3)],
                expected: vec![Rejoined(member("ann", 3, 3))],
            },
            Case {
                before: vec![ann.clone()],
                after: vec![member("bob", 3, 3)],
                expected: vec![Left(ann), Joined(member("bob", 3, 3))],
            },
        ];
        let names_to_compare = BTreeSet::from(["ann", "bob"]);
        for Case { before, after, expected } in cases {
            assert_eq!(
                difference(&group(&before), &group(&after), &names_to_compare),
                expected,
                "{before:?}, {after:?}"
            );
        }
    }
}

#[cfg(test)]
mod layout_tests {
    use super::*;

    #[test]
    fn names_of_other_libraries_are_parsed_as_members() {
        struct Case {
            layout: GroupLayout,
            name: &'static str,
            data: &'static str,
            /// The id and the payload.
            expected: Option<(&'static str, &'static str)>,
        }
        let cases = [
            Case { layout: GroupLayout::Curator, name: "worker-1", data: "here", expected: Some(("worker-1", "here")) },
            Case {
                layout: GroupLayout::KazooParty,
                name: "2df2301d2b0546b1a40cb7594efb1a35__party__",
                data: "ann",
                expected: Some(("ann", "")),
            },
            Case {
                layout: GroupLayout::KazooParty,
                name: "2df2301d2b0546b1a40cb7594efb1a35__lock__0000000000",
                data: "ann",
                expected: None,
            },
            Case {
                layout: GroupLayout::KazooShallowParty,
                name: "2df2301d2b0546b1a40cb7594efb1a35-ann-2",
                data: "ann-2",
                expected: Some(("ann-2", "ann-2")),
            },
            Case { layout: GroupLayout::KazooShallowParty, name: "stranger", data: "", expected: None },
        ];
        for Case { layout, name, data, expected } in cases {
            let expected = expected.map(|(id, payload)| (id.to_string(), Bytes::from(payload)));
            assert_eq!(layout.read(name, &Bytes::from(data)), expected, "{layout:?} {name}");
        }
    }
}
