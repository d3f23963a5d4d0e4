//! Optimistic read-modify-write transactions over several nodes: [`transact`].

use std::{
    collections::BTreeMap,
    fmt,
    ops::ControlFlow::{self, Break, Continue},
};

use bytes::Bytes;

use super::{
    Found, Update,
    commit::{Commit, Intent, Node, ReadState, read_state},
    frame::{Finisher, Frame},
    puts::Put,
};
use crate::{
    client::{Client, Error, ErrorKind},
    path,
    recipes::{
        data::fence::{Fence, FenceCheck},
        lost_write::retry_loop::{RetryLoop, WriteAttempt},
        requests::{
            retry_policy::RetryPolicy,
            session::{ErrorClass, wait_if_retryable},
        },
    },
    record::Acl,
};

/// Runs a function that reads and writes several nodes, and commits its writes in one transaction.
/// If any node that was read or written has changed in the meantime, runs the function again.
///
/// The function gets a [`Transaction`] to read and write with. It may be called many times, so it
/// must have no other side effects. The call returns the result of its last run.
///
/// ```
/// # use zk_proto::client::{Client, Error};
/// # use zk_proto::recipes::{RetryPolicy, transact};
/// # async fn example(client: Client) -> Result<(), Error> {
/// let moved = transact(&client, RetryPolicy::default(), async |nodes| {
///     // Every deleter of `/jobs/waiting` also writes `/jobs`: see "What it guarantees".
///     let parent = nodes.read("/jobs").await?.unwrap_or_default();
///     let Some(job) = nodes.read("/jobs/waiting").await? else { return Ok(false) };
///     if nodes.read("/jobs/running").await?.is_some() {
///         return Ok(false);
///     }
///     nodes.write("/jobs/running", job)?;
///     nodes.delete("/jobs/waiting")?;
///     nodes.write("/jobs", parent)?;
///     Ok::<_, Error>(true)
/// })
/// .await?;
/// assert!(moved);
/// # Ok(())
/// # }
/// ```
///
/// The function is cloned for each run, so it may borrow, or own what is `Clone`. It can fail with any
/// error type that [`Error`] converts into. If the compiler asks for that type, return
/// `Ok::<_, Error>(value)`.
///
/// # What it guarantees
///
/// If the call succeeds, all writes took effect at one moment, and at
/// that moment every node had the version that the function had read, or was still missing. The
/// nodes are read one after another, so the function may see some of them before another client's
/// change and others after it. In that case the transaction is not applied, and the function is
/// called again.
///
/// A node that is deleted and created again has version 0, and the server compares only versions.
/// So the client adds two checks:
///
/// * Before it deletes a node that the function has read, it pins the node with two ephemeral
///   children, named `_witness-<id>`. That costs one more write. Until the commit, a plain delete
///   of the node fails with `NotEmpty`. This client's caches hide them; other libraries see them.
/// * If the reply shows that a write has overwritten another node than the function has read, the
///   call fails with [`ErrorKind::Lost`]. The data of that node is lost.
///
/// A replaced node still looks unchanged if the transaction only reads it, or deletes it without a
/// pin. A node gets no pin if it is ephemeral or has children, if the client may not create and
/// delete its children, or if the session has some 3,000 ephemeral nodes. If such a path is reused,
/// let every transaction that deletes its node also write a node that is never deleted, such as the
/// parent. Read that node first, and write its data back.
///
/// Effects of faults and other events:
///
/// * **another client changes a node in between**: the function is called again, as often as the
///   policy allows. The second attempt follows at once, and later ones after a random back-off
/// * **connection lost before the reply, or session expired**: the client reads the written nodes
///   after a `sync`. If they do not show whether the transaction was applied, the call fails
///   with [`ErrorKind::Lost`]
/// * **the server [refuses](crate::recipes#when-the-server-refuses)**: the call fails, and nothing
///   was changed. If the refused transaction has no writes, the client falls back to rereading its
///   nodes
/// * **the future is dropped**: either all writes are applied, or none
/// * **the program [blocks](crate::recipes#blocking) the driver**: calls wait, and the session can
///   expire
///
/// To check that a node is still missing, the transaction creates and deletes it. That needs the
/// permissions for both. That fires watches on the node and on its parent. Existing nodes are
/// compared by version, with the same limits as for an [`Update`](super::Update). Missing parents
/// are not created. The whole transaction must fit into one request, 1 MB by default. The
/// pins take up to 0.35 MB of that.
///
/// # Errors
///
/// * [`ErrorKind::Lost`] if the transaction **may have been applied**. After any other error,
///   nothing was changed.
/// * [`ErrorKind::GaveUp`] by the retry policy, or at the `request_timeout`.
/// * [`ErrorKind::NotHeld`] if the holder of a [fence](Transaction::fence) has lost its node.
/// * The function's own error, if the nodes that it has read are unchanged. That check takes a
///   round trip. Otherwise the function is called again, as after any conflict.
/// * [`NoNode`](crate::code::ErrorCode::NoNode) if the parent of a new node is missing,
///   [`NotEmpty`](crate::code::ErrorCode::NotEmpty) if a node to delete has children, and other
///   server errors.
/// * [`ErrorKind::OpenNode`] if a node is more open than the ACL of its write.
/// * [`ErrorKind::TooLarge`] if the transaction does not fit into one request.
/// * [`ErrorKind::NoChroot`].
/// * The client has ended.
///
#[doc = burst_docs!(conflicts)]
pub async fn transact<T, E: From<Error>>(
    client: &Client,
    retry: RetryPolicy,
    // With `AsyncFn` or `AsyncFnMut`, the compiler cannot prove that a borrowing closure is `Send`.
    compute: impl AsyncFnOnce(&mut Transaction) -> Result<T, E> + Clone,
) -> Result<T, E> {
    transact_and_finish(client, RetryLoop::begin(client, retry).await?, compute, None).await?
}

/// As [`transact`]. The same `multi` also carries the operations of `finisher`. The inner error is
/// the function's.
pub(in crate::recipes) async fn transact_and_finish<T, E>(
    client: &Client,
    mut retries: RetryLoop<'_>,
    compute: impl AsyncFnOnce(&mut Transaction) -> Result<T, E> + Clone,
    finisher: Option<&dyn Finisher>,
) -> Result<Result<T, E>, Error> {
    loop {
        let mut nodes = Transaction { client: client.for_recipe(), changes: Changes::default() };
        let computing = compute.clone()(&mut nodes);
        let computed = retries.within_deadline(async { Ok(computing.await) }).await?;
        let run = match &computed {
            Some(Ok(_)) => Run::Succeeded,
            Some(Err(_)) => Run::Failed,
            None => Run::TimedOut,
        };
        if let (Break(()), Some(result)) = (nodes.try_commit(run, &mut retries, finisher).await?, computed) {
            return Ok(result);
        }
    }
}

/// How a run of the function has ended.
#[derive(Clone, Copy)]
enum Run {
    Succeeded,
    Failed,
    TimedOut,
}

/// The reads and writes of a function that was passed to [`transact`] or
/// [`Delivery::ack_with`](crate::recipes::Delivery::ack_with).
pub struct Transaction {
    client: Client,
    changes: Changes,
}

#[derive(Debug, Default)]
struct Changes {
    /// By path, what the function has `read`, and the write or delete that it wants (`intent`).
    nodes: BTreeMap<String, Node>,
    fences: Vec<FenceCheck>,
    puts: Vec<Put>,
    /// The error of the latest read that has failed.
    read_error: Option<Error>,
}

impl Transaction {
    /// Reads a node. Returns what this transaction has written or read before, or else what the
    /// server has.
    ///
    /// # Errors
    ///
    /// Those of the client and of the server. Return them from the function.
    pub async fn read(&mut self, path: &str) -> Result<Option<Bytes>, Error> {
        match self.changes.nodes.get(path) {
            Some(Node { intent: Intent::Write(data), .. }) => return Ok(Some(data.clone())),
            Some(Node { intent: Intent::Delete, .. }) => return Ok(None),
            Some(Node { read: Some(state), .. }) => return Ok(state.data()),
            Some(_) | None => {}
        }
        let state =
            read_state(&self.client, path).await.inspect_err(|error| self.changes.read_error = Some(error.clone()))?;
        let data = state.data();
        self.changes.nodes.entry(path.to_string()).or_default().read = Some(state);
        Ok(data)
    }

    /// Sets the data of a node, and creates it if it is missing.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Invalid`] when the path is not valid.
    pub fn write(&mut self, path: &str, data: impl Into<Bytes>) -> Result<(), Error> {
        path::validate(path)?;
        self.changes.nodes.entry(path.to_string()).or_default().intent = Intent::Write(data.into());
        Ok(())
    }

    /// Like [`write`](Self::write), but creates a missing node with `acl` instead of the client's
    /// [default](crate::client::Builder::acl_rule). A later `write` of the same path changes only
    /// the data.
    ///
    /// An existing node keeps its ACL. If that is [more open](crate::recipes#permissions) than
    /// `acl`, the transaction fails with [`ErrorKind::OpenNode`]. That check takes a round trip.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Invalid`] when the path is not valid.
    #[doc(alias = "acl")]
    pub fn write_with_acl(&mut self, path: &str, data: impl Into<Bytes>, acl: &[Acl]) -> Result<(), Error> {
        self.write(path, data)?;
        self.changes.nodes.entry(path.to_string()).or_default().acl = Some(acl.to_vec());
        Ok(())
    }

    /// Deletes a node, if it exists. If it is missing, the transaction checks that by creating and
    /// deleting it, or its highest missing ancestor. The ACL and the quota of that node's parent
    /// must allow it.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Invalid`] when the path is not valid.
    pub fn delete(&mut self, path: &str) -> Result<(), Error> {
        path::validate(path)?;
        self.changes.nodes.entry(path.to_string()).or_default().intent = Intent::Delete;
        Ok(())
    }

    /// Makes the transaction fail with [`ErrorKind::NotHeld`] unless `holder` still has its lock,
    /// lease, claim or term when the server applies it. Several calls add up.
    ///
    /// ```
    /// # use zk_proto::client::{Client, Error};
    /// # use zk_proto::recipes::{AtomicNumber, Lock, RetryPolicy, transact};
    /// # async fn example(client: Client, offset: AtomicNumber) -> Result<(), Error> {
    /// let shard = Lock::new(&client, "/shards/7")?.acquire().await?;
    /// transact(&client, RetryPolicy::default(), async |nodes| {
    ///     nodes.fence(&shard)?;
    ///     let processed = offset.get_in(nodes).await?;
    ///     offset.set_in(nodes, processed + 100)
    /// })
    /// .await
    /// # }
    /// ```
    ///
    /// A fenced transaction is sent even if it has no writes, and is not retried in a later session.
    /// A delivery's fence has the [limit](crate::recipes::Delivery::transaction) of its
    /// `transaction`.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Invalid`] if `holder` belongs to another client or chroot.
    pub fn fence(&mut self, holder: &impl Fence) -> Result<(), Error> {
        let checks = holder.fence_checks();
        for check in &checks {
            self.client.ensure_same_origin(&check.origin).map_err(self.client.at("Transaction::fence", &check.path))?;
        }
        self.changes.fences.extend(checks);
        Ok(())
    }

    /// Adds an item to a queue of `client`.
    pub(in crate::recipes) fn put_for(&mut self, client: &Client, put: Put) -> Result<(), Error> {
        self.client.ensure_same_origin(&client.origin())?;
        self.changes.puts.push(put);
        Ok(())
    }

    /// Reads the node of a handle, as [`read`](Self::read) does.
    pub(in crate::recipes) async fn read_for(&mut self, handle: &Update) -> Result<Option<Bytes>, Error> {
        self.client.ensure_same_origin(&handle.client.origin())?;
        self.read(handle.path()).await
    }

    /// Returns the node as the server has shown it, if the function has read it and not changed it.
    pub(in crate::recipes) fn unchanged_node(&self, path: &str) -> Option<Found> {
        match self.changes.nodes.get(path)? {
            Node { read: Some(ReadState::Present(data, stat)), intent: Intent::ReadOnly, .. } => {
                Some(Found { data: data.clone(), stat: *stat })
            }
            _ => None,
        }
    }

    /// Returns the data that a write would replace, if the function has read or written it.
    pub(in crate::recipes) fn known_data(&self, path: &str) -> Option<Bytes> {
        match self.changes.nodes.get(path)? {
            Node { intent: Intent::Write(data), .. } => Some(data.clone()),
            Node { intent: Intent::ReadOnly, read, .. } => read.as_ref()?.data(),
            Node { intent: Intent::Delete, .. } => None,
        }
    }

    /// Writes the node of a handle. A missing node and its ancestors are created as by that handle.
    pub(in crate::recipes) fn write_for(&mut self, handle: &Update, data: Bytes) -> Result<(), Error> {
        self.client.ensure_same_origin(&handle.client.origin())?;
        let node = self.changes.nodes.entry(handle.path().to_owned()).or_default();
        node.intent = Intent::Write(data);
        if let Some(acl) = &handle.acl {
            node.acl = Some(acl.to_vec());
        }
        node.ancestor_mode = Some(handle.ancestor_mode);
        Ok(())
    }

    /// Commits the changes if the `run` has succeeded. Returns `Break` if its result is final.
    async fn try_commit(
        self,
        run: Run,
        retries: &mut RetryLoop<'_>,
        finisher: Option<&dyn Finisher>,
    ) -> Result<ControlFlow<()>, Error> {
        let Self { client, changes: Changes { nodes, fences, puts, read_error } } = self;
        let is_written = |node: &Node| !matches!(node.intent, Intent::ReadOnly);
        let first_path = nodes.iter().find(|(_, node)| is_written(node)).or(nodes.first_key_value());
        let first_path = first_path.map_or("/", |(path, _)| path).to_owned();
        let commit = Commit { frame: Frame { fences, finisher }, client: client.clone(), nodes, puts };
        let committed = commit_or_wait(commit, run, read_error, retries).await;
        // A finisher names its own method.
        if finisher.is_some() {
            return committed;
        }
        committed.map_err(|error| {
            let path = error.path().map_or(first_path, str::to_owned);
            client.at("transact", &path)(error)
        })
    }
}

async fn commit_or_wait(
    commit: Commit<'_>,
    run: Run,
    read_error: Option<Error>,
    retries: &mut RetryLoop<'_>,
) -> Result<ControlFlow<()>, Error> {
    let attempt = match (run, read_error) {
        (Run::Succeeded, _) => commit.run(retries).await?,
        (Run::TimedOut, _) => WriteAttempt::TimedOut,
        // The error is the function's own. But the function may have seen only a part of another
        // client's transaction.
        (Run::Failed, None) if commit.are_reads_current(retries).await? => return Ok(Break(())),
        (Run::Failed, None) => WriteAttempt::Conflict,
        (Run::Failed, Some(error)) if ErrorClass::of(&error) == ErrorClass::Definite => return Ok(Break(())),
        // The cause is transient, such as an expired session.
        (Run::Failed, Some(error)) => {
            retries.within_deadline(wait_if_retryable(&commit.client, error)).await?.ok_or(ErrorKind::GaveUp)?;
            return Ok(Continue(()));
        }
    };
    retries.finish_attempt(attempt).await
}

impl fmt::Debug for Transaction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let paths: Vec<String> = self.changes.nodes.keys().cloned().collect();
        f.debug_struct("Transaction").field("paths", &paths).finish_non_exhaustive()
    }
}
