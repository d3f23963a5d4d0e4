//! The handle of a member: its share of the partitions.
//!
//! A partitioner divides named units of work, the *partitions*, among the members of a group.
//! Background tasks acquire this member's partitions, and pass them on through `SharedStatus`.

use super::{
    Partition,
    status::{EndReason, ShareState, SharedStatus},
};
use crate::{
    client::{Client, Error},
    recipes::{Membership, support::session::client_ended_error},
};

/// A member's share, until the member [leaves](Self::leave) or the share is dropped. Dropping the
/// share leaves the group in the background.
#[derive(Debug)]
#[must_use = "dropping it leaves"]
pub struct Share {
    status: EndOnDrop,
    membership: Membership,
    /// Dropped last, because it may be what keeps the session open.
    client: Client,
}

/// Ends all background tasks of the share when it is dropped.
#[derive(Debug)]
struct EndOnDrop(SharedStatus);

impl Drop for EndOnDrop {
    fn drop(&mut self) {
        self.0.leave();
    }
}

impl Share {
    pub(super) fn new(client: Client, membership: Membership, status: SharedStatus) -> Self {
        Self { status: EndOnDrop(status), membership, client }
    }

    /// Waits for the next partition that the member has acquired. This method is cancel safe.
    ///
    /// **Keep the share in a variable.** A temporary share is dropped at the semicolon, which
    /// leaves the group, and its partition has then [ended](Partition::ended).
    ///
    /// # Errors
    ///
    /// When the client has ended.
    pub async fn next(&self) -> Result<Partition, Error> {
        let status = &self.status.0;
        match status.take().await {
            Ok((name, acquired)) => Ok(Partition::new(self.client.clone(), name, acquired, status.clone())),
            // `Left` cannot occur here, because leaving consumes or drops the share.
            Err(EndReason::Left | EndReason::ClientEnded) => Err(client_ended_error(&self.client)),
        }
    }

    /// Returns the current state.
    pub fn state(&self) -> ShareState {
        self.status.0.state()
    }

    /// Waits until the state differs from `known`, and returns it. This method is cancel safe.
    ///
    /// # Errors
    ///
    /// When the client has ended.
    pub async fn changed(&self, known: &ShareState) -> Result<ShareState, Error> {
        self.status.0.changed(known).await.map_err(|_| client_ended_error(&self.client))
    }

    /// Returns this member's registration in the partitioner's group.
    pub fn membership(&self) -> &Membership {
        &self.membership
    }

    /// Leaves the group, and waits until the server has deleted the member's node, even across
    /// reconnects. The member must still [release](super::PartitionEnd::Left) its partitions before
    /// other members can acquire them.
    ///
    /// # Errors
    ///
    /// As [`Membership::leave`].
    pub async fn leave(self) -> Result<(), Error> {
        let Self { status, membership, client } = self;
        drop(status);
        let left = membership.leave().await;
        drop(client);
        left
    }
}
