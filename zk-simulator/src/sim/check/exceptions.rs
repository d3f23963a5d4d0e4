//! Records the requests that servers have refused because of an injected fault: throttling, a quota
//! or an ACL change (see [`Refusal`](crate::sim::Refusal)). The checks use this log to tell an
//! allowed exception to the guarantees from a bug.
//!
//! For example, a lock on `/a` may fail with `NoAuth` only if a server sent that error to the same
//! client, during that call, for a node that the lock uses. A client is identified by the number of
//! its simulated `process`. For a long-lived recipe, such as an election candidate or a cached
//! view, its whole life counts as one call.
//!
//! Some exceptions involve a *late write*. A stalled server can hold back a write, and leave a
//! handshake of the same session unanswered. The write can then be committed after later requests.
//!
//! For reference, these are the other exceptions that the checks of the recipes allow:
//! * Adding to a counter exactly once, or acknowledging a queue's item, may return `Unknown`. The
//!   write's reply was lost and its resend was refused, so the original may still arrive late.
//! * A `KeptNode`, which recreates its node whenever that is missing, may have two sequential
//!   nodes. Both must come from one session, and one of them from a late write.
//! * A client abandons a barrier's `set`, and the barrier's node appears afterwards. Once a later
//!   call has succeeded, only one such late write is allowed.
//! * A holder may consider its lock (or another guard) lost although a server was reachable in
//!   time. A server must have throttled its session within the last session timeout.

use std::collections::BTreeMap;

use zk_proto::{Instant, SessionId, code::ErrorCode, path};

/// The client, the nodes and the start of a call.
#[derive(Clone, Debug)]
pub(crate) struct CallScope {
    pub(crate) process: u32,
    /// The roots of the subtrees that the call uses. A root `/a` also stands for siblings such as
    /// `/a-claims`, and for its ancestors, which the call may create.
    pub(crate) roots: Vec<String>,
    pub(crate) since: Instant,
}

impl CallScope {
    /// Returns whether a refusal went to this call's client, for a node that the call uses.
    fn covers(&self, refused: &Refused) -> bool {
        let is_used = |root: &String| {
            let is_descendant_or_sibling =
                refused.path.strip_prefix(root).is_some_and(|rest| rest.starts_with(['/', '-']));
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
    /// Empty if the request names no node.
    pub(crate) path: String,
    pub(crate) code: ErrorCode,
    pub(crate) at: Instant,
}

/// The refusals and unanswered handshakes of a run, oldest first.
#[derive(Debug, Default)]
pub(crate) struct RefusalLog {
    refused: Vec<Refused>,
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

    /// Returns whether a server may have refused the resend of a write whose original can still
    /// arrive. The call then cannot know the outcome. That takes two events in one session during
    /// the call: a handshake goes unanswered, so that a late write is possible, and then a quota or
    /// an ACL refuses a request.
    pub(crate) fn has_refused_resend(&self, scope: &CallScope) -> bool {
        self.since(scope.since).any(|refused| {
            let mut handshakes = self.unanswered_handshakes.get(&refused.session).into_iter().flatten();
            refused.code != ErrorCode::ThrottledOp
                && scope.covers(refused)
                && handshakes.any(|at| (scope.since..=refused.at).contains(at))
        })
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

    /// Returns a refusal of `/a/b` for process 1 at time 10.
    fn refused(code: ErrorCode) -> RefusalLog {
        let mut log = RefusalLog::default();
        let at = Instant::from_nanos(10);
        log.handle_refusal(Refused { process: 1, session: SESSION, path: "/a/b".into(), code, at });
        log
    }

    fn scope(process: u32, root: &str, since: u64) -> CallScope {
        CallScope { process, roots: vec![root.into()], since: Instant::from_nanos(since) }
    }

    #[test]
    fn a_refusal_applies_only_to_its_client_node_time_and_code() {
        let log = refused(ErrorCode::NoAuth);

        for root in ["/a", "/a/b", "/a/b/c"] {
            assert!(log.has_refused(&scope(1, root, 10), ErrorCode::NoAuth), "{root}");
        }
        for other in [scope(2, "/a/b", 10), scope(1, "/a/bc", 10), scope(1, "/a/b", 11)] {
            assert!(!log.has_refused(&other, ErrorCode::NoAuth), "{other:?}");
        }
        assert!(!log.has_refused(&scope(1, "/a/b", 10), ErrorCode::QuotaExceeded));
    }

    #[test]
    fn an_unknown_outcome_needs_an_unanswered_handshake_before_the_refusal() {
        struct Case {
            session: SessionId,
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
            let mut log = refused(ErrorCode::QuotaExceeded);
            log.handle_unanswered_handshake(session, Instant::from_nanos(at));

            assert_eq!(log.has_refused_resend(&scope(1, "/a", 5)), is_allowed, "{session} at {at}");
        }
    }
}
