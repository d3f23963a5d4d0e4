//! The current conditions of the simulated network: latency, fault rates, server addresses, and the
//! client processes that are cut off.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;

use zk_proto::Instant;

use crate::{Rng, sim::faults::Fault};

pub(crate) const PORT: u16 = 2181;

/// The shortest and longest latency without faults.
const NORMAL_LATENCY: (Duration, Duration) = (Duration::from_micros(50), Duration::from_millis(2));

/// How likely each fault is, and how long bytes take.
#[derive(Clone, Debug)]
pub(crate) struct NetworkConditions {
    /// The shortest and longest latency.
    pub(crate) latency: (Duration, Duration),
    /// How many of a hundred dials or look-ups fail with each fault.
    pub(crate) failure_percents: BTreeMap<Fault, usize>,
    /// The most bytes that arrive at once. `usize::MAX` means no limit.
    pub(crate) max_chunk_size: usize,
    /// Processes that reach no server, and until when.
    cut_off: BTreeMap<u32, Instant>,
    /// For each server, whether its name also resolves to an address at which no server listens.
    has_dead_address: Vec<bool>,
}

impl NetworkConditions {
    pub(crate) fn new(has_dead_address: Vec<bool>) -> Self {
        Self {
            latency: NORMAL_LATENCY,
            failure_percents: BTreeMap::new(),
            max_chunk_size: usize::MAX,
            cut_off: BTreeMap::new(),
            has_dead_address,
        }
    }

    /// Ends all faults of the network.
    pub(crate) fn restore(&mut self) {
        self.cut_off.clear();
        self.restore_except_cut_offs();
    }

    /// Ends all faults of the network, but leaves processes cut off.
    pub(crate) fn restore_except_cut_offs(&mut self) {
        self.latency = NORMAL_LATENCY;
        self.failure_percents.clear();
        self.max_chunk_size = usize::MAX;
    }

    /// Returns whether a fault affects names, dials or latencies. Small chunks do not count,
    /// because they keep no client from reaching a server.
    pub(crate) fn is_degraded(&self) -> bool {
        !self.failure_percents.is_empty() || self.latency != NORMAL_LATENCY
    }

    /// Cuts a process off from all servers.
    pub(crate) fn cut_off(&mut self, process: u32, until: Instant) {
        self.cut_off.insert(process, until);
    }

    pub(crate) fn is_cut_off(&self, process: u32, now: Instant) -> bool {
        self.cut_off.get(&process).is_some_and(|until| *until > now)
    }

    /// Returns the end of the last time that a process was cut off.
    pub(super) fn last_cut_off(&self, process: u32) -> Instant {
        self.cut_off.get(&process).copied().unwrap_or_default()
    }

    pub(super) fn latency(&self, rng: &mut Rng) -> Duration {
        rng.duration(self.latency.0, self.latency.1)
    }

    /// Draws the most bytes that a read or write of a new connection takes.
    pub(super) fn chunk_size(&self, rng: &mut Rng) -> usize {
        // Larger than any frame, but leaves callers room for arithmetic.
        const UNLIMITED: usize = usize::MAX / 8;
        if self.max_chunk_size == usize::MAX { UNLIMITED } else { rng.between(1, self.max_chunk_size) }
    }

    /// Draws the fault of a name look-up, if any, and the delay to use if it is `SlowName`.
    pub(super) fn name_fault(&self, rng: &mut Rng) -> Option<(Fault, Duration)> {
        let fault = self.draw_fault(&[Fault::NoName, Fault::NoAddress, Fault::SlowName], rng)?;
        Some((fault, rng.millis(100, 20_000)))
    }

    pub(super) fn dial_fault(&self, rng: &mut Rng) -> Option<Fault> {
        self.draw_fault(&[Fault::RefusedDial, Fault::BlackHole], rng)
    }

    fn draw_fault(&self, faults: &[Fault], rng: &mut Rng) -> Option<Fault> {
        faults
            .iter()
            .copied()
            .find(|fault| self.failure_percents.get(fault).is_some_and(|percent| rng.below(100) < *percent))
    }

    /// Resolves a host name. `zkN` is the server with index `N - 1`. It listens at `10.0.0.N`, and
    /// its dead address, if it has one, is `10.0.1.N`.
    pub(super) fn addresses(&self, host: &str) -> Vec<SocketAddr> {
        // Any other name gets the number 0, which no server has.
        let number = host.strip_prefix("zk").and_then(|number| number.parse::<u8>().ok()).unwrap_or_default();
        let Some(index) = self.server_index(number) else { return Vec::new() };
        let live = SocketAddr::new(IpAddr::V4(Ipv4Addr::new(10, 0, 0, number)), PORT);
        let dead = SocketAddr::new(IpAddr::V4(Ipv4Addr::new(10, 0, 1, number)), PORT);
        if self.has_dead_address[index] { vec![dead, live] } else { vec![live] }
    }

    /// Returns the index of the server `zkN` for the number `N`, if that server exists.
    fn server_index(&self, number: u8) -> Option<usize> {
        let index = usize::from(number).checked_sub(1)?;
        let server_count = self.has_dead_address.len();
        (index < server_count).then_some(index)
    }

    /// Returns the index of the server that listens at `address`, if any.
    pub(super) fn server_at(&self, address: SocketAddr) -> Option<usize> {
        let IpAddr::V4(ip) = address.ip() else { return None };
        match ip.octets() {
            [10, 0, 0, number] => self.server_index(number),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_resolves_to_its_server_and_sometimes_to_a_dead_address_first() {
        let conditions = NetworkConditions::new(vec![false, true]);

        let servers = |host| -> Vec<Option<usize>> {
            conditions.addresses(host).into_iter().map(|address| conditions.server_at(address)).collect()
        };

        assert_eq!(servers("zk1"), [Some(0)]);
        assert_eq!(servers("zk2"), [None, Some(1)]);
        assert_eq!(servers("zk3"), vec![]);
        assert_eq!(servers("elsewhere"), vec![]);
    }
}
