//! Error handling for the task that keeps a [`KeptNode`](crate::recipes::KeptNode) in existence.
//!
//! The task works in [steps](crate::recipes::kept::steps). A step is a request such as a create,
//! usually pipelined with a *check*: an `exists` whose result is stored in `last_stat`.
//!
//! | why the step failed | what the task does |
//! |---|---|
//! | the reply was lost, or the node has changed | chooses the next step from the node's `Stat` |
//! | the session has ended | waits for a new one |
//! | throttling | backs off |
//! | a permanent error, such as an ephemeral parent | reports it, and stops trying |
//! | any other error, such as an ACL or a quota | reports it, and backs off |

use super::{KeptState, Phase, Reconciler, StepContext, StepKind};
use crate::{
    client::{Error, Sleep},
    code::ErrorCode,
    recipes::{
        kept::OnMissingParent,
        support::{
            retry::backoff::throttling_backoff,
            session::{ErrorClass, is_refusal},
        },
    },
};

/// `Fresh` if the failed step's check has succeeded.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum LastStat {
    Fresh,
    Stale,
}

impl Reconciler {
    pub(super) fn handle_failure(&mut self, error: Error, step: StepKind, freshness: LastStat) {
        // After a failed search, it is still unknown whether the sequential node was created.
        self.may_exist_at_unknown_path = step == StepKind::FindSequential;
        match ErrorClass::of(&error) {
            ErrorClass::InDoubt => match (freshness, step) {
                // The write that renews a TTL can simply be sent again.
                (LastStat::Stale, StepKind::Touch) => self.start(StepContext::touch),
                // The reply was lost, so only the node can show whether the request was applied.
                _ => self.act_or_recheck(freshness),
            },
            ErrorClass::SessionOver => {
                self.publish(KeptState::Pending);
                self.phase = Phase::NoSession;
            }
            ErrorClass::Throttled => {
                // A deletion may have triggered this check, so stop reporting the node as present.
                if step == StepKind::Check {
                    self.publish(KeptState::Pending);
                }
                self.back_off(Phase::BackingOff(throttling_backoff(&self.client)));
            }
            ErrorClass::Definite => self.handle_definite_error(error, step, freshness),
        }
    }

    fn handle_definite_error(&mut self, error: Error, step: StepKind, freshness: LastStat) {
        if self.is_due_to_changed_node(&error, step) {
            return self.act_or_recheck(freshness);
        }
        match (step, error.code()) {
            // The node has disappeared before its TTL was renewed.
            (StepKind::Touch, Some(ErrorCode::NoNode)) => self.start_check(),
            // The parents were just created, and have vanished again.
            (StepKind::Create, Some(ErrorCode::NoNode)) if self.spec.on_missing_parent == OnMissingParent::Create => {
                self.fail_and_retry_later(error, Phase::BackingOff);
            }
            // The ACL may allow writes but no reads, so overwrite the data without comparing it.
            (StepKind::Read, Some(ErrorCode::NoAuth)) if !self.accepts_changes() => match self.last_stat {
                Some(stat) => self.repair_or_back_off(|reconciler| reconciler.start_write(stat)),
                None => self.start_check(),
            },
            // `is_permanent` includes ACL and quota errors, but the task retries those.
            _ if is_refusal(&error) => self.handle_refusal(error, step, freshness),
            _ if is_permanent(&error) => self.fail(error),
            _ => self.fail_and_retry_later(error, Phase::BackingOff),
        }
    }

    fn is_due_to_changed_node(&self, error: &Error, step: StepKind) -> bool {
        match error.code() {
            // A sequential node has no path to check until its number is known.
            Some(ErrorCode::NodeExists) => self.path.is_some() && matches!(step, StepKind::Create | StepKind::TakeOver),
            Some(ErrorCode::NoNode | ErrorCode::BadVersion) => {
                matches!(step, StepKind::TakeOver | StepKind::Write | StepKind::Read)
            }
            _ => false,
        }
    }

    /// Handles an error that is due to an ACL, a quota or a read-only server.
    fn handle_refusal(&mut self, error: Error, step: StepKind, freshness: LastStat) {
        let node_exists = freshness == LastStat::Fresh && self.last_stat.is_some();
        if step == StepKind::Create && node_exists {
            // The create was not needed.
            return self.act_on_last_stat();
        }
        self.fail_and_retry_later(error, Phase::Refused);
    }

    fn act_or_recheck(&mut self, freshness: LastStat) {
        match freshness {
            LastStat::Fresh => self.act_on_last_stat(),
            LastStat::Stale => self.start_check(),
        }
    }

    /// Fails because another client's node is at the path.
    pub(super) fn refuse_foreign_node(&mut self) {
        self.fail(Error::Server(ErrorCode::NodeExists));
        // Drop the watch, unless a stalled server may still apply an earlier create of this task.
        // That create succeeds if the other node is deleted first, and the task must notice it.
        match self.spec.lost_creates.oldest_tracker() {
            Some(lost_create) => lost_create.clear_unless_may_be_late(&self.client, &mut self.watcher),
            None => self.watcher = None,
        }
    }

    /// Reports `error`, and stops trying until the node changes, the client reconnects, or the
    /// caller sets new data or asks for a retry.
    fn fail(&mut self, error: Error) {
        self.publish(KeptState::Failed(error));
        self.phase = Phase::Watching;
    }

    fn fail_and_retry_later(&mut self, error: Error, waiting_phase: fn(Sleep) -> Phase) {
        self.publish(KeptState::Failed(error));
        let wait = self.backoff.wait(&self.client);
        self.back_off(waiting_phase(wait));
    }
}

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
