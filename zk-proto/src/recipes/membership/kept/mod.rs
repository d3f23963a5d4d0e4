//! Keeps a node in place. Registrations, groups and services are built on this.
//!
//! The caller's [`Kept`] handle holds the desired state of the node. After every event, a
//! background task, the [`reconciler`], compares that with the node on the server, and takes the
//! next step. [`action`] chooses the step, and [`steps`] carries it out. An event only triggers a
//! new check of the node: the task infers nothing from the event itself. Begin reading at
//! [`KeptNode`], then [`action`].
//!
//! Each value that the caller sets as the desired data gets a new, local generation number.

mod action;
mod at_drop;
mod handle;
mod reconciler;
mod removal;
mod status;
mod steps;
mod turn;

pub(super) use reconciler::needs_intervention;

use core::{fmt, time::Duration};
use std::sync::Arc;

use bytes::Bytes;

use crate::{
    SessionId,
    client::{Client, Error},
    code::CreateMode,
    path,
    recipes::nodes::{cleanup::child, guid::ProvisionalName},
    record::Acl,
};

pub use handle::Kept;
pub(super) use handle::KeptObserver;
pub use status::{KeptState, Presence};

/// The name of the child that keeps a node with a [TTL](KeptNode::ttl) alive, as in Curator's
/// `PersistentTtlNode`.
const TOUCH: &str = "touch";

/// Keeps a node in existence, with the right data, whenever this client has a session. A process
/// typically uses it to register itself. Uses the nodes of Curator's `PersistentNode` by default,
/// and those of its `PersistentTtlNode` with [`ttl`](Self::ttl).
///
/// ```
/// # use zk_proto::client::{Client, Error};
/// # use zk_proto::recipes::KeptNode;
/// # async fn example(client: Client) -> Result<(), Error> {
/// let kept = KeptNode::new(&client, "/workers/w-17")?.data(b"10.0.0.7:9000").keep().await?;
///
/// kept.set_data(b"10.0.0.7:9001"); // Written now, or as soon as there is a connection.
///
/// kept.remove().await?;
/// # Ok(())
/// # }
/// ```
///
/// # What it guarantees
///
/// The client creates the node again whenever it finds it missing, and eventually writes the latest
/// data that the caller has set. A reconnect within the same session causes one read and no write,
/// so other clients do not see the node disappear. If a new session still finds the node of the old
/// session, the client replaces that node in one transaction. So the node is never missing from
/// its parent's child list during that replacement.
///
/// How the client reacts to faults and other events:
///
/// * **connection lost**: still reports [`Present`](KeptState::Present), and checks the node after
///   reconnecting; reports [`Pending`](KeptState::Pending) once the session may have expired
/// * **session expired**: creates the node in the next session, at once; a sequential node keeps
///   its number
/// * **[`Kept`] dropped**: deletes an ephemeral node of this session in the background, even if its
///   create is still in flight; other nodes stay, and get the [latest data](Kept::set_data) unless
///   another client has written since
/// * **[`Kept::remove`] cancelled or timed out**: finishes the removal in the background
/// * **the program [blocks](crate::recipes#blocking) the driver**: the session can expire, and the
///   server then deletes its ephemeral node
/// * **another client deletes the node**: creates it again, with a growing back-off if that keeps
///   happening
/// * **another client writes to the node**: overwrites the data, or accepts it: see [`OnChange`]
/// * **another client's node is at the path**: waits, replaces it, or fails: see [`OnForeign`]
/// * **the server [refuses](crate::recipes#when-the-server-refuses)**: reports
///   [`Failed`](KeptState::Failed), and retries after 0.1 to 10 s
/// * **the node cannot exist, for example below an ephemeral parent**: reports `Failed` until
///   [`Kept::retry`], new data or a new connection
/// * **reply lost**: checks the node, and resends the write only if it had no effect
/// * **the parent's sequence counter is exhausted**: cannot create a sequential node, and reports
///   `Failed` with `NodeExists`, while another node with its prefix exists. A
///   [`protected`](Self::protected) node is not affected
/// * **the parent of a sequential node is deleted**: creates both again, and the node keeps its
///   number. When the new counter reaches that number, further nodes of the same name fail with
///   `NodeExists`, unless they are [`protected`](Self::protected)
///
/// # Limits
///
/// The server records which session owns a node, but not which part of a program created it. So:
///
/// * After a lost reply, the client can confuse sequential nodes with the same name. Use
///   [`protected`](Self::protected) for these.
/// * If you drop the handle of an unprotected sequential node before the client has learned its
///   number, the client first finishes the create, and then deletes the node.
///
/// ZooKeeper has no delete that is conditional on a node's `czxid`. So there is a race between the
/// client's check of a node and its delete. If another client replaces the node in that time, by a
/// node with the same name and version, this client deletes the new node. If the connection breaks
/// between the two, that time includes the outage.
///
/// # Layout
///
/// As in Curator's `PersistentNode`, the node is at the given path. A protected node is named
/// `_c_<uuid>-name`. The name of a sequential node ends with ten digits.
///
/// `KeptNode` and Curator's `PersistentNode` can maintain a node at the same path. The one that
/// starts later waits until the other has deleted the node, and then creates it again. If Curator
/// starts later, it also overwrites the node's data once, and `KeptNode` restores the data.
#[doc(alias = "PersistentNode", alias = "PersistentEphemeralNode")]
#[doc(alias = "PersistentTtlNode")]
#[derive(Clone)]
#[must_use = "nothing is kept before `keep`"]
pub struct KeptNode {
    client: Client,
    spec: KeptSpec,
    data: Bytes,
}

/// What to keep, and how. The data is not part of it, because it may change.
#[derive(Clone, Debug)]
struct KeptSpec {
    /// The path, or the first part of it for a sequential node.
    path: String,
    /// Set by `KeptNode::protected`.
    has_uuid_in_name: bool,
    /// Set if the node's name contains a unique id. That id depends on the session, so `path` ends
    /// in a provisional name until the first session begins.
    pending_name: Option<ProvisionalName>,
    mode: KeptMode,
    acl: Option<Arc<[Acl]>>,
    on_foreign: OnForeign,
    on_change: OnChange,
    on_missing_parent: OnMissingParent,
    parent_mode: CreateMode,
    /// Earlier sessions whose node this client may replace: see `KeptNode::replaces_session`.
    former_sessions: Vec<SessionId>,
    /// The creates that got no reply, and that a stalled server may still apply.
    lost_creates: steps::LostCreates,
}

/// The kind of node to keep.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum KeptMode {
    /// The server deletes the node when the session ends.
    #[default]
    Ephemeral,
    /// As `Ephemeral`, but the server appends a sequence number to the name. The node keeps that
    /// number when the client recreates it.
    EphemeralSequential,
    /// The node stays when the session ends, and when it is no longer kept.
    Persistent,
    /// The node stays when the session ends. The server deletes it when no process has kept it for
    /// this long: see [`KeptNode::ttl`].
    Ttl(Duration),
}

/// What to do if the path is taken by a node of another session, or by another kind of node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum OnForeign {
    /// Wait until it is gone: [`KeptState::Blocked`]. After two session timeouts, the client logs a
    /// warning and counts one of the
    /// [`kept_node_failures`](crate::metrics::Metrics::kept_node_failures).
    #[default]
    Wait,
    /// Replace it in one transaction. Fails when the node has children.
    Steal,
    /// Fail: [`KeptState::Failed`] with [`NodeExists`](crate::code::ErrorCode::NodeExists). A
    /// persistent node has no owner, so it is never foreign to a client that wants a persistent
    /// one.
    Fail,
}

/// What to do when another client writes to the node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum OnChange {
    /// Overwrite the change with the caller's data.
    #[default]
    Restore,
    /// Accept the new data, and also use it if the node has to be created again. Data that the
    /// caller has [set](Kept::set_data), and that is not yet written, takes precedence.
    Accept,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum OnMissingParent {
    Create,
    Fail,
}

impl KeptNode {
    /// Describes a node to keep. Sends nothing yet.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Invalid`](crate::ErrorKind::Invalid) when `path` is not a valid path.
    pub fn new(client: &Client, path: &str) -> Result<Self, Error> {
        path::validate(path)?;
        let spec = KeptSpec {
            path: path.to_string(),
            has_uuid_in_name: false,
            pending_name: None,
            mode: KeptMode::default(),
            acl: None,
            on_foreign: OnForeign::default(),
            on_change: OnChange::default(),
            on_missing_parent: OnMissingParent::Create,
            parent_mode: client.ancestor_mode(),
            former_sessions: Vec::new(),
            lost_creates: Default::default(),
        };
        Ok(Self { client: client.clone(), spec, data: Bytes::new() })
    }

    /// Sets the kind of node. Default: ephemeral.
    pub fn mode(mut self, mode: KeptMode) -> Self {
        self.spec.mode = mode;
        self
    }

    /// Keeps a node that outlives the session, and that the server deletes when no process has kept
    /// it for `ttl`: between 1 ms and 34 years. Needs a server of 3.5.3 or later with extended
    /// types enabled.
    ///
    /// To keep the node alive, the client writes to a child called `touch` every `ttl / 2`, as
    /// Curator's `PersistentTtlNode` does. Writing to a child does not fire the watches on the node
    /// and its parent. The client creates both nodes in one transaction, because a crash between
    /// two creates would leave a childless node for ever (ZOOKEEPER-3546). The server checks for
    /// expired nodes once a minute.
    ///
    /// A persistent node that already exists at the path gets no TTL, and never expires. Delete it
    /// first.
    pub fn ttl(self, ttl: Duration) -> Self {
        self.mode(KeptMode::Ttl(ttl))
    }

    /// Puts a UUID before the name. Use this for sequential nodes when one session creates several
    /// with the same name: the client can then tell them apart.
    pub fn protected(mut self) -> Self {
        self.spec.has_uuid_in_name = true;
        self
    }

    /// Sets the data. Default: empty.
    pub fn data(mut self, data: impl AsRef<[u8]>) -> Self {
        self.data = Bytes::copy_from_slice(data.as_ref());
        self
    }

    /// Sets the ACL of the node, and of the ancestors that this client creates.
    /// Default: the client's [`default_acl`](crate::client::Builder::default_acl).
    pub fn acl(mut self, acl: &[Acl]) -> Self {
        self.spec.acl = Some(acl.into());
        self
    }

    /// Sets what to do about another client's node at the path. Default: wait until it is gone. A
    /// sequential node takes another number instead.
    pub fn on_foreign(mut self, policy: OnForeign) -> Self {
        self.spec.on_foreign = policy;
        self
    }

    /// Sets what to do when another client writes to the node. Default: overwrite the data.
    pub fn on_change(mut self, policy: OnChange) -> Self {
        self.spec.on_change = policy;
        self
    }

    /// [Fails](KeptState::Failed) when the parent is missing (CURATOR-590), instead of creating it.
    pub fn require_parent(mut self) -> Self {
        self.spec.on_missing_parent = OnMissingParent::Fail;
        self
    }

    /// Names an earlier session of this process. The client replaces a node of that session as if
    /// it were its own. Use this if you know that the session will not be used again, but have no
    /// [ticket](crate::client::Builder::resume) to resume it.
    pub fn replaces_session(mut self, session: SessionId) -> Self {
        self.spec.former_sessions.push(session);
        self
    }

    /// Creates a missing parent as a container. For recipes that own the parent.
    pub(in crate::recipes) fn in_container(mut self) -> Self {
        self.spec.parent_mode = CreateMode::Container;
        self
    }

    /// Replaces the last segment of the path with `name` when the first session begins.
    pub(super) fn named(mut self, name: &ProvisionalName) -> Self {
        self.spec.pending_name = Some(name.clone());
        self
    }

    /// Begins to keep the node, in the background. This needs no connection yet. To wait for the
    /// node, await the handle.
    ///
    /// A client keeps a path once. While an earlier handle, membership or registration of this
    /// client keeps it, the new handle is [`Failed`](KeptState::Failed) with `NodeExists`, and
    /// neither writes nor deletes the node. It takes over when the earlier one is given up.
    ///
    #[doc = burst_docs!(holds_node)]
    pub fn keep(self) -> Kept {
        let Self { client, mut spec, data } = self;
        // The UUID is derived from the session id, so the name is final only with a session.
        if spec.has_uuid_in_name {
            let name = ProvisionalName::new(&client, path::name(&spec.path), |name, guid| {
                format!("_c_{}-{name}", guid.dashed())
            });
            spec.rename(name.as_str());
            spec.pending_name = Some(name);
        }
        Kept::new(client, spec, data)
    }
}

impl fmt::Debug for KeptNode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("KeptNode").field("path", &self.spec.path).field("mode", &self.spec.mode).finish_non_exhaustive()
    }
}

impl KeptSpec {
    fn rename(&mut self, name: &str) {
        self.path = child(path::parent(&self.path).unwrap_or("/"), name);
    }
}

impl KeptMode {
    fn is_ephemeral(self) -> bool {
        matches!(self, Self::Ephemeral | Self::EphemeralSequential)
    }
}
