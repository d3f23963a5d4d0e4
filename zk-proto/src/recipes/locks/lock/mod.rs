//! A fair distributed mutex.
//!
//! [`Lock`] waits in the queue that [`contention`](super::contention) implements, and returns a
//! [`LockGuard`]. Semaphore leases and leader elections are built on the same guard. To understand
//! the guard, begin with [`status`].
//!
//! | module | contents |
//! |---|---|
//! | [`status`] | the guard's state machine: held, in doubt or lost |
//! | [`guard`] | the handle that the program gets, and the state that it shares with its task |
//! | [`tracking`] | that background task, which watches the holder's node and the session |
//! | [`own_blocker`] | the warning about an acquire that waits behind its own client's old guard |
//! | [`late_work`] | the warning about work that continues after a loss |

mod blocking;
mod guard;
mod late_work;
mod loss_warning;
mod own_blocker;
mod retention;
mod status;
mod tracking;

use core::time::Duration;

pub use super::contention::FencingToken;
use super::{
    AcquireCall,
    contention::{Contender, ContenderQueue, NamingRules, Participant, WaitReason, WhenBusy, always_blocking},
};
use crate::{
    SessionId,
    client::{Client, Error},
    recipes::nodes::{guid::Guid, sequence_number::Number},
    record::Acl,
};
pub use blocking::Hold;
pub(crate) use blocking::{BlockingWork, Holding, run_blocking};
pub(crate) use guard::FailingCheck;
pub(crate) use guard::StatusReader;
pub use guard::{LockGuard, revoke};
pub(crate) use late_work::RunningWork;
pub(crate) use own_blocker::{blocked_by_lost_guard, is_blocked_by_lost_guard};
pub(crate) use retention::RetainedNode;
pub use status::{LockStatus, Loss};

/// A distributed mutex: one caller holds it at a time, and waiting clients take turns.
/// Works beside Curator's `InterProcessMutex` by default, and kazoo's `Lock` only with
/// [`LockLayout::Kazoo`].
///
/// Each *contender* (the holder or a waiting client) has an ephemeral sequential node below the
/// lock's path. [`acquire`](Self::acquire) returns a [`LockGuard`], which holds the lock until it is
/// released, dropped or lost.
///
/// ```
/// # use zk_proto::client::{Client, Error};
/// # use zk_proto::recipes::Lock;
/// # async fn example(client: Client) -> Result<(), Error> {
/// let lock = Lock::new(&client, "/locks/report")?;
/// let held = lock.acquire().await?;
///
/// // The server applies this write only if the lock is still held at that moment.
/// held.transaction().set_data("/report", b"done", None).await?;
///
/// held.release().await?;
/// # Ok(())
/// # }
/// ```
///
/// # What it guarantees
///
/// The holder's node has the lowest sequence number below the lock's path. The server has confirmed
/// that this node belongs to a live session, and that all nodes ahead of it are deleted.
///
/// No lock service can stop a holder that is paused until its session has expired, and then
/// continues as if it still held the lock. Protect your work against that:
///
/// * Make writes to ZooKeeper through [`LockGuard::transaction`]. The whole transaction fails if
///   the lock's node is gone.
/// * Send the [fencing token](LockGuard::fencing_token) with writes to other systems. They must
///   reject a token that is lower than the highest they have seen.
/// * Finish all other work before [`valid_until`](LockGuard::valid_until), which is only an
///   estimate, and wait for [`lost`](LockGuard::lost) concurrently with the work.
///   [`LockGuard::run`] cancels a future when the lock is lost.
///
/// The lock is not reentrant: a holder that acquires it again deadlocks. Two `Lock`s on the same
/// path exclude each other, even if they use the same client.
///
/// # Many tasks
///
/// A client has one contender for each path. Its calls wait in the client, and get the lock in order
/// of arrival, each with its own node and a greater fencing token. After a release, the client goes to
/// the end of the queue. A call that times out or is dropped leaves the client's place to the next.
///
/// A call thus waits for one turn of each waiting client, for itself and for each call ahead of it in
/// its own client. Choose time limits for that, or give a busy process several clients.
///
/// [`participants`](Self::participants) shows one node for all these calls. A guard from
/// [`acquire_now`](Self::acquire_now) has a separate contender, and so do `Lock`s that differ in an
/// option of their node, such as its [data](Self::data).
///
/// # Failures and cancellation
///
/// * **The connection is lost.** A waiter keeps its place in the queue. A holder's status becomes
///   [`LockStatus::InDoubt`]. It returns to [`Held`](LockStatus::Held) if the client reconnects in
///   time; otherwise the lock is [lost](Loss).
/// * **The session expires.** A waiter rejoins the queue at the end, in the next session, unless
///   [`stay_in_session`](Self::stay_in_session) is set. A holder loses the lock with
///   [`Loss::SessionOver`]. The client then deletes nothing, and does not reacquire the lock.
/// * **The future or the guard is dropped.** The client deletes the node in the background.
/// * **The client ends.** A waiting call fails. A holder loses the lock with [`Loss::SessionOver`].
/// * **The program [blocks](crate::recipes#blocking) the driver.** The session can expire. Another
///   client then gets the lock while the blocking work is still running.
/// * **Another client deletes the node.** A waiter may notice that only when the contender ahead of
///   it leaves, and then rejoins the queue at the end. A holder loses the lock with
///   [`Loss::Removed`].
/// * **The server [refuses](crate::recipes#when-the-server-refuses) a request.** The call fails.
///   The client deletes its node as soon as the server allows that.
/// * **The path's sequence counter is exhausted**, after 2³¹ nodes were created below it. Waiters
///   are then ordered by the creation of their nodes, and the holder is not affected. See
///   [`LockGuard::remaining_sequence`]. On ClickHouse Keeper, a new acquire fails with
///   [`ErrorKind::SequenceTooHigh`](crate::ErrorKind::SequenceTooHigh) instead.
///
/// # When a lost guard's node is deleted
///
/// If no server answers before the session could expire, the guard is lost, but the session and the
/// node may survive. The node then blocks all other contenders. The client does not delete it at
/// once, because the holder may still be working.
///
/// **The node is deleted as soon as one of these happens:**
///
/// * The guard is dropped.
/// * [`lost`](LockGuard::lost) or [`run`](LockGuard::run) returns the loss.
///
/// [`Loss::Presumed`] has the full rule, with its timing.
///
/// # Cost
///
/// An uncontended acquire takes one round trip if the lock's path exists, and three if only its
/// parent exists. The client creates a missing path as a container node. The release deletes that
/// path again unless another contender has come, so a path for each order leaves nothing behind. A
/// path that one client creates for the fourth time stays, until the server deletes it some time after
/// the last contender has left. To keep a path, create it beforehand.
///
/// With a [`node_prefix`](Self::node_prefix) or kazoo's layout, only the server deletes paths: by
/// default at most 10,000 a minute (`znode.container.maxPerMinute`). ClickHouse Keeper and ZooKeeper
/// 3.4 have no containers, so there a path stays until you delete it.
///
/// A release wakes one waiter, which then lists the queue. So passing the lock to another client
/// takes two round trips, and such an acquisition costs six requests in all. See also
/// [`fast_handover`](Self::fast_handover). Within one client, it takes one round trip. After a
/// reconnect, the holder reads its node and lists the queue.
///
/// # Compatibility
///
/// No [layout](LockLayout) excludes Curator's `InterProcessSemaphoreMutex`: use a
/// [`Semaphore`](crate::recipes::Semaphore) with one lease.
///
/// If another ephemeral, numbered child of the path came first, an acquire waits for it,
/// and fails with [`ErrorKind::ForeignContender`](crate::ErrorKind::ForeignContender) after a
/// session timeout. A holder does not see a rival that comes later.
///
/// Beside kazoo, create the path with [`ensure_path`](crate::recipes::ensure_path) before any client
/// uses it. Otherwise it becomes a container, which a later `ensure_path` does not change. It is
/// deleted when it is empty, and kazoo then fails with `NoNodeError`.
///
/// Create no other nodes below the lock's path. Curator waits for any node with a name that sorts
/// before its own, and go-zookeeper fails on a name that does not end with a number.
#[doc(alias = "InterProcessMutex")]
#[doc(alias = "Mutex", alias = "DistributedLock")]
#[derive(Clone, Debug)]
pub struct Lock(ContenderQueue);

impl Lock {
    /// Creates a lock at `path`, without sending a request.
    ///
    /// # Errors
    ///
    /// Returns [`ErrorKind::Invalid`](crate::ErrorKind::Invalid) if `path` is not a valid path.
    pub fn new(client: &Client, path: &str) -> Result<Self, Error> {
        let queue = ContenderQueue::new(client, path, LockLayout::default().naming())?;
        Ok(Self(ContenderQueue { shares_contender: true, may_delete_path: true, ..queue }))
    }

    /// Sets how the contenders' nodes are named. Default: [`LockLayout::Curator`].
    ///
    /// A [`node_prefix`](Self::node_prefix) takes precedence.
    pub fn layout(mut self, layout: LockLayout) -> Self {
        self.0.set_naming(layout.naming());
        self.0.may_delete_path = layout != LockLayout::Kazoo;
        self
    }

    /// Names the contender's node `<prefix><number>`, without a unique id. Use this if other
    /// programs expect particular names. Every node below the lock's path then counts as a
    /// contender if its name ends with a sequence number.
    ///
    /// Names without a unique id come with these conditions:
    ///
    /// * All other clients of the lock must also accept these names. Curator and kazoo do not
    ///   accept arbitrary names. A `Lock` without this option accepts a prefix that ends with
    ///   `lock-`. Behind a node with another one, such as `n-`, it waits, and fails with
    ///   [`ForeignContender`](crate::ErrorKind::ForeignContender) after a session timeout.
    /// * A lock of `zookeeper-client` accepts its own name as the prefix, such as `n-`, with or
    ///   without `lock-` behind it.
    /// * Acquiring and releasing take one more round trip each. If a stalled server may still
    ///   deliver a lost write, a release waits for up to
    ///   [`late_write_wait`](crate::Config::late_write_wait) (12 s by default).
    /// * If one client cancels `n` acquires before their creates are answered, it sends O(n²)
    ///   requests, because each cleanup must search for a node.
    /// * Give all contenders of one client the same [data](Self::data). After a lost connection,
    ///   one of them may adopt the node that another has created.
    /// * Create no other ephemeral nodes with this prefix below the path. A contender could mistake
    ///   such a node for its own.
    /// * Delete the lock's path only while there are no contenders. Sequence numbers then restart,
    ///   so a later holder's node can get the name of this holder's node. [`LockGuard::check`]
    ///   cannot tell the two apart until the guard has noticed its loss. And a release that an
    ///   outage has delayed can delete the later holder's node.
    /// * After 10⁹ nodes, numbers have no leading zero, so a hyphen at the end of the prefix looks
    ///   like a minus sign. The lock stays exclusive and fair, but each waiter reads all nodes,
    ///   [`contenders`](Self::contenders) is unsorted, and [`LockGuard::remaining_sequence`] is too
    ///   high. A client that uses both the prefixes `job` and `job-` on one path can then confuse
    ///   their nodes, and leave one behind.
    /// * After 2³¹ nodes, you must delete the path: the server refuses further nodes with
    ///   [`NodeExists`](crate::code::ErrorCode::NodeExists).
    ///
    /// # Errors
    ///
    /// Returns [`ErrorKind::Invalid`](crate::ErrorKind::Invalid) if the prefix is empty, is not
    /// valid in a node name, or ends with a digit. Such an ending could be mistaken for a part of
    /// the number.
    pub fn node_prefix(mut self, prefix: &str) -> Result<Self, Error> {
        self.0.set_prefix(prefix)?;
        Ok(self)
    }

    /// Sets the data of the contender's node, such as a host name for operators to read. Default:
    /// empty.
    pub fn data(mut self, data: impl AsRef<[u8]>) -> Self {
        self.0.data = data.as_ref().into();
        self
    }

    /// Sets the ACL of the nodes that this lock creates, including the node at its path. Default:
    /// the client's [`default_acl`](crate::client::Builder::default_acl).
    pub fn acl(mut self, acl: &[Acl]) -> Self {
        self.0.acl = Some(acl.into());
        self
    }

    /// Makes a waiting call fail with
    /// [`ErrorKind::SessionChanged`](crate::ErrorKind::SessionChanged) if the session expires. By
    /// default, the call rejoins the queue at the end, in the next session.
    ///
    /// Use this if the caller also holds something else that ends with the session. The call stays
    /// in the [session](Client::session) that the client has when the call begins, even during an
    /// outage. If the client has none, the call stays in the next one.
    pub fn stay_in_session(mut self) -> Self {
        self.0.stays_in_session = true;
        self
    }

    /// Lets this contender take over the lock in one round trip instead of two. That doubles the
    /// throughput of a lock that is held only briefly.
    ///
    /// The waiter lists the queue in advance, while its predecessor holds the lock. It then relies
    /// on a watch to learn whether its own node still exists.
    ///
    /// **The waiter may therefore get a guard that is already lost**, in two cases:
    ///
    /// * One transaction deletes both the holder's node and the waiter's, as
    ///   [`delete_recursive`](crate::recipes::delete_recursive) does.
    /// * The waiter's node is deleted, and the server
    ///   [withholds](crate::recipes#when-events-are-withheld) the event.
    ///
    /// Such a guard reports [`Held`](LockStatus::Held) until the event arrives or a periodic check
    /// finds the loss. Its transactions fail, and its fencing token is lower than the next
    /// holder's.
    ///
    /// With this option, a release wakes two waiters, and each contended acquisition costs seven
    /// requests. If the predecessor has held the lock for long (over a second, or over twenty round
    /// trips), the waiter reads its own node again, which takes a second round trip. The option has
    /// no effect together with [`node_prefix`](Self::node_prefix).
    pub fn fast_handover(mut self) -> Self {
        self.0.has_fast_handover = true;
        self
    }

    /// Returns the lock's path.
    pub fn path(&self) -> &str {
        &self.0.path
    }

    /// Waits until the lock is acquired, and returns its guard.
    ///
    /// Drop any earlier [`LockGuard`] of this lock first, even if it is in doubt or lost. Otherwise
    /// this call waits for that guard's node. Behind a lost guard, it fails with
    /// [`LostGuard`](crate::ErrorKind::LostGuard) after a session timeout.
    ///
    /// To limit the wait, use [`acquire_within`](Self::acquire_within). tokio's `timeout` nests two
    /// results, and the compiler does not warn if you check only one.
    ///
    /// # Errors
    ///
    /// Fails if the client has ended, or the server returns an error such as
    /// [`NoAuth`](crate::code::ErrorCode::NoAuth).
    ///
    #[doc = burst_docs!(shares_contender)]
    #[doc(alias = "lock")]
    pub async fn acquire(&self) -> Result<LockGuard, Error> {
        LockGuard::acquire(&self.0).await.map_err(self.0.client.at("Lock::acquire", self.path()))
    }

    /// Acquires the lock if no other contender holds it or waits for it. Otherwise fails with
    /// [`ErrorKind::NotAcquired`](crate::ErrorKind::NotAcquired). A concurrent `acquire_now` on the
    /// same client counts as a contender while it creates its node, even if it then fails or is
    /// cancelled.
    ///
    /// The answer comes from the connected server, which may lag behind. If another process has
    /// told you that it released the lock, call [`Client::quorum_sync`] first.
    ///
    /// The call does not wait for other contenders, but it does wait for a connection. If the
    /// client is still deleting the node of a dropped guard, the call also waits up to a second for
    /// that deletion.
    ///
    /// # Errors
    ///
    /// The same as for [`acquire`](Self::acquire).
    ///
    #[doc = burst_docs!(holds_node)]
    #[doc(alias = "try_lock", alias = "try_acquire")]
    pub fn acquire_now(&self) -> AcquireCall<'_, LockGuard> {
        AcquireCall::contending(
            || is_blocked_by_lost_guard(&self.0.client, self.path()),
            None,
            self.0.client.at("Lock::acquire_now", self.path()),
            LockGuard::try_acquire(&self.0),
        )
    }

    /// Like [`acquire`](Self::acquire), but fails with
    /// [`ErrorKind::NotAcquired`](crate::ErrorKind::NotAcquired) if another contender keeps the
    /// call waiting for `limit`. If the time passes before a server has shown such a contender, or
    /// the session is [presumed lost](crate::session::State::PresumedLost) by then, the error is
    /// [`ErrorKind::TimedOut`](crate::ErrorKind::TimedOut).
    ///
    /// The limit includes the time for the call's [own requests](Self#cost) and the server's fsync.
    /// With a limit shorter than that, the call never succeeds. To avoid waiting, use
    /// [`acquire_now`](Self::acquire_now).
    ///
    /// # Errors
    ///
    /// The same as for [`acquire`](Self::acquire).
    ///
    #[doc = burst_docs!(shares_contender)]
    #[doc(alias = "acquire_timeout")]
    pub fn acquire_within(&self, limit: Duration) -> AcquireCall<'_, LockGuard> {
        AcquireCall::contending(
            || is_blocked_by_lost_guard(&self.0.client, self.path()),
            Some(limit),
            self.0.client.at("Lock::acquire_within", self.path()),
            async move {
                let wait_reason = WaitReason::new();
                wait_reason.timeout_or_none(&self.0.client, limit, self.recording(&wait_reason).acquire()).await
            },
        )
    }

    pub(crate) fn recording(&self, wait_reason: &WaitReason) -> Self {
        Self(self.0.recording(wait_reason))
    }

    /// Acquires the lock in `session`, and fails if that session ends.
    pub(crate) async fn acquire_in(&self, session: SessionId, when_busy: WhenBusy) -> Result<Option<LockGuard>, Error> {
        Ok(self.0.acquire_in(session, when_busy).await?.map(|acquired| LockGuard::new(acquired, self.0.naming)))
    }

    /// Returns the node names of the holder and the waiters, sorted by sequence number. That is the
    /// order of the queue, unless the [counter is exhausted](LockGuard::remaining_sequence).
    ///
    /// # Errors
    ///
    /// Returns the server's errors. A missing lock path is not an error: the list is then empty.
    #[doc(alias = "getParticipantNodes")]
    pub async fn contenders(&self) -> Result<Vec<String>, Error> {
        self.0.contenders().await.map_err(self.0.client.at("Lock::contenders", self.path()))
    }

    /// Returns the holder and the waiters in queue order, with the [data](Self::data) of their
    /// nodes. Sends one read per contender, and omits contenders that leave during the call.
    ///
    /// # Errors
    ///
    /// The same as for [`contenders`](Self::contenders).
    pub async fn participants(&self) -> Result<Vec<Participant>, Error> {
        self.0.participants().await.map_err(self.0.client.at("Lock::participants", self.path()))
    }
}

/// How the nodes below a [`Lock`] are named.
///
/// A contender waits for another only if it recognizes the other's node name. This crate recognizes
/// the names of all three layouts, regardless of the layout that it uses for its own nodes.
///
/// | the holder uses | these clients wait for it |
/// |---|---|
/// | this crate, with `Curator` or `GoZookeeper` | this crate, Curator, go-zookeeper, kazoo* |
/// | this crate, with `Kazoo` | this crate, kazoo, go-zookeeper |
/// | Curator, go-zookeeper or kazoo | this crate, with any layout |
///
/// \* Only with `extra_lock_patterns=["lock-"]`. kazoo also needs this setting to wait for Curator.
/// Curator never waits for kazoo.
///
/// go-zookeeper recognizes the nodes of both Curator and kazoo.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum LockLayout {
    /// `_c_<uuid>-lock-<number>`, as in Apache Curator's `InterProcessMutex` and `LeaderSelector`.
    #[default]
    Curator,
    /// `<32 hex digits>__lock__<number>`, as in kazoo's `Lock` and `Election`.
    Kazoo,
    /// `_c_<32 hex digits>-lock-<number>`, as in go-zookeeper's `Lock`.
    GoZookeeper,
}

impl LockLayout {
    pub(crate) fn naming(self) -> NamingRules {
        let prefix: fn(Guid) -> String = match self {
            Self::Curator => |guid| format!("_c_{}-lock-", guid.dashed()),
            Self::Kazoo => |guid| format!("{}__lock__", guid.to_hex()),
            Self::GoZookeeper => |guid| format!("_c_{}-lock-", guid.to_hex()),
        };
        NamingRules { prefix, parse: parse_contender, is_blocking: always_blocking }
    }
}

/// Parses the name of a contender's node, in any layout.
pub(crate) fn parse_contender(name: &str) -> Option<Contender<'_>> {
    let after = |mark| name.rsplit_once(mark).and_then(|(_, number)| Number::parse(number));
    let number = after("lock-").or_else(|| after("__lock__"))?;
    Some(Contender { name, number })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_of_every_layout_are_recognized_and_others_are_not() {
        for name in [
            "_c_3be498f4-e420-4aaa-bb40-031367eba665-lock-0000000007",
            "2df2301d2b0546b1a40cb7594efb1a35__lock__0000000007",
            "_c_2df2301d2b0546b1a40cb7594efb1a35-lock-0000000007",
            "lock-0000000007",
        ] {
            assert_eq!(parse_contender(name).map(|contender| contender.number), Number::parse("0000000007"), "{name}");
        }
        // A name must end with a lock's marker and ten digits.
        for name in ["lease-0000000007", "lock-", "lock-7", "__rlock__", "config", "lock-0000000007-x"] {
            assert_eq!(parse_contender(name), None, "{name}");
        }
        assert!(parse_contender("x-lock--2147483648").is_some(), "a counter that has wrapped");
    }
}
