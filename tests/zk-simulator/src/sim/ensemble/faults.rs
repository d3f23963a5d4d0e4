//! Faults in the simulated ensemble: crashes, isolation, overload, an operator's writes and leader
//! changes.

use bytes::BytesMut;
use zk_proto::{
    Instant,
    code::OpCode,
    wire::{Encoder, Jute},
};

use super::{Ensemble, Leadership, member::State};
use crate::{Rng, server::ServerRole};

impl Ensemble {
    /// Crashes a server: its connections break, it accepts no more, and messages in transit to or
    /// from it are lost. The transactions that it has applied stay.
    pub(crate) fn crash(&mut self, server: usize, now: Instant) {
        self.advance(now);
        let Some(member) = self.members.get_mut(server).filter(|member| !member.is_crashed()) else { return };
        member.reset_to(State::Crashed, ServerRole::NotServing, self.now);
        self.update_leadership(self.now);
    }

    /// Starts a server that has crashed. It serves clients once it has caught up with a leader.
    pub(crate) fn restart(&mut self, server: usize, now: Instant) {
        self.advance(now);
        if self.members.get(server).is_some_and(|member| member.is_crashed()) {
            self.start_looking(server, self.now);
            self.update_leadership(self.now);
        }
    }

    /// Cuts a server off from the other servers, but not from its clients.
    ///
    /// It still answers reads, while requests that need the leader wait. If it rejoins within the
    /// sync limit, it continues as if messages had only been slow. Otherwise it drops its clients,
    /// and messages in transit are lost. If the isolation leaves the leader without a majority,
    /// nothing is committed meanwhile.
    pub(crate) fn isolate(&mut self, server: usize, now: Instant) {
        self.advance(now);
        let sync_deadline = self.now + self.options.sync_limit;
        let Some(member) = self.members.get_mut(server).filter(|member| !member.is_isolated) else { return };
        member.is_isolated = true;
        match member.state {
            State::Serving { .. } => member.state = State::Serving { sync_deadline: Some(sync_deadline) },
            State::Joining(_) => self.start_looking(server, self.now),
            State::Crashed | State::Looking => {}
        }
        self.update_leadership(self.now);
    }

    /// Connects a server with the others again.
    pub(crate) fn rejoin(&mut self, server: usize, now: Instant) {
        self.advance(now);
        let Some(member) = self.members.get_mut(server).filter(|member| member.is_isolated) else { return };
        member.is_isolated = false;
        // Restart the time for which the server counts as continuously healthy.
        member.stable_since = self.now;
        match member.state {
            State::Serving { .. } if member.deposed.is_some() => self.start_looking(server, self.now),
            State::Serving { .. } => member.state = State::Serving { sync_deadline: None },
            State::Crashed | State::Looking | State::Joining(_) => {}
        }
        self.update_leadership(self.now);
        self.deliver_due_messages();
    }

    /// Makes a server throttle `percent` % of its requests, chosen by `rng`, up to the time
    /// `until`.
    pub(crate) fn overload(&mut self, server: usize, percent: usize, until: Instant, rng: Rng) {
        if let Some(member) = self.members.get_mut(server) {
            member.replica.overload(percent, until, rng);
        }
    }

    /// Commits a write that bypasses all connections, with no session and no credentials. If there
    /// is no leader, the write counts as the former leader's last transaction.
    pub(crate) fn write_as_operator(&mut self, op: OpCode, request: &impl Jute, now: Instant) {
        self.advance(now);
        let mut body = BytesMut::new();
        Encoder::new(&mut body).put(request);
        // Only a malformed request is an `Err`. A refused write is committed as a failed one.
        if let Ok(txn) = self.committed.txn_for_operator(op, body.freeze()) {
            self.commit(txn, None);
            self.deliver_due_messages();
        }
    }

    /// Deposes the leader. During the election no client is served. Then another server leads, if
    /// there is one.
    pub(crate) fn change_leader(&mut self, now: Instant) {
        self.advance(now);
        match self.leadership {
            Leadership::Established { .. } => self.step_down(self.now),
            Leadership::Electing { .. } | Leadership::NoQuorum { .. } => {}
        }
    }
}
