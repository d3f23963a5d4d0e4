//! Decides whether a client moves to another server when the server list changes, and to which.
//!
//! After a change, the clients must be spread evenly again, without communicating, and with as few
//! of them moving as possible. So each client makes a random choice, with probabilities that give
//! the right result over all clients. This is the rule of ZooKeeper's own clients (ZOOKEEPER-1355).
//! The choice depends on whether the new list keeps the client's server:
//!
//! | from n to m servers | the client's server is kept | the client's server is removed |
//! |---|---|---|
//! | the list grows | moves to an added one with probability 1 − n/m | moves to an added one |
//! | the list does not grow | stays | moves to a kept one with probability p, or to an added one |
//!
//! With k kept servers, p = k(n − m) / (m(n − k)). That raises each kept server's share of the
//! clients from 1/n to 1/m.
//!
//! For example, 9 servers become 6, of which 3 are kept. A client of a removed server then moves to
//! a kept one with probability 1/4. When 3 servers are added to 6, a third of the clients move.

use alloc::vec::{self, Vec};

use crate::rng::Rng;

/// The sizes of the old and the new list, and the number of servers in both.
#[derive(Clone, Copy)]
pub(super) struct ListSizes {
    pub(super) old: usize,
    pub(super) new: usize,
    pub(super) kept: usize,
}

/// What a client does after a change of the list.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Decision {
    /// Stays with this server of the new list.
    Stay(usize),
    /// Tries the added servers first with this probability, otherwise the kept ones.
    Move { probability_of_added: f64 },
}

impl ListSizes {
    /// Decides whether a client moves. `current` is the index of its server in the new list, if
    /// that contains it.
    pub(super) fn decide(self, current: Option<usize>, rng: &mut Rng) -> Decision {
        let n = self.old as f64;
        let m = self.new as f64;
        let k = self.kept as f64;
        let has_grown = self.new > self.old;
        if has_grown {
            return match current {
                Some(index) if rng.unit() < n / m => Decision::Stay(index),
                _ => Decision::Move { probability_of_added: 1.0 },
            };
        }
        match current {
            Some(index) => Decision::Stay(index),
            // The client's own server was removed, so `k < n`, and the divisor is not 0.
            None => Decision::Move { probability_of_added: 1.0 - k * (n - m) / (m * (n - k)) },
        }
    }
}

/// A move in progress, with the servers that it has not tried yet.
#[derive(Clone, Debug)]
pub(super) struct Migration {
    probability_of_added: f64,
    added: vec::IntoIter<usize>,
    kept: vec::IntoIter<usize>,
}

impl Migration {
    /// Starts a move to the servers with these indices.
    pub(super) fn new(probability_of_added: f64, added: Vec<usize>, kept: Vec<usize>) -> Self {
        Self { probability_of_added, added: added.into_iter(), kept: kept.into_iter() }
    }

    /// Returns the next server to try, or `None` when all were tried.
    pub(super) fn next(&mut self, rng: &mut Rng) -> Option<usize> {
        if rng.unit() < self.probability_of_added {
            self.added.next().or_else(|| self.kept.next())
        } else {
            self.kept.next().or_else(|| self.added.next())
        }
    }
}

#[cfg(test)]
mod tests {
    use alloc::collections::BTreeMap;
    use alloc::format;
    use alloc::string::ToString;

    use super::*;
    use crate::hosts::tests::{hosts, rng};
    use crate::hosts::{Rotation, Servers};

    #[test]
    fn clients_of_removed_servers_fill_up_the_kept_ones_and_the_rest_go_to_added_ones() {
        // Each row has the probability that a client whose server was removed tries an added one
        // first.
        let table = [
            // The list does not shrink, so the kept servers already have their share of the
            // clients.
            (ListSizes { old: 3, new: 5, kept: 2 }, 1.0),
            (ListSizes { old: 3, new: 3, kept: 2 }, 1.0),
            (ListSizes { old: 3, new: 3, kept: 0 }, 1.0),
            // No server is added.
            (ListSizes { old: 3, new: 2, kept: 2 }, 0.0),
            (ListSizes { old: 9, new: 6, kept: 6 }, 0.0),
            // No server is kept.
            (ListSizes { old: 9, new: 6, kept: 0 }, 1.0),
            // Take 18 clients: 12 lose their server, and the three added servers need 3 each.
            (ListSizes { old: 9, new: 6, kept: 3 }, 9.0 / 12.0),
            // Take 20 clients: 12 lose their server, and the two added servers need 5 each.
            (ListSizes { old: 5, new: 4, kept: 2 }, 10.0 / 12.0),
        ];

        for (sizes, probability_of_added) in table {
            let ListSizes { old, new, kept } = sizes;
            // The client's server was removed. The probability does not depend on the seed.
            let decision = sizes.decide(None, &mut rng(10));
            let Decision::Move { probability_of_added: actual } = decision else { panic!("{decision:?}") };
            assert!((actual - probability_of_added).abs() < 1e-12, "{old} to {new}, {kept} kept: {actual}");
        }
    }

    #[test]
    fn adding_servers_moves_only_enough_clients_to_balance_the_load() {
        let mut clients = Clients::connected(hosts(0..6));

        let moved = clients.replace(hosts(0..9));

        // Three of the nine servers are new, so about a third of the clients must move.
        let share = moved as f64 / Clients::SIZE as f64;
        assert!((0.31..0.36).contains(&share), "{share}");
        clients.assert_balanced("after growth");
    }

    #[test]
    fn load_stays_balanced_through_any_sequence_of_lists() {
        let mut clients = Clients::connected(hosts(0..9));

        clients.assert_balanced("at first");
        // The list shrinks, grows, stays the same, is replaced entirely, and has a single server.
        let steps = [0..7, 0..9, 1..9, 3..12, 2..8, 20..26, 20..31, 25..28, 25..28, 24..32, 31..34, 0..3, 2..3, 1..10];
        for (step, list) in steps.into_iter().enumerate() {
            clients.replace(hosts(list.clone()));
            clients.assert_balanced(&format!("at step {step}, {list:?}"));
        }
    }

    #[test]
    fn load_is_balanced_after_several_lists_without_a_dial_in_between() {
        let mut clients = Clients::connected(hosts(0..9));

        for (rotation, rng) in &mut clients.rotations {
            let mut must_move = false;
            for list in [0..7, 2..9, 0..12, 3..8, 5..11] {
                must_move |= rotation.replace(&hosts(list), rng);
            }
            // Dial only now, after all five lists. A client that was told to move has no current
            // server until it dials, and `assert_balanced` needs each client on a server.
            if must_move || rotation.current().is_none() {
                rotation.next(rng);
                rotation.note_connected();
            }
        }

        clients.list = hosts(5..11);
        clients.assert_balanced("after five lists");
    }

    #[test]
    fn clients_that_never_dialled_spread_over_the_new_list() {
        let mut clients = Clients::new(hosts(0..3));

        let moved = clients.replace(hosts(1..8));

        // h0 was removed, but no client had a server to leave.
        assert_eq!(moved, 0);
        clients.dial();
        clients.assert_balanced("at first");
    }

    /// Many clients, each with its own random numbers. A `Rotation` chooses one client's server:
    /// `replace` gives it a new list and returns whether it must move, and `next` picks the server.
    struct Clients {
        list: Servers,
        rotations: Vec<(Rotation, Rng)>,
    }

    impl Clients {
        /// With this many clients, the tolerance of `assert_balanced` is at most about 12 % of a
        /// server's share.
        const SIZE: usize = 12_000;

        fn new(list: Servers) -> Self {
            let client = |seed| {
                let mut rng = rng(seed);
                (Rotation::new(&list, &mut rng), rng)
            };
            Self { rotations: (0..Self::SIZE as u64).map(client).collect(), list }
        }

        fn connected(list: Servers) -> Self {
            let mut clients = Self::new(list);
            clients.dial();
            clients
        }

        fn dial(&mut self) {
            for (rotation, rng) in &mut self.rotations {
                rotation.next(rng);
                rotation.note_connected();
            }
        }

        /// Gives all clients a new list, lets them move, and returns how many did.
        fn replace(&mut self, list: Servers) -> usize {
            let mut moved = 0;
            for (rotation, rng) in &mut self.rotations {
                if rotation.replace(&list, rng) {
                    rotation.next(rng);
                    rotation.note_connected();
                    moved += 1;
                }
            }
            self.list = list;
            moved
        }

        /// Checks that each server of the list has its share of clients, give or take four standard
        /// deviations.
        fn assert_balanced(&self, when: &str) {
            let mut load = self.list.iter().map(|server| (server.to_string(), 0_usize)).collect::<BTreeMap<_, _>>();
            for (rotation, _) in &self.rotations {
                let server = rotation.current().expect("every client has dialled").to_string();
                *load.get_mut(&server).unwrap_or_else(|| panic!("{when}: a client uses unlisted {server}")) += 1;
            }
            let share = 1.0 / self.list.len() as f64;
            let expected = Self::SIZE as f64 * share;
            // The load is binomial, with the variance `expected * (1 - share)`. 16 is 4 squared.
            let tolerance_squared = 16.0 * expected * (1.0 - share);
            for (server, clients) in &load {
                let deviation = *clients as f64 - expected;
                assert!(
                    deviation * deviation <= tolerance_squared,
                    "{when}: {server} has {clients} clients, expected {expected}: {load:?}"
                );
            }
        }
    }
}
