//! A barrier: one process sets it by creating a node, and others wait until it is deleted.
//!
//! A late create would undo the next `remove`, and a late delete the next `set`. So both calls wait
//! until their lost writes can no longer arrive. Unless a server has stalled, there is no wait.

use std::sync::Arc;

use crate::{
    Zxid,
    client::{Client, Error},
    code::{CreateMode, ErrorCode},
    path,
    recipes::{
        data::update::Witness,
        lost_write::{LateWriteTracker, with_late_write_tracker},
        nodes::parents::{ensure_ancestors_of, with_parents},
        requests::{
            backoff::Backoff,
            recheck::CheckedWatcher,
            session::{
                client_ended_error, retry_in_any_session, sync_if_possible_then_read, sync_then_read, wait_if_retryable,
            },
        },
    },
    record::{Acl, Stat},
    session::State,
};

/// A node that blocks other processes: they wait until it is deleted. Works beside Curator's
/// `DistributedBarrier` and kazoo's `Barrier`, without options.
///
/// ```
/// # use zk_proto::client::{Client, Error};
/// # use zk_proto::recipes::Barrier;
/// # async fn example(client: Client) -> Result<(), Error> {
/// let migration = Barrier::new(&client, "/barriers/migration")?;
/// migration.set().await?;
/// // Meanwhile, others wait, in other processes: migration.wait().await?;
/// migration.remove().await?;
/// # Ok(())
/// # }
/// ```
///
/// # What it guarantees
///
/// `wait` returns only if there was no barrier at some moment after the call began. It reads the
/// node after a `quorum_sync`, and again after each watch event. All waiters wake up together.
///
/// **A waiter passes only if its read finds no barrier.** If you remove the barrier and set it
/// again at once, some or all waiters keep waiting. To release them in rounds, use a new path for
/// each round. In return, no waiter passes when a transaction replaces the node, as a
/// [`KeptNode`](crate::recipes::KeptNode) does when it takes over.
///
/// Effects of faults and other events:
///
/// * **connection lost**
///   * while waiting: the client reads again on the next connection
///   * while setting or removing: the client retries until the change is applied. It does not
///     remove a new barrier that another client has set meanwhile. But it may set a barrier again
///     that another client has removed meanwhile. If a stalled server may still deliver the lost
///     write, the call takes up to [12 s](crate::Config::late_write_wait) longer
/// * **session expired**
///   * while waiting: the client reads again in the next session
///   * while setting or removing: the client retries in the next session. The server deletes an
///     [ephemeral](Self::ephemeral) barrier of the old session
/// * **the server [refuses](crate::recipes#when-the-server-refuses)**: the call fails, but a waiter
///   waits while the server is read-only
/// * **the future is dropped**
///   * while waiting: nothing is left behind
///   * while setting or removing: the change may or may not be applied
/// * **the program [blocks](crate::recipes#blocking) the driver**: calls wait, and the session can
///   expire
/// * **another client deletes the node**
///   * while waiting: `wait` returns, unless the barrier is set again before its next read
///   * while setting or removing: no effect on the call
///
/// Curator's `DistributedBarrier` and kazoo's `Barrier` use the same node, and ignore its data.
/// (kazoo's `wait` may hang after a lost connection.)
#[doc(alias = "DistributedBarrier")]
#[derive(Clone, Debug)]
pub struct Barrier {
    client: Client,
    path: Arc<str>,
    mode: CreateMode,
    acl: Option<Arc<[Acl]>>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum DeleteOutcome {
    NodeGone,
    Retry,
}

impl Barrier {
    /// Creates a barrier at `path`. Sends nothing yet.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Invalid`](crate::ErrorKind::Invalid) when `path` is not a valid path.
    pub fn new(client: &Client, path: &str) -> Result<Self, Error> {
        path::validate(path)?;
        Ok(Self { client: client.for_recipe(), path: path.into(), mode: CreateMode::Persistent, acl: None })
    }

    /// Makes the barrier ephemeral: the server deletes it when the session that set it ends.
    ///
    #[doc = burst_docs!(holds_node)]
    pub fn ephemeral(mut self) -> Self {
        self.mode = CreateMode::Ephemeral;
        self
    }

    /// Sets the ACL of the barrier's node, and of the ancestors that this client creates.
    /// Default: the client's [`default_acl`](crate::client::Builder::default_acl).
    pub fn acl(mut self, acl: &[Acl]) -> Self {
        self.acl = Some(acl.into());
        self
    }

    /// Returns the path.
    pub fn path(&self) -> &str {
        &self.path
    }

    /// Sets the barrier, and creates missing ancestors. Also succeeds if this client or another has
    /// already set the barrier. The existing node then stays unchanged: if it is ephemeral, it is
    /// still deleted with its own session.
    ///
    /// # Errors
    ///
    /// When the client has ended, or the server returns an error.
    #[doc(alias = "setBarrier")]
    pub async fn set(&self) -> Result<(), Error> {
        let error = match self.create_node().await {
            Err(error) if !error.is_server_code(ErrorCode::NodeExists) => error,
            _ => return Ok(()),
        };
        // Servers check the parent's ACL first, so the barrier may exist in spite of `NoAuth`.
        if error.is_server_code(ErrorCode::NoAuth)
            && matches!(self.client.with_request_timeout(self.read_stat()).await, Ok(Some(_)))
        {
            return Ok(());
        }
        Err(self.client.at("Barrier::set", &self.path)(error))
    }

    /// Creates the node, and then waits until no lost create can arrive, even after an error.
    ///
    /// A timeout during that wait must not hide the result of the create. So `create_result` lives
    /// outside the future that the timeout drops.
    async fn create_node(&self) -> Result<(), Error> {
        let mut create_result = None;
        let create_and_wait = async {
            let create = || self.create_with_retries();
            // Runs after `create`, even if that has failed.
            let finish = |tracker: LateWriteTracker, created: Result<(), Error>| {
                create_result = Some(created);
                tracker.wait_out_stall(&self.client)
            };
            with_late_write_tracker(&self.client, create, finish).await;
            Ok::<(), Error>(())
        };
        let timeout_result = self.client.with_request_timeout(create_and_wait).await;
        // `None` means that the timeout has interrupted the create itself.
        create_result.unwrap_or(timeout_result)
    }

    async fn create_with_retries(&self) -> Result<(), Error> {
        let client = &self.client;
        let acl = self.acl.as_deref();
        let create_ancestors = || ensure_ancestors_of(client, &self.path, acl);
        let create = || client.create(&self.path, b"").mode(self.mode).optional_acl(acl);
        retry_in_any_session(client, || with_parents(create_ancestors, create)).await.map(drop)
    }

    /// Removes the barrier, and returns whether there was one. Either way, it costs a write.
    ///
    /// # Errors
    ///
    /// When the client has ended, or the server returns an error.
    #[doc(alias = "removeBarrier")]
    pub async fn remove(&self) -> Result<bool, Error> {
        self.client
            .with_request_timeout(self.remove_without_timeout())
            .await
            .map_err(self.client.at("Barrier::remove", &self.path))
    }

    async fn remove_without_timeout(&self) -> Result<bool, Error> {
        let mut found = self.read_stat().await?;
        if found.is_none() {
            found = self.read_latest_stat().await?;
        }
        let Some(found) = found else { return Ok(false) };
        let delete = || self.try_delete();
        let finish = |tracker, first_attempt| self.finish_delete(found.czxid, tracker, first_attempt);
        with_late_write_tracker(&self.client, delete, finish).await?;
        Ok(true)
    }

    /// If necessary, resends the delete until the node that was created at `czxid` is gone.
    async fn finish_delete(
        &self,
        czxid: Zxid,
        tracker: LateWriteTracker,
        first_attempt: Result<DeleteOutcome, Error>,
    ) -> Result<(), Error> {
        let find_same = || async { Ok(self.read_stat().await?.filter(|current| current.czxid == czxid)) };
        let mut outcome = first_attempt?;
        while outcome == DeleteOutcome::Retry {
            // Wait out any stall, and read the node again. The lost delete may have been applied,
            // and another client may have set a new barrier since, which must stay.
            let still_exists = tracker.find_after_late_writes(&self.client, find_same).await?.is_some();
            if !still_exists {
                break;
            }
            outcome = self.try_delete().await?;
        }
        Ok(())
    }

    async fn try_delete(&self) -> Result<DeleteOutcome, Error> {
        match self.client.delete(&self.path).await {
            Ok(()) => Ok(DeleteOutcome::NodeGone),
            Err(error) if error.is_server_code(ErrorCode::NoNode) => Ok(DeleteOutcome::NodeGone),
            Err(error) if Witness::remove_all(&self.client, &self.path, &error).await? => Ok(DeleteOutcome::Retry),
            Err(error) => wait_if_retryable(&self.client, error).await.map(|()| DeleteOutcome::Retry),
        }
    }

    /// Returns whether the barrier is set. The answer of a read-only server may be out of date, and
    /// so may that of a busy leader, unless you call [`Client::quorum_sync`] first.
    ///
    /// # Errors
    ///
    /// As [`wait`](Self::wait).
    pub async fn is_set(&self) -> Result<bool, Error> {
        let client = &self.client;
        let path = &*self.path;
        let read = retry_in_any_session(client, || sync_if_possible_then_read(client.sync(path), client.exists(path)));
        client
            .with_request_timeout(async { Ok(read.await?.is_some()) })
            .await
            .map_err(client.at("Barrier::is_set", path))
    }

    /// Waits until there is no barrier. Returns at once when there is none. A read-only server may
    /// have missed a barrier, so the client waits for a server with a quorum.
    ///
    /// **Each call costs as much as one small write:** see [`Client::quorum_sync`]. A frequent
    /// caller that can afford to miss a very new barrier should call [`is_set`](Self::is_set) first.
    ///
    /// # Errors
    ///
    /// When the client has ended, or the server returns an error;
    /// [`ErrorKind::NoChroot`](crate::ErrorKind::NoChroot).
    #[doc(alias = "waitOnBarrier")]
    pub async fn wait(&self) -> Result<(), Error> {
        self.wait_until_removed().await.map_err(self.client.at("Barrier::wait", &self.path))
    }

    async fn wait_until_removed(&self) -> Result<(), Error> {
        // Check without a watch first, because a watch on a missing node would be left behind.
        let mut found = self.retry_until_quorum(|| self.read_latest_stat()).await?;
        while found.is_some() {
            match self.client.exists(&self.path).watch().await {
                Ok((None, _)) => return Ok(()),
                Ok((stat, watcher)) => {
                    // Also polls the node, in case an ACL makes the server withhold the event.
                    let mut watcher = CheckedWatcher::of_data(&self.client, &self.path, stat, watcher);
                    // Any event, even the end of the session, leads to another read.
                    _ = watcher.changed().await;
                }
                Err(error) => wait_if_retryable(&self.client, error).await?,
            }
            // This read cannot be older than the first, so waking up needs no transaction.
            found = self.retry_until_quorum(|| self.read_stat()).await?;
        }
        Ok(())
    }

    /// Retries `read` for as long as a read-only server refuses its `sync`.
    async fn retry_until_quorum<F>(&self, read: impl Fn() -> F) -> Result<Option<Stat>, Error>
    where
        F: Future<Output = Result<Option<Stat>, Error>>,
    {
        let mut backoff = Backoff::SHORT;
        loop {
            match read().await {
                Err(error) if error.is_server_code(ErrorCode::NotReadOnly) => {}
                found => return found,
            }
            // A server may refuse without having announced that it is read-only. The second wait
            // then returns at once, so back off to avoid a busy loop.
            backoff.wait(&self.client).await?;
            self.wait_while_read_only().await?;
        }
    }

    async fn wait_while_read_only(&self) -> Result<(), Error> {
        // Begins with the current state.
        let mut states = self.client.states();
        loop {
            match states.next().await {
                Some(State::Connected { read_only: true, .. }) => {}
                Some(_) => return Ok(()),
                None => return Err(client_ended_error(&self.client)),
            }
        }
    }

    /// Reads after a `sync`, because the server may lag.
    async fn read_stat(&self) -> Result<Option<Stat>, Error> {
        let client = &self.client;
        let path = &*self.path;
        retry_in_any_session(client, || sync_then_read(client.sync(path), client.exists(path))).await
    }

    /// As `read_stat`, but also sees what a busy leader has not applied yet. Costs a transaction.
    async fn read_latest_stat(&self) -> Result<Option<Stat>, Error> {
        let client = &self.client;
        let path = &*self.path;
        retry_in_any_session(client, || sync_then_read(client.quorum_sync(), client.exists(path))).await
    }
}
