//! A form of [`Fault::StallUp`](crate::sim::Fault::StallUp) that lets a write land after a `sync`.
//!
//! 1. A server stalls and holds back a client's write. The connection breaks.
//! 2. A simulated load balancer sends the client to that server until it abandons a handshake.
//! 3. The client reconnects to another server, and finds that its write was not applied.
//! 4. The stall ends. The old handshake moves the session back, so the leader accepts the write.

use super::Simulation;
use crate::sim::net::{Recovery, SimEvent};
use crate::sim::workload::LateWrites;

/// With [`LateWrites::Frequent`], stalls replace most other faults in one of this many runs.
const STALLING_RUN_ONCE_IN: u64 = 4;

/// In such a run, one in this many faults is chosen as usual.
const OTHER_FAULT_ONCE_IN: usize = 5;

/// Recipes allow 12 s for a late write to land. A stall is shorter, because a client's clock may
/// run fast.
const LONGEST_STALL_MS: u64 = 11_000;

/// The stall in progress. There is at most one at a time.
#[derive(Clone, Copy, Debug)]
pub(super) struct LateHandshake {
    process: u32,
    server: usize,
    /// Whether the client has given up on a handshake that the server holds back.
    is_abandoned: bool,
}

impl Simulation {
    /// Draws whether a stall takes the place of the next fault.
    pub(super) fn draw_extra_stall(&mut self) -> bool {
        self.common.late_writes.get() == LateWrites::Frequent
            && self.seed % STALLING_RUN_ONCE_IN == 0
            && self.ensemble.len() > 1
            && !self.rng.once_in(OTHER_FAULT_ONCE_IN)
    }

    /// Stalls the server of a connection. Returns whether that was possible.
    pub(super) fn begin_late_handshake(&mut self, id: u32) -> bool {
        if self.late_handshake.is_some()
            || self.ensemble.len() < 2
            || self.common.late_writes.get() == LateWrites::Never
        {
            return false;
        }
        let place = self.net.borrow().connections.get(&id).map(|connection| (connection.process, connection.endpoint));
        let Some((process, Some(endpoint))) = place else { return false };
        let Some(session) = self.inspect(process).and_then(|inspection| inspection.session) else { return false };
        self.ensemble.stall(endpoint.server, session);
        self.late_handshake = Some(LateHandshake { process, server: endpoint.server, is_abandoned: false });
        let cut_after = self.rng.millis(500, 3_000);
        let stall_duration = self.rng.millis(5_000, LONGEST_STALL_MS);
        self.schedule(cut_after, SimEvent::Recovery(Recovery::CutOff(id)));
        self.schedule(stall_duration, SimEvent::Recovery(Recovery::LateHandshake));
        let until = self.now() + stall_duration;
        let mut net = self.net.borrow_mut();
        // Tell the checks about the stall, so that they do not expect the client to reach a server
        // before it ends.
        net.wire.oracle.stalled = Some(session);
        net.obstruct(process, until);
        net.note(|| format!("S{} stalls with the next write of P{process}", endpoint.server));
        true
    }

    /// Acts as the load balancer: returns the server that a dial of `dialled` actually reaches.
    pub(super) fn balance(&mut self, process: u32, dialled: usize) -> usize {
        let Some(late) = &mut self.late_handshake else { return dialled };
        if late.process != process {
            return dialled;
        }
        if !self.ensemble.holds_write(late.server) {
            // The client has sent no write during the stall, so end it. If it continued, it could
            // catch a write after a successful reconnect, and recipes guarantee nothing in that
            // case.
            self.end_late_handshake();
            return dialled;
        }
        let abandoned_endpoint = self.net.borrow().abandoned.get(&process).copied();
        if abandoned_endpoint.is_some_and(|endpoint| self.ensemble.holds_handshake(endpoint)) {
            late.is_abandoned = true;
        }
        if late.is_abandoned { dialled } else { late.server }
    }

    pub(super) fn end_late_handshake(&mut self) {
        let Some(LateHandshake { server, is_abandoned, .. }) = self.late_handshake.take() else { return };
        self.net.borrow_mut().wire.oracle.stalled = None;
        if is_abandoned && self.ensemble.holds_write(server) {
            self.net.borrow_mut().coverage.count("fault", "late-handshake");
        }
        self.net.borrow_mut().note(|| format!("S{server} ends its stall"));
        self.ensemble.end_stall(server, is_abandoned, self.now());
    }
}
