//! The requests that servers have refused, and what each of them excuses.
//!
//! A refusal excuses a call only if a session of the same client got it, during that call, for a
//! node that the call uses. The whole life of a candidate or a view counts as one call.
//!
//! The workloads also allow these results:
//!
//! | result | only if |
//! |---|---|
//! | an exactly-once addition or an acknowledgement returns `Unknown` after a refusal | a handshake of that session went unanswered during the call, before the refusal |
//! | a sequential `KeptNode` has a duplicate node | one session created both nodes, one of them by a late write |
//! | a barrier node appears while its client is not calling `set` | the client abandoned an earlier `set` of that path; after a later call has succeeded, only one late write is allowed |
//! | a guard is presumed lost although a server was reachable in time | a server throttled that session within the last session timeout |

use std::collections::BTreeMap;

use zk_proto::{Instant, SessionId, code::ErrorCode, path};

/// The client, the nodes and the start of a call.
#[derive(Clone, Debug)]
pub(crate) struct Scope {
    pub(crate) process: u32,
    /// The call uses these trees and their companions, such as `/a-claims` of `/a`. It may also
    /// create the nodes above them.
    pub(crate) roots: Vec<String>,
    pub(crate) since: Instant,
}

impl Scope {
    fn covers(&self, refused: &Refused) -> bool {
        let is_used = |root: &String| {
            refused.path.strip_prefix(root).is_some_and(|rest| rest.starts_with(['/', '-']))
                || path::ancestors(root).any(|above| above == refused.path)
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

/// The refusals and unanswered handshakes of a world, oldest first.
#[derive(Debug, Default)]
pub(crate) struct Excuses {
    refused: Vec<Refused>,
    unanswered_handshakes: BTreeMap<SessionId, Vec<Instant>>,
}

impl Excuses {
    pub(super) fn handle_refusal(&mut self, refused: Refused) {
        self.refused.push(refused);
    }

    pub(super) fn handle_unanswered_handshake(&mut self, session: SessionId, now: Instant) {
        self.unanswered_handshakes.entry(session).or_default().push(now);
    }

    /// Returns whether a server has refused a request of a call with this code.
    pub(crate) fn has_refused(&self, scope: &Scope, code: ErrorCode) -> bool {
        self.since(scope.since).any(|refused| refused.code == code && scope.covers(refused))
    }

    /// Returns whether a quota or an ACL has kept a call from settling a write that can land late.
    /// That takes an unanswered handshake during the call, and then a refusal in the same session.
    pub(crate) fn has_refused_repeat(&self, scope: &Scope) -> bool {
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
    fn refused(code: ErrorCode) -> Excuses {
        let mut excuses = Excuses::default();
        let at = Instant::from_nanos(10);
        excuses.handle_refusal(Refused { process: 1, session: SESSION, path: "/a/b".into(), code, at });
        excuses
    }

    fn scope(process: u32, root: &str, since: u64) -> Scope {
        Scope { process, roots: vec![root.into()], since: Instant::from_nanos(since) }
    }

    #[test]
    fn a_refusal_excuses_no_other_client_node_time_or_code() {
        let excuses = refused(ErrorCode::NoAuth);

        for root in ["/a", "/a/b", "/a/b/c"] {
            assert!(excuses.has_refused(&scope(1, root, 10), ErrorCode::NoAuth), "{root}");
        }
        for other in [scope(2, "/a/b", 10), scope(1, "/a/bc", 10), scope(1, "/a/b", 11)] {
            assert!(!excuses.has_refused(&other, ErrorCode::NoAuth), "{other:?}");
        }
        assert!(!excuses.has_refused(&scope(1, "/a/b", 10), ErrorCode::QuotaExceeded));
    }

    #[test]
    fn an_unknown_outcome_needs_a_handshake_of_the_session_between_the_start_and_the_refusal() {
        let table = [(SESSION, 6, true), (SESSION, 4, false), (SESSION, 11, false), (SessionId(8), 6, false)];
        for (session, at, is_excused) in table {
            let mut excuses = refused(ErrorCode::QuotaExceeded);
            excuses.handle_unanswered_handshake(session, Instant::from_nanos(at));

            assert_eq!(excuses.has_refused_repeat(&scope(1, "/a", 5)), is_excused, "{session} at {at}");
        }
    }
}
