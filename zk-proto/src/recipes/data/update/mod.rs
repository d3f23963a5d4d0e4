//! Changes a node based on its current contents.
//!
//! [`Update`] reads a node, calls a function, and writes the result with the version that it has
//! read. On `BadVersion`, it starts again. [`transact`] does the same for several nodes.

mod commit;
mod frame;
mod marker;
mod puts;
mod reread;
mod run;
mod send;
mod transaction;
mod turn;
mod witness;
mod witness_budget;

use std::{sync::Arc, time::Duration};

use crate::{
    client::{Client, Error, ErrorKind},
    code::CreateMode,
    path,
    recipes::{
        lost_write::{evidence::Content, retry_loop::RetryLoop},
        requests::retry_policy::RetryPolicy,
        tasks::futures::BoxFuture,
    },
    record::{Acl, Stat},
};

pub(in crate::recipes) use frame::Finisher;
pub(in crate::recipes) use puts::Put;
pub(super) use send::wait_if_transient;
pub(in crate::recipes) use transaction::transact_and_finish;
pub(in crate::recipes) use witness::Witness;

pub use super::change::{Change, Effect, Found};
pub use transaction::{Transaction, transact};

/// Reads a node, calls `change`, and writes the result, provided that no other client has written
/// in the meantime. Otherwise retries from the read.
///
/// `change` gets the current node, or `None`, and returns what to do. It may be called many times,
/// so it must have no side effects.
///
/// Shorthand for [`Update`] with its defaults.
///
/// ```
/// # use zk_proto::client::{Client, Error, ErrorKind};
/// # use zk_proto::recipes::{Change, update};
/// # async fn example(client: Client) -> Result<(), Error> {
/// let added = update(&client, "/hosts", |found| {
///     let hosts = found.map_or("", |found| std::str::from_utf8(&found.data).unwrap_or_default());
///     let is_listed = hosts.lines().any(|host| host == "db-7");
///     if is_listed { Change::None } else { Change::set(format!("{hosts}db-7\n")) }
/// })
/// .await;
/// match added {
///     Ok(_) => println!("added"),
///     Err(error) if *error.kind() == ErrorKind::Declined => println!("listed already"),
///     Err(error) => return Err(error),
/// }
/// # Ok(())
/// # }
/// ```
///
/// # Errors
///
/// As [`Update::run`].
///
#[doc = burst_docs!(takes_turns)]
pub async fn update(
    client: &Client,
    path: &str,
    mut change: impl FnMut(Option<&Found>) -> Change,
) -> Result<Option<Stat>, Error> {
    Update::new(client, path)?.run_as("update", |found| Ok(change(found))).await
}

/// As [`update`], with a function that can fail: then nothing is written, and its error is
/// returned.
///
/// ```
/// # use zk_proto::client::{Client, Error};
/// # use zk_proto::recipes::{Change, try_update};
/// # async fn example(client: Client) -> Result<(), Box<dyn std::error::Error>> {
/// try_update(&client, "/count", |found| {
///     let text = found.map_or("0", |found| std::str::from_utf8(&found.data).unwrap_or_default());
///     let count: u32 = text.parse()?;
///     Ok::<_, Box<dyn std::error::Error>>(Change::set((count + 1).to_string()))
/// })
/// .await?;
/// # Ok(())
/// # }
/// ```
///
/// # Errors
///
/// As [`Update::run`], and those of the function.
///
#[doc = burst_docs!(takes_turns)]
pub async fn try_update<E: From<Error>>(
    client: &Client,
    path: &str,
    change: impl FnMut(Option<&Found>) -> Result<Change, E>,
) -> Result<Option<Stat>, E> {
    Update::new(client, path)?.run_as("try_update", change).await
}

/// An [`update`] with options. Cheap to clone.
///
/// # What it guarantees
///
/// A successful change was computed from the version that it replaced. So no
/// other client's write is overwritten without being read, with a few exceptions if the node is
/// [deleted and created again](transact#what-it-guarantees).
///
/// After an error that [`is_certainly_not_applied`](Error::is_certainly_not_applied), the change
/// had no effect, and will have none.
///
/// Effects of faults and other events:
///
/// * **another client writes in between**: the client reads the node and calls the function again,
///   as often as the [policy](Self::retry) allows. The second attempt follows at once, and later
///   ones after a random back-off
/// * **connection lost before the reply**: the client reads the node after a `sync`. If the node
///   shows whether the write was applied, the update returns or retries. Otherwise see [`Effect`]
/// * **session expired**: the same, in the next session. If the node is unchanged, the client
///   resends the write with the same expected version, so that at most one of the two is applied
/// * **the future is dropped**: a write that was sent may or may not be applied
/// * **the program [blocks](crate::recipes#blocking) the driver**: calls wait, and the session can
///   expire
/// * **the server [refuses](crate::recipes#when-the-server-refuses)**: the call fails, and nothing
///   was changed
/// * **the node is deleted**: the function gets `None`
/// * **between the read and the write, the node is deleted and created again**: the function gets
///   the new node. For that, the update [pins](transact#what-it-guarantees) the node before a
///   delete, and before a set at version 0. A set without a pin can overwrite a new node that has
///   reached the same version. The call then fails with [`ErrorKind::Lost`]
/// * **the node's version is −1, after 2³² − 1 writes, even on ZooKeeper 3.9.4**: every write fails
///   with [`ErrorKind::Invalid`], because that version cannot be compared. Read the node, and write
///   its data back with [`Client::set_data`] and no version. Do that once, from one client: a
///   second such write could undo an update
///
/// After a lost reply, the client cannot always distinguish its write from another client's write
/// of the same bytes, such as the same count. [Unique](Self::unique_writes) data avoids that.
///
/// The update creates [missing ancestors](crate::recipes#missing-nodes). Creating the node takes
/// one more round trip than changing it. Its first change takes one more too, for the pin. A pin
/// is a child, so it fires child watches and uses up three sequence numbers. After it, the server
/// may delete a container that has no other child.
#[derive(Clone, Debug)]
pub struct Update {
    /// Sends the update's requests, without a timeout for each. `time_limit` bounds the whole
    /// update instead.
    client: Client,
    /// The caller's unmodified client, which `Update::client` returns.
    callers_client: Client,
    path: Arc<str>,
    acl: Option<Arc<[Acl]>>,
    retry: RetryPolicy,
    effect: Effect,
    /// Whether another client may write the same bytes: see `unique_writes`.
    content: Content,
    ancestor_mode: CreateMode,
    is_never_deleted: bool,
    /// See [`for_removal`](Self::for_removal).
    is_removal: bool,
    /// See [`unconditional`](Self::unconditional).
    is_unconditional: bool,
    /// Whether the result of a create has a `Stat`, which costs a read.
    returns_created_stat: bool,
}

impl Update {
    /// Creates an update of the node at a path. Sends nothing yet.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Invalid`] when the path is not valid.
    pub fn new(client: &Client, path: &str) -> Result<Self, Error> {
        path::validate(path)?;
        Ok(Self {
            client: client.for_recipe(),
            callers_client: client.clone(),
            path: path.into(),
            acl: None,
            retry: RetryPolicy::default(),
            effect: Effect::default(),
            content: Content::Shared,
            ancestor_mode: client.ancestor_mode(),
            is_never_deleted: false,
            is_removal: false,
            is_unconditional: false,
            returns_created_stat: true,
        })
    }

    /// Sets how often to retry after a conflict, and for how long in total. Default:
    /// [`RetryPolicy::default`], which never gives up.
    pub fn retry(mut self, retry: RetryPolicy) -> Self {
        self.retry = retry;
        self
    }

    /// Sets what to do when the client cannot find out whether the write was applied. Default:
    /// [`Effect::AtMostOnce`].
    pub fn effect(mut self, effect: Effect) -> Self {
        self.effect = effect;
        self
    }

    /// Declares that no other client writes the same bytes, because they contain a name or a random
    /// number of the writer. After a lost reply, the client can then tell in more cases whether its
    /// write was applied.
    pub fn unique_writes(mut self) -> Self {
        self.content = Content::Unique;
        self
    }

    /// Creates missing ancestors as persistent nodes, even if the client has `container_ancestors`
    /// set. The server deletes a container with its last child, even if it contains data.
    pub(super) fn with_persistent_ancestors(mut self) -> Self {
        self.ancestor_mode = CreateMode::Persistent;
        self
    }

    /// Declares that declining means "already removed", which only a `quorum_sync` can confirm.
    pub(super) fn for_removal(mut self) -> Self {
        self.is_removal = true;
        self
    }

    /// Declares that the change is the same whatever the node contains. It is then also right for a
    /// node that has replaced the one that was read.
    pub(super) fn unconditional(mut self) -> Self {
        self.is_unconditional = true;
        self
    }

    /// Declares that the recipe never deletes the node. A lost create is then safe to resend: if a
    /// stalled server delivers the first copy later, it fails with `NodeExists`.
    pub(super) fn never_deleted(mut self) -> Self {
        self.is_never_deleted = true;
        self
    }

    /// Saves the read for the `Stat` of a created node, in a recipe that does not return it.
    pub(super) fn without_created_stat(mut self) -> Self {
        self.returns_created_stat = false;
        self
    }

    /// Sets the ACL of the node and its ancestors, if this client creates them.
    /// Default: the client's [`default_acl`](crate::client::Builder::default_acl).
    ///
    /// The update does not set the data of a node that is [more open](crate::recipes#permissions).
    pub fn acl(mut self, acl: &[Acl]) -> Self {
        self.acl = Some(acl.into());
        self
    }

    /// Returns the client.
    #[expect(clippy::misnamed_getters, reason = "requests of the field `client` do not time out")]
    pub fn client(&self) -> &Client {
        &self.callers_client
    }

    /// Returns the path.
    pub fn path(&self) -> &str {
        &self.path
    }

    /// Returns the limit for the whole update, including its retries.
    pub(super) fn time_limit(&self) -> Option<Duration> {
        self.retry.deadline.or(self.client.request_timeout())
    }

    pub(super) fn has_attempt_limit(&self) -> bool {
        self.retry.attempts.is_some()
    }

    /// Returns whether the two updates are interchangeable, so that their writes can be batched.
    pub(super) fn has_same_node_and_options(&self, other: &Self) -> bool {
        let Self {
            client,
            callers_client: _,
            path,
            acl,
            retry,
            effect,
            content,
            ancestor_mode,
            is_never_deleted,
            is_removal,
            is_unconditional,
            returns_created_stat,
        } = self;
        client.root() == other.client.root()
            && *path == other.path
            && *acl == other.acl
            && *is_never_deleted == other.is_never_deleted
            && *is_removal == other.is_removal
            && *is_unconditional == other.is_unconditional
            && *returns_created_stat == other.returns_created_stat
            && self.time_limit() == other.time_limit()
            && *retry == other.retry
            && *effect == other.effect
            && *content == other.content
            && *ancestor_mode == other.ancestor_mode
    }

    /// Runs the update, and returns the node's new [`Stat`]. That is
    /// `None` if the update deleted the node, and can be `None` if the reply was lost.
    ///
    /// For a node that it creates, the update reads the creation time in the same round trip. The
    /// `Stat` is also `None` if another client has already deleted the node, or if that read fails
    /// or times out, as after a disconnect or without the permission to read.
    ///
    /// # Errors
    ///
    /// * [`ErrorKind::Declined`] if `change` has nothing to write.
    /// * [`ErrorKind::GaveUp`] by the [retry policy](Self::retry), or at the
    ///   [`request_timeout`](crate::client::Builder::request_timeout), as during an outage.
    /// * [`ErrorKind::Lost`] if the write **may have been applied**: see [`Effect`].
    /// * [`ErrorKind::OpenNode`] if the node is more open than the [`acl`](Self::acl).
    /// * The server has refused a request, or the client has ended.
    ///
    #[doc = burst_docs!(takes_turns)]
    pub async fn run(&self, mut change: impl FnMut(Option<&Found>) -> Change) -> Result<Option<Stat>, Error> {
        self.run_as("Update::run", |found| Ok(change(found))).await
    }

    /// As [`run`](Self::run), with a function that can fail: then nothing is written, and its error
    /// is returned. Stale data may have caused the error, so the client first rereads the node
    /// (after a `sync`, if possible) and calls the function again, as it does for [`Change::None`].
    /// On a busy leader, that read can still be old, unless you call [`Client::quorum_sync`] first.
    ///
    /// # Errors
    ///
    /// As `run`, and those of the function.
    ///
    #[doc = burst_docs!(takes_turns)]
    pub async fn try_run<E: From<Error>>(
        &self,
        change: impl FnMut(Option<&Found>) -> Result<Change, E>,
    ) -> Result<Option<Stat>, E> {
        self.run_as("Update::try_run", change).await
    }

    /// As [`try_run`](Self::try_run), for the public method `operation`. The errors of `change`
    /// stay as they are.
    pub(super) async fn run_as<E: From<Error>>(
        &self,
        operation: &'static str,
        change: impl FnMut(Option<&Found>) -> Result<Change, E>,
    ) -> Result<Option<Stat>, E> {
        let retries = RetryLoop::begin(&self.client, self.retry).await.map_err(self.at(operation))?;
        self.run_with_retries(retries, change, None).await.map_err(self.at(operation))?
    }

    /// Returns a function that names `operation` and this update's path in an error.
    pub(super) fn at(&self, operation: &'static str) -> impl FnOnce(Error) -> Error {
        self.client.at(operation, &self.path)
    }

    /// As [`run`](Self::run), for callers that keep their own deadlines. Calls `on_not_applied`
    /// after a failed write, if it is certain that no earlier attempt was applied either.
    pub(super) async fn run_without_deadline(
        &self,
        mut change: impl FnMut(Option<&Found>) -> Change,
        on_not_applied: &(dyn Fn() + Sync),
    ) -> Result<Option<Stat>, Error> {
        let retries = RetryLoop::without_deadline(&self.client, self.retry);
        self.run_with_retries(retries, |found| Ok(change(found)), Some(on_not_applied)).await?
    }

    /// As [`run`](Self::run), but not generic, so that it is compiled once for all recipes.
    pub(super) fn run_boxed<'a>(
        &'a self,
        operation: &'static str,
        change: &'a (dyn Fn(Option<&Found>) -> Change + Sync),
    ) -> BoxFuture<'a, Result<Option<Stat>, Error>> {
        Box::pin(self.run_as(operation, |found| Ok(change(found))))
    }
}

/// Returns whether a write that promises a state had to change anything.
pub(super) fn has_changed<T>(written: Result<T, Error>) -> Result<bool, Error> {
    match written {
        Ok(_) => Ok(true),
        Err(error) if *error.kind() == ErrorKind::Declined => Ok(false),
        Err(error) => Err(error),
    }
}
