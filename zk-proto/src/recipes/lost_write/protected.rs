//! Creates an ephemeral node without losing track of it, like Curator's protected mode.
//!
//! Suppose that a server creates `/locks/lock-0000000007`, but the reply is lost. A blind resend
//! would create node 8, and node 7 would block the lock until the session ends (CURATOR-45). So
//! before it resends, the client searches for a node of its session with the requested prefix:
//!
//! * With a **unique prefix**, such as a GUID, any match is the right node.
//! * With a **common prefix**, such as `lock-`, a match may belong to another caller in this
//!   session. So each caller reserves its node in the client's memory ([`NodeReservation`]), and
//!   the search skips reserved nodes.
//!
//! A stalled server can deliver the first create [late](super), after the search. While
//! that is possible, the client looks for such a duplicate periodically, and deletes it.

use core::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use super::{LateWriteTracker, search};
use crate::{
    SessionId,
    client::{Client, Error, for_recipes::NodeReservation},
    code::CreateMode,
    recipes::{
        nodes::{
            cleanup::child,
            new_containers::NewContainers,
            node_to_delete::NodeToDelete,
            own_node::OwnNode,
            parents::{ensure_containers, ensure_path_with_mode, with_parents},
            unused_container::UnusedContainer,
        },
        reporting::report::warn_of_high_number,
        tasks::{background_poll::BackgroundPoll, futures::join},
    },
    record::{Acl, Stat},
};

/// The node to create.
#[derive(Clone, Copy, Debug)]
pub(crate) struct NodeSpec<'a> {
    pub(crate) parent: &'a str,
    /// Whether the node above `parent` belongs to the recipe too, and is also created as a
    /// container.
    pub(crate) has_outer_container: bool,
    /// Whether `parent` is created as a persistent node, so that its versions never repeat.
    pub(crate) has_persistent_parent: bool,
    /// Whether the node's delete also removes a parent that this create has [made](NewContainers).
    pub(crate) deletes_new_parent: bool,
    /// The node's name, without the sequence number that the server may append.
    pub(crate) prefix: &'a str,
    /// Whether no other node has a name that begins with `prefix`.
    pub(crate) is_unique: bool,
    pub(crate) data: &'a [u8],
    pub(crate) acl: Option<&'a [Acl]>,
    /// One of the two ephemeral modes.
    pub(crate) mode: CreateMode,
}

impl NodeSpec<'_> {
    fn node_to_delete(&self) -> NodeToDelete {
        let parent = self.parent.to_string();
        let prefix = self.prefix.to_string();
        if self.is_unique {
            NodeToDelete::ByUniquePrefix { parent, prefix }
        } else {
            NodeToDelete::ByCommonPrefix { parent, prefix }
        }
    }
}

/// Creates an ephemeral node in this session, and its missing parents. Returns a guard that deletes
/// the node when dropped.
///
/// # Errors
///
/// Fails if the session has ended, or the server returns an error. That includes
/// [`NodeExists`](crate::code::ErrorCode::NodeExists): a name with a common prefix may be taken,
/// and sequence numbers repeat once the parent's counter is exhausted.
pub(crate) async fn create(client: &Client, session: SessionId, spec: &NodeSpec<'_>) -> Result<OwnNode, Error> {
    create_followed_by(client, session, spec, &|| ()).await
}

/// As [`create`], for a caller that pipelines another request behind the create. If the parent is
/// missing, both requests fail. This function then creates the parent, resends the create, and
/// calls `on_resend` so that the caller can resend its request too.
///
/// With a common prefix, a background task runs the create, and the callback is not used.
pub(crate) async fn create_followed_by(
    client: &Client,
    session: SessionId,
    spec: &NodeSpec<'_>,
    on_resend: &(dyn Fn() + Sync),
) -> Result<OwnNode, Error> {
    let path_prefix = child(spec.parent, spec.prefix);
    // Make the guard first, so that a cancelled call leaves no node.
    let mut guard = OwnNode::with_unknown_path(client, session, spec.node_to_delete());
    let container = if spec.has_outer_container {
        UnusedContainer::nested(client, spec.parent)
    } else {
        UnusedContainer::new(client, spec.parent)
    };
    let creator = Creator {
        client,
        session,
        spec,
        path_prefix: &path_prefix,
        container,
        was_parent_missing: AtomicBool::new(false),
        new_containers: AtomicUsize::new(0),
    };
    if spec.is_unique {
        creator.create_unique(&mut guard, on_resend).await?;
    } else {
        creator.create_with_common_prefix(&mut guard).await?;
    }
    // The parent has had a child, so it needs no clean-up.
    creator.container.mark_used();
    if spec.deletes_new_parent {
        guard.containers =
            NewContainers::unless_in_regular_use(client, spec.parent, creator.new_containers.into_inner());
    }
    if spec.mode.is_sequential() {
        warn_of_high_number(client, guard.path());
    }
    Ok(guard)
}

/// One protected create. [`OwnNode::create`] runs its retry loop with two closures:
///
/// * `send` makes one attempt. It returns `None` if another caller reserves the new node first.
/// * `find` searches for a node after that, or after a lost reply.
struct Creator<'a> {
    client: &'a Client,
    session: SessionId,
    spec: &'a NodeSpec<'a>,
    /// The requested path: `<parent>/<prefix>`.
    path_prefix: &'a str,
    /// Cleans up a newly created parent if the create fails, because servers before 3.10 delete
    /// only containers that have had a child.
    container: UnusedContainer<'a>,
    was_parent_missing: AtomicBool,
    /// How many containers directly above the node this call has created.
    new_containers: AtomicUsize,
}

impl Creator<'_> {
    async fn create_unique(&self, guard: &mut OwnNode, on_resend: &(dyn Fn() + Sync)) -> Result<(), Error> {
        let Self { client, session, spec, .. } = *self;
        let send = || async { with_parents(|| self.create_parent(), || self.send_unique(on_resend)).await.map(Some) };
        // The prefix is unique, so any match is this node.
        let find = || search::find_own_ephemeral_with_stat(client, session, spec.parent, spec.prefix, |_| true);
        let tracker = LateWriteTracker::begin(client);
        let (path, stat) = guard.create(send, find).await?;
        // If the node is sequential, a late create gets another number and so makes a duplicate.
        // The guard would delete that only on release, so look for it from now on.
        if spec.mode.is_sequential() {
            tracker.remove_late_duplicates(client, session, spec.prefix, &path);
        }
        guard.set_unique_path(path, stat.czxid);
        Ok(())
    }

    async fn send_unique(&self, on_resend: &(dyn Fn() + Sync)) -> Result<(String, Stat), Error> {
        let create =
            self.client.create(self.path_prefix, self.spec.data).mode(self.spec.mode).optional_acl(self.spec.acl);
        let notify_caller = async {
            // If the parent was missing, this create is the resend.
            if self.was_parent_missing.load(Ordering::Relaxed) {
                on_resend();
            }
        };
        // `join` polls the create first, so that is queued before the callback runs.
        let (created, ()) = join(create.in_session(self.session).into_future(), notify_caller).await;
        created
    }

    async fn create_with_common_prefix(&self, guard: &mut OwnNode) -> Result<(), Error> {
        let Self { client, session, spec, .. } = *self;
        let send = || with_parents(|| self.create_parent(), || create_and_reserve(client, session, spec));
        let find = || search::find_unreserved(client, session, spec.parent, spec.prefix);
        let (created_path, reservation) = guard.create(send, find).await?;
        guard.set_reserved_path(self.path_prefix, created_path, reservation);
        // This deletes any unreserved node with the prefix, so it must follow the reservation.
        guard.remove_if_created_late();
        Ok(())
    }

    async fn create_parent(&self) -> Result<(), Error> {
        self.was_parent_missing.store(true, Ordering::Relaxed);
        if self.spec.has_persistent_parent {
            return ensure_path_with_mode(self.client, self.spec.parent, self.spec.acl, CreateMode::Persistent).await;
        }
        self.container.mark_missing();
        let levels = 1 + usize::from(self.spec.has_outer_container);
        let created = ensure_containers(self.client, self.spec.parent, self.spec.acl, levels).await?;
        self.new_containers.store(created, Ordering::Relaxed);
        Ok(())
    }
}

/// Sends one create of a node with a common prefix, and reserves the node when the reply arrives.
///
/// Until the node is reserved, another caller's search can take it or delete it. So a background
/// task awaits the reply, in case this future is not polled promptly. That task normally wins the
/// race, because a search needs two later replies: a child list and a read.
///
/// Returns `None` if another caller's search reserves the node first, or the client has ended.
async fn create_and_reserve(
    client: &Client,
    session: SessionId,
    spec: &NodeSpec<'_>,
) -> Result<Option<(String, NodeReservation)>, Error> {
    let owned_client = client.clone();
    let path = child(spec.parent, spec.prefix);
    let data = spec.data.to_vec();
    let acl = spec.acl.map(<[Acl]>::to_vec);
    let mode = spec.mode;
    let create = async move {
        let (path, stat) =
            owned_client.create(&path, &data).mode(mode).optional_acl(acl.as_deref()).in_session(session).await?;
        Ok(NodeReservation::new(&owned_client, session, stat.czxid).map(|reservation| (path, reservation)))
    };
    // If the client has ended, the search that follows fails with the reason.
    BackgroundPoll::start(client, Box::pin(create)).output().await.unwrap_or(Ok(None))
}
