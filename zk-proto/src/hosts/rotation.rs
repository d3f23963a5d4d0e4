//! Chooses the server to dial next.
//!
//! Each client dials the servers in its own random order. This spreads the clients evenly over the
//! servers, and the clients of a dead server over all others.

use alloc::{boxed::Box, vec::Vec};
use core::net::IpAddr;

use super::migration::{Decision, Lists, Migration};
use super::{Preference, Server, Servers};
use crate::rng::Rng;

/// A client's position in its order of the servers.
#[derive(Clone, Debug)]
pub(crate) struct Rotation {
    /// The servers in this client's order.
    stops: Vec<Stop>,
    /// The server that `next` returned last. `None` if the list was replaced and the client has to
    /// move.
    current: Option<usize>,
    /// The server to return next, out of order.
    preferred: Option<usize>,
    /// The server that was probed last.
    probed: Option<usize>,
    /// Boxed, because it is rare.
    migration: Option<Box<Migration>>,
    /// How many servers `next` has returned since the last `connected`.
    attempts: u32,
    preference: Option<Preference>,
    /// How many of the stops are preferred. They come first.
    preferred_stops: usize,
}

impl Rotation {
    /// Makes a random order.
    pub(crate) fn new(servers: &Servers, rng: &mut Rng) -> Self {
        let stop = |server: &Server| Stop { server: server.clone(), dials: 0, addresses: 1, is_silent: false };
        let mut stops = servers.iter().map(stop).collect::<Vec<_>>();
        rng.shuffle(&mut stops);
        // Any 32 bits will do.
        let spread = rng.next_u64() as u32;
        stops.iter_mut().for_each(|stop| stop.server.spread = spread);
        Self {
            stops,
            current: None,
            preferred: None,
            probed: None,
            migration: None,
            attempts: 0,
            preference: None,
            preferred_stops: 0,
        }
    }

    /// Puts the preferred servers first, in their random order.
    pub(crate) fn preferring(mut self, preference: Option<Preference>) -> Self {
        if let Some(preference) = &preference {
            self.stops.sort_by_key(|stop| !preference.includes(&stop.server));
            self.preferred_stops = self.stops.iter().filter(|stop| preference.includes(&stop.server)).count();
        }
        self.preference = preference;
        self
    }

    /// Returns whether the current server is not preferred, and another one is.
    pub(crate) fn is_away(&self) -> bool {
        self.preferred_stops > 0 && self.current.is_some_and(|index| index >= self.preferred_stops)
    }

    /// Returns the next preferred server to be asked whether it serves.
    pub(crate) fn peek_preferred(&mut self) -> Option<Server> {
        let index = self.probed.map_or(0, |index| index + 1);
        let index = if index < self.preferred_stops { index } else { 0 };
        self.probed = Some(index);
        self.is_away().then(|| self.stops[index].dial())
    }

    /// Returns the server to dial now. It becomes the current one.
    pub(crate) fn next(&mut self, rng: &mut Rng) -> Server {
        let preferred = self.preferred.take();
        let index = preferred.or_else(|| self.migrate(rng)).unwrap_or_else(|| self.following());
        self.current = Some(index);
        self.attempts = self.attempts.saturating_add(1);
        self.stops[index].dial()
    }

    /// Returns the current server: the one that is being dialled or connected, or was so last.
    /// `None` before the first dial, and after a new list that requires a move.
    #[cfg(test)]
    pub(crate) fn current(&self) -> Option<&Server> {
        self.current.map(|index| &self.stops[index].server)
    }

    /// Notes how many addresses the name of the current server has.
    pub(crate) fn note_addresses(&mut self, count: usize) {
        if let Some(stop) = self.current.and_then(|index| self.stops.get_mut(index)) {
            stop.addresses = u16::try_from(count).unwrap_or(u16::MAX).max(1);
        }
    }

    /// Returns how many servers a name of the list stands for. If the list has only one name, as
    /// with a headless service of Kubernetes, each of its addresses counts as a server.
    pub(crate) fn servers_per_name(&self) -> usize {
        match self.stops.as_slice() {
            [only] => usize::from(only.addresses),
            _ => 1,
        }
    }

    /// Notes whether the current server failed to answer.
    pub(crate) fn note_silence(&mut self, is_silent: bool) {
        if let Some(stop) = self.current.and_then(|index| self.stops.get_mut(index)) {
            stop.is_silent = is_silent;
        }
    }

    /// Returns whether the current server failed to answer when it was last dialled, and how many
    /// servers failed to answer.
    pub(crate) fn silence(&self) -> (bool, usize) {
        let is_silent = self.current.is_some_and(|index| self.stops[index].is_silent);
        (is_silent, self.stops.iter().filter(|stop| stop.is_silent).count())
    }

    /// Notes that the current server works: a new round begins, and a move is complete.
    pub(crate) fn connected(&mut self) {
        self.attempts = 0;
        self.migration = None;
        self.stops.iter_mut().for_each(|stop| stop.is_silent = false);
    }

    /// Returns how many servers were dialled since one of them last worked.
    #[cfg(test)]
    pub(crate) fn attempts(&self) -> u32 {
        self.attempts
    }

    /// Returns the number of servers, which is the number of dials in a round.
    pub(crate) fn len(&self) -> usize {
        self.stops.len()
    }

    /// Makes this server the next one, with its attempt, so that the client dials the address that
    /// answered the probe. Returns false if the server is no longer in the list.
    pub(crate) fn prefer(&mut self, server: &Server) -> bool {
        self.preferred = self.find(server);
        if let Some(index) = self.preferred {
            self.stops[index].dials = server.attempt;
        }
        self.preferred.is_some()
    }

    /// Begins the order again if it has preferred servers: a new session may be unable to move.
    pub(crate) fn begin_with_preferred(&mut self) {
        if self.preferred_stops > 0 {
            self.preferred = Some(0);
        }
    }

    /// Returns the next server to ask whether it is writable. That is the current one only if
    /// there is no other and it has a name, which may have or get further addresses.
    pub(crate) fn peek_probe(&mut self) -> Option<Server> {
        let mut index = self.behind(self.probed);
        if Some(index) == self.current {
            index = self.behind(Some(index));
        }
        if Some(index) == self.current && self.stops[index].server.host.parse::<IpAddr>().is_ok() {
            return None;
        }
        self.probed = Some(index);
        Some(self.stops[index].dial())
    }

    /// Replaces the list. Returns whether to move, by the rule of [`super::migration`]: to leave
    /// the current server, connected or not, and dial the one that `next` returns. If not, the
    /// current server is in the new list too.
    pub(crate) fn replace(&mut self, servers: &Servers, rng: &mut Rng) -> bool {
        // Between two servers, a client counts as connected to the next one, unless it has not
        // dialled yet.
        let home = self.current.or(self.preferred).or_else(|| self.migrate(rng));

        let new = Self::new(servers, rng).preferring(self.preference.clone());
        let old = core::mem::replace(self, new);
        let mut kept = Vec::new();
        let mut added = Vec::new();
        for (index, stop) in self.stops.iter_mut().enumerate() {
            match old.find(&stop.server) {
                Some(known) => {
                    // The place is the same, but whether to use TLS with it may have changed.
                    let security = stop.server.security;
                    *stop = old.stops[known].clone();
                    stop.server.security = security;
                    kept.push(index);
                }
                None => added.push(index),
            }
        }
        // Try new servers soon, but not with all clients at the same moment.
        self.attempts = if added.is_empty() { old.attempts } else { old.attempts.min(1) };

        let Some(home) = home else { return false };
        let lists = Lists { old: old.len(), new: self.len(), kept: kept.len() };
        let place = self.find(&old.stops[home].server);
        let decision = match place {
            // Preferred servers are more important than an even load. Without a migration, the
            // order begins with them.
            Some(place) if self.preferred_stops > 0 => Decision::Stay(place),
            None if self.preferred_stops > 0 => return true,
            _ => lists.decide(place, rng),
        };
        match decision {
            Decision::Stay(home) => {
                match old.current {
                    Some(_) => {
                        self.current = Some(home);
                        self.preferred = old.preferred.and_then(|index| self.find(&old.stops[index].server));
                    }
                    None => self.preferred = Some(home),
                }
                false
            }
            Decision::Move { odds_of_added } => {
                self.migration = Some(Box::new(Migration::new(odds_of_added, added, kept)));
                true
            }
        }
    }

    /// Returns the next server of a move, and ends the move when all were tried.
    fn migrate(&mut self, rng: &mut Rng) -> Option<usize> {
        let stop = self.migration.as_mut()?.next(rng);
        if stop.is_none() {
            self.migration = None;
        }
        stop
    }

    /// Returns the stop behind the current one. If there are preferred servers, the order begins
    /// again after a working connection.
    fn following(&self) -> usize {
        match self.current {
            Some(0) | None => self.behind(self.current),
            Some(_) if self.preferred_stops > 0 && self.attempts == 0 => 0,
            Some(_) => self.behind(self.current),
        }
    }

    fn behind(&self, index: Option<usize>) -> usize {
        index.map_or(0, |index| (index + 1) % self.stops.len())
    }

    fn find(&self, server: &Server) -> Option<usize> {
        self.stops.iter().position(|stop| stop.server.same_place(server))
    }
}

/// A server in the order.
#[derive(Clone, Debug)]
struct Stop {
    /// The server as `next` last returned it.
    server: Server,
    /// How often it was dialled.
    dials: u32,
    /// How many addresses its name had when it was last dialled. At least 1.
    addresses: u16,
    /// Whether it failed to answer when it was last dialled.
    is_silent: bool,
}

impl Stop {
    fn dial(&mut self) -> Server {
        self.server.attempt = self.dials;
        self.dials = self.dials.wrapping_add(1);
        self.server.clone()
    }
}

#[cfg(test)]
mod tests {
    use alloc::string::{String, ToString};

    use super::*;
    use crate::hosts::tests::{hosts, rng};

    #[test]
    fn a_preferred_server_is_dialled_next_at_the_address_that_was_probed() {
        let (mut rotation, mut rng) = connected(5, 8);
        let probed = (0..7).map(|_| rotation.peek_probe().unwrap()).last().unwrap();
        assert_eq!(probed.attempt, 1);

        rotation.prefer(&probed);

        assert_eq!(rotation.next(&mut rng), probed);
        assert!(!rotation.next(&mut rng).same_place(&probed));
    }

    #[test]
    fn a_server_that_is_not_in_the_list_is_not_preferred() {
        let mut rng = rng(9);
        let mut rotation = Rotation::new(&hosts(0..2), &mut rng);

        rotation.prefer(&Server::new("stranger", 2181));

        assert_ne!(&*rotation.next(&mut rng).host, "stranger");
    }

    #[test]
    fn a_client_never_moves_while_the_list_keeps_its_server_and_does_not_grow() {
        let lists = [hosts(0..9), hosts(0..8), hosts(3..9), hosts(3..12), hosts(5..6), hosts(8..12)];
        for seed in 0..2_000 {
            for list in &lists {
                let mut rng = rng(seed);
                let mut rotation = Rotation::new(&hosts(0..9), &mut rng);
                let home = rotation.next(&mut rng);
                rotation.connected();

                let moves = rotation.replace(list, &mut rng);

                let is_listed = list.iter().any(|server| server.same_place(&home));
                assert_eq!(moves, !is_listed, "seed {seed}: {home} to {list}");
                assert_eq!(rotation.current(), is_listed.then_some(&home), "seed {seed}");
            }
        }
    }

    #[test]
    fn a_move_tries_the_added_servers_then_the_kept_and_then_goes_round() {
        for seed in 0..200 {
            let (mut rotation, mut rng) = connected(3, seed);
            if !rotation.replace(&hosts(0..6), &mut rng) {
                continue;
            }

            let first = names((0..6).map(|_| rotation.next(&mut rng)));
            let second = names((0..6).map(|_| rotation.next(&mut rng)));
            let third = names((0..6).map(|_| rotation.next(&mut rng)));

            assert_eq!(sorted(&first[..3]), ["h3:2181", "h4:2181", "h5:2181"], "seed {seed}");
            assert_eq!(sorted(&first[3..]), ["h0:2181", "h1:2181", "h2:2181"], "seed {seed}");
            assert_eq!(sorted(&second), sorted(&first), "seed {seed}");
            assert_eq!(second, third, "seed {seed}");
        }
    }

    #[test]
    fn a_move_ends_when_a_server_works() {
        for seed in 0..200 {
            let (mut rotation, mut rng) = connected(3, seed);
            if !rotation.replace(&hosts(0..6), &mut rng) {
                continue;
            }

            rotation.next(&mut rng);
            rotation.connected();

            let round = names((0..6).map(|_| rotation.next(&mut rng)));
            let next_round = names((0..6).map(|_| rotation.next(&mut rng)));
            assert_eq!(round, next_round, "seed {seed}");
        }
    }

    #[test]
    fn a_dial_in_progress_to_a_dropped_server_is_given_up() {
        for seed in 0..200 {
            let (mut rotation, mut rng) = connected(3, seed);
            rotation.replace(&hosts(3..9), &mut rng);
            let dialled = rotation.next(&mut rng);
            let rest = Servers::new(hosts(3..9).iter().filter(|server| !server.same_place(&dialled)).cloned()).unwrap();

            assert!(rotation.replace(&rest, &mut rng), "seed {seed}");
            assert_eq!(rotation.current(), None);
        }
    }

    #[test]
    fn a_new_list_keeps_the_count_of_dials_and_eases_the_back_off() {
        let mut rng = rng(12);
        let mut rotation = Rotation::new(&hosts(0..2), &mut rng);
        for _ in 0..20 {
            rotation.next(&mut rng);
        }

        rotation.replace(&hosts(0..2), &mut rng);
        assert_eq!(rotation.attempts(), 20);
        assert_eq!(rotation.next(&mut rng).attempt, 10);

        rotation.replace(&hosts(0..3), &mut rng);
        assert_eq!(rotation.attempts(), 1);
    }

    #[test]
    fn a_preference_outlives_a_new_list_that_has_the_server() {
        let (mut rotation, mut rng) = connected(3, 13);
        let writable = rotation.peek_probe().unwrap();
        rotation.prefer(&writable);

        assert!(!rotation.replace(&hosts(0..3), &mut rng));

        assert_eq!(rotation.next(&mut rng), writable);
    }

    /// Returns a rotation that is connected to one of so many servers.
    fn connected(servers: u32, seed: u64) -> (Rotation, Rng) {
        let mut rng = rng(seed);
        let mut rotation = Rotation::new(&hosts(0..servers), &mut rng);
        rotation.next(&mut rng);
        rotation.connected();
        (rotation, rng)
    }

    fn names(servers: impl Iterator<Item = Server>) -> Vec<String> {
        servers.map(|server| server.to_string()).collect()
    }

    fn sorted(names: &[String]) -> Vec<String> {
        let mut names = names.to_vec();
        names.sort();
        names
    }
}
