//! Errors of semaphores.

use crate::client::Error;

/// An error from acquiring leases of a [`Semaphore`](super::Semaphore).
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SemaphoreError {
    /// An ordinary error from the client or the server.
    #[error(transparent)]
    Client(#[from] Error),
    /// The caller asked for more leases than the fixed maximum allows.
    #[error("{wanted} leases are wanted at once, but the semaphore has {max} in all")]
    TooMany {
        /// The number of leases that the caller asked for.
        wanted: u32,
        /// The semaphore's maximum.
        max: u32,
    },
    /// The maximum stored in the semaphore's node differs from this client's. Only
    /// [kazoo's layout](super::SemaphoreLayout::Kazoo) makes this check.
    #[error("other clients use a maximum of {stored} leases, this one a maximum of {max}")]
    OtherMaximum {
        /// The maximum stored in the node.
        stored: i64,
        /// The maximum that this client was given.
        max: u32,
    },
    /// The data of a [`Maximum::Node`](super::Maximum::Node) is not a 4-byte integer.
    #[error("{path} contains {length} bytes, not the 4 bytes of a count")]
    NotACount {
        /// The path of the node.
        path: String,
        /// The length of its data, in bytes.
        length: usize,
    },
}
