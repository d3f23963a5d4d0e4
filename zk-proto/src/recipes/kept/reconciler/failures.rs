//! Decides what a [`KeptNode`](crate::recipes::KeptNode) does after a failed
//! [step](crate::recipes::kept::steps): take another step, back off, or report a failure to the
//! caller.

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
    /// it has updated `self.seen`, and `Ok(false)` if there was no check.
    pub(super) fn handle_failure(&mut self, error: Error, action: FailedAction, has_observed: Result<bool, Error>) {
        self.is_creation_in_doubt = action == FailedAction::Find;
        match ErrorClass::of(&error) {
            ErrorClass::InDoubt if has_observed == Ok(true) => self.decide(),
            ErrorClass::InDoubt => match action {
                FailedAction::Touch => self.start(StepContext::touch),
                _ => self.check(),
            },
            ErrorClass::SessionOver => {
                self.publish(KeptState::Pending);
                self.phase = Phase::NoSession;
            }
            ErrorClass::Throttled => {
                // An event may have reported that the node is gone.
                if action == FailedAction::Check {
                    self.publish(KeptState::Pending);
                }
                self.back_off(Phase::BackingOff(after_throttling(&self.client)));
            }
            ErrorClass::Definite => match (error.code(), action) {
                (Some(ErrorCode::NodeExists), FailedAction::Create | FailedAction::TakeOver) if self.path.is_some() => {
                    self.resume(has_observed);
                }
                (
                    Some(ErrorCode::NoNode | ErrorCode::BadVersion),
                    FailedAction::TakeOver | FailedAction::Write | FailedAction::Read,
                ) => {
                    self.resume(has_observed);
                }
                // The node is gone.
                (Some(ErrorCode::NoNode), FailedAction::Touch) => self.check(),
                // The parents were just created, and have vanished again.
                (Some(ErrorCode::NoNode), FailedAction::Create) if self.spec.parents == Parents::Ensured => {
                    self.try_later(error, Phase::BackingOff)
                }
                // This client may write to the node, but not read it.
                (Some(ErrorCode::NoAuth), FailedAction::Read) if !self.accepts_changes() => match self.seen {
                    Some(stat) => self.repair(|reconciler| reconciler.write(stat)),
                    None => self.check(),
                },
                // Servers may refuse before they check whether the node exists.
                (_, FailedAction::Create) if is_refusal(&error) && has_observed == Ok(true) && self.seen.is_some() => {
                    self.decide();
                }
                _ if is_refusal(&error) => self.try_later(error, Phase::Refused),
                _ if is_permanent(&error) => self.fail(error),
                _ => self.try_later(error, Phase::BackingOff),
            },
        }
    }

    /// Continues from the check that came with the step, or checks the node again.
    fn resume(&mut self, has_observed: Result<bool, Error>) {
        match has_observed {
            Ok(true) => self.decide(),
            Ok(false) | Err(_) => self.check(),
        }
    }

    /// Stops trying until something changes.
    pub(super) fn fail(&mut self, error: Error) {
        self.publish(KeptState::Failed(error));
        self.phase = Phase::Watching;
    }

    fn try_later(&mut self, error: Error, phase: fn(Sleep) -> Phase) {
        self.publish(KeptState::Failed(error));
        let wait = self.backoff.wait(&self.client);
        self.back_off(phase(wait));
    }
}
