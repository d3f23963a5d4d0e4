//! Applies a new server list, and decides whether the client stays with its server.
//!
//! A client must move if its server was removed. It may also move to even out the load: when three
//! servers become four, each client moves with a probability of 1/4. A
//! [`migration`](crate::hosts::migration) is the random order in which it then dials the servers.

use alloc::{boxed::Box, vec::Vec};

use super::Rotation;
use crate::{
    Servers,
    hosts::migration::{Decision, ListSizes, Migration},
    rng::Rng,
};

/// Indices into the new list: of the servers that the old list had too, and of the others.
struct ListChange {
    kept: Vec<usize>,
    added: Vec<usize>,
}

impl Rotation {
    /// Replaces the server list, and returns whether the client must move.
    ///
    /// To move, the caller leaves the current server, connected or not, and dials the one that
    /// `next` returns. A client stays only with a server that is in the new list too.
    pub(crate) fn replace(&mut self, list: &Servers, rng: &mut Rng) -> bool {
        // Find the client's server. If it has none right now, use the one that it is about to dial.
        // That is either fixed already (`next_override`), or the next in an unfinished migration.
        let old_index = self.current.or(self.next_override).or_else(|| self.next_in_migration(rng));

        let new = Self::new(list, rng).with_preference(self.preference.clone());
        let old = core::mem::replace(self, new);
        let change = self.inherit_dial_history(&old);

        // A client that has not chosen a server yet has none to leave.
        let Some(old_index) = old_index else { return false };
        self.stay_or_move(&old, old_index, change, rng)
    }

    /// Decides whether the client keeps the server at `old_index`. Returns true if it must move.
    fn stay_or_move(&mut self, old: &Self, old_index: usize, change: ListChange, rng: &mut Rng) -> bool {
        let ListChange { kept, added } = change;
        let lists = ListSizes { old: old.len(), new: self.len(), kept: kept.len() };
        let new_index = self.find(&old.servers[old_index].server);
        let decision = if self.preferred_count > 0 {
            // The program's preference outranks an even load, so there is no migration. A client
            // whose server was removed starts again with the preferred servers.
            let Some(new_index) = new_index else { return true };
            Decision::Stay(new_index)
        } else {
            lists.decide(new_index, rng)
        };
        match decision {
            Decision::Stay(index) => {
                self.stay_with(index, old);
                false
            }
            Decision::Move { probability_of_added } => {
                // With this probability, the client tries the added servers before the kept ones.
                self.migration = Some(Box::new(Migration::new(probability_of_added, added, kept)));
                true
            }
        }
    }

    fn stay_with(&mut self, index: usize, old: &Self) {
        if old.current.is_none() {
            // The client was only about to dial this server, so it must still do that.
            self.next_override = Some(index);
            return;
        }
        self.current = Some(index);
        self.next_override = old.next_override.and_then(|old_index| self.find(&old.servers[old_index].server));
    }

    /// Copies the dial count, and what `old` knows of the servers that are in both lists.
    fn inherit_dial_history(&mut self, old: &Self) -> ListChange {
        let mut kept = Vec::new();
        let mut added = Vec::new();
        for (index, state) in self.servers.iter_mut().enumerate() {
            match old.find(&state.server) {
                Some(known) => {
                    // Keep the server's dial history, but take its TLS setting from the new list.
                    let security = state.server.security;
                    *state = old.servers[known].clone();
                    state.server.security = security;
                    kept.push(index);
                }
                None => added.push(index),
            }
        }
        self.dials_since_connect = old.dials_since_connect;
        let is_dialing = old.dials_since_connect > 0;
        if is_dialing && !added.is_empty() {
            // The added servers are untried, so restart the count. Use 1, because `next` takes 0 to
            // mean that the client was connected.
            self.dials_since_connect = 1;
        }
        ListChange { kept, added }
    }
}
