//! A barrier: one process sets it, and others wait until it is removed.

use std::sync::Arc;

use crate::{
    client::{Client, Error},
    code::{CreateMode, ErrorCode},
    path,
    recipes::support::{
        lost_write::Write,
        parents::{ensure_ancestors, with_parents},
        recheck::CheckedWatcher,
        retry::pause::Backoff,
        session::{behind_sync, latest, over, recover, retry_in_any_session},
    },
    record::{Acl, Stat},
    session::State,
};

/// A node that other processes wait for: they go on when it is gone.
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
/// A waiter goes on when it has seen that there is no barrier, at some moment after it began to
/// wait: it reads behind a sync, and again after each event. All waiters wake up together.
///
/// Effects of faults and other events:
///
/// * **connection lost**
///   * while waiting: the client reads again over the next connection
///   * while setting or removing: the client tries again until the change is applied; it does not
///     remove a barrier that another client has set anew, but may set one again that another client
///     has removed meanwhile; if a stalled server may still deliver the lost write, the call takes
///     up to [12 s](crate::Config::late_write_wait) longer
/// * **session expired**
///   * while waiting: the client reads again in the next session
///   * while setting or removing: the same; an [ephemeral](Self::ephemeral) barrier is gone
/// * **the server [refuses](crate::recipes#when-the-server-refuses)**: the call fails, but a waiter
///   waits while the server is read-only
/// * **the future is dropped**
///   * while waiting: nothing is left behind
///   * while setting or removing: the change may be applied or not
/// * **the program [blocks](crate::recipes#blocking) the driver**: calls wait, and the session can
///   expire
/// * **another client deletes the node**
///   * while waiting: the waiter goes on
///   * while setting or removing: nothing
///
/// Curator's `DistributedBarrier` and kazoo's `Barrier` use the same node, and ignore its data.
/// (kazoo's `wait` may hang after a lost connection.)
#[derive(Clone, Debug)]
pub struct Barrier {
    client: Client,
    path: Arc<str>,
    mode: CreateMode,
    acl: Option<Arc<[Acl]>>,
}

impl Barrier {
    /// Creates a barrier at `path`. Sends nothing yet.
    ///
    /// # Errors
    ///
    /// [`Error::Invalid`] when `path` is not a valid path.
    pub fn new(client: &Client, path: &str) -> Result<Self, Error> {
        path::validate(path)?;
        Ok(Self { client: client.for_recipe(), path: path.into(), mode: CreateMode::Persistent, acl: None })
    }

    /// Makes the barrier ephemeral: it vanishes with the session that sets it.
    pub fn ephemeral(mut self) -> Self {
        self.mode = CreateMode::Ephemeral;
        self
    }

    /// Sets the access control list of the barrier's node, and of those above it that this client
    /// creates.
    /// Default: the client's [`default_acl`](crate::client::Builder::default_acl).
    pub fn acl(mut self, acl: &[Acl]) -> Self {
        self.acl = Some(acl.into());
        self
    }

    /// Returns the path.
    pub fn path(&self) -> &str {
        &self.path
    }

    /// Sets the barrier, and creates the nodes above it. Succeeds when the barrier is set already,
    /// by this client or another. Such a barrier stays as it is: an ephemeral one still ends with
    /// its session.
    ///
    /// # Errors
    ///
    /// When the client has ended, or the server returns an error.
    pub async fn set(&self) -> Result<(), Error> {
        let client = &self.client;
        let acl = self.acl.as_deref();
        let ensure = || ensure_ancestors(client, &self.path, acl);
        let create = || client.create(&self.path, b"").mode(self.mode).optional_acl(acl);
        let write = Write::begin(client);
        let mut answer = None;
        let set = async {
            answer = Some(retry_in_any_session(client, || with_parents(ensure, create)).await);
            // Whatever the answer, a lost create must not land after the removal that follows.
            write.wait(client).await;
            Ok(())
        };
        let waited = client.limit_call(set).await;
        match answer.map_or(waited, |answer| answer.map(drop)) {
            Ok(()) | Err(Error::Server(ErrorCode::NodeExists)) => Ok(()),
            // Servers check the rights on the parent before they look whether the node exists.
            Err(Error::Server(ErrorCode::NoAuth)) if matches!(client.limit_call(self.find()).await, Ok(Some(_))) => {
                Ok(())
            }
            Err(error) => Err(error),
        }
    }

    /// Removes the barrier, and returns whether there was one.
    ///
    /// # Errors
    ///
    /// When the client has ended, or the server returns an error.
    pub async fn remove(&self) -> Result<bool, Error> {
        self.client.limit_call(self.remove_unlimited()).await
    }

    async fn remove_unlimited(&self) -> Result<bool, Error> {
        let Some(found) = self.find().await? else { return Ok(false) };
        let write = Write::begin(&self.client);
        loop {
            match self.client.delete(&self.path).await {
                Ok(()) => return Ok(true),
                Err(Error::Server(ErrorCode::NoNode)) => return Ok(true),
                Err(error) => recover(&self.client, error).await?,
            }
            // The barrier may be gone by now, and another client may have set a new one, which must
            // stay.
            let find = || async { Ok(self.find().await?.filter(|now| now.czxid == found.czxid)) };
            if write.wait_to_delete(&self.client, find).await?.is_none() {
                return Ok(true);
            }
        }
    }

    /// Returns whether the barrier is set. A read-only server answers with what it has.
    ///
    /// # Errors
    ///
    /// As [`wait`](Self::wait).
    pub async fn is_set(&self) -> Result<bool, Error> {
        let client = &self.client;
        let path = &*self.path;
        let read = retry_in_any_session(client, || latest(client.sync(path), client.exists(path).resend()));
        Ok(client.limit_call(read).await?.is_some())
    }

    /// Waits until there is no barrier. Returns at once when there is none. A read-only server may
    /// have missed a barrier, so the client waits for a server with a quorum.
    ///
    /// # Errors
    ///
    /// When the client has ended, or the server returns an error.
    pub async fn wait(&self) -> Result<(), Error> {
        // Reads without a watch first and last: a watch on a missing node would be left behind.
        while self.find_with_quorum().await?.is_some() {
            match self.client.exists(&self.path).watch().resend().await {
                Ok((None, _)) => return Ok(()),
                Ok((stat, watcher)) => {
                    let mut watcher = CheckedWatcher::of_data(&self.client, &self.path, stat, watcher);
                    // Any event, even the end of the session, leads to another read.
                    _ = watcher.changed().await;
                }
                Err(error) => recover(&self.client, error).await?,
            }
        }
        Ok(())
    }

    /// As [`find`](Self::find), but waits while the server is read-only.
    async fn find_with_quorum(&self) -> Result<Option<Stat>, Error> {
        let mut backoff = Backoff::TASK;
        loop {
            match self.find().await {
                Err(Error::Server(ErrorCode::NotReadOnly)) => {}
                found => return found,
            }
            // In any case, back off: a server may refuse without having called itself read-only.
            backoff.wait(&self.client).await?;
            let mut states = self.client.states();
            while let State::Connected { read_only: true, .. } =
                states.next().await.ok_or_else(|| over(&self.client))?
            {}
        }
    }

    /// Reads the barrier's node behind a sync.
    async fn find(&self) -> Result<Option<Stat>, Error> {
        let client = &self.client;
        let path = &*self.path;
        retry_in_any_session(client, || behind_sync(client.sync(path), client.exists(path).resend())).await
    }
}
