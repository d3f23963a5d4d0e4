//! A fair distributed readers-writer lock.
//!
//! Readers and writers wait in one queue ([`contention`](super::contention)). They differ only in
//! the names of their nodes, and in which names they wait for (`RwLockLayout`). A reader gets a
//! [`LockGuard`]. A writer gets a [`WriteGuard`], which it can downgrade to a reader's guard.

use core::time::Duration;
use std::ops::Deref;

use super::{
    AcquireCall,
    contention::{Contender, ContenderQueue, NamingRules, WaitReason, always_blocking},
    lock::{LockGuard, is_blocked_by_lost_guard},
};
use crate::{
    SessionId,
    client::{Client, Error},
    code::{CreateMode, ErrorCode},
    recipes::{
        data::fence::{FenceCheck, Sealed},
        nodes::{cleanup::child, guid::Guid, orphans::new_node_guid, sequence_number::Number},
        requests::session::wait_if_retryable_in_session,
    },
    record::Acl,
    request::Create2,
};

/// The markers that precede the sequence number in a node name, and what each of them means.
const MARKERS: [(&str, Intent); 4] =
    [("__READ__", Intent::Read), ("__WRIT__", Intent::Write), ("__rlock__", Intent::Read), ("__lock__", Intent::Write)];

/// A distributed readers-writer lock: many readers hold it at once, or one writer alone. Works
/// beside Curator's `InterProcessReadWriteLock` by default, and kazoo's `ReadLock` and `WriteLock`
/// only with [`RwLockLayout::Kazoo`]. No layout matches ZooKeeper's own `WriteLock`.
///
/// ```
/// # use zk_proto::client::{Client, Error};
/// # use zk_proto::recipes::RwLock;
/// # async fn example(client: Client) -> Result<(), Error> {
/// let lock = RwLock::new(&client, "/locks/catalogue")?;
///
/// let writing = lock.write().await?;
/// writing.transaction().set_data("/catalogue", b"new", None).await?;
///
/// // Other writers stay blocked. Readers that waited for this writer now share the lock.
/// let reading = writing.downgrade().await?;
/// let (catalogue, _) = client.get_data("/catalogue").await?;
/// # _ = catalogue;
///
/// reading.release().await?;
/// # Ok(())
/// # }
/// ```
///
/// # What it guarantees
///
/// Readers and writers wait in one queue, in order of arrival. A writer gets the lock when all
/// earlier contenders have left. A reader gets it when all earlier writers have left, including
/// writers that are still waiting. So neither readers nor writers starve.
///
/// A writer's [fencing token](LockGuard::fencing_token) is higher than those of all earlier
/// holders. Any holder can lose the lock while it works: protect the work as
/// [`Lock`](super::Lock#what-it-guarantees) describes.
///
/// A writer can become a reader, with [`WriteGuard::downgrade`]. A reader cannot upgrade, because
/// two readers that both tried would wait for each other for ever. If a reader calls
/// [`write`](Self::write), that call joins the queue like any other, and deadlocks behind the
/// reader's own guard. So release the read guard first. Once you hold the write guard, read your
/// data again: another writer may have changed it in between.
///
/// # Failures and cancellation
///
/// * **The connection is lost.** A waiter keeps its place in the queue. A holder is
///   [in doubt](super::LockStatus::InDoubt). It holds the lock again if the client reconnects in
///   time; otherwise the lock is lost. A lost guard's node is not deleted at once: see
///   [`Loss::Presumed`](super::Loss::Presumed).
/// * **The session expires.** A waiter rejoins the queue at the end, in the next session, unless
///   [`stay_in_session`](Self::stay_in_session) is set. A holder loses the lock with
///   [`Loss::SessionOver`](super::Loss::SessionOver).
/// * **The future or the guard is dropped.** The client deletes the node in the background.
/// * **The program [blocks](crate::recipes#blocking) the driver.** The session can expire. Another
///   client then gets the lock while the blocking work is still running.
/// * **Another client deletes the node.** A waiter may notice that only when the contender ahead of
///   it leaves, and then rejoins the queue at the end. A holder loses the lock with
///   [`Loss::Removed`](super::Loss::Removed).
/// * **The server [refuses](crate::recipes#when-the-server-refuses) a request.** The call fails.
///   The client deletes its node as soon as the server allows that.
/// * **The path's [sequence counter](LockGuard::remaining_sequence) is exhausted.** Waiters are
///   then ordered by the creation of their nodes, and holders are not affected. On ClickHouse
///   Keeper, a new acquire fails with
///   [`ErrorKind::SequenceTooHigh`](crate::ErrorKind::SequenceTooHigh) instead.
///
/// # Cost
///
/// An uncontended acquire costs the same as for a [`Lock`](super::Lock#cost). A release wakes one
/// waiting writer, or the readers that were waiting only for the released writer.
///
/// # Compatibility
///
/// If the lock's path is missing, the client creates it as a container node. Create no other nodes
/// below it: other libraries may mistake them for contenders.
#[doc(alias = "InterProcessReadWriteLock", alias = "ReadWriteLock")]
#[doc(alias = "ReadLock", alias = "WriteLock")]
#[derive(Clone, Debug)]
pub struct RwLock {
    /// A template: `readers` and `writers` copy it, and replace its naming rules.
    contenders: ContenderQueue,
    layout: RwLockLayout,
}

impl RwLock {
    /// Creates a lock at `path`, without sending a request.
    ///
    /// # Errors
    ///
    /// Returns [`ErrorKind::Invalid`](crate::ErrorKind::Invalid) if `path` is not a valid path.
    pub fn new(client: &Client, path: &str) -> Result<Self, Error> {
        let layout = RwLockLayout::default();
        Ok(Self { contenders: ContenderQueue::new(client, path, layout.writers())?, layout })
    }

    /// Sets how the contenders' nodes are named. Default: [`RwLockLayout::Curator`].
    pub fn layout(mut self, layout: RwLockLayout) -> Self {
        self.layout = layout;
        self
    }

    /// Sets the data of the contender's node, such as a host name for operators to read. Default:
    /// empty.
    pub fn data(mut self, data: impl AsRef<[u8]>) -> Self {
        self.contenders.data = data.as_ref().into();
        self
    }

    /// Sets the ACL of the nodes that this lock creates, including the node at its path. Default:
    /// the client's [`default_acl`](crate::client::Builder::default_acl).
    pub fn acl(mut self, acl: &[Acl]) -> Self {
        self.contenders.acl = Some(acl.into());
        self
    }

    /// Makes a waiting call fail with
    /// [`ErrorKind::SessionChanged`](crate::ErrorKind::SessionChanged) if the session expires. By
    /// default, the call rejoins the queue at the end, in the next session.
    /// [`Lock::stay_in_session`](super::Lock::stay_in_session) says which session the call stays
    /// in.
    pub fn stay_in_session(mut self) -> Self {
        self.contenders.stays_in_session = true;
        self
    }

    /// Returns the lock's path.
    pub fn path(&self) -> &str {
        &self.contenders.path
    }

    /// Waits until the lock is acquired for reading, and returns the guard.
    ///
    /// # Errors
    ///
    /// Fails if the client has ended, or the server returns an error such as
    /// [`NoAuth`](crate::code::ErrorCode::NoAuth).
    ///
    #[doc = burst_docs!(contends)]
    #[doc(alias = "read_lock")]
    pub async fn read(&self) -> Result<LockGuard, Error> {
        LockGuard::acquire(&self.readers()).await.map_err(self.contenders.client.at("RwLock::read", self.path()))
    }

    /// Acquires the lock for reading if no writer holds it or waits for it. Otherwise fails with
    /// [`ErrorKind::NotAcquired`](crate::ErrorKind::NotAcquired). The call still waits for a
    /// connection.
    ///
    /// # Errors
    ///
    /// The same as for [`read`](Self::read).
    ///
    #[doc = burst_docs!(contends)]
    #[doc(alias = "try_read")]
    pub fn read_now(&self) -> AcquireCall<'_, LockGuard> {
        AcquireCall::contending(
            || is_blocked_by_lost_guard(&self.contenders.client, self.path()),
            None,
            self.contenders.client.at("RwLock::read_now", self.path()),
            async { LockGuard::try_acquire(&self.readers()).await },
        )
    }

    /// Like [`read`](Self::read), but fails with
    /// [`ErrorKind::NotAcquired`](crate::ErrorKind::NotAcquired) if the lock is not acquired within
    /// `limit`.
    ///
    /// The limit includes the time for the call's [own requests](Self#cost) and the server's fsync.
    /// With a limit shorter than that, the call never succeeds. To avoid waiting, use
    /// [`read_now`](Self::read_now).
    ///
    /// # Errors
    ///
    /// The same as for [`read`](Self::read). After `limit`, the error is
    /// [`ErrorKind::TimedOut`](crate::ErrorKind::TimedOut) instead of `NotAcquired`
    /// [if no server has shown a contender](super::Lock::acquire_within).
    ///
    #[doc = burst_docs!(contends)]
    #[doc(alias = "read_timeout")]
    pub fn read_within(&self, limit: Duration) -> AcquireCall<'_, LockGuard> {
        AcquireCall::contending(
            || is_blocked_by_lost_guard(&self.contenders.client, self.path()),
            Some(limit),
            self.contenders.client.at("RwLock::read_within", self.path()),
            async move {
                let wait_reason = WaitReason::new();
                // Boxed, because the future of `timeout_or_none` is three times the size of the one
                // that it wraps.
                wait_reason
                    .timeout_or_none(&self.contenders.client, limit, Box::pin(self.recording(&wait_reason).read()))
                    .await
            },
        )
    }

    /// Waits until the lock is acquired for writing, and returns the guard.
    ///
    /// # Errors
    ///
    /// The same as for [`read`](Self::read).
    ///
    #[doc = burst_docs!(contends)]
    #[doc(alias = "write_lock")]
    pub async fn write(&self) -> Result<WriteGuard, Error> {
        let guard = LockGuard::acquire(&self.writers())
            .await
            .map_err(self.contenders.client.at("RwLock::write", self.path()))?;
        Ok(WriteGuard::new(guard, self.readers()))
    }

    /// Acquires the lock for writing if no other contender holds it or waits for it. Otherwise
    /// fails with [`ErrorKind::NotAcquired`](crate::ErrorKind::NotAcquired). The call still waits
    /// for a connection.
    ///
    /// Concurrent calls affect each other as in [`Lock::acquire_now`](super::Lock::acquire_now).
    ///
    /// # Errors
    ///
    /// The same as for [`read`](Self::read).
    ///
    #[doc = burst_docs!(holds_node)]
    #[doc(alias = "try_write")]
    pub fn write_now(&self) -> AcquireCall<'_, WriteGuard> {
        AcquireCall::contending(
            || is_blocked_by_lost_guard(&self.contenders.client, self.path()),
            None,
            self.contenders.client.at("RwLock::write_now", self.path()),
            async {
                let guard = LockGuard::try_acquire(&self.writers()).await?;
                Ok(guard.map(|guard| WriteGuard::new(guard, self.readers())))
            },
        )
    }

    /// Like [`write`](Self::write), but fails with
    /// [`ErrorKind::NotAcquired`](crate::ErrorKind::NotAcquired) if the lock is not acquired within
    /// `limit`.
    ///
    /// The limit includes the time for the call's [own requests](Self#cost) and the server's fsync.
    /// With a limit shorter than that, the call never succeeds. To avoid waiting, use
    /// [`write_now`](Self::write_now).
    ///
    /// # Errors
    ///
    /// The same as for [`read`](Self::read). After `limit`, the error is
    /// [`ErrorKind::TimedOut`](crate::ErrorKind::TimedOut) instead of `NotAcquired`
    /// [if no server has shown a contender](super::Lock::acquire_within).
    ///
    #[doc = burst_docs!(contends)]
    #[doc(alias = "write_timeout")]
    pub fn write_within(&self, limit: Duration) -> AcquireCall<'_, WriteGuard> {
        AcquireCall::contending(
            || is_blocked_by_lost_guard(&self.contenders.client, self.path()),
            Some(limit),
            self.contenders.client.at("RwLock::write_within", self.path()),
            async move {
                let wait_reason = WaitReason::new();
                // Boxed, as in `read_within`.
                wait_reason
                    .timeout_or_none(&self.contenders.client, limit, Box::pin(self.recording(&wait_reason).write()))
                    .await
            },
        )
    }

    /// Returns the node names of the holders and the waiters, sorted by sequence number. That is
    /// the order of the queue, unless the [counter is exhausted](LockGuard::remaining_sequence).
    ///
    /// # Errors
    ///
    /// Returns the server's errors. A missing lock path is not an error: the list is then empty.
    pub async fn contenders(&self) -> Result<Vec<String>, Error> {
        self.contenders.contenders().await.map_err(self.contenders.client.at("RwLock::contenders", self.path()))
    }

    fn recording(&self, wait_reason: &WaitReason) -> Self {
        Self { contenders: self.contenders.recording(wait_reason), layout: self.layout }
    }

    /// Returns the lock's queue as a reader uses it: with a reader's node name, and waiting only
    /// for writers.
    fn readers(&self) -> ContenderQueue {
        self.queue_with_naming(self.layout.readers())
    }

    /// A client's writers share no contender. Each would wait for a whole round of readers.
    fn writers(&self) -> ContenderQueue {
        self.queue_with_naming(self.layout.writers())
    }

    fn queue_with_naming(&self, naming: NamingRules) -> ContenderQueue {
        ContenderQueue { naming, may_delete_path: self.layout != RwLockLayout::Kazoo, ..self.contenders.clone() }
    }
}

/// The guard of an [`RwLock`] that is held for writing. It dereferences to
/// [`LockGuard`], which provides the status, the fencing token and transactions.
#[derive(Debug)]
#[must_use = "dropping it releases the lock"]
pub struct WriteGuard {
    guard: LockGuard,
    /// The lock's path, and the name format, data and ACL for the node that `downgrade` creates.
    readers: ContenderQueue,
}

impl Sealed for WriteGuard {
    fn fence_checks(&self) -> Vec<FenceCheck> {
        self.guard.fence_checks()
    }
}

impl WriteGuard {
    fn new(guard: LockGuard, readers: ContenderQueue) -> Self {
        Self { guard, readers }
    }

    /// Converts the write guard into a read guard, atomically. No other writer can acquire the lock
    /// in between. Readers that were waiting only for this writer get the lock too.
    ///
    /// One transaction replaces the writer's node with a reader's node that has the same sequence
    /// number (CURATOR-621). The new guard keeps the [fencing token](LockGuard::fencing_token),
    /// which is lower than that of every waiting writer. An earlier
    /// [revocation request](LockGuard::revoked) does not carry over to the new guard.
    ///
    /// Dropping the future before it completes releases the lock.
    ///
    /// # Errors
    ///
    /// Any error releases the lock:
    ///
    /// * [`NoNode`](ErrorCode::NoNode) if another client has deleted the writer's node.
    /// * [`ErrorKind::SessionChanged`](crate::ErrorKind::SessionChanged) or
    ///   [`ErrorKind::Ended`](crate::ErrorKind::Ended) if the writer's session has ended.
    /// * [`ErrorKind::TimedOut`](crate::ErrorKind::TimedOut) in an outage, once the session is
    ///   [presumed lost](crate::session::State::PresumedLost).
    /// * Any other error that the server returns.
    pub async fn downgrade(self) -> Result<LockGuard, Error> {
        let (client, path) = (self.readers.client.clone(), self.guard.path().to_owned());
        self.guard.wait_for_closures().await;
        client
            .fail_if_cut_off(self.downgrade_without_timeout())
            .await
            .map_err(client.at("WriteGuard::downgrade", &path))
    }

    async fn downgrade_without_timeout(self) -> Result<LockGuard, Error> {
        let Self { guard, readers } = self;
        let number = guard.number().expect("a writer's node has a sequence number");
        // `write_node` and `read_node` delete their nodes when dropped, so a failed or cancelled
        // call leaves no node behind.
        let write_node = guard.into_own();

        // A new sequence number would put the reader behind the waiters, so derive its number from
        // the writer's.
        let prefix = (readers.naming.prefix)(new_node_guid(&readers.client, write_node.session(), &readers.path));
        let reader_number = number.after_downgrade();
        let read_path = child(&readers.path, &format!("{prefix}{reader_number}"));
        let read_node = write_node.replacement_at(read_path);

        replace_node(&readers, write_node.session(), write_node.path(), read_node.path()).await?;
        // The transaction has deleted the writer's node, so `write_node` must not.
        write_node.forget();
        // If the node has been deleted meanwhile, the guard reports that.
        read_node.wait_for_proof().await?;
        Ok(LockGuard::new(read_node, readers.naming))
    }

    /// Releases the lock, like [`LockGuard::release`].
    ///
    /// # Errors
    ///
    /// The same as for [`LockGuard::release`].
    pub async fn release(self) -> Result<(), Error> {
        self.guard.release().await
    }
}

impl Deref for WriteGuard {
    type Target = LockGuard;

    fn deref(&self) -> &LockGuard {
        &self.guard
    }
}

/// Creates the reader's node and deletes the writer's, in one transaction. Retries after a
/// disconnect or throttling.
async fn replace_node(
    readers: &ContenderQueue,
    session: SessionId,
    write_path: &str,
    read_path: &str,
) -> Result<(), Error> {
    loop {
        let mut create = Create2::new(read_path, &*readers.data);
        // Not sequential: the name already has its number.
        create.mode = CreateMode::Ephemeral;
        create.acl = readers.acl.as_deref();
        let multi = readers.client.multi().create_with(create).delete(write_path, None);
        let Err(error) = multi.in_session(session).await else { return Ok(()) };
        if error.code() == Some(ErrorCode::NodeExists) {
            // The name is unique, so an earlier attempt was applied, and its reply was lost.
            return Ok(());
        }
        wait_if_retryable_in_session(&readers.client, error).await?;
    }
}

/// How the nodes below an [`RwLock`] are named.
///
/// Curator and kazoo do not recognize each other's node names. This crate recognizes both,
/// regardless of the layout that it uses for its own nodes.
///
/// | the holder uses | these clients wait for it |
/// |---|---|
/// | this crate, with `Curator` | this crate, Curator |
/// | this crate, with `Kazoo` | this crate, kazoo |
/// | Curator or kazoo | this crate, with any layout |
///
/// Do not use a plain [`Lock`](crate::recipes::Lock) on the same path. A `Lock` that uses kazoo's
/// layout acts as a writer that does not wait for readers. With any other layout, the one that
/// comes later waits, and then fails with
/// [`ErrorKind::ForeignContender`](crate::ErrorKind::ForeignContender).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum RwLockLayout {
    /// `_c_<uuid>-__READ__<number>` and `_c_<uuid>-__WRIT__<number>`, as in Apache Curator's
    /// `InterProcessReadWriteLock`.
    #[default]
    Curator,
    /// `<32 hex digits>__rlock__<number>` and `<32 hex digits>__lock__<number>`, as in kazoo's
    /// `ReadLock` and `WriteLock`.
    Kazoo,
}

impl RwLockLayout {
    /// Returns the naming rules for readers, which wait only for writers.
    fn readers(self) -> NamingRules {
        let prefix: fn(Guid) -> String = match self {
            Self::Curator => |guid| format!("_c_{}-__READ__", guid.dashed()),
            Self::Kazoo => |guid| format!("{}__rlock__", guid.to_hex()),
        };
        NamingRules { prefix, parse: parse_contender, is_blocking: is_writer }
    }

    /// Returns the naming rules for writers, which wait for readers and writers.
    fn writers(self) -> NamingRules {
        let prefix: fn(Guid) -> String = match self {
            Self::Curator => |guid| format!("_c_{}-__WRIT__", guid.dashed()),
            Self::Kazoo => |guid| format!("{}__lock__", guid.to_hex()),
        };
        NamingRules { prefix, parse: parse_contender, is_blocking: always_blocking }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Intent {
    Read,
    Write,
}

fn parse(name: &str) -> Option<(Intent, Number)> {
    MARKERS.iter().find_map(|(marker, intent)| {
        let (_, number) = name.rsplit_once(marker)?;
        Some((*intent, Number::parse(number)?))
    })
}

/// Parses the name of a reader's or a writer's node. Returns `None` for any other node.
fn parse_contender(name: &str) -> Option<Contender<'_>> {
    parse(name).map(|(_, number)| Contender { name, number })
}

fn is_writer(name: &str) -> bool {
    matches!(parse(name), Some((Intent::Write, _)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn readers_and_writers_of_every_layout_are_recognized_and_other_nodes_are_not() {
        for (name, intent) in [
            ("_c_3be498f4-e420-4aaa-bb40-031367eba665-__READ__0000000007", Intent::Read),
            ("_c_3be498f4-e420-4aaa-bb40-031367eba665-__WRIT__0000000007", Intent::Write),
            ("2df2301d2b0546b1a40cb7594efb1a35__rlock__0000000007", Intent::Read),
            ("2df2301d2b0546b1a40cb7594efb1a35__lock__0000000007", Intent::Write),
        ] {
            assert_eq!(
                parse(name).map(|(intent, number)| (intent, number.to_string())),
                Some((intent, "0000000007".into()))
            );
            assert_eq!(is_writer(name), intent == Intent::Write, "{name}");
        }
        // A plain lock's node, no number, a short number, text after the number, and no marker.
        for name in ["_c_3be498f4-lock-0000000007", "x__READ__", "x__WRIT__7", "x__rlock__0000000007-", "config"] {
            assert_eq!(parse(name), None, "{name}");
            assert!(!is_writer(name) && parse_contender(name).is_none(), "{name}");
        }
        assert!(is_writer("x-__WRIT__-2147483648"), "a counter that has wrapped");
    }
}
