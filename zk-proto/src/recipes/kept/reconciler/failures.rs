//! Error handling for the task that keeps a [`KeptNode`](crate::recipes::KeptNode) in existence.
//!
//! The task works in [steps](crate::recipes::kept::steps). A typical step pipelines a write with an
//! `exists`, called the *check*. Suppose a create fails with `NodeExists`. The check has returned
//! the `Stat` of the existing node, so the task can choose its next step at once.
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
    client::Error,
    code::ErrorCode,
    recipes::{
        kept::OnMissingParent,
        support::{
            retry::backoff::throttling_backoff,
            session::{ErrorClass, is_refusal},
        },
    },
};

/// Whether the check of the failed step has updated `last_stat`: the node's `Stat`, or `None` if
/// it is missing.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum LastStat {
    Fresh,
    Stale,
}

impl Reconciler {
    pub(super) fn handle_failure(&mut self, error: &Error, step: StepKind, freshness: LastStat) {
        // `FindSequential` searches for the node of a sequential create whose reply was lost. If
        // that search has failed, the node may or may not exist.
        self.may_exist_at_unknown_path = step == StepKind::FindSequential;
        match ErrorClass::of(error) {
            ErrorClass::InDoubt => self.handle_lost_reply(step, freshness),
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

    fn handle_lost_reply(&mut self, step: StepKind, freshness: LastStat) {
        if step == StepKind::Touch && freshness == LastStat::Stale {
            // A touch only renews the node's TTL, so it is safe to resend without a check.
            return self.start(StepContext::touch);
        }
        // Only the node can show whether the request was applied.
        self.act_or_recheck(freshness);
    }

    fn handle_definite_error(&mut self, error: &Error, step: StepKind, freshness: LastStat) {
        if self.is_due_to_changed_node(error, step) {
            return self.act_or_recheck(freshness);
        }
        match (step, error.code()) {
            // The node has disappeared before its TTL was renewed.
            (StepKind::Touch, Some(ErrorCode::NoNode)) => self.start_check(),
            // `NoNode` is normally permanent. But here the parents were just created and have
            // vanished again, so a retry can succeed.
            (StepKind::Create, Some(ErrorCode::NoNode)) if self.spec.on_missing_parent == OnMissingParent::Create => {
                self.fail_and_retry_later(error);
            }
            // Unless the task accepts other clients' data, it would overwrite different data
            // anyway. So it can do without the read.
            (StepKind::Read, Some(ErrorCode::NoAuth)) if !self.accepts_changes() => self.overwrite_unreadable_node(),
            _ if is_refusal(error) => self.handle_refusal(error, step, freshness),
            _ if is_permanent(error) => self.fail_and_stop(error),
            _ => self.fail_and_retry_later(error),
        }
    }

    /// The ACL may allow writes but no reads, so this writes the data without comparing it.
    fn overwrite_unreadable_node(&mut self) {
        let Some(stat) = self.last_stat else { return self.start_check() };
        self.repair_or_back_off(|reconciler| reconciler.start_write(stat));
    }

    fn is_due_to_changed_node(&self, error: &Error, step: StepKind) -> bool {
        match error.code() {
            // A sequential node has no path to check until its number is known. `TakeOver` replaces
            // another owner's node with a delete and a create.
            Some(ErrorCode::NodeExists) => self.path.is_some() && matches!(step, StepKind::Create | StepKind::TakeOver),
            Some(ErrorCode::NoNode | ErrorCode::BadVersion) => {
                matches!(step, StepKind::TakeOver | StepKind::Write | StepKind::Read)
            }
            _ => false,
        }
    }

    /// Handles an error that is due to an ACL, a quota or a read-only server.
    fn handle_refusal(&mut self, error: &Error, step: StepKind, freshness: LastStat) {
        let node_exists = freshness == LastStat::Fresh && self.last_stat.is_some();
        if step == StepKind::Create && node_exists {
            // The server checks permissions before existence, so it has refused a needless create.
            return self.act_on_last_stat();
        }
        self.publish_failure(error);
        let delay = self.backoff.wait(&self.client);
        // Unlike `BackingOff`, this phase ends early on a watch event or new data.
        self.back_off(Phase::Refused(delay));
    }

    fn act_or_recheck(&mut self, freshness: LastStat) {
        match freshness {
            LastStat::Fresh => self.act_on_last_stat(),
            LastStat::Stale => self.start_check(),
        }
    }

    /// Gives up because another owner's node is at the path, and the policy is `OnForeign::Fail`.
    pub(super) fn fail_on_foreign_node(&mut self) {
        self.fail_and_stop(&Error::Server(ErrorCode::NodeExists));
        // Drop the watch, unless an earlier create got no reply (`Some`) and a server has stalled.
        // That create may be applied after the other node is deleted, which the watch must report.
        match self.spec.lost_creates.oldest_tracker() {
            Some(lost_create) => lost_create.clear_unless_may_be_late(&self.client, &mut self.watcher),
            None => self.watcher = None,
        }
    }

    /// Reports `error`, and stops trying until a remaining watch fires, the client reconnects, or
    /// the caller sets new data or asks for a retry.
    fn fail_and_stop(&mut self, error: &Error) {
        self.publish_failure(error);
        self.phase = Phase::Watching;
    }

    fn fail_and_retry_later(&mut self, error: &Error) {
        self.publish_failure(error);
        let delay = self.backoff.wait(&self.client);
        self.back_off(Phase::BackingOff(delay));
    }
}

/// Returns whether the server would return the same error again, unless an operator steps in.
/// `Kept::established` fails on all of these. The task still retries ACL and quota errors.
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
