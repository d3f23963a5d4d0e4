//! The operations that a server does not support.
//!
//! ZooKeeper answers an operation that it does not know with
//! [`Unimplemented`](crate::code::ErrorCode::Unimplemented), ahead of all pending replies,
//! and closes the connection. To avoid more disconnects, the session then fails that operation
//! locally with the same error, and likewise all operations of the same or a later release. Some
//! requests can be [adapted](super::adapt) instead.
//!
//! The session remembers this per server, because versions may differ within an ensemble. It
//! forgets a server that was unreachable or unused for a while, as it may have been upgraded.
//!
//! ClickHouse Keeper does not answer an unknown operation: it closes the connection, and because it
//! never resumes a session, that ends the session. But its connect response identifies it, and it
//! publishes its features in a node.

use alloc::vec::Vec;
use core::time::Duration;

use crate::{Instant, Server, code::OpCode};

/// How long a server's capabilities are remembered after its link is gone.
const CACHE_LIFETIME: Duration = Duration::from_secs(600);

const MAX_CACHED_SERVERS: usize = 32;

/// The node in which ClickHouse Keeper publishes its features.
pub(in crate::session) const FEATURE_FLAGS: &str = "/keeper/feature_flags";

/// The operations that not every server supports, and the release (`(5, 1)` is ZooKeeper 3.5.1)
/// that introduced each.
const OPTIONAL_OPS: [(OpCode, (u8, u8)); 12] = [
    (OpCode::Create2, (5, 0)),
    (OpCode::Reconfig, (5, 0)),
    (OpCode::CheckWatches, (5, 0)),
    (OpCode::RemoveWatches, (5, 0)),
    (OpCode::CreateContainer, (5, 1)),
    (OpCode::CreateTtl, (5, 3)),
    (OpCode::MultiRead, (6, 0)),
    (OpCode::GetEphemerals, (6, 0)),
    (OpCode::GetAllChildrenNumber, (6, 0)),
    (OpCode::SetWatches2, (6, 0)),
    (OpCode::AddWatch, (6, 0)),
    (OpCode::WhoAmI, (7, 0)),
];

/// The feature flags of ClickHouse Keeper: the number of each flag, and the operations it stands
/// for.
const KEEPER_FLAGS: [(usize, &[OpCode]); 5] = [
    (1, &[OpCode::MultiRead]),
    (7, &[OpCode::AddWatch, OpCode::SetWatches2, OpCode::RemoveWatches, OpCode::CheckWatches]),
    (8, &[OpCode::Create2]),
    (12, &[OpCode::CreateTtl]),
    (13, &[OpCode::CreateContainer]),
];

/// A set of optional operations: bits in the order of [`OPTIONAL_OPS`], and
/// [`RECURSIVE`](Self::RECURSIVE).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(in crate::session) struct OpSet(u16);

impl OpSet {
    pub(in crate::session) const EMPTY: Self = Self(0);
    pub(super) const CREATE2: Self = Self(1);
    /// `setWatches2` and `addWatch`, which have the indices 9 and 10 in `OPTIONAL_OPS`.
    pub(super) const PERSISTENT_WATCHES: Self = Self(0b11 << 9);
    /// Recursive watches. They count as unsupported on ClickHouse Keeper, which reports their
    /// events at the watch's own path, whichever descendant changed.
    pub(super) const RECURSIVE: Self = Self(1 << OPTIONAL_OPS.len());
    const ALL_OPTIONAL: Self = Self((1 << OPTIONAL_OPS.len()) - 1);
    const ALL_WITH_RECURSIVE: Self = Self((1 << (OPTIONAL_OPS.len() + 1)) - 1);

    /// Returns the set with this operation. It is empty if all servers support the operation.
    #[inline]
    pub(in crate::session) fn of(op: OpCode) -> Self {
        // A fast path: most requests are older operations.
        if op.code() < OpCode::Create2.code() { Self::EMPTY } else { Self(bit(op)) }
    }

    /// Returns what a ZooKeeper server that does not know `op` cannot do: `op`, and all operations
    /// of the same or later releases.
    pub(in crate::session) fn same_release_or_later(op: OpCode) -> Self {
        let Some((_, release)) = OPTIONAL_OPS.into_iter().find(|(optional_op, _)| *optional_op == op) else {
            return Self::EMPTY;
        };
        let same_or_later = OPTIONAL_OPS.into_iter().filter(|(_, since)| *since >= release);
        Self(same_or_later.fold(0, |bits, (op, _)| bits | bit(op)))
    }

    /// Returns what a ClickHouse Keeper with these feature flags cannot do.
    pub(super) fn unsupported_by_keeper(flags: &[u8]) -> Self {
        let is_set = |flag: usize| flags.get(flag / 8).is_some_and(|byte| byte & (0x80 >> (flag % 8)) != 0);
        let known = KEEPER_FLAGS.into_iter().filter(|(flag, _)| is_set(*flag)).flat_map(|(_, ops)| ops);
        known.fold(Self::ALL_WITH_RECURSIVE, |unsupported, op| Self(unsupported.0 & !bit(*op)))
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

    /// Returns what a server that supports `self` must support: all operations up to that release.
    pub(super) fn and_older(self) -> Self {
        let Some((_, newest_release)) = OPTIONAL_OPS.into_iter().rfind(|(op, _)| self.contains(*op)) else {
            return self;
        };
        let count = OPTIONAL_OPS.iter().take_while(|(_, since)| *since <= newest_release).count();
        Self((1 << count) - 1)
    }
}

fn bit(op: OpCode) -> u16 {
    OPTIONAL_OPS.iter().position(|(optional_op, _)| *optional_op == op).map_or(0, |index| 1 << index)
}

/// Guesses what a server does not support after it has failed to decode a multi. The error names
/// no operation, so the suspect is `newest`, the multi's operation from the latest release.
///
/// The guess is that release, all later ones, and `create2`. But if the suspect is `create2`, the
/// guess is only that: falling back to `create` is harmless even if the guess is wrong.
pub(super) fn guess_unsupported(newest: OpSet) -> OpSet {
    match OPTIONAL_OPS.iter().find(|(op, _)| bit(*op) == newest.0) {
        Some((OpCode::Create2, _)) | None => newest,
        Some((op, _)) => OpSet::same_release_or_later(*op).union(OpSet::CREATE2),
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

/// The capabilities of the servers that the session was connected to.
#[derive(Debug, Default)]
pub(in crate::session) struct CapabilityCache(Vec<CachedServer>);

#[derive(Debug)]
struct CachedServer {
    server: Server,
    capabilities: Capabilities,
    /// When the session was last connected to it.
    at: Instant,
}

impl CapabilityCache {
    pub(in crate::session) fn recall(&self, server: &Server, now: Instant) -> Capabilities {
        let known = self.0.iter().find(|known| known.server.same_place(server));
        known
            .filter(|known| now.saturating_since(known.at) < CACHE_LIFETIME)
            .map_or(Capabilities::UNKNOWN, |known| known.capabilities)
    }

    /// Remembers the capabilities of a server when its link has ended.
    pub(in crate::session) fn note(&mut self, server: &Server, capabilities: Capabilities, now: Instant) {
        self.forget(server);
        if capabilities != Capabilities::UNKNOWN {
            if self.0.len() >= MAX_CACHED_SERVERS {
                self.0.remove(0);
            }
            self.0.push(CachedServer { server: server.clone(), capabilities, at: now });
        }
    }

    /// Forgets a server that could not be reached: it may come back with a newer release.
    pub(in crate::session) fn forget(&mut self, server: &Server) {
        self.0.retain(|known| !known.server.same_place(server));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OLD: Capabilities = Capabilities { unsupported: OpSet::ALL_WITH_RECURSIVE, unproven: OpSet::EMPTY };

    #[test]
    fn a_supported_operation_implies_all_earlier_ones() {
        // `all` counts the entries of `OPTIONAL_OPS` from the same release or an earlier one.
        for (supported, all) in
            [(OpCode::Create2, 4), (OpCode::CreateTtl, 6), (OpCode::AddWatch, 11), (OpCode::WhoAmI, 12)]
        {
            assert_eq!(OpSet::of(supported).and_older().0.count_ones(), all, "{supported}");
        }
        assert_eq!(OpSet::of(OpCode::Multi).and_older(), OpSet::EMPTY);
        for (op, _) in OPTIONAL_OPS {
            assert!(OpSet::of(op).contains(op), "{op}");
        }
    }

    #[test]
    fn a_missing_operation_implies_that_later_ones_are_missing() {
        // `all` counts the entries of `OPTIONAL_OPS` from the same release or a later one.
        for (missing, all) in
            [(OpCode::Create2, 12), (OpCode::CreateTtl, 7), (OpCode::AddWatch, 6), (OpCode::WhoAmI, 1)]
        {
            let unsupported = OpSet::same_release_or_later(missing);
            assert_eq!(unsupported.0.count_ones(), all, "{missing}");
            assert!(unsupported.contains(missing) && unsupported.contains(OpCode::WhoAmI));
        }
        for op in [OpCode::Create, OpCode::GetData, OpCode::Multi, OpCode::SetWatches, OpCode::Ping] {
            assert_eq!(OpSet::same_release_or_later(op), OpSet::EMPTY, "{op}");
        }
    }

    #[test]
    fn optional_operations_are_sorted_by_release_and_match_the_watch_mask() {
        assert!(OPTIONAL_OPS.is_sorted_by_key(|(_, since)| *since));
        assert_eq!(OpSet::PERSISTENT_WATCHES, OpSet(bit(OpCode::SetWatches2) | bit(OpCode::AddWatch)));
    }

    #[test]
    fn the_first_flag_is_the_highest_bit_of_the_first_byte() {
        assert_eq!(OpSet::unsupported_by_keeper(&[]), OpSet::ALL_WITH_RECURSIVE);
        // Every flag is set except those in `KEEPER_FLAGS`.
        assert_eq!(OpSet::unsupported_by_keeper(&[0b1011_1110, 0b0111_0011]), OpSet::ALL_WITH_RECURSIVE);

        let multi_read = OpSet::unsupported_by_keeper(&[0b0100_0000]);
        assert!(!multi_read.contains(OpCode::MultiRead) && multi_read.contains(OpCode::AddWatch));
        let watches = OpSet::unsupported_by_keeper(&[1]);
        assert!(!watches.contains(OpCode::AddWatch) && !watches.contains(OpCode::RemoveWatches));
        let stats = OpSet::unsupported_by_keeper(&[0, 0x80]);
        assert!(!stats.contains(OpCode::Create2) && stats.contains(OpCode::CreateTtl));
        let ttl_and_container = OpSet::unsupported_by_keeper(&[0, 0b0000_1100]);
        assert!(!ttl_and_container.contains(OpCode::CreateTtl) && !ttl_and_container.contains(OpCode::CreateContainer));
    }

    #[test]
    fn a_servers_capabilities_are_forgotten_after_a_while() {
        let old = Server::new("old", 1);
        let other = Server::new("other", 1);
        let mut cache = CapabilityCache::default();
        let at = Instant::ORIGIN + Duration::from_secs(5);
        cache.note(&old, OLD, at);

        assert_eq!(cache.recall(&old, at + (CACHE_LIFETIME - Duration::from_nanos(1))), OLD);
        assert_eq!(cache.recall(&old, at + CACHE_LIFETIME), Capabilities::UNKNOWN);
        assert_eq!(cache.recall(&other, at), Capabilities::UNKNOWN);
        cache.forget(&old);
        assert_eq!(cache.recall(&old, at), Capabilities::UNKNOWN);
    }

    #[test]
    fn the_number_of_remembered_servers_is_bounded() {
        let mut cache = CapabilityCache::default();
        for port in 1..=100 {
            cache.note(&Server::new("zk", port), OLD, Instant::ORIGIN);
        }
        assert_eq!(cache.0.len(), MAX_CACHED_SERVERS);
        assert_eq!(cache.recall(&Server::new("zk", 100), Instant::ORIGIN), OLD);
    }

    #[test]
    fn an_operation_that_is_found_missing_twice_stays_missing() {
        let more = OpSet::same_release_or_later(OpCode::MultiRead);
        let fewer = OpSet::same_release_or_later(OpCode::WhoAmI);

        assert_eq!(fewer.union(more), more);
    }
}
