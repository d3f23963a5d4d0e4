//! Decides whether a client moves to another server when the server list changes, and to which.
//!
//! After a change, the clients must be spread evenly again, without communicating, and with as few
//! of them moving as possible. So each client makes a random choice, with probabilities that give
//! the right result over all clients. This is the rule of ZooKeeper's own clients (ZOOKEEPER-1355).
//! *Kept* servers are in both lists, and *added* ones only in the new list:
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
//! a kept one with probability 1/4.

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
mod tests;
