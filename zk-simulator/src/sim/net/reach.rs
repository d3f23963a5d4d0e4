//! Records since when a process could reach servers, as far as the network and the process itself
//! allow.
//!
//! Each fault adds an obstacle here. So a check can tell a session that its client could not save
//! from one that it let expire.

use std::collections::BTreeMap;

use zk_proto::Instant;

use super::Net;

/// When a fault last kept processes from reaching servers.
#[derive(Debug, Default)]
pub(crate) struct Obstacles {
    of_all: Instant,
    of_process: BTreeMap<u32, Instant>,
}

impl Net {
    /// Notes that a process could not reach servers until `until`.
    pub(crate) fn obstruct(&mut self, process: u32, until: Instant) {
        let last = self.obstacles.of_process.entry(process).or_default();
        *last = (*last).max(until);
    }

    /// Notes that no process could reach servers until now.
    pub(crate) fn obstruct_all(&mut self) {
        self.obstacles.of_all = self.obstacles.of_all.max(self.now);
    }

    /// Ends the faults of names, dials and latencies.
    pub(crate) fn restore_network(&mut self) {
        if self.conditions.is_degraded() {
            // What a client began in the slow network still takes long: a dial, and a round trip
            // for the handshake.
            let slow = self.conditions.latency.1 * 4;
            self.obstacles.of_all = self.obstacles.of_all.max(self.now + slow);
        }
        self.conditions.restore_except_cut_offs();
    }

    /// Returns since when a process can reach the servers, or `None` while it cannot.
    pub(crate) fn reachable_since(&self, process: u32) -> Option<Instant> {
        if self.conditions.is_degraded() || self.conditions.is_cut_off(process, self.now) {
            return None;
        }
        let resumed = match self.resumed.get(&process) {
            Some(resumed) => (*resumed)?,
            None => Instant::ORIGIN,
        };
        let mut since = self.obstacles.of_all.max(resumed).max(self.conditions.last_cut_off(process));
        since = since.max(self.obstacles.of_process.get(&process).copied().unwrap_or_default());
        for connection in self.connections.values().filter(|connection| connection.process == process) {
            if connection.is_held {
                since = since.max(connection.unimpeded_since(self.now)?);
            }
        }
        Some(since).filter(|since| *since <= self.now)
    }
}
