//! The guard of a partition that a group member owns, by holding the partition's lock.
//!
//! A member's *share* is the set of partitions that are assigned to it.

use std::sync::Arc;

use super::status::{EndReason, PartitionLock, SharedStatus};
use crate::{
    client::{Client, Error},
    recipes::{
        lock::{LockGuard, LockStatus, Loss},
        support::futures::first,
    },
};

/// A partition that this member has, until it [releases](Self::release) or drops it. A dropped
/// partition is released in the background.
///
/// The partition keeps the session open.
#[derive(Debug)]
#[must_use = "dropping it releases the partition"]
pub struct Partition {
    name: Arc<str>,
    acquired: PartitionLock,
    status: SharedStatus,
    /// Dropped last, because it may be what keeps the session open.
    client: Client,
}

/// Why a member should release a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, thiserror::Error)]
#[non_exhaustive]
pub enum PartitionEnd {
    /// The partition is assigned to another member, which is waiting for it. This member remains
    /// the owner until it releases the partition.
    #[error("the partition is assigned to another member")]
    Reassigned,
    /// The member has left the group, or the client has ended.
    #[error("the member has left, or the client has ended")]
    Left,
    /// The member has lost the partition.
    #[error("the partition is lost: {0}")]
    Lost(Loss),
}

impl Partition {
    pub(super) fn new(client: Client, name: Arc<str>, acquired: PartitionLock, status: SharedStatus) -> Self {
        Self { name, acquired, status, client }
    }

    /// Returns the partition's name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the guard of the partition's lock.
    pub fn held(&self) -> &LockGuard {
        &self.acquired.guard
    }

    /// Waits until the member should release the partition, and returns why. This method is cancel
    /// safe.
    ///
    /// The shares may change again before the release, and assign the partition back to this
    /// member. The member must still release the partition, and then acquires it again.
    ///
    /// If the partition is lost but the session has survived, its lock node stays until the
    /// release, which keeps other members out while the work stops.
    pub async fn ended(&self) -> PartitionEnd {
        first! {
            loss = self.acquired.guard.lost_keeping_node() => PartitionEnd::Lost(loss),
            reason = self.status.until_unassigned(&self.name) => match reason {
                // The member is still active, but the partition is no longer in its share.
                None => PartitionEnd::Reassigned,
                Some(EndReason::Left | EndReason::ClientEnded) => PartitionEnd::Left,
            },
        }
    }

    /// Declares that the work on the partition has stopped, so that another member can have it.
    /// Waits until the server has released the lock, even across reconnects. Returns early if the
    /// partition is lost.
    ///
    /// # Errors
    ///
    /// As [`LockGuard::release`].
    pub async fn release(self) -> Result<(), Error> {
        let Self { acquired: PartitionLock { guard, release_signal }, client, .. } = self;
        let released = match guard.status() {
            LockStatus::Held | LockStatus::InDoubt { .. } => first! {
                released = client.with_request_timeout(guard.release()) => released,
                // No server has confirmed the session for so long that it may have expired. The
                // partition then counts as lost.
                _ = client.sleep_until_lapse() => Ok(()),
            },
            LockStatus::Lost(_) => {
                // The servers may be unreachable, so leave the delete to the background.
                drop(guard);
                Ok(())
            }
        };
        // Dropping the signal lets the partition's background task acquire the lock again.
        drop(release_signal);
        drop(client);
        released
    }
}
