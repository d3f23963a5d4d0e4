//! Reports the failure of a write from `Call::send` whose future was dropped.
//!
//! No caller gets such an error, so the client logs it. A write that no server has answered also
//! counts as abandoned, which makes `close` fail.

use super::{ClientState, deferred_wakes::DeferredWakes, kept_paths::KeptPaths};
use crate::{
    Chroot,
    client::Error,
    request::Multi,
    session::{Reply, RequestError},
};

/// What the error of an unobserved write needs in order to name its node.
#[derive(Debug)]
pub(crate) struct UnobservedWrite {
    pub(crate) kept_paths: KeptPaths,
    pub(crate) root: Chroot,
}

impl ClientState {
    /// Reports a write that the client has refused to queue.
    #[cold]
    pub(crate) fn report_refused_write(&mut self, error: Error, wakes: &mut DeferredWakes) {
        self.requests.unseen_refusals -= 1;
        self.session.count_abandoned_writes(1);
        self.log_unobserved_failure(error, wakes);
    }

    #[cold]
    pub(super) fn log_unobserved_failure(&mut self, error: Error, wakes: &mut DeferredWakes) {
        wakes.trace.record_unobserved_failure(self.now, &mut self.warning_rates, error);
    }

    /// Returns whether a request has just failed without a server's answer, and is not counted yet.
    /// A closing session counts such writes itself.
    #[inline]
    pub(super) fn is_uncounted_loss(&self, result: &Result<Reply, RequestError>) -> bool {
        let is_unanswered = |error| !matches!(error, RequestError::Server(_) | RequestError::ReplyTooLarge { .. });
        result.as_ref().is_err_and(|error| is_unanswered(*error) && !self.session.is_close_requested())
    }
}

/// Returns the error of a failed write. A `multi` fails inside a successful reply.
#[inline]
pub(super) fn write_error(result: Result<Reply, RequestError>) -> Option<Error> {
    match result {
        Ok(reply) if reply.is_failed_multi() => match reply.decode::<Multi<'_>>() {
            Ok(results) => results.err().map(Error::from),
            Err(malformed) => Some(malformed.into()),
        },
        Ok(_) => None,
        Err(error) => Some(error.into()),
    }
}
