//! Committed transactions: their effects, for the checks, and the log, for servers that lag.

use std::collections::VecDeque;

use zk_proto::{Instant, SessionId, Zxid};

pub(crate) use crate::server::Effect;
use crate::server::Txn;

use super::Endpoint;

/// A committed transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Transaction {
    pub(crate) zxid: Zxid,
    /// The time of its commit.
    pub(crate) at: Instant,
    /// The session that requested it, or that it ends. Zero for transactions of the servers
    /// themselves.
    pub(crate) session: SessionId,
    /// Its effects, in order. A write that failed has none.
    pub(crate) effects: Vec<Effect>,
}

/// A position in the log: the number of transactions before it.
pub(super) type Position = u64;

/// The transactions that some servers have yet to apply, each with the client that waits for it.
#[derive(Default)]
pub(super) struct Log {
    entries: VecDeque<(Txn, Option<Endpoint>)>,
    first: Position,
}

impl Log {
    /// Adds a transaction. Returns the position after it.
    pub(super) fn push(&mut self, txn: Txn, asking: Option<Endpoint>) -> Position {
        self.entries.push_back((txn, asking));
        self.end()
    }

    pub(super) fn end(&self) -> Position {
        self.first + self.entries.len() as Position
    }

    pub(super) fn get(&self, position: Position) -> Option<&(Txn, Option<Endpoint>)> {
        self.entries.get(usize::try_from(position.checked_sub(self.first)?).ok()?)
    }

    /// Removes all transactions before a position.
    pub(super) fn forget_before(&mut self, position: Position) {
        while self.first < position && self.entries.pop_front().is_some() {
            self.first += 1;
        }
    }
}
