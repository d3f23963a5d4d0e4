//! Resolves and dials servers for a program's own event loop, as [`drive`](super::drive()) does.
//!
//! In each turn of such a loop, a [`Pump`] moves bytes between open streams and the [`Machine`].
//! The pump cannot open streams, so a [`PumpDialer`] does that for it.
//!
//! Not part of the API: the `Dialer` of `zk-blocking` adds threads and sockets to this.

use core::task::{Context, Poll};
use std::io::{self, Read, Write};

use super::{
    connection::{DialOutcome, Stage},
    connections::Connections,
    network::{Clock, Network, NetworkDialer},
};
use crate::{Instant, LinkId, Machine, Next, Pump, Server, session::earliest};

/// Looks up and dials the servers that the machine of a pump wants.
pub struct PumpDialer<N: Network> {
    /// Once the connections are open, the pump owns their streams.
    connections: Connections<NetworkDialer<N>>,
    /// Whether the loop adds TLS to the streams.
    pub has_own_tls: bool,
}

impl<N: Network> PumpDialer<N> {
    /// Creates a dialer that has no connections yet.
    pub fn new(network: N) -> Self {
        Self { connections: Connections::new(NetworkDialer { network, clock: Clock::default() }), has_own_tls: false }
    }

    /// As [`Pump::turn`], but opens the streams, and passes each through `prepare`.
    pub fn turn<S: Read + Write>(
        &mut self,
        pump: &mut Pump<S>,
        machine: &mut impl Machine,
        now: Instant,
        prepare: impl FnMut(LinkId, &Server, N::Stream) -> io::Result<S>,
    ) -> Next {
        let on_input = |id| self.mark_address_answered(id);
        let next = pump.turn_reporting_input(machine, now, on_input);
        // Store `now`, and the time limit of a `Next::Dial`, where the dial futures read them.
        self.connections.dialer.clock.begin_turn(now, &next);

        // The old stream must be closed before a new connection replaces it. After `Next::Work`,
        // the pump may not have closed it yet, so wait for a later turn.
        let may_start = !matches!(next, Next::Work);
        let wants_turn = may_start && self.start_wanted_connections(machine, now);
        let lookups = self.connections.poll_lookups(machine, &mut Context::from_waker(pump.waker()), now);
        let has_dial_ended = self.poll_dials(pump, machine, now, prepare);
        let has_work = wants_turn || lookups.needs_another_poll || has_dial_ended;

        match next {
            Next::Wait { timeout, read, write } if !has_work => {
                let until_deadline = self.next_deadline(lookups.deadline).map(|due| due.saturating_since(now));
                // Without a waker, the loop must poll to notice that a lookup or dial has ended.
                let polling_interval = if self.is_opening() { pump.links().polling_interval() } else { None };
                let timeout = [timeout, until_deadline, polling_interval].into_iter().flatten().min();
                Next::Wait { timeout, read, write }
            }
            // The loop never sees `Dial`: `start_wanted_connections` has handled it.
            Next::Wait { .. } | Next::Work | Next::Dial { .. } => Next::Work,
            Next::End(end) => {
                // Drop all pending lookups and dials.
                self.connections = Connections::new(self.connections.dialer.clone());
                Next::End(end)
            }
        }
    }

    /// Returns whether the loop needs another turn.
    fn start_wanted_connections(&mut self, machine: &mut impl Machine, now: Instant) -> bool {
        let on_new_link = |_: &mut _| {};
        let Ok(has_started) = self.connections.reconcile(machine, now, on_new_link) else {
            // The session has ended, which the next turn reports.
            return true;
        };
        has_started
    }

    fn next_deadline(&self, lookup_deadline: Option<Instant>) -> Option<Instant> {
        let next_address_at = self.connections.dialer.clock.next_address_at();
        earliest([lookup_deadline, next_address_at, self.connections.srv_refresh_at()])
    }

    /// Removes a connection's address from the silent ones.
    fn mark_address_answered(&mut self, answered: LinkId) {
        let Connections { link, probe, silent_addresses, .. } = &mut self.connections;
        for connection in link.iter().chain(probe.as_deref()).filter(|connection| connection.id == answered) {
            if let Stage::InPump(address) = connection.stage {
                silent_addresses.forget(address);
            }
        }
    }

    /// Passes the streams that have opened to the pump. Returns whether a dial has ended.
    fn poll_dials<S>(
        &mut self,
        pump: &mut Pump<S>,
        machine: &mut impl Machine,
        now: Instant,
        mut prepare: impl FnMut(LinkId, &Server, N::Stream) -> io::Result<S>,
    ) -> bool {
        let Connections { link, probe, silent_addresses, .. } = &mut self.connections;
        let mut has_ended = false;
        for connection in link.iter_mut().chain(probe.as_deref_mut()) {
            // The pump registers only one new connection per turn, and closes a stream whose id it
            // does not know yet. So this dial has to wait for a later turn.
            if !pump.links().contains(connection.id) {
                continue;
            }
            let polled = connection.poll_dial(machine, silent_addresses, &mut Context::from_waker(pump.waker()), now);
            has_ended |= polled.is_ready();
            let Poll::Ready(DialOutcome::Connected { stream: (server, stream), address }) = polled else { continue };
            connection.stage = Stage::InPump(address);
            match prepare(connection.id, &server, stream) {
                Ok(stream) => {
                    if self.has_own_tls {
                        machine.handle_stage(connection.id, crate::Stage::Tls, now);
                    }
                    pump.open(connection.id, stream);
                }
                Err(error) => connection.fail(machine, &error, now),
            }
        }
        has_ended
    }

    fn is_opening(&self) -> bool {
        let mut connections = self.connections.link.iter().chain(self.connections.probe.as_deref());
        connections.any(|connection| matches!(connection.stage, Stage::Resolving(_) | Stage::Dialing { .. }))
    }
}
