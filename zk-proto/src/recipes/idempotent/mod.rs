//! Plain writes that go on after a lost reply.

mod plan;

use core::{fmt, future::ready, pin::Pin};

use super::CreateWithParents;
use crate::{
    client::{Call, CallError, Error, Subject},
    code::ErrorCode,
    recipes::support::lost_write::Verdict,
    record::Stat,
    request::{Create2, Delete, InvalidRequest, Request, SetData},
};
use plan::{Origin, Plan, Repeat};

type Outcome<'a, T> = Pin<Box<dyn Future<Output = Result<T, Error>> + Send + 'a>>;

/// A write that goes on after a lost reply, instead of failing with [`Error::Lost`]. Returned by
/// `idempotent` of a [`Call`]; await it.
///
/// **`Ok` means that the node reached the requested state, not that this call put it there.** Use
/// it where one writer owns the node, or where the data is unique to the writer. Never use it to
/// pick a winner or to release a lock. For a node that clients contend for, use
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
/// A first attempt that is answered has the result of a plain call, and sends nothing more: a
/// `create` of a node that an earlier run has left fails with `NodeExists`. After a lost reply, the
/// client writes again. If the server refuses that, the node decides:
///
/// | call | after a lost reply |
/// |---|---|
/// | `set_data` without a version | writes again |
/// | `set_data` with a version | succeeds if the node has the next version and this data |
/// | `create` | succeeds if the node has this data, version 0 and, if ephemeral, this session |
/// | `delete` | succeeds if the node is gone |
///
/// # What it cannot tell apart
///
/// * Another writer's equal write can count as this one, even one from long before the call. So two
///   clients that both raise a counter from 5 to 6 can both succeed, and so can two creates of one
///   node. Tasks of one client are different writers too.
/// * A write that another client has undone counts as not applied. The retry then overwrites that
///   client's data, creates the node again, or deletes the new node of that name, such as the lock
///   node of a successor. A `set_data` whose node is gone fails with `NoNode`.
///
/// # Order
///
/// A repeat goes to the end of the send queue, so there is no `send`. Await the call before you
/// begin a write that must follow it. If a stalled server may still deliver the lost write, the call
/// [waits](crate::client::Builder::late_write_wait) for up to 12 s by default, so that it cannot
/// undo your next one. A `set_data` with a version does not wait if it has landed. One without a
/// version can be applied twice, so it reads the node after the wait, and returns that `Stat` if it
/// arrives within a second.
///
/// # Errors
///
/// Those of a plain call. After these four, the write may have been applied:
///
/// * [`Error::Lost`]: other clients have changed the node since, so that it does not tell, or the
///   server refuses the read or the repeat. That includes a `delete` whose retry fails at a node
///   that may be a new one, because it is newer than the client's last reply before the call. For
///   a session's first call, that is any node.
/// * [`Error::LostRepeatedly`]: the write was lost with four connections, the last time alone. A
///   repeat that was only queued when its connection was lost does not count.
/// * [`Error::TimedOut`]: the call's [time limit](Call::timeout) covers all attempts, and the wait.
/// * [`Error::Ended`]: no repeat is sent in another session. ClickHouse Keeper resumes no session,
///   so each lost reply ends the call there.
#[must_use = "a call does nothing until `.await` or `.wait()`"]
pub struct IdempotentCall<'a, T> {
    plan: Plan<'a>,
    outcome: Outcome<'a, T>,
}

impl<'a, T: Send + 'a> IdempotentCall<'a, T> {
    /// `send` makes the write, or a repeat. `look` says what the node shows after a failed repeat.
    /// `refresh` updates the result of a successful repeat, after the wait for a stalled server.
    fn new<S, L, R>(
        plan: Plan<'a>,
        send: impl Fn(Option<Repeat>) -> S + Send + Sync + 'a,
        look: impl Fn(Origin, Option<ErrorCode>) -> L + Send + Sync + 'a,
        refresh: impl FnOnce(Origin, T) -> R + Send + 'a,
    ) -> Self
    where
        T: Clone,
        S: Future<Output = Result<T, Error>> + Send + 'a,
        L: Future<Output = Result<Verdict<T>, Error>> + Send + 'a,
        R: Future<Output = T> + Send + 'a,
    {
        Self { plan, outcome: Box::pin(plan.run(send, look, refresh)) }
    }

    /// As [`Call::detailed`].
    pub fn detailed(self) -> impl Future<Output = Result<T, CallError>> + use<'a, T> {
        Subject::of_node(self.plan.op, self.plan.path, self.plan.client.root()).explain(self.plan.client, self)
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
            .field("op", &self.plan.op)
            .field("path", &self.plan.path)
            .finish_non_exhaustive()
    }
}

impl<'a> Call<'a, SetData<'a>, Stat> {
    /// Goes on after a lost reply: see [`IdempotentCall`]. Call it after the other options.
    ///
    /// **`Ok` means that the node reached the requested state, not that this call put it there.**
    /// Use it where one writer owns the node, or where the data is unique to the writer. Never use
    /// it to pick a winner or to release a lock. For a contended node, use
    /// [`update`](super::update()), an [`AtomicNumber`](super::AtomicNumber) or a
    /// [`Lock`](super::Lock).
    pub fn idempotent(self) -> IdempotentCall<'a, Stat> {
        let SetData { path, data, version } = self.parts().1.clone();
        let plan = Plan::new(&self, path);
        let written = data.clone();
        let refresh = move |origin, stat| plan.refresh_stat(origin, version, written, stat);
        let look = move |origin, _| plan.look_for_data(origin, version, data.clone());
        IdempotentCall::new(plan, move |repeat| self.attempt(repeat).into_future(), look, refresh)
    }
}

impl<'a> Call<'a, Delete<'a>, ()> {
    /// Goes on after a lost reply: see [`IdempotentCall`]. Call it after the other options.
    ///
    /// **`Ok` means that the node reached the requested state, not that this call put it there.**
    /// Use it where one writer owns the node, or where the data is unique to the writer. Never use
    /// it to pick a winner or to release a lock. For a contended node, use
    /// [`update`](super::update()), an [`AtomicNumber`](super::AtomicNumber) or a
    /// [`Lock`](super::Lock).
    pub fn idempotent(self) -> IdempotentCall<'a, ()> {
        let plan = Plan::new(&self, self.parts().1.path);
        IdempotentCall::new(
            plan,
            move |repeat| self.attempt(repeat).into_future(),
            move |origin, refusal| plan.look_for_absence(origin, refusal),
            |_, ()| ready(()),
        )
    }
}

impl<'a> Call<'a, Create2<'a>, (String, Stat)> {
    /// Goes on after a lost reply: see [`IdempotentCall`]. Call it after the other options.
    ///
    /// **`Ok` means that the node reached the requested state, not that this call put it there.**
    /// Use it where one writer owns the node, or where the data is unique to the writer. Never use
    /// it to pick a winner or to release a lock. For a contended node, use
    /// [`update`](super::update()), an [`AtomicNumber`](super::AtomicNumber) or a
    /// [`Lock`](super::Lock).
    ///
    /// A sequential create fails with [`Error::Invalid`] before it is sent, because each repeat
    /// would create another node. Use [`protected`](Self::protected) for that.
    pub fn idempotent(self) -> IdempotentCall<'a, (String, Stat)> {
        self.create_idempotently(Self::into_future)
    }

    fn create_idempotently<S>(
        mut self,
        send: impl Fn(Self) -> S + Send + Sync + 'a,
    ) -> IdempotentCall<'a, (String, Stat)>
    where
        S: Future<Output = Result<(String, Stat), Error>> + Send + 'a,
    {
        let create = self.parts().1.clone();
        if create.mode.is_sequential() {
            self.fail_with(Error::Invalid(Box::new(InvalidRequest::SequentialNotIdempotent)));
        }
        let plan = Plan::new(&self, create.path);
        let look = move |origin, refusal| plan.look_for_node(origin, refusal, create.clone());
        IdempotentCall::new(plan, move |repeat| send(self.attempt(repeat)), look, |_, created| ready(created))
    }
}

impl<'a> CreateWithParents<'a, (String, Stat)> {
    /// Goes on after a lost reply, as a create without parents does: see [`IdempotentCall`].
    ///
    /// **`Ok` means that the node reached the requested state, not that this call put it there.**
    /// Use it where one writer owns the node, or where the data is unique to the writer. Never use
    /// it to pick a winner or to release a lock. For a contended node, use
    /// [`update`](super::update()), an [`AtomicNumber`](super::AtomicNumber) or a
    /// [`Lock`](super::Lock).
    pub fn idempotent(self) -> IdempotentCall<'a, (String, Stat)> {
        let Self { call, parents_acl } = self;
        call.create_idempotently(move |call| Self { call, parents_acl }.into_future())
    }
}

impl<R: Request + Clone, T> Call<'_, R, T> {
    fn attempt(&self, repeat: Option<Repeat>) -> Self {
        match repeat {
            None => self.again(),
            Some(Repeat { session, losses }) => self.again().in_session(session).after_losses(losses),
        }
    }
}
