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
//! | a *refusal*: an ACL, a quota or a read-only server | reports it, and retries after a back-off or a watch event |
//! | another error that needs intervention, such as an ephemeral parent | reports it, and schedules no retry |
//! | any other error | reports it, and backs off |

use super::{KeptState, Phase, Reconciler, StepContext, StepKind};
use crate::{
    client::Error,
    code::ErrorCode,
    recipes::{
        kept::OnMissingParent,
        support::{
            retry::backoff::throttling_backoff,
            session::{ErrorClass, is_temporary_refusal},
        },
    },
};

/// Whether the failed step has checked the node, and so updated `last_stat`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum StatFreshness {
    Fresh,
    Stale,
}

impl Reconciler {
    pub(super) fn handle_failure(&mut self, error: &Error, step: StepKind, freshness: StatFreshness) {
        self.location.record_whether_in_doubt(step);
        match ErrorClass::of(error) {
            ErrorClass::InDoubt => self.handle_lost_reply(step, freshness),
            ErrorClass::SessionOver => {
                self.publish(KeptState::Pending);
                self.phase = Phase::Idle;
            }
            ErrorClass::Throttled => {
                // Without the check's result, the task cannot rule out that the node was deleted.
                if step == StepKind::Check {
                    self.publish(KeptState::Pending);
                }
                self.back_off(Phase::BackingOff(throttling_backoff(&self.client)));
            }
            ErrorClass::Definite => self.handle_definite_error(error, step, freshness),
        }
    }

    fn handle_lost_reply(&mut self, step: StepKind, freshness: StatFreshness) {
        if step == StepKind::RenewTtl && freshness == StatFreshness::Stale {
            // Renewing twice does no harm, so resend without a check.
            return self.start(StepContext::renew_ttl);
        }
        // Only the node can show whether the request was applied.
        self.act_or_recheck(freshness);
    }

    fn handle_definite_error(&mut self, error: &Error, step: StepKind, freshness: StatFreshness) {
        if self.is_due_to_changed_node(error, step) {
            return self.act_or_recheck(freshness);
        }
        match (step, error.code()) {
            // The node has disappeared before its TTL was renewed.
            (StepKind::RenewTtl, Some(ErrorCode::NoNode)) => self.start_check(),
            // `NoNode` normally needs intervention. But here the parents were just created and have
            // vanished again, so a retry can succeed.
            (StepKind::Create, Some(ErrorCode::NoNode)) if self.spec.on_missing_parent == OnMissingParent::Create => {
                self.fail_and_retry_later(error);
            }
            // The task would overwrite another client's data anyway, so it can skip the read.
            (StepKind::Read, Some(ErrorCode::NoAuth)) if self.overwrites_foreign_data() => {
                self.overwrite_unreadable_node();
            }
            // This must precede the next arm, which would not retry ACL and quota errors.
            _ if is_temporary_refusal(error) => self.handle_refusal(error, step, freshness),
            _ if needs_intervention(error) => self.fail_without_retry_timer(error),
            _ => self.fail_and_retry_later(error),
        }
    }

    /// The ACL may allow writes but no reads, so this writes the data without comparing it.
    fn overwrite_unreadable_node(&mut self) {
        let Some(stat) = self.node.last_stat else { return self.start_check() };
        self.repair_or_back_off(|reconciler| reconciler.start_write(stat));
    }

    fn is_due_to_changed_node(&self, error: &Error, step: StepKind) -> bool {
        match error.code() {
            Some(ErrorCode::NodeExists) => {
                // A sequential node has no path until the server has picked its number.
                let has_path_to_check = self.location.is_known();
                // `TakeOver` creates the node too, after deleting another owner's.
                has_path_to_check && matches!(step, StepKind::Create | StepKind::TakeOver)
            }
            Some(ErrorCode::NoNode | ErrorCode::BadVersion) => {
                matches!(step, StepKind::TakeOver | StepKind::Write | StepKind::Read)
            }
            _ => false,
        }
    }

    fn handle_refusal(&mut self, error: &Error, step: StepKind, freshness: StatFreshness) {
        let node_exists = freshness == StatFreshness::Fresh && self.node.last_stat.is_some();
        if step == StepKind::Create && node_exists {
            // The server checks permissions before existence, so the refusal hides a `NodeExists`.
            // The check has found the node, so continue with it.
            return self.start_next_step();
        }
        self.publish_failure(error);
        let delay = self.backoff.wait(&self.client);
        self.back_off(Phase::Refused(delay));
    }

    fn act_or_recheck(&mut self, freshness: StatFreshness) {
        match freshness {
            StatFreshness::Fresh => self.start_next_step(),
            StatFreshness::Stale => self.start_check(),
        }
    }

    /// Gives up because another owner's node is at the path, and the policy is `OnForeign::Fail`.
    pub(super) fn fail_on_foreign_node(&mut self) {
        self.fail_without_retry_timer(&Error::Server(ErrorCode::NodeExists));
        self.unwatch_unless_create_may_be_late();
    }

    /// Drops the watch, unless a stalled server may still apply a create whose reply was lost. That
    /// create can succeed once the other node is deleted, so the task must see the deletion.
    fn unwatch_unless_create_may_be_late(&mut self) {
        // The tracker of the oldest lost create covers the later ones too.
        match self.spec.lost_creates.oldest_tracker() {
            Some(tracker) => tracker.clear_unless_may_be_late(&self.client, &mut self.node.watcher),
            None => self.node.watcher = None,
        }
    }

    /// Reports `error`. The task retries only if a watch fires, the client reconnects, or the
    /// caller sets data or asks for a retry.
    fn fail_without_retry_timer(&mut self, error: &Error) {
        self.publish_failure(error);
        self.phase = Phase::Watching;
    }

    fn fail_and_retry_later(&mut self, error: &Error) {
        self.publish_failure(error);
        let delay = self.backoff.wait(&self.client);
        self.back_off(Phase::BackingOff(delay));
    }
}

/// Returns whether the error would recur until an operator steps in, for example by changing an
/// ACL. `Kept::established` then fails instead of waiting.
pub(in crate::recipes::kept) fn needs_intervention(error: &Error) -> bool {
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
