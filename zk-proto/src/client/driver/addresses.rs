//! Orders a server's IP addresses for a dial, so that those that did not answer come last.

use core::{net::SocketAddr, time::Duration};

use super::dial::HEAD_START;
use crate::{Instant, Server};

/// How many silent addresses are remembered, and for how long.
const MAX_SILENT: usize = 16;
const SILENCE_LIFETIME: Duration = Duration::from_secs(600);

/// Rotates the addresses by one more place for each attempt to connect to `server`. Sorts them
/// first, because DNS may return them in a different order each time.
pub(crate) fn rotate_for_attempt(addresses: &mut [SocketAddr], server: &Server) {
    addresses.sort_unstable();
    addresses.rotate_left(server.first_address(addresses.len()));
}

/// The addresses of a dial, in the order in which it tries them.
#[derive(Clone, Debug)]
pub(crate) struct DialOrder {
    pub(crate) addresses: Vec<SocketAddr>,
    pub(crate) started_at: Instant,
}

/// Addresses that did not answer. For a while, dials try a name's other addresses first.
#[derive(Debug, Default)]
pub(crate) struct SilentAddresses(Vec<(SocketAddr, Instant)>);

impl SilentAddresses {
    /// Records that `address`, tried at `now`, has not answered.
    pub(crate) fn insert(&mut self, address: SocketAddr, now: Instant) {
        self.forget(address);
        if self.0.len() == MAX_SILENT {
            self.0.remove(0);
        }
        self.0.push((address, now));
    }

    /// Records as silent the addresses that an abandoned dial has given time to answer.
    ///
    /// A dial tries one more address in parallel every 250 ms (`HEAD_START`). The first address
    /// always counts as silent. A later one counts only if it had most of a `HEAD_START` to answer.
    /// Each is recorded with its start time, so the next dial begins with the least recently tried.
    pub(crate) fn insert_abandoned_dial(&mut self, dial: &DialOrder, now: Instant) {
        let mut tried_at = dial.started_at;
        for (index, address) in dial.addresses.iter().enumerate() {
            let had_time = now.saturating_since(tried_at) >= HEAD_START * 3 / 4;
            if index > 0 && !had_time {
                break;
            }
            self.insert(*address, tried_at);
            tried_at = tried_at + HEAD_START;
        }
    }

    /// Forgets an address, because it has answered.
    pub(crate) fn forget(&mut self, address: SocketAddr) {
        self.0.retain(|(known, _)| *known != address);
        if self.0.is_empty() {
            // Free the vector's allocation.
            self.0 = Vec::new();
        }
    }

    /// Moves silent addresses behind the others, and the most recently tried one to the end.
    pub(crate) fn sort(&self, addresses: &mut [SocketAddr], now: Instant) {
        // The key of an address that is not silent is `None`, which sorts first.
        addresses.sort_by_key(|address| self.silent_since(*address, now));
    }

    /// Returns when `address` was last tried, if it still counts as silent.
    fn silent_since(&self, address: SocketAddr, now: Instant) -> Option<Instant> {
        let &(_, tried_at) = self.0.iter().find(|(known, _)| *known == address)?;
        let has_expired = now.saturating_since(tried_at) >= SILENCE_LIFETIME;
        if has_expired { None } else { Some(tried_at) }
    }
}

#[cfg(test)]
mod tests;
