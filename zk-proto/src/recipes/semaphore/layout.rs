//! The nodes of a semaphore, which clients in other languages recognize.

use crate::{
    code::CreateMode,
    recipes::{
        contention::{Admission, Contender, Number, every_contender},
        lock::LockLayout,
        support::guid::Guid,
    },
};

/// The nodes of a semaphore. Clients with different layouts do not see each other's leases.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum SemaphoreLayout {
    /// A lock at `<path>/locks` and the leases `<path>/leases/_c_<uuid>-lease-<number>`, as Apache
    /// Curator's `InterProcessSemaphoreV2`; with one lease in all, as its
    /// `InterProcessSemaphoreMutex`.
    ///
    /// Clients do not check that they agree on the number of leases. The next waiter's nodes are
    /// among the leases while it waits for the last of them.
    #[default]
    Curator,
    /// A lock at `<path>-__lock__`, the leases `<path>/<32 digits>`, and the number of leases as
    /// the data of the path, in decimal digits, as kazoo's `Semaphore`.
    ///
    /// A client with another number of leases gets an [error](super::SemaphoreError::OtherMaximum).
    /// Data that is not a number is ignored and left in place. The node at the path is persistent.
    Kazoo,
}

impl SemaphoreLayout {
    /// Returns the rule by which a lease stays valid that was given under this maximum. A backup
    /// may have more leases than that only in Curator's layout, where a waiter has its node
    /// already.
    pub(super) fn admission(self, max: u32) -> Option<Admission> {
        fn contender(name: &str) -> Option<Contender<'_>> {
            Some(Contender { name, number: Number::parse(name.rsplit_once("lease-")?.1)? })
        }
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

    /// Returns the parent of the leases.
    pub(super) fn leases_path(self, path: &str) -> String {
        match self {
            Self::Curator => crate::recipes::support::cleanup::child(path, "leases"),
            Self::Kazoo => path.to_string(),
        }
    }

    /// Returns the name of a lease, or its prefix, and the mode to create it in.
    pub(super) fn lease(self, guid: Guid) -> (String, CreateMode) {
        match self {
            Self::Curator => (format!("_c_{}-lease-", guid.dashed()), CreateMode::EphemeralSequential),
            Self::Kazoo => (guid.plain(), CreateMode::Ephemeral),
        }
    }

    /// Returns whether a client may create a lease only when there is room for it.
    pub(super) fn wants_room_first(self) -> bool {
        match self {
            Self::Curator => false,
            Self::Kazoo => true,
        }
    }
}

/// Parses the number of leases that kazoo's clients write.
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
