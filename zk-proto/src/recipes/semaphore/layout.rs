//! The paths and names of a semaphore's nodes, compatible with Curator or kazoo.
//!
//! A *lease* is one permit, held as an ephemeral node.

use crate::{
    code::CreateMode,
    recipes::{
        contention::{Admission, Contender, Number, every_contender},
        lock::LockLayout,
        support::guid::Guid,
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
    /// Returns the rule that decides whether a lease granted under `max` is still valid, for
    /// example after the servers were restored from a backup: fewer than `max` lease nodes may be
    /// ahead of it.
    ///
    /// Only Curator's layout needs a rule. There, a waiter creates its lease nodes in advance, so a
    /// backup can contain more than `max` of them.
    pub(super) fn admission(self, max: u32) -> Option<Admission> {
        fn contender(name: &str) -> Option<Contender<'_>> {
            Some(Contender { name, number: Number::parse(name.rsplit_once("lease-")?.1)? })
        }
        // `contender` parses a lease node's sequence number. Every node with a lower number counts.
        (self == Self::Curator).then_some(Admission { contender, is_awaited: every_contender, holders: max as usize })
    }

    pub(super) fn lock_path(self, path: &str) -> String {
        match self {
            Self::Curator => crate::recipes::support::cleanup::child(path, "locks"),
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
            Self::Curator => crate::recipes::support::cleanup::child(path, "leases"),
            Self::Kazoo => path.to_string(),
        }
    }

    /// Returns the name of a lease node (its prefix, if the node is sequential) and its create
    /// mode.
    pub(super) fn lease(self, guid: Guid) -> (String, CreateMode) {
        match self {
            Self::Curator => (format!("_c_{}-lease-", guid.dashed()), CreateMode::EphemeralSequential),
            Self::Kazoo => (guid.plain(), CreateMode::Ephemeral),
        }
    }

    /// Returns whether a client must wait for room before it creates lease nodes. Otherwise it
    /// creates them first, and then waits.
    pub(super) fn wants_room_first(self) -> bool {
        match self {
            Self::Curator => false,
            Self::Kazoo => true,
        }
    }
}

/// Parses the maximum as kazoo stores it: as decimal text.
pub(super) fn stored_maximum(data: &[u8]) -> Option<i64> {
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
            assert_eq!(stored_maximum(data.as_bytes()), maximum, "{data:?}");
        }
        assert_eq!(stored_maximum(&[0, 0, 0, 7]), None);
    }
}
