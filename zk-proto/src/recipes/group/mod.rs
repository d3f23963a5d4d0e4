//! Group membership: processes join a group and see each other.
//!
//! A member is an ephemeral node that its client [recreates](super::KeptNode) when it is missing.
//! A [`ChildrenCache`] watches these nodes. This folder translates them into members ([`layout`],
//! [`view`]), and their changes into [`events`]. Begin reading at [`Group`].

mod events;
mod layout;
mod member;
mod membership;
mod view;

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::{
    ChildrenCache,
    kept::{Kept, KeptNode, KeptObserver},
};
use crate::{
    client::{Client, Error},
    code::ErrorCode,
    path,
    recipes::support::{cleanup::child, guid::ProvisionalName},
    record::Acl,
};

pub use events::{GroupEvent, GroupEvents};
pub use layout::GroupLayout;
pub use member::Member;
pub use membership::Membership;
pub use view::{GroupView, Members};

/// A group that processes join and leave. All clients can see the members.
///
/// ```
/// # use zk_proto::client::{Client, Error};
/// # use zk_proto::recipes::{Group, GroupEvent};
/// # async fn example(client: Client) -> Result<(), Error> {
/// let group = Group::new(&client, "/groups/workers")?;
/// let me = group.join("worker-17", b"10.0.0.7:9000")?;
///
/// let members = group.members()?;
/// for member in members.synced().await?.iter() {
///     println!("{}: {:?}", member.id, member.payload);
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
/// as it has a new session. Every listed member has a session that the server has not expired yet.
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
/// * **The client may not read a member's node:** the member is not listed, and
///   [`GroupView::errors`] names the node.
/// * **The server [refuses](crate::recipes#when-the-server-refuses):** a membership is
///   [`Failed`](super::KeptState::Failed) until a retry succeeds.
/// * **Another member has the same id:** the membership is [`Blocked`](super::KeptState::Blocked)
///   until the other member has left, with a [warning](super::OnForeign::Wait) after two session
///   timeouts. [`Members`] lists one member with that id.
///
/// Other clients cannot tell a member that left from one whose session expired. A member that wants
/// to show the difference writes it into its payload before it leaves.
///
/// [`GroupLayout`] decides which other libraries see the members. The client creates the group's
/// node when it is missing, as a container.
#[derive(Clone, Debug)]
pub struct Group {
    client: Client,
    path: Arc<str>,
    layout: GroupLayout,
    acl: Option<Arc<[Acl]>>,
    own: Arc<OwnMembers>,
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

    /// Starts the task that creates `node`, and records the membership. Returns `None` if the name
    /// is taken. Two memberships with one name would both treat the same node as their own, because
    /// they share a session.
    fn add(&self, id: &str, name: &ProvisionalName, node: KeptNode) -> Option<Kept> {
        // One lock covers the check and the insertion, because two threads may join at the same
        // time.
        let mut all = self.lock_active();
        let is_taken = all.iter().any(|own| own.name.as_str() == name.as_str());
        if is_taken {
            return None;
        }
        // `named` makes the task use the final name, once there is a session.
        let kept = node.named(name).keep();
        all.push(OwnMember { id: id.to_string(), name: name.clone(), observer: kept.observer() });
        Some(kept)
    }
}

impl Group {
    /// Creates a group at `path`. Sends nothing yet.
    ///
    /// # Errors
    ///
    /// [`Error::Invalid`] when `path` is not a valid path.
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
    /// [`Membership::joined`] waits for that.
    ///
    /// # Errors
    ///
    /// [`Error::Invalid`] when the layout puts `id` in the node's name, and `id` is not valid
    /// there; [`NodeExists`](ErrorCode::NodeExists) when ids must be unique, and a membership of
    /// this group, or of one of its clones, already has this id.
    ///
    #[doc = burst_docs!(holds_node)]
    pub fn join(&self, id: &str, payload: impl AsRef<[u8]>) -> Result<Membership, Error> {
        let name = ProvisionalName::new(&self.client, id, self.layout.name_format());
        path::validate_name(name.as_str())?;
        let path = child(&self.path, name.as_str());
        let mut node = KeptNode::new(&self.client, &path)?.in_container().data(self.layout.data(id, payload.as_ref()));
        if let Some(acl) = &self.acl {
            node = node.acl(acl);
        }
        let kept = self.own.add(id, &name, node).ok_or(Error::Server(ErrorCode::NodeExists))?;
        Ok(Membership::new(id, name, self.layout, kept))
    }

    /// Creates a cache of the members, and starts loading it in the background.
    ///
    /// # Errors
    ///
    /// None in practice, because the path has already been checked.
    pub fn members(&self) -> Result<Members, Error> {
        Ok(Members::new(ChildrenCache::new(&self.client, &self.path)?, self.layout, self.own.clone()))
    }
}
