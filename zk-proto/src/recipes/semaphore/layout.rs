//! The paths and names of a semaphore's nodes, compatible with Curator or kazoo.
//!
//! A *lease* is one permit, held as an ephemeral node. Waiters queue at an *internal lock*, so that
//! only one at a time tries to get leases.

use crate::{
    code::CreateMode,
    recipes::{
        contention::{Contender, HolderLimit, Number, always_blocking},
        lock::LockLayout,
        support::{cleanup::child, guid::Guid},
    },
};

/// The paths and names of a [`Semaphore`](super::Semaphore)'s nodes. Clients with different layouts
/// do not see each other's leases.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum SemaphoreLayout {
    /// The layout of Apache Curator's `InterProcessSemaphoreV2`. With a maximum of one, it is also
    /// that of `InterProcessSemaphoreMutex`.
    ///
    /// The internal lock is at `<path>/locks`, and the leases are
    /// `<path>/leases/_c_<uuid>-lease-<number>`.
    ///
    /// Clients do not check that they agree on the maximum. The first waiter creates its lease
    /// nodes in advance, and then waits until the total is within the maximum.
    #[default]
    Curator,
    /// The layout of kazoo's `Semaphore`.
    ///
    /// The internal lock is at `<path>-__lock__`, and the leases are `<path>/<32 hex digits>`. The
    /// node at `<path>` is persistent, and stores the maximum as decimal text.
    ///
    /// A client with a different maximum gets
    /// [`OtherMaximum`](super::SemaphoreError::OtherMaximum). If the node's data is not a number,
    /// the client ignores it and leaves it unchanged.
    Kazoo,
}

impl SemaphoreLayout {
    /// Returns the rule that tells holders from waiters: a lease node is held if fewer than `max`
    /// lease nodes have a lower sequence number.
    ///
    /// A holder checks the rule after a reconnect, in case a restored backup has brought old nodes
    /// back. Only Curator's layout needs it, because its waiters create their nodes in advance.
    pub(super) fn holder_limit(self, max: u32) -> Option<HolderLimit> {
        fn parse_contender(name: &str) -> Option<Contender<'_>> {
            Some(Contender { name, number: Number::parse(name.rsplit_once("lease-")?.1)? })
        }
        (self == Self::Curator).then_some(HolderLimit {
            parse: parse_contender,
            is_blocking: always_blocking,
            max_holders: max as usize,
        })
    }

    pub(super) fn lock_path(self, path: &str) -> String {
        match self {
            Self::Curator => child(path, "locks"),
            Self::Kazoo => format!("{path}-__lock__"),
        }
    }

    pub(super) fn lock_layout(self) -> LockLayout {
        match self {
            Self::Curator => LockLayout::Curator,
            Self::Kazoo => LockLayout::Kazoo,
        }
    }

    /// Returns the path of the lease nodes' parent.
    pub(super) fn leases_path(self, path: &str) -> String {
        match self {
            Self::Curator => child(path, "leases"),
            Self::Kazoo => path.to_string(),
        }
    }

    /// If the node is sequential, the name is only a prefix.
    pub(super) fn lease_name_and_mode(self, guid: Guid) -> (String, CreateMode) {
        match self {
            Self::Curator => (format!("_c_{}-lease-", guid.dashed()), CreateMode::EphemeralSequential),
            Self::Kazoo => (guid.to_hex(), CreateMode::Ephemeral),
        }
    }
}

/// Parses the maximum as kazoo stores it: as decimal text.
pub(super) fn parse_stored_maximum(data: &[u8]) -> Option<i64> {
    std::str::from_utf8(data).ok()?.trim().parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stored_maximum_is_a_decimal_number_and_anything_else_is_ignored() {
        for (data, maximum) in
            [("3", Some(3)), (" 12\n", Some(12)), ("-1", Some(-1)), ("", None), ("three", None), ("3.5", None)]
        {
            assert_eq!(parse_stored_maximum(data.as_bytes()), maximum, "{data:?}");
        }
        assert_eq!(parse_stored_maximum(&[0, 0, 0, 7]), None);
    }
}
