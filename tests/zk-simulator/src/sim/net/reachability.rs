//! Tracks how long each client process has been able to reach the servers.
//!
//! The checks need that to tell a client that had no time to reconnect from one that was too slow.

use std::collections::BTreeMap;
use std::time::Duration;

use zk_proto::Instant;

use super::Net;

/// An injected pause, in which no task of a process runs.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Pause {
    Ongoing,
    EndedAt(Instant),
}

/// When a fault last kept processes from reaching servers.
#[derive(Debug, Default)]
pub(crate) struct UnreachableUntil {
    all_processes: Instant,
    by_process: BTreeMap<u32, Instant>,
}

impl Net {
    /// Records that a process could not reach servers until `until`.
    pub(crate) fn record_unreachable(&mut self, process: u32, until: Instant) {
        let last = self.unreachable_until.by_process.entry(process).or_default();
        *last = (*last).max(until);
    }

    /// Records that no process could reach servers until now.
    pub(crate) fn record_unreachable_for_all(&mut self) {
        self.unreachable_until.all_processes = self.unreachable_until.all_processes.max(self.now);
    }

    /// Ends DNS faults, dial faults and high latency.
    pub(crate) fn restore_network(&mut self) {
        if self.conditions.is_degraded() {
            // A connection attempt that began in the slow network stays slow. The dial and the
            // handshake take up to one round trip each, which makes four one-way latencies.
            let (_, max_latency) = self.conditions.latency;
            let connected_at = self.now + max_latency * 4;
            self.unreachable_until.all_processes = self.unreachable_until.all_processes.max(connected_at);
        }
        self.conditions.restore_except_cut_offs();
    }

    /// Returns whether a process was paused at some time since `since`.
    pub(crate) fn has_paused_since(&self, process: u32, since: Instant) -> bool {
        match self.last_pause.get(&process) {
            Some(Pause::Ongoing) => true,
            Some(Pause::EndedAt(at)) => *at >= since,
            None => false,
        }
    }

    /// Returns for how long a process has been able to reach a server with a quorum.
    pub(crate) fn quorum_reachable_for(&self, process: u32) -> Duration {
        let Some(reachable_since) = self.reachable_since(process) else { return Duration::ZERO };
        let Some(quorum_since) = self.available_since else { return Duration::ZERO };
        self.now.saturating_since(reachable_since.max(quorum_since))
    }

    /// Returns since when a process can reach the servers, or `None` while it cannot.
    pub(crate) fn reachable_since(&self, process: u32) -> Option<Instant> {
        if self.conditions.is_degraded() || self.conditions.is_cut_off(process, self.now) {
            return None;
        }
        let resumed = match self.last_pause.get(&process) {
            Some(Pause::Ongoing) => return None,
            Some(Pause::EndedAt(at)) => *at,
            None => Instant::ORIGIN,
        };
        // Take the latest end of anything that hindered the process, including faults of its open
        // connections.
        let mut since = self.unreachable_until.all_processes.max(resumed).max(self.conditions.last_cut_off(process));
        since = since.max(self.unreachable_until.by_process.get(&process).copied().unwrap_or_default());
        for connection in self.connections.values().filter(|connection| connection.process == process) {
            if connection.is_open_at_client {
                // Returns `None` if a fault still affects this connection.
                let unimpeded_since = connection.unimpeded_since(self.now)?;
                since = since.max(unimpeded_since);
            }
        }
        // The end of a fault can be recorded in advance, so `since` may be in the future.
        (since <= self.now).then_some(since)
    }
}
