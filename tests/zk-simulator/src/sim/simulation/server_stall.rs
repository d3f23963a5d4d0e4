//! Stalls a server, so that a write is committed after later requests of its session.
//!
//! The leader accepts a session's writes only from the server that has handled its latest
//! handshake. So a late write takes these steps:
//!
//! 1. A server stalls and holds back a client's write. The connection breaks.
//! 2. A simulated load balancer sends the client back to that server, which holds back the new
//!    handshake too. The client gives up waiting for it.
//! 3. The client reconnects to another server, and finds that its write was not applied.
//! 4. The stall ends. The old handshake moves the session back, so the leader accepts the write.

use super::Simulation;
use crate::sim::ensemble::ReleaseOrder;
use crate::sim::net::{FaultStep, SimEvent};
use crate::sim::workload::LateWrites;

/// With [`LateWrites::Frequent`], stalls replace most other faults in one of this many runs.
const STALLING_RUN_ONCE_IN: u64 = 4;

/// In such a run, one in this many faults is chosen as usual.
const OTHER_FAULT_ONCE_IN: usize = 5;

/// Recipes assume that a late write commits within 12 s or never. A stall must end sooner, because
/// they measure those 12 s on the client's clock, which may run fast.
const LONGEST_STALL_MS: u64 = 11_000;

/// The stall in progress. There is at most one at a time.
#[derive(Clone, Copy, Debug)]
pub(super) struct ServerStall {
    process: u32,
    server: usize,
    /// Whether step 2 is complete.
    is_handshake_abandoned: bool,
}

impl Simulation {
    /// Draws whether a stall takes the place of the next fault.
    pub(super) fn draw_server_stall_instead(&mut self) -> bool {
        self.run_state.late_writes.get() == LateWrites::Frequent
            && self.seed.is_multiple_of(STALLING_RUN_ONCE_IN)
            && self.ensemble.len() > 1
            && !self.rng.once_in(OTHER_FAULT_ONCE_IN)
    }

    /// Stalls the server of a connection. Returns whether that was possible.
    pub(super) fn try_begin_server_stall(&mut self, connection_id: u32) -> bool {
        if self.server_stall.is_some()
            || self.ensemble.len() < 2
            || self.run_state.late_writes.get() == LateWrites::Never
        {
            return false;
        }
        let (process, endpoint) = match self.net.borrow().connections.get(&connection_id) {
            Some(connection) => (connection.process, connection.endpoint),
            None => return false,
        };
        let Some(endpoint) = endpoint else { return false };
        let Some(session) = self.inspect(process).and_then(|inspection| inspection.session) else { return false };
        self.ensemble.stall(endpoint.server, session);
        self.server_stall = Some(ServerStall { process, server: endpoint.server, is_handshake_abandoned: false });
        // Delay the reset, to give the client a chance to send a write. The stall lasts at least 2
        // s longer, which leaves time for steps 2 and 3.
        let reset_after = self.rng.millis(500, 3_000);
        let stall_duration = self.rng.millis(5_000, LONGEST_STALL_MS);
        self.schedule(reset_after, SimEvent::FaultStep(FaultStep::ResetConnection(connection_id)));
        self.schedule(stall_duration, SimEvent::FaultStep(FaultStep::EndServerStall));
        let until = self.now() + stall_duration;
        let mut net = self.net.borrow_mut();
        // Tell the checks to allow a late write of this session, and not to blame the client for
        // failing to reach a server during the stall.
        net.checker.oracle.begin_stall(session);
        net.record_unreachable(process, until);
        net.trace_line(|| format!("S{} stalls with the next write of P{process}", endpoint.server));
        true
    }

    /// Acts as the load balancer: returns the server that a dial of `dialled` actually reaches.
    pub(super) fn redirect_dial(&mut self, process: u32, dialled: usize) -> usize {
        let Some(stall) = &mut self.server_stall else { return dialled };
        if stall.process != process {
            return dialled;
        }
        if !self.ensemble.holds_write(stall.server) {
            // Step 1 has failed: the client is redialling without having sent a write. End the
            // stall, or the server could accept the new connection and hold back a write on that
            // one. Recipes give no guarantee for that case.
            self.end_server_stall();
            return dialled;
        }
        // Step 2 ends once the client has closed a connection whose handshake is held back.
        let abandoned_endpoint = self.net.borrow().last_abandoned.get(&process).copied();
        if abandoned_endpoint.is_some_and(|endpoint| self.ensemble.holds_handshake(endpoint)) {
            stall.is_handshake_abandoned = true;
        }
        if stall.is_handshake_abandoned { dialled } else { stall.server }
    }

    pub(super) fn end_server_stall(&mut self) {
        let Some(ServerStall { server, is_handshake_abandoned, .. }) = self.server_stall.take() else { return };
        if is_handshake_abandoned && self.ensemble.holds_write(server) {
            self.net.borrow_mut().coverage.count("fault", "late-handshake");
        }
        self.net.borrow_mut().trace_line(|| format!("S{server} ends its stall"));
        // Step 4: the leader accepts the write only after the handshake has moved the session back.
        let order = if is_handshake_abandoned { ReleaseOrder::HandshakesFirst } else { ReleaseOrder::AsReceived };
        self.net.borrow_mut().checker.oracle.end_stall(order);
        self.ensemble.end_stall(server, order, self.now());
    }
}
