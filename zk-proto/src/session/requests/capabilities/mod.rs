//! The operations that a server does not support.
//!
//! ZooKeeper answers an unknown operation with `Unimplemented`, and closes the connection. A server
//! that refuses `addWatch`, for example, is older than 3.6. To avoid more disconnects, the session
//! then sends it no operation of 3.6 or later.
//!
//! The session remembers this per server, because versions may differ within an ensemble. It
//! forgets a server that was unreachable or unused for a while, as it may have been upgraded.
//!
//! * [`refusals`] learns what a server does not support.
//! * [`gate`] keeps writes apart from an operation that may be unsupported, because the disconnect
//!   would leave their outcome unknown.
//! * [`adapt`] rewrites requests for ZooKeeper 3.4, and [`keeper`] handles ClickHouse Keeper.

pub(super) mod adapt;
pub(in crate::session) mod gate;
pub(in crate::session) mod keeper;
pub(super) mod refusals;

use alloc::vec::Vec;
use core::time::Duration;

use crate::{Instant, Server, code::OpCode};

/// How long a server's capabilities are remembered after its link is gone.
const CACHE_LIFETIME: Duration = Duration::from_secs(600);

const MAX_CACHED_SERVERS: usize = 32;

/// The minor and patch version: `(5, 1)` is ZooKeeper 3.5.1.
type Release = (u8, u8);

/// The operations that not every server supports, sorted by the release that introduced them.
const OPTIONAL_OPS: [(OpCode, Release); 12] = [
    (OpCode::Create2, (5, 0)), // bit 0
    (OpCode::Reconfig, (5, 0)),
    (OpCode::CheckWatches, (5, 0)),
    (OpCode::RemoveWatches, (5, 0)),
    (OpCode::CreateContainer, (5, 1)),
    (OpCode::CreateTtl, (5, 3)),
    (OpCode::MultiRead, (6, 0)),
    (OpCode::GetEphemerals, (6, 0)),
    (OpCode::GetAllChildrenNumber, (6, 0)),
    (OpCode::SetWatches2, (6, 0)), // bit 9
    (OpCode::AddWatch, (6, 0)),    // bit 10
    (OpCode::WhoAmI, (7, 0)),
];

/// A set of optional operations: bits in the order of [`OPTIONAL_OPS`], and
/// [`RECURSIVE`](Self::RECURSIVE).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(in crate::session) struct OpSet(u16);

impl OpSet {
    pub(in crate::session) const EMPTY: Self = Self(0);
    pub(super) const CREATE2: Self = Self(1);
    /// `setWatches2` and `addWatch`: bits 9 and 10.
    pub(super) const PERSISTENT_WATCHES: Self = Self(0b11 << 9);
    /// Recursive watches. They count as unsupported on ClickHouse Keeper, which reports their
    /// events at the watch's own path, whichever descendant changed.
    pub(super) const RECURSIVE: Self = Self(1 << OPTIONAL_OPS.len());
    const ALL_OPTIONAL: Self = Self::oldest(OPTIONAL_OPS.len());
    /// One bit for each optional operation, and one more for `RECURSIVE`.
    pub(super) const ALL_WITH_RECURSIVE: Self = Self((1 << (OPTIONAL_OPS.len() + 1)) - 1);

    /// Returns the set with this operation. It is empty if all servers support the operation.
    #[inline]
    pub(in crate::session) fn of(op: OpCode) -> Self {
        // Fast path: `create2` has the lowest opcode of all optional operations.
        if op.code() < OpCode::Create2.code() { Self::EMPTY } else { Self(bit(op)) }
    }

    /// Returns what a ZooKeeper server that does not know `op` cannot do: `op`, and all operations
    /// of the same or later releases.
    pub(in crate::session) fn same_release_or_later(op: OpCode) -> Self {
        let Some(index) = index_of(op) else { return Self::EMPTY };
        let (_, release) = OPTIONAL_OPS[index];
        let same_or_later = OPTIONAL_OPS.into_iter().filter(|(_, since)| *since >= release);
        Self(same_or_later.fold(0, |bits, (op, _)| bits | bit(op)))
    }

    pub(in crate::session) fn contains(self, op: OpCode) -> bool {
        self.0 != 0 && self.0 & bit(op) != 0
    }

    pub(in crate::session) fn union(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    pub(in crate::session) fn without(self, other: Self) -> Self {
        Self(self.0 & !other.0)
    }

    #[inline]
    pub(super) fn overlaps(self, other: Self) -> bool {
        self.0 & other.0 != 0
    }

    /// Returns the [`OPTIONAL_OPS`] that support for `self` implies: all up to its newest release.
    pub(super) fn and_older(self) -> Self {
        let Some((_, newest_release)) = OPTIONAL_OPS.into_iter().rfind(|(op, _)| self.contains(*op)) else {
            return self;
        };
        let count = OPTIONAL_OPS.iter().take_while(|(_, since)| *since <= newest_release).count();
        Self::oldest(count)
    }

    /// Returns the set's operation, if it has exactly one.
    fn single_op(self) -> Option<OpCode> {
        OPTIONAL_OPS.into_iter().map(|(op, _)| op).find(|op| bit(*op) == self.0)
    }

    /// Returns the first `count` of [`OPTIONAL_OPS`].
    const fn oldest(count: usize) -> Self {
        Self((1 << count) - 1)
    }
}

fn index_of(op: OpCode) -> Option<usize> {
    OPTIONAL_OPS.iter().position(|(optional_op, _)| *optional_op == op)
}

fn bit(op: OpCode) -> u16 {
    index_of(op).map_or(0, |index| 1 << index)
}

/// Guesses what a server does not support after it has failed to decode a multi. The error names no
/// operation, so `suspect` holds the multi's newest optional operation, or is empty if it has none.
pub(super) fn guess_unsupported(suspect: OpSet) -> OpSet {
    match suspect.single_op() {
        None => OpSet::EMPTY,
        // `create2` is from 3.5.0, so `same_release_or_later` would disable every optional
        // operation on a mere guess.
        Some(OpCode::Create2) => OpSet::CREATE2,
        // A `create2` in the same multi may be the real cause. Disable it too, since falling back
        // to `create` is harmless.
        Some(op) => OpSet::same_release_or_later(op).union(OpSet::CREATE2),
    }
}

/// What a connection has shown about its server's capabilities.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::session) struct Capabilities {
    pub(in crate::session) unsupported: OpSet,
    /// Operations that the server may or may not support.
    pub(in crate::session) unproven: OpSet,
}

impl Capabilities {
    pub(in crate::session) const UNKNOWN: Self = Self { unsupported: OpSet::EMPTY, unproven: OpSet::ALL_OPTIONAL };
}

/// The capabilities of the servers that the session was connected to, oldest first.
#[derive(Debug, Default)]
pub(in crate::session) struct CapabilityCache(Vec<CachedServer>);

#[derive(Debug)]
struct CachedServer {
    server: Server,
    capabilities: Capabilities,
    last_connected: Instant,
}

impl CapabilityCache {
    pub(in crate::session) fn recall(&self, server: &Server, now: Instant) -> Capabilities {
        let known = self.0.iter().find(|known| known.server.same_place(server));
        known
            .filter(|known| now.saturating_since(known.last_connected) < CACHE_LIFETIME)
            .map_or(Capabilities::UNKNOWN, |known| known.capabilities)
    }

    pub(in crate::session) fn note(&mut self, server: &Server, capabilities: Capabilities, now: Instant) {
        self.forget(server);
        if capabilities != Capabilities::UNKNOWN {
            if self.0.len() >= MAX_CACHED_SERVERS {
                self.0.remove(0);
            }
            self.0.push(CachedServer { server: server.clone(), capabilities, last_connected: now });
        }
    }

    /// Forgets a server that could not be reached: it may come back with a newer release.
    pub(in crate::session) fn forget(&mut self, server: &Server) {
        self.0.retain(|known| !known.server.same_place(server));
    }
}

#[cfg(test)]
mod tests;
