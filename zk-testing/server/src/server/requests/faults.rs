//! Faults that a test injects into requests: one-off faults for the next request of an operation,
//! and periods of random throttling.

use zk_proto::{Instant, code::OpCode};

use crate::{rng::Rng, server::Server};

/// For each fault, the operations whose next request triggers it. An operation that is listed twice
/// triggers it twice. Each `take_*` method uses up one pending fault, if there is one.
#[derive(Default)]
pub(crate) struct RequestFaults {
    swallowed: Vec<OpCode>,
    cut_after: Vec<OpCode>,
    expire_before: Vec<OpCode>,
    expire_after: Vec<OpCode>,
    throttled: Vec<OpCode>,
    overload: Option<Overload>,
    pub(super) is_over_memory_limit: bool,
}

/// A period in which a server of an ensemble throttles requests at random.
struct Overload {
    percent: usize,
    until: Instant,
    rng: Rng,
}

/// What happens instead of a reply.
pub(super) enum ReplyFault {
    /// The reply is lost.
    Swallow,
    /// The connection is closed.
    Cut,
}

impl RequestFaults {
    /// Returns whether a fault is pending for the next heartbeat.
    pub(crate) fn has_pending_ping_fault(&self) -> bool {
        // `throttled` is left out, because pings are never throttled.
        let lists = [&self.swallowed, &self.cut_after, &self.expire_before, &self.expire_after];
        lists.iter().any(|list| list.contains(&OpCode::Ping))
    }

    pub(super) fn take_expiry_before(&mut self, op: OpCode) -> bool {
        take(&mut self.expire_before, op)
    }

    pub(super) fn take_expiry_after(&mut self, op: OpCode) -> bool {
        take(&mut self.expire_after, op)
    }

    pub(super) fn take_for_reply(&mut self, op: OpCode) -> Option<ReplyFault> {
        if take(&mut self.cut_after, op) {
            return Some(ReplyFault::Cut);
        }
        take(&mut self.swallowed, op).then_some(ReplyFault::Swallow)
    }

    pub(super) fn take_throttling(&mut self, op: OpCode) -> bool {
        is_throttlable(op) && take(&mut self.throttled, op)
    }

    /// Decides at random whether to throttle a request. Always false outside of an overload.
    pub(crate) fn draw_throttling(&mut self, op: OpCode, now: Instant) -> bool {
        let Some(overload) = &mut self.overload else { return false };
        if now >= overload.until || !is_throttlable(op) {
            return false;
        }
        overload.rng.below(100) < overload.percent
    }
}

fn is_throttlable(op: OpCode) -> bool {
    !matches!(op, OpCode::Ping | OpCode::CloseSession)
}

/// Removes an operation from a list. Returns whether the list had it. Any create operation
/// matches any other.
fn take(list: &mut Vec<OpCode>, op: OpCode) -> bool {
    let is_create = |op| matches!(op, OpCode::Create | OpCode::Create2 | OpCode::CreateContainer | OpCode::CreateTtl);
    let position = list.iter().position(|other| *other == op || (is_create(*other) && is_create(op)));
    let Some(position) = position else { return false };
    list.remove(position);
    true
}

impl Server {
    /// Carries out the next request of this operation, and drops its reply. The connection stays
    /// open, which cannot happen on a real network: see [`cut_after`](Self::cut_after).
    ///
    /// Each call affects one more request. Any create operation matches any other.
    pub fn swallow_reply(&mut self, op: OpCode) {
        self.faults.swallowed.push(op);
    }

    /// Carries out the next request of this operation, and closes its connection instead of
    /// answering. Earlier replies are still sent.
    ///
    /// Each call affects one more request. Any create operation matches any other.
    pub fn cut_after(&mut self, op: OpCode) {
        self.faults.cut_after.push(op);
    }

    /// Expires the session that sends the next request of this operation, instead of carrying the
    /// request out. Earlier replies are still sent.
    ///
    /// Each call affects one more request. Any create operation matches any other.
    pub fn expire_before(&mut self, op: OpCode) {
        self.faults.expire_before.push(op);
    }

    /// Carries out and answers the next request of this operation, and then expires its session.
    ///
    /// Each call affects one more request. Any create operation matches any other.
    pub fn expire_after(&mut self, op: OpCode) {
        self.faults.expire_after.push(op);
    }

    /// Refuses the next request of this operation with `ThrottledOp`, as a real server does with a
    /// request that has waited longer than its `throttled_op_wait_time`. `ping` and `closeSession`
    /// are never refused.
    ///
    /// Each call affects one more request. Any create operation matches any other.
    pub fn throttle_request(&mut self, op: OpCode) {
        self.faults.throttled.push(op);
    }

    /// Makes a server of an ensemble throttle `percent` % of its requests at random, up to `until`.
    #[doc(hidden)]
    pub fn overload(&mut self, percent: usize, until: Instant, rng: Rng) {
        self.faults.overload = Some(Overload { percent, until, rng });
    }
}

#[cfg(test)]
mod tests {
    use zk_proto::code::{CreateMode, ErrorCode};

    use super::*;
    use crate::server::testing::Harness;

    #[test]
    fn cut_after_applies_the_create_and_closes_without_a_reply() {
        let mut harness = Harness::new();
        let connection = harness.connect();
        let nodes = [(OpCode::CreateContainer, "/a"), (OpCode::Create, "/b"), (OpCode::Create2, "/c")];
        // The first fault is a control: it is for `SetData`, so no create may trigger it.
        harness.server.cut_after(OpCode::SetData);
        harness.server.cut_after(OpCode::Create2);

        // A `Create2` fault matches any kind of create, so it hits `/a`, and nothing is answered.
        assert!(harness.pipeline_creates(connection, &nodes).is_empty());

        assert!(harness.wants_close(connection));
        assert!(harness.server.node("/a").is_some() && harness.server.node("/b").is_none());
        // The fault is used up: on a new connection, both requests (xids 1 and 2) are answered.
        let connection = harness.connect();
        assert_eq!(harness.pipeline_creates(connection, &nodes[1..]), [1, 2], "the fault fires only once");
    }

    #[test]
    fn a_throttled_request_is_refused_once_and_takes_no_zxid() {
        let mut harness = Harness::new();
        let connection = harness.connect();
        harness.server.throttle_request(OpCode::Create);
        harness.server.throttle_request(OpCode::Ping);
        let before = harness.server.zxid();

        assert_eq!(harness.create(connection, "/a", CreateMode::Persistent), ErrorCode::ThrottledOp);
        assert_eq!(harness.server.zxid(), before);
        assert_eq!(harness.server.node("/a"), None);

        assert_eq!(harness.create(connection, "/a", CreateMode::Persistent), ErrorCode::Ok);
        assert_eq!(
            harness.call_without_body(connection, OpCode::Ping).header.err,
            ErrorCode::Ok,
            "pings are never throttled"
        );
    }
}
