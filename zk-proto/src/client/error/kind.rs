//! What can go wrong in a call.

#[cfg(feature = "recipes")]
use std::time::{Duration, SystemTime};

use super::ConnectFailure;
use crate::{
    Chroot, ConnectStringError,
    client::WatchEnd,
    code::{CreateMode, ErrorCode},
    request::{InvalidRequest, MultiFailure},
    session::{AuthFailure, End, Sent},
    wire::DecodeError,
};

/// What went wrong in a call, without the operation and the path. Returned by
/// [`Error::kind`](super::Error::kind).
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ErrorKind {
    /// The server answered with an error. Nothing was applied.
    #[error("{}{}", .0, .0.hint())]
    Server(ErrorCode),
    /// The client's chroot does not exist. Nothing was applied. The error has no
    /// [`code`](super::Error::code), so that it is not taken for a missing node.
    ///
    /// Below a mistyped chroot, every node would be missing. So until the client has found the chroot
    /// of the connect string, each call that finds no node fails with this error. That includes
    /// `exists`, except for `/`, and the first load of a view, which keeps watching. The check is
    /// one `sync` and one read, pipelined ahead of the first call. It is repeated only while the
    /// chroot is missing.
    ///
    /// A mistyped chroot must not get its own set of locks either, so only a call for the path `/`
    /// creates it.
    ///
    /// The client does not check what [`Client::chroot`](crate::Client::chroot) adds. If that node is
    /// missing, a create directly below it fails with this error, and a read finds no node.
    #[error(
        "the chroot {:?} does not exist: check it for mistakes, or create it once with \
         `ensure_path(&client, \"/\", None)`",
        crate::path::hide_options(.0.as_str())
    )]
    NoChroot(Chroot),
    /// A recipe could not set the data of this node, whose ACL allows children but no data. Nothing
    /// was applied. [`code`](super::Error::code) returns [`NoAuth`](ErrorCode::NoAuth).
    ///
    /// Locks, elections and queues create their containers so, because the server deletes an empty
    /// container together with its data.
    #[error(
        "no client may write the data of {0:?}: the node may belong to a lock or another recipe, and data needs a \
         path of its own"
    )]
    NotWritable(Box<str>),
    /// A recipe has not set the data of the node at this path, because the node gives all clients a
    /// permission that the write's [ACL](crate::recipes#permissions) does not. Nothing was applied.
    #[cfg(feature = "recipes")]
    #[error(
        "not applied: {0:?} exists, and gives all clients a permission that the ACL of the write does not; protect \
         the node with `set_acl` or \"zk acl set\""
    )]
    OpenNode(Box<str>),
    /// One operation of a `multi` failed, so none of its operations was applied.
    #[error(transparent)]
    Multi(Box<MultiFailure>),
    /// The connection was lost before the reply arrived. The server may or may not have applied the
    /// request.
    ///
    /// This error occurs only for writes and `add_watch`, because the client resends reads within
    /// the same session. A recipe's write fails with it whenever the recipe cannot find out whether
    /// it was applied.
    ///
    /// When a write is lost, the program's own writes that are queued behind it also fail with this
    /// error, so that none of them is applied without the lost one.
    #[error("connection lost before the reply; the request may have been applied")]
    Lost,
    /// The reply was larger than the limit, and the client discarded it. If the request was a
    /// write, it was applied. A retry fails in the same way: read less, or raise the limit.
    #[error("reply of {bytes} bytes is larger than the limit `receive_frame_bytes`, {limit}")]
    ReplyTooLarge {
        /// The size of the reply's frame.
        bytes: usize,
        /// [`Limits::receive_frame_bytes`](crate::Limits::receive_frame_bytes).
        limit: usize,
    },
    /// The call's time limit has passed.
    #[error("no reply in time; {sent}")]
    TimedOut {
        /// Whether the server may have seen the request. For an acquire with a time limit, this is
        /// [`Sent::No`], because the client deletes any node that the call has created.
        sent: Sent,
    },
    /// The call was [bound to a session](crate::client::Call::in_session), and a new session has
    /// replaced that one. The request was not sent.
    #[error("the request is bound to a session that has been replaced; it was not sent")]
    SessionChanged,
    /// The session has ended. If the session was lost or its driver has stopped,
    /// [`Client::last_loss`](crate::client::Client::last_loss) returns the cause.
    #[error("session {end}; {sent}{}", loss_hint(*end))]
    Ended {
        /// How the session ended.
        end: End,
        /// Whether the server may have seen the request.
        sent: Sent,
    },
    /// Authentication failed, which has ended the client permanently.
    #[error("session ended: authentication failed: {0}")]
    AuthFailed(Box<AuthFailure>),
    /// The send queue is full: it has reached the [`Limits`](crate::Limits) on requests or bytes.
    /// The request was not sent.
    ///
    /// Only [`send`](crate::client::Call::send) returns this error. An awaited call is queued
    /// anyway.
    #[error("the send queue is full; the request was not sent")]
    Full,
    /// The session already has the maximum number of watches. The request was not sent.
    ///
    /// Even an awaited call fails at once, because a wait for a watch to end might never finish.
    #[error("the session already has {limit} watches, the limit; the request was not sent")]
    TooManyWatches {
        /// [`Limits::watches`](crate::Limits::watches).
        limit: usize,
    },
    /// The session has too many ephemeral nodes for this create. The request was not sent.
    ///
    /// The transaction that ends a session lists all its ephemeral paths. Above the limit, servers
    /// could neither replicate it nor restart (ZOOKEEPER-4306). Use more sessions, or raise
    /// `send_frame_bytes` together with the servers' `jute.maxbuffer`.
    ///
    /// The session's own deletes make room at once. After this error, it can take a session timeout
    /// to notice those of other clients.
    #[error("the session's ephemeral paths would exceed the limit of {limit} bytes; the request was not sent")]
    TooManyEphemerals {
        /// Nearly twice [`Limits::send_frame_bytes`](crate::Limits::send_frame_bytes).
        limit: usize,
    },
    /// The request is larger than servers accept. It was not sent.
    ///
    /// The server replaces each ACL entry of the scheme `auth` with the client's ids, so a request
    /// can be larger in the transaction log than on the wire. The client also refuses a request
    /// whose logged size may exceed twice `send_frame_bytes`. In that case, `bytes` is the logged
    /// size, and `limit` is the doubled limit.
    ///
    /// A recipe also fails with this error after servers have closed the connection on four writes
    /// of this size. `bytes` is within `limit` then.
    #[error("request of {bytes} bytes, {} {limit}; it was not sent", too_large_reason(*bytes, *limit))]
    TooLarge {
        /// The size of the encoded request.
        bytes: usize,
        /// [`Limits::send_frame_bytes`](crate::Limits::send_frame_bytes).
        limit: usize,
    },
    /// The request is invalid. It was not sent.
    #[error(transparent)]
    Invalid(Box<InvalidRequest>),
    /// The call combined two incompatible create modes. The request was not sent.
    #[error("a node cannot be both {0} and {1}")]
    Modes(CreateMode, CreateMode),
    /// The reply cannot be decoded, or does not match the request. The server has applied the
    /// request, unless it was a `multi`, which may have failed.
    #[error("the server has processed the request, but its reply is malformed: {0}")]
    Malformed(Box<DecodeError>),
    /// The watch has ended.
    #[error(transparent)]
    Watch(WatchEnd),
    /// The client could not establish a session within its time limit.
    #[error(transparent)]
    Connect(Box<ConnectFailure>),
    /// The connect string is invalid.
    #[error(transparent)]
    ConnectString(Box<ConnectStringError>),
    /// The stored data is not what the recipe or its codec expects, or a codec cannot encode a
    /// value. Nothing was applied.
    #[error("{0}")]
    NotAValue(Box<str>),
    /// The request itself appears to cause disconnects, so the client has stopped resending it. A
    /// retry will probably cause more disconnects, and may exhaust the memory of servers.
    ///
    /// There are three cases:
    ///
    /// * A read was lost every time that it was in flight, even when it was sent alone. The
    ///   client gives up after six connections. If the last of them answered no request at all, the
    ///   server may be at fault instead of the read, so the client keeps resending it.
    /// * A `multi_read` of more than 32 nodes was lost once, and its nodes turned out to have
    ///   32 MiB or more in total.
    /// * An `idempotent` write or a `protected` create was lost four times. It may have been
    ///   applied.
    ///
    /// Read or write less at a time, and check the servers' heap size and their size limit,
    /// `jute.maxbuffer`.
    #[error(
        "this request has cost too many connections ({connections}) and is not sent again; it or its reply may \
         be too large for the server or the network"
    )]
    LostRepeatedly {
        /// How many connections were lost.
        connections: u32,
    },
    /// The server has given a recipe's node a sequence number above 2³¹ − 1, which recipes cannot
    /// order. Only ClickHouse Keeper does that. Every retry fails too, until you restart the
    /// counter by deleting `parent` while it is empty and idle.
    ///
    /// The client deletes the new node again, or moves a requeued or diverted item back. If it
    /// cannot, the node stays, and no recipe of this crate sees it. Another library's consumer may
    /// take a queue's item before it is deleted.
    #[error(
        "sequence numbers below {parent:?} have passed 2147483647, and cannot be ordered; to restart them, delete \
         that node while it is empty and idle"
    )]
    #[non_exhaustive]
    SequenceTooHigh {
        /// The path of the node that has the counter.
        parent: Box<str>,
    },
    /// A call such as [`acquire_now`] or [`acquire_within`] has given up, so the caller does not
    /// hold the lock or lease, or has not entered the barrier.
    ///
    /// This error is [transient](super::Error::is_transient). So a loop that retries transient
    /// errors continues until the lock is free, unless the call has [`or_none`].
    ///
    /// [`acquire_now`]: crate::recipes::Lock::acquire_now
    /// [`acquire_within`]: crate::recipes::Lock::acquire_within
    /// [`or_none`]: crate::recipes::AcquireCall::or_none
    #[cfg(feature = "recipes")]
    #[error("{}", not_acquired_message(*limit, holder.as_deref()))]
    #[non_exhaustive]
    NotAcquired {
        /// The time limit that has passed while the call waited for other clients. `None` for a
        /// call that does not wait, such as `acquire_now`.
        limit: Option<Duration>,
        /// The identifier of a time lease's holder. `None` for other recipes.
        holder: Option<String>,
        /// When that holder's lease ends.
        until: Option<SystemTime>,
    },
    /// A contender of another recipe or layout came first at the same path, and may hold or lead.
    /// A call that waits fails if that contender stays for a session timeout, or until the call's
    /// limit. The caller does not hold the lock. Give each recipe its own path, or use the matching
    /// layout.
    #[cfg(feature = "recipes")]
    #[error("not acquired: {node:?} is a contender of another recipe or layout, and may hold the same path")]
    #[non_exhaustive]
    ForeignContender {
        /// The path of that contender's node.
        node: Box<str>,
    },
    /// An acquire has waited for a session timeout behind a [lost](crate::recipes::Loss::Presumed)
    /// guard of the same client, whose node still exists. Repeated calls that give up sooner get this
    /// error after the same time. Drop that guard, or retry if another task still works under it.
    #[cfg(feature = "recipes")]
    #[error("not acquired: a lost guard of this client still has its node; drop that guard first")]
    LostGuard,
    /// A take has found no item of its own, but one of another kind of queue or another layout,
    /// which it would never take. Use the same queue and layout as the producer, or give each its
    /// own path.
    #[cfg(feature = "recipes")]
    #[error("{node:?} is an item of another queue or layout ({recognized_by}): use that, or another path")]
    #[non_exhaustive]
    ForeignItem {
        /// The path of that item's node.
        node: Box<str>,
        /// The queues or layouts that use such names, for a message.
        recognized_by: &'static str,
    },
    /// A recipe has not written, because the caller's function has returned no change, or a
    /// condition was not met.
    ///
    /// On a busy leader, that decision can miss another client's latest write, unless you call
    /// [`quorum_sync`](crate::client::Client::quorum_sync) first. A delete of a missing node does
    /// that itself.
    #[cfg(feature = "recipes")]
    #[error("not applied: no change was needed, or a condition was not met")]
    Declined,
    /// A recipe's retry policy has given up: the time limit has passed, or other clients kept
    /// writing. Nothing was applied.
    #[cfg(feature = "recipes")]
    #[error("not applied: gave up, because the time limit passed or other clients kept writing")]
    GaveUp,
    /// The item was not put, because the queue has reached its maximum number of items.
    #[cfg(feature = "recipes")]
    #[error("not applied: the queue is full")]
    QueueFull,
    /// The caller no longer holds what the write depends on, such as the claim on a queue's item,
    /// or the lock of a [fence](crate::recipes::Transaction::fence).
    /// Nothing was applied.
    #[cfg(feature = "recipes")]
    #[error("not applied: the claim was lost, and another worker may get the item")]
    NotHeld,
    /// A number or an epoch would leave its range. Nothing was applied.
    #[cfg(feature = "recipes")]
    #[error("the result is out of range")]
    Overflow,
    /// A number is less than one that the [`IdAllocator`](crate::recipes::IdAllocator) has taken:
    /// the servers were restored from a backup or emptied, or a client has lowered or deleted it.
    #[cfg(feature = "recipes")]
    #[error("the number went back from {expected} to {found}: set it above every id in use")]
    WentBack {
        /// The end of the allocator's last block.
        expected: i64,
        /// The number in the node.
        found: i64,
    },
    /// The caller has asked a semaphore for more leases than its fixed maximum allows.
    #[cfg(feature = "recipes")]
    #[error("{wanted} leases are wanted at once, but the semaphore has {max} in all")]
    TooManyLeases {
        /// The number of leases that the caller asked for.
        wanted: u32,
        /// The semaphore's maximum.
        max: u32,
    },
    /// The maximum in a semaphore's node differs from this client's. Only
    /// [kazoo's layout](crate::recipes::SemaphoreLayout::Kazoo) makes this check.
    #[cfg(feature = "recipes")]
    #[error("other clients use a maximum of {stored} leases, this one a maximum of {max}")]
    OtherMaximum {
        /// The maximum stored in the node.
        stored: i64,
        /// The maximum that this client was given.
        max: u32,
    },
    /// A cache or another view has not finished its first load.
    #[cfg(feature = "recipes")]
    #[error("not loaded yet")]
    NotLoaded,
    /// A service has no instance to pick.
    #[cfg(feature = "recipes")]
    #[error("the service has no available instance")]
    NoInstance,
    /// The system could not start the thread of `lead_blocking`, for this reason. The work has not
    /// run.
    #[cfg(feature = "recipes")]
    #[error("the system cannot start a thread: {0}")]
    NoThread(Box<str>),
    /// A persistent watch may have missed events. Read the watched nodes again. The watch itself
    /// continues.
    #[error("events may have been missed: read the nodes again; the watch continues")]
    Resync,
    /// [`close`](crate::client::Client::close) leaves a write, a queue's item or an ephemeral node
    /// behind. The client is closed nevertheless.
    #[error("{}", close_message(*abandoned_writes, *is_confirmed))]
    CloseIncomplete {
        /// How many writes were given up, including those that would have put an item back. Those
        /// that were sent may have been applied.
        abandoned_writes: u64,
        /// Whether the session is known to be over. Otherwise its ephemeral nodes may stay until it
        /// expires.
        is_confirmed: bool,
    },
}

fn too_large_reason(bytes: usize, limit: usize) -> &'static str {
    if bytes > limit {
        return "the limit is";
    }
    "a size at which servers keep closing the connection: their `jute.maxbuffer` may be below `send_frame_bytes`,"
}

pub(super) fn loss_hint(end: End) -> &'static str {
    match end {
        End::Closed | End::AuthFailed => "",
        End::Expired | End::Rejected => "; `Client::last_loss` returns the cause",
    }
}

#[cfg(feature = "recipes")]
fn not_acquired_message(limit: Option<Duration>, holder: Option<&str>) -> String {
    match (limit, holder) {
        (_, Some(holder)) => format!("not acquired: {holder:?} holds the lease"),
        (None, None) => "not acquired: another contender holds the lock or lease, or waits for it".into(),
        (Some(limit), None) => format!("not acquired: gave up after waiting {limit:?} for other clients"),
    }
}

fn close_message(abandoned_writes: u64, is_confirmed: bool) -> String {
    const UNCONFIRMED: &str = "no server has confirmed the end of the session, so it may last until it expires";
    match (abandoned_writes, is_confirmed) {
        (0, _) => format!("close is incomplete: {UNCONFIRMED}"),
        (writes, true) => format!("close is incomplete: it has abandoned writes ({writes})"),
        (writes, false) => format!("close is incomplete: it has abandoned writes ({writes}), and {UNCONFIRMED}"),
    }
}
