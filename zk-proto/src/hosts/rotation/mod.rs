//! Chooses the server to dial next.
//!
//! Each client dials the servers in its own random order, round after round. This spreads the
//! clients evenly over the servers, and the clients of a dead server over all others.
//!
//! [`Rotation::next`] returns the first of these that applies:
//!
//! 1. A one-time *override*, for example the server that a probe has found. A *probe* is a separate
//!    connection on which the session checks another server before it moves there.
//! 2. The next server of a [*migration*](super::migration), which rebalances the clients after the
//!    server list has changed.
//! 3. The next server in the order.
//!
//! The program may set a [`Preference`], for example for the servers in its own zone. These
//! *preferred* servers come first in the order. The others are *fallback* servers.
//!
//! The rotation also picks the servers to probe, and records which servers were *silent* (did not
//! answer a dial) and how many addresses each name has.

mod new_list;

use alloc::{boxed::Box, vec::Vec};
use core::net::IpAddr;

use super::migration::Migration;
use super::{Preference, Server, Servers};
use crate::rng::Rng;

/// A client's order of the servers, and its position in that order. Positions are indices into
/// `servers`.
#[derive(Clone, Debug)]
pub(crate) struct Rotation {
    /// The servers in this client's order.
    servers: Vec<ServerState>,
    /// The server that `next` returned last. `None` before the first dial, or if the list was
    /// replaced and the client has to move.
    current: Option<usize>,
    /// The server to return next, out of order.
    next_override: Option<usize>,
    last_probed: Option<usize>,
    /// The migration in progress. Boxed, because it is rare.
    migration: Option<Box<Migration>>,
    dials_since_connect: u32,
    /// The program's setting, kept to sort the next server list.
    preference: Option<Preference>,
    /// How many of the servers are preferred. They come first.
    preferred_count: usize,
}

impl Rotation {
    pub(crate) fn new(list: &Servers, rng: &mut Rng) -> Self {
        let mut servers = list.iter().map(ServerState::new).collect::<Vec<_>>();
        rng.shuffle(&mut servers);
        // Selects the address to try first if a name has several. Any 32 random bits will do.
        let spread = rng.next_u64() as u32;
        servers.iter_mut().for_each(|state| state.server.spread = spread);
        Self {
            servers,
            current: None,
            next_override: None,
            last_probed: None,
            migration: None,
            dials_since_connect: 0,
            preference: None,
            preferred_count: 0,
        }
    }

    pub(crate) fn with_preference(mut self, preference: Option<Preference>) -> Self {
        if let Some(preference) = &preference {
            self.servers.sort_by_key(|state| !preference.includes(&state.server));
            self.preferred_count = self.servers.iter().filter(|state| preference.includes(&state.server)).count();
        }
        self.preference = preference;
        self
    }

    /// Returns the server to dial now. It becomes the current one.
    pub(crate) fn next(&mut self, rng: &mut Rng) -> Server {
        let index =
            self.next_override.take().or_else(|| self.next_in_migration(rng)).unwrap_or_else(|| self.next_in_order());
        self.current = Some(index);
        self.dials_since_connect = self.dials_since_connect.saturating_add(1);
        self.servers[index].start_dial()
    }

    /// Returns the next server of the migration, and ends the migration when all were tried.
    fn next_in_migration(&mut self, rng: &mut Rng) -> Option<usize> {
        let index = self.migration.as_mut()?.next(rng);
        if index.is_none() {
            self.migration = None;
        }
        index
    }

    /// Returns the server after the current one. But a client that has just lost its connection
    /// goes back to the first preferred server, if there is one and it is not the current server.
    fn next_in_order(&self) -> usize {
        let was_connected = self.dials_since_connect == 0;
        let restarts = self.preferred_count > 0 && was_connected && self.current != Some(0);
        if restarts { 0 } else { self.index_after(self.current) }
    }

    /// Makes `next` return this server once. Returns false if it is no longer in the list.
    pub(crate) fn override_next(&mut self, server: &Server) -> bool {
        self.next_override = self.find(server);
        if let Some(index) = self.next_override {
            // The attempt number selects one of the name's addresses. Rewind it, to dial the same
            // address as `server` did.
            self.servers[index].dials = server.attempt;
        }
        self.next_override.is_some()
    }

    /// Makes `next` return the first preferred server, if there is one. A new session starts there,
    /// because a local session (`localSessionsEnabled`) cannot move later.
    pub(crate) fn begin_with_preferred(&mut self) {
        if self.preferred_count > 0 {
            self.next_override = Some(0);
        }
    }

    /// Returns whether the current server is not preferred, and another one is.
    pub(crate) fn is_on_fallback_server(&self) -> bool {
        self.preferred_count > 0 && self.current.is_some_and(|index| index >= self.preferred_count)
    }

    /// Advances to the next preferred server to probe. Returns `None` unless the client is on a
    /// fallback server.
    pub(crate) fn next_preferred_probe(&mut self) -> Option<Server> {
        let index = self.last_probed.map_or(0, |index| index + 1);
        let index = if index < self.preferred_count { index } else { 0 };
        self.last_probed = Some(index);
        self.is_on_fallback_server().then(|| self.servers[index].start_dial())
    }

    /// Advances to the next server to probe while the current one is read-only.
    ///
    /// Skips the current server if the list has others. Otherwise probes its host name, which may
    /// resolve to further servers, or returns `None` if the host is an IP address.
    pub(crate) fn next_writable_probe(&mut self) -> Option<Server> {
        let mut index = self.index_after(self.last_probed);
        if Some(index) == self.current {
            index = self.index_after(Some(index));
        }
        let is_only_server = Some(index) == self.current;
        if is_only_server && self.servers[index].server.host.parse::<IpAddr>().is_ok() {
            return None;
        }
        self.last_probed = Some(index);
        Some(self.servers[index].start_dial())
    }

    /// Returns how many servers `next_writable_probe` cycles through.
    pub(crate) fn writable_probe_targets(&self) -> usize {
        match self.servers.as_slice() {
            // The client does not know which address it is connected to, so it probes them all.
            [only] if only.address_count > 1 => usize::from(only.address_count),
            servers => servers.len() - 1,
        }
    }

    #[cfg(test)]
    pub(crate) fn current(&self) -> Option<&Server> {
        self.current.map(|index| &self.servers[index].server)
    }

    /// Notes how many addresses the name of the current server has.
    pub(crate) fn note_addresses(&mut self, count: usize) {
        if let Some(state) = self.current.and_then(|index| self.servers.get_mut(index)) {
            state.address_count = u16::try_from(count).unwrap_or(u16::MAX).max(1);
        }
    }

    /// Returns how many servers a name of the list stands for. If the list has only one name, as
    /// with a headless service of Kubernetes, each of its addresses counts as a server.
    pub(crate) fn servers_per_name(&self) -> usize {
        match self.servers.as_slice() {
            [only] => usize::from(only.address_count),
            _ => 1,
        }
    }

    pub(crate) fn note_silence(&mut self, is_silent: bool) {
        if let Some(state) = self.current.and_then(|index| self.servers.get_mut(index)) {
            state.is_silent = is_silent;
        }
    }

    pub(crate) fn is_current_silent(&self) -> bool {
        self.current.is_some_and(|index| self.servers[index].is_silent)
    }

    pub(crate) fn silent_count(&self) -> usize {
        self.servers.iter().filter(|state| state.is_silent).count()
    }

    /// Notes that the current server works: a new round begins, in which no server counts as silent
    /// yet, and any migration ends.
    pub(crate) fn note_connected(&mut self) {
        self.dials_since_connect = 0;
        self.migration = None;
        self.servers.iter_mut().for_each(|state| state.is_silent = false);
    }

    #[cfg(test)]
    pub(crate) fn dials_since_connect(&self) -> u32 {
        self.dials_since_connect
    }

    /// Returns the number of servers, which is the number of dials in a round.
    pub(crate) fn len(&self) -> usize {
        self.servers.len()
    }

    fn index_after(&self, index: Option<usize>) -> usize {
        index.map_or(0, |index| (index + 1) % self.servers.len())
    }

    fn find(&self, server: &Server) -> Option<usize> {
        self.servers.iter().position(|state| state.server.same_place(server))
    }
}

/// A server, and what this client has learned from dialling it.
#[derive(Clone, Debug)]
struct ServerState {
    /// The server as `next` last returned it.
    server: Server,
    dials: u32,
    /// How many addresses its name had when it was last dialled. At least 1.
    address_count: u16,
    /// Whether it failed to answer when it was last dialled.
    is_silent: bool,
}

impl ServerState {
    fn new(server: &Server) -> Self {
        Self { server: server.clone(), dials: 0, address_count: 1, is_silent: false }
    }

    /// Counts a dial, and returns the server with the number of that attempt.
    fn start_dial(&mut self) -> Server {
        self.server.attempt = self.dials;
        self.dials = self.dials.wrapping_add(1);
        self.server.clone()
    }
}

#[cfg(test)]
mod tests;
