//! The recipes' `tracing` events and failure counters.
//!
//! A `tracing` subscriber may call the client and the recipe, so report outside of all locks.

use core::time::Duration;

use crate::{
    SessionId,
    client::{Client, Error, for_recipes::Skip},
    code::{ErrorCode, OpCode},
    path,
    recipes::{FencingToken, LeadershipLoss, Loss},
};

/// How long the work of `lead` or `run` may outlive a lost leadership or lock before the client
/// warns. A task that is not blocked drops the work at its next poll.
pub(crate) const WORK_GRACE: Duration = Duration::from_secs(1);

/// Above this sequence number, less than 7 % of a counter is left: 17 days at 100 creates a second.
const HIGH_SEQUENCE_NUMBER: u32 = 2_000_000_000;

/// Warns if the new sequential node at `created` has a high number, once for each parent.
pub(crate) fn warn_of_high_number(client: &Client, created: &str) {
    if path::sequence(created).is_some_and(|number| number > HIGH_SEQUENCE_NUMBER) {
        let parent = path::parent(created).unwrap_or("/");
        if client.note_high_counter(parent) {
            Report::CounterRunsOut.emit(client, parent);
        }
    }
}

/// Warns that the ACL of the queue item at `path` makes takes fail, unless the previous such warning
/// named the same item.
pub(crate) fn warn_of_denied_item(client: &Client, path: &str) {
    if client.note_denied_item(path) {
        Report::ItemDenied.emit(client, path);
    }
}

/// Warns that the view of `root` cannot read the node at `path`. Call it only for a new error. The
/// limit counts views, so that one large tree does not hide the others.
pub(crate) fn warn_of_unreadable_node(client: &Client, root: &str, path: &str, error: &Error) {
    if client.note_skip(Skip::Unreadable, root) {
        Report::NodeUnreadable(error.clone()).emit(client, path);
    }
}

/// Logs the node at which an ACL stops a call, for a request that has not logged that itself. A
/// recipe's background task stays silent, because it retries.
pub(crate) fn warn_if_denied(client: &Client, operation: OpCode, path: &str, error: &Error) {
    if matches!(error.code(), Some(ErrorCode::NoAuth | ErrorCode::InvalidAcl)) && !client.is_recipe_task() {
        Report::RequestRefused(operation, error.clone()).emit(client, path);
    }
}

/// Warns that an observer cannot read the election at `path`. Call it only for a new error.
pub(crate) fn warn_of_refused_observer(client: &Client, path: &str, error: &Error) {
    if client.note_skip(Skip::RefusedObserver, path) {
        Report::ObserverRefused(error.clone()).emit(client, path);
    }
}

/// Warns that the partition's lock at `path` cannot be acquired. Call it only for a new error. The
/// limit counts partitioners, because one ACL usually affects all partitions.
pub(crate) fn warn_of_refused_partition(client: &Client, path: &str, error: &Error) {
    if client.note_skip(Skip::RefusedPartition, path::parent(path).unwrap_or("/")) {
        Report::PartitionRefused(error.clone()).emit(client, path);
    }
}

/// Something that has happened to the node of a recipe.
#[derive(Debug)]
#[cfg_attr(not(feature = "tracing"), expect(dead_code, reason = "only events have the details"))]
pub(crate) enum Report {
    LockAcquired(FencingToken),
    LockLost(Loss),
    /// An acquire has waited for a whole session timeout behind a guard of the same client. That
    /// guard is lost, or its status was uncertain for a while, but the program has not dropped it.
    BlockedByOwnGuard,
    /// The work of `run` has continued after the loss of its guard.
    WorkOutlivesGuard,
    /// A holder or leader cannot confirm its node, because the server answers `NoAuth`.
    HolderDenied,
    HolderRecovered,
    LeadershipGained(FencingToken),
    LeadershipLost(FencingToken, LeadershipLoss),
    /// The work of `lead` still exists some time after the leadership has ended.
    WorkOutlivesTerm,
    /// A request of an election candidate has failed.
    CandidateRefused(Error),
    ObserverRefused(Error),
    /// A member cannot acquire the lock of a partition in its share.
    PartitionRefused(Error),
    /// An attempt of a periodic job has returned an error, or has lost its lock.
    JobFailed {
        attempt: u32,
        why: String,
    },
    /// The program has dropped `run_every` or closed the client during an attempt.
    JobCancelled,
    /// An attempt of a periodic job has run for another whole period.
    JobOverruns,
    /// This many periods of a job have passed without a success.
    PeriodsMissed(u64),
    /// The servers' clock shows a time before the latest period of a job.
    ClockBehindJob {
        seconds: u64,
    },
    /// A request for a kept node has failed.
    KeptNodeFailed(Error),
    /// Another node, owned by the given session, has occupied the path of a kept node for too long.
    KeptNodeBlocked(SessionId),
    KeptNodeRecovered,
    /// The last data of a kept node was not stored, for this reason.
    KeptDataGivenUp(&'static str),
    /// A recipe that watches a node could not decode its data. Has the reason only if that is
    /// redacted, because a program's codec may quote the data in it.
    ValueRejected(Option<String>),
    /// A view has no current data for a node, because its read has failed.
    NodeUnreadable(Error),
    /// A child of a service's node is not an instance. The reason is not logged: it may quote data.
    #[cfg(feature = "discovery")]
    NotAnInstance,
    /// The node's sequence counter is exhausted, or nearly so.
    CounterRunsOut,
    /// The server has answered `NoAuth` to the read or the claim of a queue's item.
    ItemDenied,
    /// A runner cannot read, claim or move a queue's item, and tries again in a minute.
    ItemSkipped(Error),
    /// A worker cannot move the delayed items of a queue.
    DelaysStuck(Error),
    QueuedJobFailed {
        key: String,
        attempt: u32,
        reason: String,
    },
    DeadLetter {
        key: String,
        reason: String,
    },
    /// The client ends with an item that no take has returned, and that it could not put back.
    ItemLost,
    /// The server has refused a request that does not log its own failure.
    RequestRefused(OpCode, Error),
    /// The node of a queue's dead letters gives all clients a permission that the queue's does not.
    OpenDeadLetters,
    /// The ensemble's configuration lists these hosts, but no port that the client can use.
    NoUsableMember {
        members: Vec<String>,
        servers: String,
    },
    /// A lock or election ignores a child that is named like a contender of another recipe.
    ForeignContender {
        child: String,
        recognized_by: &'static str,
    },
}

impl Report {
    /// Emits the event, and counts it if its kind has a failure counter.
    #[cfg_attr(not(feature = "tracing"), expect(unused_variables, reason = "only events name the path"))]
    pub(crate) fn emit(self, client: &Client, path: &str) {
        match self {
            Self::LeadershipLost(_, LeadershipLoss::GivenUp) => {}
            Self::LockLost(_) => client.count_failure(|counts| &mut counts.locks_lost),
            Self::LeadershipLost(..) => client.count_failure(|counts| &mut counts.leaderships_lost),
            Self::JobFailed { .. } | Self::QueuedJobFailed { .. } | Self::JobOverruns => {
                client.count_failure(|counts| &mut counts.job_failures)
            }
            Self::KeptNodeFailed(_) | Self::KeptNodeBlocked(_) => {
                client.count_failure(|counts| &mut counts.kept_node_failures)
            }
            Self::DeadLetter { .. } => client.count_failure(|counts| &mut counts.dead_letters),
            Self::LockAcquired(_)
            | Self::BlockedByOwnGuard
            | Self::WorkOutlivesGuard
            | Self::LeadershipGained(_)
            | Self::WorkOutlivesTerm
            | Self::CandidateRefused(_)
            | Self::ObserverRefused(_)
            | Self::PartitionRefused(_)
            | Self::JobCancelled
            | Self::PeriodsMissed(_)
            | Self::ClockBehindJob { .. }
            | Self::KeptNodeRecovered
            | Self::KeptDataGivenUp(_)
            | Self::ValueRejected(_)
            | Self::NodeUnreadable(_)
            | Self::CounterRunsOut
            | Self::HolderDenied
            | Self::HolderRecovered
            | Self::ItemDenied
            | Self::ItemSkipped(_)
            | Self::DelaysStuck(_)
            | Self::ItemLost
            | Self::RequestRefused(..)
            | Self::OpenDeadLetters
            | Self::NoUsableMember { .. }
            | Self::ForeignContender { .. } => {}
            #[cfg(feature = "discovery")]
            Self::NotAnInstance => {}
        }
        #[cfg(feature = "tracing")]
        self.log(client, path);
    }

    #[cfg(feature = "tracing")]
    fn log(self, client: &Client, path: &str) {
        // `last_lapse` says why a loss is presumed.
        let is_presumed =
            matches!(self, Self::LockLost(Loss::Presumed) | Self::LeadershipLost(_, LeadershipLoss::Presumed));
        let why = if is_presumed { client.last_lapse() } else { None };
        let level = if matches!(self, Self::LockAcquired(_)) { tracing::Level::DEBUG } else { tracing::Level::WARN };
        // Only a queued event needs copies.
        if !client.log().is_queued() {
            crate::system::log_or_skip(|| self.trace(client.root(), path, why));
        } else if crate::system::log_thread::is_level_enabled(level) {
            let (root, path) = (client.root().clone(), path.to_owned());
            let is_given_up = matches!(self, Self::LeadershipLost(_, LeadershipLoss::GivenUp));
            let is_loss = matches!(self, Self::LockLost(_) | Self::LeadershipLost(..)) && !is_given_up;
            if client.log().emit(level, move || self.trace(&root, &path, why)) && is_loss {
                client.log().flush_at_loss();
            }
        }
    }

    #[cfg(feature = "tracing")]
    fn trace(self, root: &path::Chroot, path: &str, why: Option<impl core::fmt::Display>) {
        use tracing::{debug, info, warn};
        const TARGET: &str = "zk::recipes";

        let path = || root.to_logged(path);
        let why = why.map(tracing::field::display);
        match self {
            // A program may acquire thousands of locks a second.
            Self::LockAcquired(token) => debug!(target: TARGET, path = ?path(), token = token.0, "lock acquired"),
            Self::LockLost(cause) => warn!(target: TARGET, path = ?path(), why, cause = ?cause.variant(), "lock lost"),
            Self::BlockedByOwnGuard => warn!(
                target: TARGET,
                path = ?path(),
                "acquire waits behind this client's once doubted guard; if its work has ended, drop it"
            ),
            Self::WorkOutlivesGuard => {
                warn!(target: TARGET, path = ?path(), "`run` cannot stop its work: it blocks, or is not polled")
            }
            Self::HolderDenied => warn!(
                target: TARGET,
                path = ?path(),
                "no permission to confirm own node, which blocks others; check its ACL and its parent's"
            ),
            Self::HolderRecovered => info!(target: TARGET, path = ?path(), "own node confirmed again"),
            Self::ItemLost => {
                warn!(target: TARGET, path = ?path(), "an item may be lost: no take has returned it, and it was not put back")
            }
            Self::ItemSkipped(error) => {
                warn!(target: TARGET, path = ?path(), error = %error.kind(), "queue item refused; skipping it for a minute")
            }
            Self::DelaysStuck(error) => {
                warn!(target: TARGET, path = ?path(), %error, "cannot move delayed items; retrying")
            }
            Self::QueuedJobFailed { key, attempt, reason } => {
                warn!(target: TARGET, path = ?path(), key, attempt, ?reason, "job failed")
            }
            Self::DeadLetter { key, reason } => {
                warn!(target: TARGET, path = ?path(), ?key, ?reason, "item moved to the dead letters")
            }
            Self::ItemDenied => warn!(
                target: TARGET,
                path = ?path(),
                "no permission for a queue item, which stays in the queue; change its ACL, or delete it"
            ),
            Self::RequestRefused(operation, error) => {
                let operation = operation.call_name();
                warn!(target: TARGET, %operation, path = ?path(), error = %error.kind(), "request refused")
            }
            Self::OpenDeadLetters => warn!(
                target: TARGET,
                path = ?path(),
                "dead letters are open to all clients, unlike their queue; change their ACL, and set the queue's `acl`"
            ),
            Self::NoUsableMember { members, servers } => warn!(
                target: TARGET,
                ?members,
                %servers,
                "`follow_ensemble` knows no usable client port of any member; the server list stays as it is"
            ),
            Self::ForeignContender { child, recognized_by } => warn!(
                target: TARGET,
                path = ?path(),
                child,
                recognized_by,
                "found what looks like a contender of another layout or recipe; it may hold or lead unnoticed"
            ),
            Self::LeadershipGained(token) => {
                info!(target: TARGET, path = ?path(), token = token.0, "leadership gained")
            }
            Self::LeadershipLost(token, LeadershipLoss::GivenUp) => {
                info!(target: TARGET, path = ?path(), token = token.0, "leadership given up");
            }
            Self::LeadershipLost(token, cause) => {
                warn!(target: TARGET, path = ?path(), token = token.0, why, cause = ?cause.variant(), "leadership lost");
            }
            Self::WorkOutlivesTerm => {
                warn!(target: TARGET, path = ?path(), "`lead` cannot stop its work: it blocks, or is not polled")
            }
            Self::CandidateRefused(error) => {
                warn!(target: TARGET, path = ?path(), error = %error.kind(), "candidate refused")
            }
            Self::ObserverRefused(error) => {
                warn!(
                    target: TARGET, path = ?path(), error = %error.kind(),
                    "an observer cannot read this election; retrying"
                )
            }
            Self::PartitionRefused(error) => {
                warn!(
                    target: TARGET, path = ?path(), error = %error.kind(),
                    "cannot lock this partition, and perhaps others; retrying"
                )
            }
            Self::JobFailed { attempt, why } => {
                warn!(target: TARGET, path = ?path(), attempt, error = ?why, "periodic job failed; it will be retried")
            }
            Self::JobCancelled => info!(target: TARGET, path = ?path(), "periodic job cancelled; it will be retried"),
            Self::JobOverruns => {
                warn!(target: TARGET, path = ?path(), "periodic job has run for a whole period, and delays the next")
            }
            Self::PeriodsMissed(periods) => {
                warn!(target: TARGET, path = ?path(), periods, "periodic job has skipped periods without a success")
            }
            Self::ClockBehindJob { seconds } => warn!(
                target: TARGET,
                path = ?path(),
                seconds,
                "periodic job waits, because the servers' clock is behind its record; to resume it, delete this node"
            ),
            Self::KeptNodeFailed(error) => {
                warn!(target: TARGET, path = ?path(), error = %error.kind(), "kept node failed")
            }
            Self::KeptNodeBlocked(owner) => {
                warn!(target: TARGET, path = ?path(), %owner, "kept node blocked by another client's node")
            }
            Self::KeptDataGivenUp(reason) => {
                warn!(target: TARGET, path = ?path(), reason, "the last data of a kept node was not stored")
            }
            Self::KeptNodeRecovered => info!(target: TARGET, path = ?path(), "kept node recovered"),
            Self::ValueRejected(Some(reason)) => warn!(target: TARGET, path = ?path(), ?reason, "value rejected"),
            Self::ValueRejected(None) => {
                warn!(target: TARGET, path = ?path(), "value rejected; `rejected` of the view says why")
            }
            Self::NodeUnreadable(error) => warn!(
                target: TARGET,
                path = ?path(),
                error = %error.kind(),
                "a view cannot read this node, and perhaps others; it shows their errors"
            ),
            #[cfg(feature = "discovery")]
            Self::NotAnInstance => warn!(
                target: TARGET,
                path = ?path(),
                "skipping a node that is not a service instance; the view's `iter` says why"
            ),
            Self::CounterRunsOut => warn!(
                target: TARGET,
                path = ?path(),
                "sequence numbers run out at 2147483647; to restart them, delete this node while it is empty and idle"
            ),
        }
    }
}
