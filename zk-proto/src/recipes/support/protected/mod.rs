//! Creates an ephemeral node without ever losing track of it.
//!
//! If the reply to a create is lost, the server may have created the node. Creating another one
//! would leave the first behind: it would live as long as the session, ahead of all others in a
//! queue (CURATOR-45). So the name contains a unique part, and after a lost reply the client looks
//! for it. The [`OwnNode`] exists before the request is sent, so a caller that drops the future at
//! any moment leaves nothing on the server.
//!
//! A program can choose names without a unique part. After a lost reply, the client then cannot
//! tell which of its callers has created a node, and it does not matter: each caller takes a node
//! that no other one has reserved ([`NodeReservation`]). A node whose reply does arrive is
//! [reserved at once](create_and_reserve), so no other caller takes or deletes it.
//!
//! A stalled server can deliver a lost create [late](super::lost_write), after the search. While
//! that is possible, the client looks for such a node periodically, and deletes it.

mod own_node;

use super::{
    background_poll::poll_in_background,
    cleanup::child,
    futures::join,
    lost_write::{LateWriteTracker, with_late_write_tracker},
    node_to_delete::NodeToDelete,
    parents::{ensure_container, ensure_nested_container, with_parents},
    search,
    unused_container::UnusedContainer,
};
use crate::{
    SessionId,
    client::{Client, Error, NodeReservation},
    code::CreateMode,
    record::{Acl, Stat},
};

pub(crate) use own_node::OwnNode;

/// The node to create.
#[derive(Clone, Copy, Debug)]
pub(crate) struct NodeSpec<'a> {
    pub(crate) parent: &'a str,
    /// Whether the node above `parent` belongs to the recipe too, and is also created as a
    /// container.
    pub(crate) is_nested: bool,
    /// The beginning of the name, with its unique part. The whole name if no number follows.
    pub(crate) prefix: &'a str,
    /// Whether no other node has a name that begins with `prefix`.
    pub(crate) is_unique: bool,
    pub(crate) data: &'a [u8],
    pub(crate) acl: Option<&'a [Acl]>,
    /// Ephemeral, sequential or not.
    pub(crate) mode: CreateMode,
}

impl NodeSpec<'_> {
    /// Returns how to find the node while its full path is unknown.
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

/// Creates an ephemeral node in this session, and its missing parents.
///
/// # Errors
///
/// When the session has ended.
/// [`NodeExists`](crate::code::ErrorCode::NodeExists) if a node of that name exists, which can
/// happen when the parent's counter has reached its end, or when the prefix is not unique. And the
/// other errors of the server.
pub(crate) async fn create(client: &Client, session: SessionId, spec: &NodeSpec<'_>) -> Result<OwnNode, Error> {
    create_followed_by(client, session, spec, &|| ()).await
}

/// As [`create`], and lets the caller pipeline a request behind the create's retry.
///
/// If the parent is missing, the client creates it and retries. For a unique name, it then calls
/// `after_retry_queued`, whose requests share the round trip of that retry.
pub(crate) async fn create_followed_by(
    client: &Client,
    session: SessionId,
    spec: &NodeSpec<'_>,
    after_retry_queued: &(dyn Fn() + Sync),
) -> Result<OwnNode, Error> {
    let path = child(spec.parent, spec.prefix);
    let mut guard = OwnNode::before_create(client, session, String::new(), spec.node_to_delete());
    // Cleans up if this call creates the parent but no child: servers keep a container that never
    // had one.
    let container = UnusedContainer::new(client, spec.parent, spec.is_nested);
    let create_parent = || async {
        container.mark_missing();
        if spec.is_nested {
            ensure_nested_container(client, spec.parent, spec.acl).await
        } else {
            ensure_container(client, spec.parent, spec.acl).await
        }
    };

    if spec.is_unique {
        let create_child = || async {
            let create = client.create(&path, spec.data).mode(spec.mode).optional_acl(spec.acl).in_session(session);
            let pipeline_behind_retry = async {
                if container.was_missing() {
                    after_retry_queued();
                }
            };
            // `join` polls the create first, which queues it.
            let (created, ()) = join(create.into_future(), pipeline_behind_retry).await;
            created
        };
        // After a lost reply, the unique prefix identifies the node.
        let find = || search::find_own_ephemeral_with_stat(client, session, spec.parent, spec.prefix, |_| true);
        let send = || async { with_parents(create_parent, create_child).await.map(Some) };
        let remove_duplicates = |tracker: LateWriteTracker, created: Result<(String, Stat), Error>| async move {
            // After an error, dropping `guard` cleans up instead.
            let (path, stat) = created?;
            if spec.mode.is_sequential() {
                // A late copy of the create would add a node with another number.
                tracker.remove_late_duplicates(client, session, spec.prefix, &path);
            }
            Ok::<_, Error>((path, stat))
        };
        let (path, stat) = with_late_write_tracker(client, || guard.create(send, find), remove_duplicates).await?;
        guard.set_unique_path(path, stat.czxid);
    } else {
        // After a lost reply, take any node with the prefix that no other caller has reserved.
        let send = || with_parents(create_parent, || create_and_reserve(client, session, spec));
        let find = || search::find_unreserved(client, session, spec.parent, spec.prefix);
        let (path, reservation) = guard.create(send, find).await?;
        guard.set_reserved_path(&child(spec.parent, spec.prefix), path, reservation);
        // The reservation distinguishes this node from duplicates, so they can be removed now.
        guard.remove_late_nodes();
    }
    container.mark_used();
    Ok(guard)
}

/// Sends one create of a node whose name is not unique, and reserves the node when the reply
/// arrives. Returns `None` if the caller has to search for its node.
///
/// Searches and cleanups take any unreserved node for their own. So the reservation must not wait
/// for the caller, which may not be polled for a long time. Replies arrive in order, so the node is
/// reserved before a search can have listed it and then read it.
async fn create_and_reserve(
    client: &Client,
    session: SessionId,
    spec: &NodeSpec<'_>,
) -> Result<Option<(String, NodeReservation)>, Error> {
    let creator = client.clone();
    let path = child(spec.parent, spec.prefix);
    let data = spec.data.to_vec();
    let acl = spec.acl.map(<[Acl]>::to_vec);
    let mode = spec.mode;
    let create = async move {
        let (path, stat) =
            creator.create(&path, &data).mode(mode).optional_acl(acl.as_deref()).in_session(session).await?;
        Ok(NodeReservation::new(&creator, session, stat.czxid).map(|reservation| (path, reservation)))
    };
    // If the client has ended, the search returns the reason.
    poll_in_background(client, Box::pin(create)).await.unwrap_or(Ok(None))
}
