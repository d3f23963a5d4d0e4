//! A candidate's public status: its [`Leadership`], and the [`Term`] while it leads.

use std::sync::{
    Arc,
    atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
};

use crate::{
    SessionId,
    client::Error,
    recipes::{
        data::fence::{FenceCheck, Sealed},
        locks::lock::{FailingCheck, FencingToken, LockGuard},
    },
    request::{Op, Version},
};

/// The state of a candidate.
#[derive(Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Leadership {
    /// The candidate is waiting in the election's queue, or is about to join it. It has not led
    /// yet, or is retrying after a refusal.
    Standing,
    /// The candidate is the leader.
    Leading(Term),
    /// The candidate has led with this fencing token, and has stopped leading for this reason.
    /// Either it is waiting in the queue again, or its term is [interrupted](Term) and its node is
    /// still the first.
    Lost(FencingToken, LeadershipLoss),
    /// The server refuses the candidate's node, for example with
    /// [`NoAuth`](crate::code::ErrorCode::NoAuth). The candidate retries with back-off.
    Refused(Error),
    /// The client has ended, or the candidate was [withdrawn](super::Candidate::withdraw). This
    /// state is final.
    Over,
}

impl Leadership {
    /// Returns the term, if the candidate is the leader.
    pub fn term(&self) -> Option<&Term> {
        match self {
            Self::Leading(term) => Some(term),
            Self::Standing | Self::Lost(..) | Self::Refused(_) | Self::Over => None,
        }
    }

    /// Returns whether the candidate is the leader.
    pub fn is_leading(&self) -> bool {
        self.term().is_some()
    }
}

/// Why a candidate has stopped leading.
#[derive(Clone, Copy, PartialEq, Eq, Hash, thiserror::Error)]
#[non_exhaustive]
pub enum LeadershipLoss {
    /// The connection is lost, or the server refuses to read the leader's node. If a server
    /// confirms the node in time, the candidate leads again, in the same term.
    #[error("the connection is lost, or the server refuses to show the node")]
    Suspended,
    /// No server confirmed the leader's node before the session could expire. If the session has
    /// survived after all, the candidate leads again as soon as a server confirms the node.
    #[error("no server answered before the session could expire")]
    Presumed,
    /// The session or the client has ended.
    #[error("the session or the client has ended")]
    SessionOver,
    /// Another client deleted the leader's node, or the servers were
    /// [restored from a backup](crate::recipes::Loss::Removed).
    #[error("the node was deleted, or the servers were restored")]
    Removed,
    /// The candidate has [given up](super::Candidate::relinquish) the term, or was
    /// [withdrawn](super::Candidate::withdraw).
    #[error("the candidate has given up the term")]
    GivenUp,
}

/// A term of leadership. It lasts for as long as the leader's node exists.
///
/// A lost connection can interrupt a term. If the candidate then leads again with the same node,
/// its `Term` compares equal to the one from before the interruption.
#[derive(Clone, Debug)]
pub struct Term {
    token: FencingToken,
    path: Arc<str>,
    session: SessionId,
    pub(super) cursor: LossCursor,
    node: Arc<TermFence>,
}

/// What all clones of a [`Term`] know about its node.
#[derive(Debug, Default)]
struct TermFence {
    /// The checks of the node's guard.
    checks: Vec<FenceCheck>,
    /// Set once the node is gone, or the program has given it up.
    is_gone: AtomicBool,
    failing_check: FailingCheck,
}

/// Keeps `Term` unwind safe. The checks only read a guard's status, under a mutex.
impl core::panic::RefUnwindSafe for TermFence {}

impl Sealed for Term {
    fn fence_checks(&self) -> Vec<FenceCheck> {
        let with_flag = |check: &FenceCheck| {
            let (node, is_void) = (self.node.clone(), check.is_void.clone());
            FenceCheck {
                is_void: Arc::new(move |client| node.is_gone.load(Relaxed) || is_void(client)),
                ..check.clone()
            }
        };
        self.node.checks.iter().map(with_flag).collect()
    }
}

/// Lets `Candidate::changed` notice that a [`Term`] was interrupted and has already resumed.
///
/// The candidate counts each time that it stops leading. The cursor is the count that the program
/// has seen. If the count is 3 and the cursor is 2, the program has missed a loss.
///
/// The cursor is atomic because `changed` advances it through a shared reference. Clones of a
/// `Term` share it, or a loop that passes a new clone to each call would get the same loss forever.
#[derive(Clone, Debug, Default)]
pub(super) struct LossCursor(Arc<AtomicU64>);

impl LossCursor {
    pub(super) fn at(loss_count: u64) -> Self {
        Self(Arc::new(AtomicU64::new(loss_count)))
    }

    /// Marks `loss_count` losses as seen. Returns whether the cursor has moved.
    pub(super) fn advance_to(&self, loss_count: u64) -> bool {
        let seen_before = self.0.swap(loss_count, Relaxed);
        seen_before != loss_count
    }
}

impl PartialEq for Term {
    fn eq(&self, other: &Self) -> bool {
        self.token == other.token && self.path == other.path && self.session == other.session
    }
}

impl Eq for Term {}

impl Term {
    pub(super) fn of(guard: &LockGuard) -> Self {
        let node = Arc::new(TermFence { checks: guard.fence_checks(), ..TermFence::default() });
        Self { node, ..Self::new(guard.fencing_token(), guard.path(), guard.session()) }
    }

    pub(super) fn new(token: FencingToken, path: &str, session: SessionId) -> Self {
        Self { token, path: path.into(), session, cursor: LossCursor::default(), node: Arc::default() }
    }

    /// Makes each transaction that this term fences fail from now on.
    pub(super) fn mark_gone(&self) {
        self.node.is_gone.store(true, Relaxed);
    }

    /// Returns the fencing token, which is higher than that of every earlier term of any leader.
    pub fn fencing_token(&self) -> FencingToken {
        self.token
    }

    /// Returns the path of the leader's node.
    pub fn path(&self) -> &str {
        &self.path
    }

    /// Returns the session that owns the leader's node.
    pub fn session(&self) -> SessionId {
        self.session
    }

    /// Returns an operation that makes a [multi](crate::client::Client::multi) fail if the term's
    /// node no longer exists. After a [withdrawal](super::Candidate::withdraw), that node stays for
    /// a while if the work of `lead` is running.
    ///
    /// With a [`node_prefix`](super::LeaderLatch::node_prefix), a later leader's node can have the
    /// same name, and the check would pass. Use
    /// [`Candidate::transaction`](super::Candidate::transaction) in that case.
    pub fn check(&self) -> Op<'_> {
        Op::Check { path: &self.path, version: Version::Any }
    }

    pub(super) fn failing_check(&self) -> Op<'_> {
        self.node.failing_check.below(&self.path)
    }
}
