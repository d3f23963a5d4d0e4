//! The parts of an idempotent call that differ between `create`, `set_data` and `delete`.
//!
//! An idempotent call resends its write after a *lost attempt*, one that got no reply. If a resent
//! `create` fails with `NodeExists`, for example, the call reads the node to see whether the lost
//! attempt created it.

use core::future::ready;

use super::{
    check::Finding,
    retry::{LostAttempt, ResendOptions, RetriedCall},
};
use crate::{
    client::{Call, Error},
    code::ErrorCode,
    record::Stat,
    request::{Create2, Delete, Request, SetData},
};

/// A write that [`RetriedCall::run`], the retry loop, can send and check. In the methods, `retried`
/// provides the client, the path and the reads that inspect the node. `lost` has the first
/// attempt's session, and the last zxid seen before it.
pub(super) trait Operation: Send + Sync {
    type Output: Clone + Send;

    /// Makes one attempt. `resend` is `None` for the first.
    fn send(&self, resend: Option<ResendOptions>) -> impl Future<Output = Result<Self::Output, Error>> + Send;

    /// Reads the node after a failed resend, and decides whether a lost attempt was applied.
    /// `resend_error` is the server's error code for the resend, if there is one.
    fn check(
        &self,
        retried: RetriedCall<'_>,
        lost: LostAttempt,
        resend_error: Option<ErrorCode>,
    ) -> impl Future<Output = Result<Finding<Self::Output>, Error>> + Send;

    /// Rereads the `Stat` that a successful resend has returned. It is out of date if a stalled
    /// server has delivered the lost attempt afterwards. Only a `set_data` without an expected
    /// version needs this, because it can be applied twice.
    fn refresh(
        &self,
        _retried: RetriedCall<'_>,
        _lost: LostAttempt,
        resent: Self::Output,
    ) -> impl Future<Output = Self::Output> + Send {
        ready(resent)
    }
}

impl<'a> Operation for Call<'a, SetData<'a>, Stat> {
    type Output = Stat;

    fn send(&self, resend: Option<ResendOptions>) -> impl Future<Output = Result<Stat, Error>> + Send {
        self.attempt(resend).into_future()
    }

    async fn check(
        &self,
        retried: RetriedCall<'_>,
        lost: LostAttempt,
        _: Option<ErrorCode>,
    ) -> Result<Finding<Stat>, Error> {
        let (_, request, _) = self.parts();
        retried.check_set_data(lost, request.version, request.data.clone()).await
    }

    async fn refresh(&self, retried: RetriedCall<'_>, lost: LostAttempt, resent: Stat) -> Stat {
        let (_, request, _) = self.parts();
        retried.refresh_stat(lost, request.version, request.data.clone(), resent).await
    }
}

impl<'a> Operation for Call<'a, Delete<'a>, ()> {
    type Output = ();

    fn send(&self, resend: Option<ResendOptions>) -> impl Future<Output = Result<(), Error>> + Send {
        self.attempt(resend).into_future()
    }

    async fn check(
        &self,
        retried: RetriedCall<'_>,
        lost: LostAttempt,
        resend_error: Option<ErrorCode>,
    ) -> Result<Finding<()>, Error> {
        retried.check_delete(lost, resend_error).await
    }
}

/// A create, with or without its missing parents.
pub(super) struct Create<'a, F> {
    pub(super) call: Call<'a, Create2<'a>, (String, Stat)>,
    /// Runs a copy of `call`, and creates the parents if the program has asked for that.
    pub(super) run_attempt: F,
}

impl<'a, F, S> Operation for Create<'a, F>
where
    F: Fn(Call<'a, Create2<'a>, (String, Stat)>) -> S + Send + Sync,
    S: Future<Output = Result<(String, Stat), Error>> + Send,
{
    type Output = (String, Stat);

    fn send(&self, resend: Option<ResendOptions>) -> impl Future<Output = Result<Self::Output, Error>> + Send {
        (self.run_attempt)(self.call.attempt(resend))
    }

    async fn check(
        &self,
        retried: RetriedCall<'_>,
        lost: LostAttempt,
        resend_error: Option<ErrorCode>,
    ) -> Result<Finding<Self::Output>, Error> {
        let (_, request, _) = self.call.parts();
        retried.check_create(lost, resend_error, request.clone()).await
    }
}

impl<R: Request + Clone, T> Call<'_, R, T> {
    /// Returns a copy of the call for one attempt. A resend is bound to the first attempt's
    /// session. It also carries the number of disconnects that this write may have caused: after
    /// three, the session sends the write alone, to find out whether it is the cause.
    fn attempt(&self, resend: Option<ResendOptions>) -> Self {
        match resend {
            None => self.clone_for_retry(),
            Some(ResendOptions { session, disconnects }) => {
                self.clone_for_retry().in_session(session).with_lost_attempts(disconnects)
            }
        }
    }
}
