//! The queue of contenders that locks, semaphores and elections share.
//!
//! Each contender, whether it holds or waits, creates an ephemeral sequential node below the
//! queue's path. A waiter watches only the nearest node ahead that blocks it, so a contender that
//! leaves does not wake the whole queue. A contender becomes a holder when a single child list
//! contains its node, and no blocking node ahead of it.
//!
//! [`ContenderQueue`] has the retry loops. [`attempt`] creates one node, waits, and decides that
//! the lock is held. [`shared`] lets the calls of one client use one contender.

mod attempt;
mod foreign;
mod handover;
mod order;
mod pending_try;
mod shared;
mod ties;
mod wait_reason;

use core::{fmt, num::ParseIntError, str::FromStr};
use std::sync::Arc;

use bytes::Bytes;

use crate::{
    SessionId,
    client::{Client, Error, ErrorKind, ResponseFuture},
    code::{CreateMode, ErrorCode},
    path,
    recipes::{
        lost_write::protected::NodeSpec,
        nodes::{
            cleanup::{child, wait_for_removals},
            guid::Guid,
        },
        requests::session::{ErrorClass, retry_in_any_session, wait_for_session},
        tasks::futures::BoxFuture,
    },
    record::{Acl, Stat},
    request::Children,
};
pub(crate) use attempt::Acquired;
use attempt::JoinOutcome;
pub(crate) use foreign::ChildScan;
pub(crate) use handover::OwnWatch;
pub(crate) use order::{Contender, lowest_numbered, parse_sequential};
pub(crate) use pending_try::PendingTry;
pub(crate) use shared::ContenderOptions;
pub(crate) use wait_reason::WaitReason;

/// How often a call rejoins the queue in one session if another client deletes its node. It then
/// fails with `NoNode`, so that it cannot loop for ever.
const MAX_REJOINS: usize = 16;

/// A queue of contenders below one path. Cheap to clone.
#[derive(Clone)]
pub(crate) struct ContenderQueue {
    pub(crate) client: Client,
    /// The parent of the contenders' nodes.
    pub(crate) path: Arc<str>,
    /// Whether the parent of `path` also belongs to the recipe, as for a semaphore's
    /// `<path>/locks`. If that parent is missing, it is created as a container node, like `path`.
    pub(crate) has_outer_container: bool,
    pub(crate) naming: NamingRules,
    /// A name prefix for new nodes that the program has chosen. Unlike [`NamingRules::prefix`], it
    /// contains no GUID.
    pub(crate) custom_prefix: Option<Arc<str>>,
    /// Whether every node with a sequence number is a contender, whatever layout is set later.
    pub(crate) accepts_any_name: bool,
    /// The data of the contenders' nodes.
    pub(crate) data: Arc<[u8]>,
    pub(crate) acl: Option<Arc<[Acl]>>,
    /// Whether a waiter fails with [`ErrorKind::SessionChanged`] when its session ends, instead of
    /// rejoining the queue in the next session.
    pub(crate) stays_in_session: bool,
    /// Whether waiters list the queue in advance, to speed up the handover. Must be false if a
    /// holder can replace its node with another ahead of the waiters, as a writer's downgrade does.
    pub(crate) has_fast_handover: bool,
    /// Whether the client's waiting calls [share](shared) a contender. Only for a `Lock`.
    pub(crate) shares_contender: bool,
    /// Whether a path may be deleted with its first node. kazoo fails if its lock's path is missing.
    pub(crate) may_delete_path: bool,
    /// Whether the first node gets a guard, and so needs a [proof](crate::Config::quorum_proofs).
    pub(crate) needs_proof: bool,
    /// False for the lock of another recipe. Its path is fixed, and its waits do not count in the
    /// metrics: a process that stands by for a periodic job, for example, waits for days.
    pub(crate) is_programs_own: bool,
    /// Set in the copy of the queue that a call with a time limit uses.
    pub(crate) wait_reason: WaitReason,
}

impl ContenderQueue {
    /// Creates a queue at `path`, without sending a request.
    ///
    /// # Errors
    ///
    /// Returns [`ErrorKind::Invalid`] if `path` is not a valid path.
    pub(crate) fn new(client: &Client, path: &str, naming: NamingRules) -> Result<Self, Error> {
        path::validate(path)?;
        Ok(Self {
            // Turns off the timeout of single requests, which could cost a waiter its place.
            client: client.for_recipe(),
            path: path.into(),
            has_outer_container: false,
            naming,
            custom_prefix: None,
            accepts_any_name: false,
            data: Arc::new([]),
            acl: None,
            stays_in_session: false,
            has_fast_handover: false,
            shares_contender: false,
            may_delete_path: false,
            needs_proof: true,
            is_programs_own: client.is_user(),
            wait_reason: WaitReason::default(),
        })
    }

    /// Returns a copy that records in `wait_reason` when it has to wait for a contender.
    pub(crate) fn recording(&self, wait_reason: &WaitReason) -> Self {
        Self { wait_reason: wait_reason.clone(), ..self.clone() }
    }

    /// Sets the naming rules. A [prefix](Self::set_prefix) takes precedence, in any order of calls.
    pub(crate) fn set_naming(&mut self, naming: NamingRules) {
        self.naming = if self.accepts_any_name { NamingRules { parse: parse_sequential, ..naming } } else { naming };
    }

    /// Counts every node with a sequence number as a contender, even after `set_naming`.
    pub(crate) fn accept_any_name(&mut self) {
        self.accepts_any_name = true;
        self.naming.parse = parse_sequential;
    }

    /// Names new nodes `<prefix><number>`. Every node with a sequence number then counts as a
    /// contender.
    ///
    /// # Errors
    ///
    /// Returns [`ErrorKind::Invalid`] if `prefix` is not valid before a sequence number.
    pub(crate) fn set_prefix(&mut self, prefix: &str) -> Result<(), Error> {
        path::validate_prefix(prefix)?;
        self.accept_any_name();
        self.custom_prefix = Some(prefix.into());
        Ok(())
    }

    /// Joins the queue, waits until no blocking contender is ahead, and returns the node.
    ///
    /// # Errors
    ///
    /// Fails if the client has ended, or the server returns an error.
    pub(crate) async fn acquire(&self) -> Result<Acquired, Error> {
        match self.join_in_any_session(self.client.session(), WhenBusy::Wait).await? {
            Some(acquired) => Ok(acquired),
            None => unreachable!("only `WhenBusy::Return` yields `None`"),
        }
    }

    /// Like [`acquire`](Self::acquire), but returns `None` if another contender is ahead.
    /// Lists the queue first, to avoid creating a node if the queue is busy.
    pub(crate) async fn try_acquire(&self) -> Result<Option<Acquired>, Error> {
        let attempt = async {
            let began_in = self.client.session();
            let is_busy = retry_in_any_session(&self.client, || self.is_busy()).await?;
            if is_busy { Ok(None) } else { self.join_in_any_session(began_in, WhenBusy::Return).await }
        };
        self.client.with_request_timeout(attempt).await
    }

    /// Joins the queue in `session`. Returns `None` if the queue is busy and the caller does not
    /// wait. The caller runs this inside [`Client::unless_hung`], together with its other nodes.
    ///
    /// # Errors
    ///
    /// Fails if the session ends, or the server returns an error.
    pub(crate) async fn acquire_in(&self, session: SessionId, when_busy: WhenBusy) -> Result<Option<Acquired>, Error> {
        if when_busy == WhenBusy::Return && self.is_busy().await? {
            return Ok(None);
        }
        self.join_in_session(session, when_busy).await
    }

    /// Returns whether the queue contains a contender that would block a new one.
    pub(crate) async fn is_busy(&self) -> Result<bool, Error> {
        // Nodes that this client is still deleting in the background must not make the queue look
        // busy.
        wait_for_removals(&self.client, &self.path, self.naming.is_blocking).await;
        let would_block = |name: &str| (self.naming.parse)(name).is_some() && (self.naming.is_blocking)(name);
        match self.client.get_children(&self.path).retry_throttled().await {
            Ok((names, _)) if names.iter().any(would_block) || self.has_waiting_call() => Ok(true),
            // Fail without creating a node, on which a rival's next try would fail in turn.
            Ok((names, _)) => match self.foreign_ahead(None, &names).await? {
                Some(name) => Err(self.foreign_error(&name)),
                None => Ok(false),
            },
            // `Lost` means that even the resends got no valid reply. "Not busy" is a safe guess,
            // because the caller lists the queue again when it joins.
            Err(error) if matches!(error.kind(), ErrorKind::Server(ErrorCode::NoNode) | ErrorKind::Lost) => Ok(false),
            Err(error) => Err(error),
        }
    }

    pub(crate) fn deletes_new_path(&self) -> bool {
        // Without a GUID, names would repeat in the next container.
        self.may_delete_path && self.is_programs_own && self.custom_prefix.is_none()
    }

    pub(crate) fn node_spec<'a>(&'a self, prefix: &'a str) -> NodeSpec<'a> {
        NodeSpec {
            parent: &self.path,
            has_outer_container: self.has_outer_container,
            has_persistent_parent: false,
            deletes_new_parent: self.deletes_new_path(),
            prefix,
            is_unique: self.custom_prefix.is_none(),
            data: &self.data,
            acl: self.acl.as_deref(),
            mode: CreateMode::EphemeralSequential,
        }
    }

    /// Returns the node names of all contenders, sorted by sequence number.
    ///
    /// # Errors
    ///
    /// Returns the server's errors. A missing path is not an error: the list is then empty.
    pub(crate) async fn contenders(&self) -> Result<Vec<String>, Error> {
        match self.client.with_request_timeout(self.client.get_children(&self.path).retry_throttled()).await {
            Ok((names, _)) => {
                let scan = ChildScan::new(self, &names);
                let contenders = order::sort_by_number(scan.contenders());
                scan.warn_of_foreign_contender();
                Ok(contenders.into_iter().map(|contender| contender.name.to_string()).collect())
            }
            Err(error) if error.is_server_code(ErrorCode::NoNode) => Ok(Vec::new()),
            Err(error) => Err(error),
        }
    }

    /// Reads the nodes of all contenders, in queue order. Omits contenders that leave during the
    /// call (CURATOR-358). Returns an empty list if the queue's path is missing (CURATOR-436).
    pub(crate) async fn participants(&self) -> Result<Vec<Participant>, Error> {
        self.client.with_request_timeout(self.participants_without_timeout()).await
    }

    async fn participants_without_timeout(&self) -> Result<Vec<Participant>, Error> {
        let paths: Vec<String> = self.contenders().await?.iter().map(|name| child(&self.path, name)).collect();
        // `send`, because only the limits of the send queue bound the number of these reads.
        let reads: Vec<ResponseFuture<(Bytes, Stat)>> =
            paths.iter().map(|path| self.client.get_data(path).send()).collect();
        let mut participants = Vec::with_capacity(paths.len());
        for (path, read) in paths.into_iter().zip(reads) {
            let read = match read.await {
                // The client's send queue was full, or the server is overloaded. Unlike `send`,
                // an awaited call enters a full queue.
                Err(error) if matches!(error.kind(), ErrorKind::Full | ErrorKind::Server(ErrorCode::ThrottledOp)) => {
                    self.client.get_data(&path).retry_throttled().await
                }
                read => read,
            };
            match read {
                Ok((data, stat)) => participants.push(Participant::new(path, data, &stat)),
                Err(error) if error.is_server_code(ErrorCode::NoNode) => {}
                Err(error) => return Err(error),
            }
        }
        // Sort by `czxid`, because sequence numbers repeat once the server's counter is exhausted.
        participants.sort_by_key(|participant| participant.token);
        Ok(participants)
    }

    /// Joins the queue. Rejoins it in the next session if the current session ends, and after the
    /// standby has withdrawn the node.
    ///
    /// `began_in` is the session that the client had when the call began, even if it was
    /// disconnected.
    async fn join_in_any_session(
        &self,
        began_in: Option<SessionId>,
        when_busy: WhenBusy,
    ) -> Result<Option<Acquired>, Error> {
        loop {
            let session = wait_for_session(&self.client).await?;
            if self.stays_in_session && began_in.is_some_and(|began_in| began_in != session) {
                return Err(ErrorKind::SessionChanged.into());
            }
            let queue = self.clone();
            let joining = async move { queue.join_in_session(session, when_busy).await };
            let Some(joined) = self.client.unless_hung(joining).await else {
                // The withdrawn node must not make the queue look busy.
                Box::pin(wait_for_removals(&self.client, &self.path, self.naming.is_blocking)).await;
                continue;
            };
            match joined {
                Err(error) if ErrorClass::of(&error) == ErrorClass::SessionOver => {
                    if self.stays_in_session {
                        return Err(ErrorKind::SessionChanged.into());
                    }
                }
                outcome => return outcome,
            }
        }
    }

    async fn join_in_session(&self, session: SessionId, when_busy: WhenBusy) -> Result<Option<Acquired>, Error> {
        if self.shares_contender && when_busy == WhenBusy::Wait {
            self.join_in_turn(session).await
        } else {
            self.join_alone(session, when_busy).await
        }
    }

    /// Joins the queue in `session`, and rejoins it if another client deletes the node.
    fn join_alone(&self, session: SessionId, when_busy: WhenBusy) -> BoxFuture<'_, Result<Option<Acquired>, Error>> {
        Box::pin(async move {
            for _ in 0..=MAX_REJOINS {
                match self.join_once(session, when_busy).await? {
                    JoinOutcome::First(acquired) => return Ok(Some(acquired)),
                    JoinOutcome::Busy => return Ok(None),
                    JoinOutcome::Removed => {}
                }
            }
            Err(ErrorKind::Server(ErrorCode::NoNode).into())
        })
    }
}

impl fmt::Debug for ContenderQueue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ContenderQueue").field("client", &self.client).field("path", &self.path).finish_non_exhaustive()
    }
}

/// What to do when another contender is ahead.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WhenBusy {
    /// Wait until it has left.
    Wait,
    /// Return without the lock.
    Return,
}

/// How a recipe names its nodes, and which earlier nodes block a contender. In a read-write lock,
/// for example, only writers' nodes block a reader.
#[derive(Clone, Copy, Debug)]
pub(crate) struct NamingRules {
    /// Returns the name prefix for a new node. The server appends the sequence number.
    pub(crate) prefix: fn(Guid) -> String,
    /// Parses a node name. Returns `None` if the node is not a contender.
    pub(crate) parse: fn(&str) -> Option<Contender<'_>>,
    /// Returns whether a contender with the given name blocks ours when it is ahead in the queue.
    pub(crate) is_blocking: fn(&str) -> bool,
}

/// The condition for holding a lock or lease: fewer than `max_holders` blocking nodes are ahead of
/// the holder's node. The two functions are those of [`NamingRules`].
#[derive(Clone, Copy, Debug)]
pub(crate) struct HolderLimit {
    pub(crate) parse: fn(&str) -> Option<Contender<'_>>,
    pub(crate) is_blocking: fn(&str) -> bool,
    pub(crate) max_holders: usize,
}

/// The blocking nodes that are, or may be, ahead of a contender.
pub(crate) struct NodesAhead<'a> {
    pub(crate) lower_numbered: usize,
    /// Nodes with the same number, as when the parent's sequence counter is exhausted. The older
    /// ones are ahead.
    pub(crate) tied: Vec<&'a str>,
}

impl HolderLimit {
    /// The limit of a lock: no blocking node is ahead.
    pub(crate) fn no_blocker_ahead(NamingRules { parse, is_blocking, .. }: NamingRules) -> Self {
        Self { parse, is_blocking, max_holders: 1 }
    }

    /// Returns `None` if the node named `own` is not in `names`.
    pub(crate) fn nodes_ahead_if_listed<'a>(&self, own: &str, names: &'a Children) -> Option<NodesAhead<'a>> {
        let number = names.iter().find(|name| *name == own).and_then(self.parse)?.number;
        let others = names.iter().filter(|name| *name != own && (self.is_blocking)(name)).filter_map(self.parse);
        // Sequence numbers can wrap around, so compare offsets.
        let lower_numbered = others.clone().filter(|other| other.number.offset_from(number) < 0).count();
        let tied = others.filter(|other| other.number.offset_from(number) == 0).map(|other| other.name).collect();
        Some(NodesAhead { lower_numbered, tied })
    }
}

pub(crate) fn always_blocking(_: &str) -> bool {
    true
}

/// A number that increases with each new holder of a lock, to protect resources outside ZooKeeper.
///
/// Send the token with each request to such a resource. The resource remembers the highest token
/// that it has seen, and rejects requests with a lower one. That stops a former holder that has not
/// yet noticed its loss.
///
/// The token is the zxid of the transaction that created the holder's node. So tokens keep
/// increasing even if the lock's path is deleted and created again.
///
/// Concurrent [readers](crate::recipes::RwLock::read) have different tokens. Reject a read only if
/// the resource has seen a write with a higher token.
///
/// A token prints and parses as a decimal number. With the feature `serde`, it serializes as a
/// number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize), serde(transparent))]
pub struct FencingToken(pub u64);

impl fmt::Display for FencingToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl FromStr for FencingToken {
    type Err = ParseIntError;

    fn from_str(text: &str) -> Result<Self, ParseIntError> {
        text.parse().map(Self)
    }
}

/// A contender for a lock or in an election: the holder, the leader, or a waiter.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Participant {
    /// The data of the participant's node: usually an id, or what the leader has set with
    /// [`proclaim`](crate::recipes::Candidate::proclaim).
    pub data: Bytes,
    /// The path of the participant's node.
    pub path: String,
    /// The fencing token that the participant has, or will have, as holder or leader.
    pub token: FencingToken,
}

impl Participant {
    pub(crate) fn new(path: String, data: Bytes, stat: &Stat) -> Self {
        Self { data, path, token: FencingToken(u64::try_from(stat.czxid.0).unwrap_or(0)) }
    }

    /// Returns the data as text. Invalid UTF-8 is replaced with U+FFFD.
    pub fn id(&self) -> std::borrow::Cow<'_, str> {
        String::from_utf8_lossy(&self.data)
    }
}
