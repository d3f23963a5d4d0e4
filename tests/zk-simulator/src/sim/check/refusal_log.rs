//! Decides whether an error comes from an injected fault, or reveals a bug.
//!
//! The simulator makes servers refuse requests, through throttling, a quota or an ACL change. A
//! recipe may pass such an error on, but must not invent one. For example, a lock on `/a` may fail
//! with `NoAuth` only if a server sent that error to the same client, during that call, for a node
//! that the lock uses. [`RefusalLog`] records every refusal, so that checks can look it up.

use std::collections::BTreeMap;

use zk_proto::{
    Instant, SessionId,
    code::{ErrorCode, OpCode},
    path,
};

/// Describes a recipe call, to find the refusals that may have affected it. For a long-lived
/// recipe, such as a cache, its whole life counts as one call.
#[derive(Clone, Debug)]
pub(crate) struct CallScope {
    /// The number of the simulated process.
    pub(crate) process: u32,
    /// The roots of the subtrees that the call uses. With a root of `/a/b`, the call may also use
    /// helper nodes such as `/a/b-claims`, and create the ancestor `/a`.
    pub(crate) roots: Vec<String>,
    /// When the call began.
    pub(crate) since: Instant,
}

impl CallScope {
    /// Returns whether a refusal went to this call's client, for a node that the call uses.
    fn covers(&self, refused: &Refused) -> bool {
        let is_used = |root: &String| {
            let is_descendant_or_sibling =
                refused.path.strip_prefix(root).is_some_and(|rest| rest.starts_with(['/', '-']));
            // `ancestors` includes `root` itself.
            let is_root_or_ancestor = path::ancestors(root).any(|above| above == refused.path);
            is_descendant_or_sibling || is_root_or_ancestor
        };
        refused.process == self.process && self.roots.iter().any(is_used)
    }
}

/// A refusal that a client has read.
#[derive(Debug)]
pub(crate) struct Refused {
    pub(crate) process: u32,
    pub(crate) session: SessionId,
    pub(crate) op: OpCode,
    /// Empty if the request names no node.
    pub(crate) path: String,
    pub(crate) code: ErrorCode,
    pub(crate) at: Instant,
}

/// The refusals and unanswered handshakes of a run, oldest first.
#[derive(Debug, Default)]
pub(crate) struct RefusalLog {
    refused: Vec<Refused>,
    /// When connections ended while their connect requests were still unanswered.
    unanswered_handshakes: BTreeMap<SessionId, Vec<Instant>>,
}

impl RefusalLog {
    pub(super) fn handle_refusal(&mut self, refused: Refused) {
        self.refused.push(refused);
    }

    pub(super) fn handle_unanswered_handshake(&mut self, session: SessionId, now: Instant) {
        self.unanswered_handshakes.entry(session).or_default().push(now);
    }

    /// Returns whether a server has refused a request of a call with this code.
    pub(crate) fn has_refused(&self, scope: &CallScope, code: ErrorCode) -> bool {
        self.since(scope.since).any(|refused| refused.code == code && scope.covers(refused))
    }

    /// As `has_refused`, with any error.
    pub(crate) fn has_refused_any(&self, scope: &CallScope) -> bool {
        self.since(scope.since).any(|refused| scope.covers(refused))
    }

    /// Returns whether a call has got `NoAuth` for an `exists` of a child of `parent`.
    pub(crate) fn has_denied_exists_below(&self, scope: &CallScope, parent: &str) -> bool {
        self.since(scope.since)
            .filter(|refused| refused.op == OpCode::Exists && refused.code == ErrorCode::NoAuth)
            .any(|refused| scope.covers(refused) && path::parent(&refused.path) == Some(parent))
    }

    /// Returns whether a call may report an unknown outcome, because its resend was refused.
    ///
    /// After an unanswered handshake, the original write can still commit as a late write. If a
    /// quota or an ACL then refuses the resend, the call cannot know the outcome. Throttling does
    /// not count, because the call can resend again.
    pub(crate) fn has_refused_resend(&self, scope: &CallScope) -> bool {
        self.since(scope.since)
            .filter(|refused| refused.code != ErrorCode::ThrottledOp && scope.covers(refused))
            .any(|refused| self.has_unanswered_handshake(refused.session, scope.since, refused.at))
    }

    fn has_unanswered_handshake(&self, session: SessionId, from: Instant, to: Instant) -> bool {
        self.unanswered_handshakes.get(&session).into_iter().flatten().any(|at| (from..=to).contains(at))
    }

    /// Returns whether a server has throttled any request of a session.
    pub(crate) fn has_throttled(&self, session: SessionId, since: Instant) -> bool {
        self.since(since).any(|refused| refused.session == session && refused.code == ErrorCode::ThrottledOp)
    }

    fn since(&self, since: Instant) -> impl Iterator<Item = &Refused> {
        self.refused.iter().rev().take_while(move |refused| refused.at >= since)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SESSION: SessionId = SessionId(7);

    /// Returns a log with one refusal: of `/a/b`, for process 1, at time 10.
    fn log_with_refusal(code: ErrorCode) -> RefusalLog {
        let mut log = RefusalLog::default();
        let at = Instant::from_nanos(10);
        log.handle_refusal(Refused { process: 1, session: SESSION, op: OpCode::Exists, path: "/a/b".into(), code, at });
        log
    }

    fn scope(process: u32, root: &str, since: u64) -> CallScope {
        CallScope { process, roots: vec![root.into()], since: Instant::from_nanos(since) }
    }

    #[test]
    fn a_refusal_applies_only_to_its_client_node_time_and_code() {
        let log = log_with_refusal(ErrorCode::NoAuth);

        // The refused `/a/b` is a descendant of the root, the root itself, or an ancestor.
        for root in ["/a", "/a/b", "/a/b/c"] {
            assert!(log.has_refused(&scope(1, root, 10), ErrorCode::NoAuth), "{root}");
        }
        // Another client, an unrelated node, and a call that began after the refusal.
        for other in [scope(2, "/a/b", 10), scope(1, "/a/bc", 10), scope(1, "/a/b", 11)] {
            assert!(!log.has_refused(&other, ErrorCode::NoAuth), "{other:?}");
        }
        assert!(!log.has_refused(&scope(1, "/a/b", 10), ErrorCode::QuotaExceeded));
    }

    #[test]
    fn only_no_auth_for_the_exists_of_a_child_counts_as_denied() {
        let call = scope(1, "/a", 10);
        let mut log = log_with_refusal(ErrorCode::NoAuth);
        assert!(log.has_denied_exists_below(&call, "/a"));
        assert!(!log.has_denied_exists_below(&call, "/a/b"));
        assert!(!log.has_denied_exists_below(&scope(2, "/a", 10), "/a"));
        assert!(!log_with_refusal(ErrorCode::ThrottledOp).has_denied_exists_below(&call, "/a"));

        log.refused[0].op = OpCode::Multi;
        assert!(!log.has_denied_exists_below(&call, "/a"));
    }

    /// A late write needs an unanswered handshake of the same session, between the call's start and
    /// the refusal. Accepting any other would hide a recipe that needlessly fails with `Lost`.
    #[test]
    fn an_unknown_outcome_needs_an_unanswered_handshake_before_the_refusal() {
        struct Case {
            session: SessionId,
            /// When a handshake of `session` goes unanswered.
            at: u64,
            is_allowed: bool,
        }
        // The call starts at time 5, and is refused at time 10.
        let cases = [
            Case { session: SESSION, at: 6, is_allowed: true },
            Case { session: SESSION, at: 4, is_allowed: false },
            Case { session: SESSION, at: 11, is_allowed: false },
            Case { session: SessionId(8), at: 6, is_allowed: false },
        ];
        for Case { session, at, is_allowed } in cases {
            let mut log = log_with_refusal(ErrorCode::QuotaExceeded);
            log.handle_unanswered_handshake(session, Instant::from_nanos(at));

            assert_eq!(log.has_refused_resend(&scope(1, "/a", 5)), is_allowed, "{session} at {at}");
        }
    }
}
