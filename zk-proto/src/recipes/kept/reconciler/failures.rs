//! Decides what a [`KeptNode`](crate::recipes::KeptNode) does after a failed
//! [step](crate::recipes::kept::steps): take another step, back off, or report a failure to the
//! caller.
//!
//! Two methods of the [`Reconciler`] continue the work. `check` reads the node's `Stat` into
//! `self.seen`, and `decide` chooses the next step from the `Stat` that is already there.

use super::{FailedAction, KeptState, Phase, Reconciler, StepContext};
use crate::{
    client::{Error, Sleep},
    code::ErrorCode,
    recipes::{
        kept::Parents,
        support::{
            retry::pause::after_throttling,
            session::{ErrorClass, is_refusal},
        },
    },
};

/// Returns whether the server would return the same error again, unless an operator steps in.
pub(in crate::recipes::kept) fn is_permanent(error: &Error) -> bool {
    match error {
        Error::Server(_) | Error::Multi(_) => matches!(
            error.code(),
            Some(
                ErrorCode::NoAuth
                    | ErrorCode::InvalidAcl
                    | ErrorCode::BadArguments
                    | ErrorCode::NoChildrenForEphemerals
                    | ErrorCode::NodeExists
                    | ErrorCode::NoNode
                    | ErrorCode::NotEmpty
                    | ErrorCode::QuotaExceeded
                    | ErrorCode::Unimplemented
            )
        ),
        Error::Invalid(_) | Error::Modes(..) | Error::TooLarge { .. } | Error::ReplyTooLarge { .. } => true,
        _ => false,
    }
}

impl Reconciler {
    /// Handles the `error` with which `action` has failed.
    ///
    /// `has_observed` is the result of the `exists` check that accompanied the step: `Ok(true)` if
    /// it has updated `self.seen`, `Ok(false)` if there was no check, and `Err` if it has failed.
    pub(super) fn handle_failure(&mut self, error: Error, action: FailedAction, has_observed: Result<bool, Error>) {
        let is_seen_current = has_observed == Ok(true);
        // `Find` searches for a sequential node after the reply to its create was lost. If the
        // search fails, it is still unknown whether the node was created.
        self.is_creation_in_doubt = action == FailedAction::Find;
        match ErrorClass::of(&error) {
            // The reply was lost, so only the node can show whether the request was applied.
            ErrorClass::InDoubt if is_seen_current => self.decide(),
            ErrorClass::InDoubt => match action {
                // The write that renews a TTL can simply be sent again.
                FailedAction::Touch => self.start(StepContext::touch),
                _ => self.check(),
            },
            ErrorClass::SessionOver => {
                self.publish(KeptState::Pending);
                self.phase = Phase::NoSession;
            }
            ErrorClass::Throttled => {
                // A deletion may have triggered this check, so stop reporting the node as present.
                if action == FailedAction::Check {
                    self.publish(KeptState::Pending);
                }
                self.back_off(Phase::BackingOff(after_throttling(&self.client)));
            }
            ErrorClass::Definite => self.handle_definite_error(error, action, is_seen_current),
        }
    }

    /// Handles an error that is not due to a lost connection, an ended session or throttling.
    fn handle_definite_error(&mut self, error: Error, action: FailedAction, is_seen_current: bool) {
        match (error.code(), action) {
            // A node is already there, so look at it. (`TakeOver` replaces another session's node.)
            // `self.path` is `None` for a sequential node until its number is known.
            (Some(ErrorCode::NodeExists), FailedAction::Create | FailedAction::TakeOver) if self.path.is_some() => {
                self.resume(is_seen_current);
            }
            // The node was deleted or changed since the last check.
            (
                Some(ErrorCode::NoNode | ErrorCode::BadVersion),
                FailedAction::TakeOver | FailedAction::Write | FailedAction::Read,
            ) => {
                self.resume(is_seen_current);
            }
            // The node is gone.
            (Some(ErrorCode::NoNode), FailedAction::Touch) => self.check(),
            // The parents were just created, and have vanished again.
            (Some(ErrorCode::NoNode), FailedAction::Create) if self.spec.parents == Parents::Ensured => {
                self.try_later(error, Phase::BackingOff)
            }
            // The caller's data must replace whatever the node has. The ACL may allow writes but no
            // reads, so write without comparing first. `repair` limits how often that happens.
            (Some(ErrorCode::NoAuth), FailedAction::Read) if !self.accepts_changes() => match self.seen {
                Some(stat) => self.repair(|reconciler| reconciler.write(stat)),
                None => self.check(),
            },
            // A *refusal* is due to an ACL, a quota or a read-only server. Servers may refuse a
            // create even if the node exists, in which case the create is not needed.
            (_, FailedAction::Create) if is_refusal(&error) && is_seen_current && self.seen.is_some() => {
                self.decide();
            }
            _ if is_refusal(&error) => self.try_later(error, Phase::Refused),
            _ if is_permanent(&error) => self.fail(error),
            _ => self.try_later(error, Phase::BackingOff),
        }
    }

    /// Continues from the check that came with the step, or checks the node again.
    fn resume(&mut self, is_seen_current: bool) {
        if is_seen_current { self.decide() } else { self.check() }
    }

    /// Reports `error`, and stops trying until the node changes, the client reconnects, or the
    /// caller sets new data or asks for a retry.
    pub(super) fn fail(&mut self, error: Error) {
        self.publish(KeptState::Failed(error));
        self.phase = Phase::Watching;
    }

    /// Reports `error`, and waits in `phase` for the next back-off delay.
    fn try_later(&mut self, error: Error, phase: fn(Sleep) -> Phase) {
        self.publish(KeptState::Failed(error));
        let wait = self.backoff.wait(&self.client);
        self.back_off(phase(wait));
    }
}
