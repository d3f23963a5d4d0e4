//! `create`, `set_data` and `delete` calls that retry after a lost reply.
//!
//! This file has the public API. [`retry`] runs a call, and [`check`] decides from the node whether
//! a lost attempt was applied. [`operation`] connects each of the three writes to those two.

mod check;
mod operation;
mod retry;

use core::{fmt, pin::Pin};

use super::CreateWithParents;
use crate::{
    client::{Call, CallError, Error, ErrorContext},
    record::Stat,
    request::{Create2, Delete, InvalidRequest, SetData},
};
use operation::{Create, Operation};
use retry::RetriedCall;

type Outcome<'a, T> = Pin<Box<dyn Future<Output = Result<T, Error>> + Send + 'a>>;

/// A write that is retried after a lost reply, instead of failing with [`Error::Lost`]. Returned by
/// the `idempotent` method of a [`Call`]. Await it to run it.
///
/// **`Ok` means that the node reached the requested state, not that this call put it there.** At
/// some moment during the call, the node existed with this data (`create`, `set_data`), or did not
/// exist (`delete`). After a lost reply, the client cannot distinguish its own write from an equal
/// write of another client, so both callers can get `Ok`.
///
/// Use it if only one writer changes the node, or if the data is unique to the writer. Never use it
/// to pick a winner or to release a lock. If clients contend for the node, use
/// [`update`](super::update()), an [`AtomicNumber`](super::AtomicNumber) or a
/// [`Lock`](super::Lock).
///
/// ```
/// # use zk_proto::client::{Client, Error};
/// # async fn example(client: Client) -> Result<(), Error> {
/// // No other process writes this worker's node.
/// client.create("/workers/7", b"starting").parents().idempotent().await?;
/// client.set_data("/workers/7", b"running").idempotent().await?;
/// client.delete("/workers/7").idempotent().await?;
/// # Ok(())
/// # }
/// ```
///
/// # How it retries
///
/// If the first attempt gets a reply, the call behaves like a plain call, and sends nothing more.
/// For example, a `create` fails with `NodeExists` if an earlier run of the program left the node.
///
/// If the reply is lost, the client resends the write. The resend can fail just because the lost
/// attempt was applied. So if the server refuses the resend, the client checks the node:
///
/// | call | after a lost reply, returns `Ok` if the resend succeeds, or if |
/// |---|---|
/// | `create` | the node has this data and version 0, and belongs to this session if it is ephemeral |
/// | `set_data` with a version | the node has this data and the next version |
/// | `set_data` without a version | (no check: the resend writes the data again) |
/// | `delete` | the node does not exist |
///
/// # With several writers
///
/// These cases need a lost reply. Two tasks of one client count as two writers.
///
/// * **Another writer's equal write can count as this call's,** even if it was made long before the
///   call. Two clients that both raise a counter from 5 to 6 can both get `Ok`. So can two clients
///   that create the same node.
/// * **If another client has undone the lost write, the resend applies it again.** It overwrites
///   that client's data, creates the node again, or deletes a new node with the same name, such as
///   the lock node of the next holder. A `set_data` whose node was deleted fails with `NoNode`,
///   even if a lost attempt was applied before the deletion.
///
/// # Order
///
/// A resend goes to the end of the send queue, so later requests can overtake it. That is why this
/// type has no `send` method. Await the call before you begin a write that must follow it.
///
/// If a stalled server may still deliver the lost write, the call
/// [waits](crate::client::Builder::late_write_wait) for up to 12 s by default, so that the late
/// write cannot undo your next one. For `set_data`:
///
/// * With a version, the call does not wait if only one attempt was lost, and that attempt is known
///   to have been applied.
/// * Without a version, the late write may be applied after the resend. So the call reads the
///   node's `Stat` after the wait. If that takes over a second, it returns the resend's `Stat`.
///
/// # Errors
///
/// The errors of a plain call. A server error means that the write was not applied, or that its
/// node has been deleted since. After the following four errors, the write may have been applied:
///
/// * [`Error::Lost`]: the client cannot find out what happened. Other clients have changed the node
///   since, or the server refuses the read or the resend. For a `delete`, see below.
/// * [`Error::LostRepeatedly`]: the write itself seems to cause the disconnects, as one that is too
///   large would. Four connections broke while it was in flight, and on the last one it was the
///   only request. A resend that was still queued when its connection was lost does not count.
/// * [`Error::TimedOut`]: the call's [time limit](Call::timeout) has passed. It covers all attempts
///   and the wait.
/// * [`Error::Ended`]: the session has ended, and the client never resends in another session.
///   ClickHouse Keeper does not resume sessions, so there every lost reply ends the call.
///
/// If the server refuses a resent `delete` and the node exists, the error depends on the node's
/// age. The client compares the zxid that created the node with the last zxid that it had seen
/// before the call:
///
/// * An older node was never deleted, so the call returns the server's error.
/// * A newer node may have replaced one that the lost attempt deleted, so the call returns `Lost`.
///   In a session's first call there is no such zxid, and every node counts as newer.
#[must_use = "a call does nothing until `.await` or `.wait()`"]
pub struct IdempotentCall<'a, T> {
    call: RetriedCall<'a>,
    outcome: Outcome<'a, T>,
}

impl<'a, T: Send + 'a> IdempotentCall<'a, T> {
    fn new(call: RetriedCall<'a>, operation: impl Operation<Output = T> + 'a) -> Self {
        Self { call, outcome: Box::pin(call.run(operation)) }
    }

    /// Adds the operation and the path to an error, as [`Call::detailed`] does.
    pub fn detailed(self) -> impl Future<Output = Result<T, CallError>> + use<'a, T> {
        let RetriedCall { client, op, path, .. } = self.call;
        ErrorContext::of_node(op, path, client.root()).attach_to(client, self)
    }
}

impl<'a, T> IntoFuture for IdempotentCall<'a, T> {
    type Output = Result<T, Error>;
    type IntoFuture = Outcome<'a, T>;

    fn into_future(self) -> Self::IntoFuture {
        self.outcome
    }
}

impl<T> fmt::Debug for IdempotentCall<'_, T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("IdempotentCall")
            .field("op", &self.call.op)
            .field("path", &self.call.path)
            .finish_non_exhaustive()
    }
}

impl<'a> Call<'a, SetData<'a>, Stat> {
    /// Retries the write after a lost reply: see [`IdempotentCall`]. Set all other options first.
    ///
    /// **`Ok` means that the node reached the requested state, not that this call put it there.**
    /// Use it if only one writer changes the node, or if the data is unique to the writer. Never
    /// use it to pick a winner or to release a lock. If clients contend for the node, use
    /// [`update`](super::update()), an [`AtomicNumber`](super::AtomicNumber) or a
    /// [`Lock`](super::Lock).
    pub fn idempotent(self) -> IdempotentCall<'a, Stat> {
        let (_, request, _) = self.parts();
        IdempotentCall::new(RetriedCall::new(&self, request.path), self)
    }
}

impl<'a> Call<'a, Delete<'a>, ()> {
    /// Retries the write after a lost reply: see [`IdempotentCall`]. Set all other options first.
    ///
    /// **`Ok` means that the node reached the requested state, not that this call put it there.**
    /// Use it if only one writer changes the node. Never use it to pick a winner or to release a
    /// lock. If clients contend for the node, use [`update`](super::update()), an
    /// [`AtomicNumber`](super::AtomicNumber) or a [`Lock`](super::Lock).
    pub fn idempotent(self) -> IdempotentCall<'a, ()> {
        let (_, request, _) = self.parts();
        IdempotentCall::new(RetriedCall::new(&self, request.path), self)
    }
}

impl<'a> Call<'a, Create2<'a>, (String, Stat)> {
    /// Retries the write after a lost reply: see [`IdempotentCall`]. Set all other options first.
    ///
    /// **`Ok` means that the node reached the requested state, not that this call put it there.**
    /// Use it if only one writer changes the node, or if the data is unique to the writer. Never
    /// use it to pick a winner or to release a lock. If clients contend for the node, use
    /// [`update`](super::update()), an [`AtomicNumber`](super::AtomicNumber) or a
    /// [`Lock`](super::Lock).
    ///
    /// A sequential create fails with [`Error::Invalid`] before it is sent, because each resend
    /// would create another node. Use [`protected`](Self::protected) for that.
    pub fn idempotent(self) -> IdempotentCall<'a, (String, Stat)> {
        self.create_idempotently(Self::into_future)
    }

    /// `run_attempt` runs one copy of this call, with or without creating its parents.
    fn create_idempotently<S>(
        mut self,
        run_attempt: impl Fn(Self) -> S + Send + Sync + 'a,
    ) -> IdempotentCall<'a, (String, Stat)>
    where
        S: Future<Output = Result<(String, Stat), Error>> + Send + 'a,
    {
        let (_, request, _) = self.parts();
        let path = request.path;
        if request.mode.is_sequential() {
            // Stores the error, which the first attempt returns.
            self.fail_with(Error::Invalid(Box::new(InvalidRequest::SequentialNotIdempotent)));
        }
        IdempotentCall::new(RetriedCall::new(&self, path), Create { call: self, run_attempt })
    }
}

impl<'a> CreateWithParents<'a, (String, Stat)> {
    /// Retries the create after a lost reply, as without parents: see [`IdempotentCall`].
    ///
    /// **`Ok` means that the node reached the requested state, not that this call put it there.**
    /// Use it if only one writer changes the node, or if the data is unique to the writer. Never
    /// use it to pick a winner or to release a lock. If clients contend for the node, use
    /// [`update`](super::update()), an [`AtomicNumber`](super::AtomicNumber) or a
    /// [`Lock`](super::Lock).
    pub fn idempotent(self) -> IdempotentCall<'a, (String, Stat)> {
        let Self { call, parents_acl } = self;
        call.create_idempotently(move |call| Self { call, parents_acl }.into_future())
    }
}
