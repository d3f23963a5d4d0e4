//! The handle of a member of a group.

use super::GroupLayout;
use crate::{
    client::Error,
    recipes::{
        kept::{Kept, KeptObserver, KeptState, Presence},
        support::guid::ProvisionalName,
    },
};

/// A membership, until the member [leaves](Self::leave) or the handle is dropped. A dropped
/// membership ends in the background.
#[derive(Debug)]
#[must_use = "dropping it leaves the group"]
pub struct Membership {
    id: String,
    /// The name of the member's node.
    name: ProvisionalName,
    layout: GroupLayout,
    /// The member's node, which a background task creates and restores.
    kept: Kept,
}

impl Membership {
    pub(super) fn new(id: &str, name: ProvisionalName, layout: GroupLayout, kept: Kept) -> Self {
        Self { id: id.to_string(), name, layout, kept }
    }

    /// Returns the id with which the member has joined.
    pub fn id(&self) -> &str {
        &self.id
    }

    /// Returns the name of the member's node.
    ///
    /// In groups that are compatible with the Python client kazoo, the name has a unique part,
    /// derived from the session id. If you call this method before the client has a session, the
    /// name is chosen without that id, and does not change later. It is then unique only if no
    /// other client has the same [seed](crate::client::Builder::random_seed).
    pub fn name(&self) -> &str {
        let client = self.kept.client();
        self.name.finalize(client, client.session())
    }

    /// Returns the current state: [`Blocked`](KeptState::Blocked) when another process is a member
    /// with the same id.
    pub fn state(&self) -> KeptState {
        self.kept.state()
    }

    /// Waits until the state differs from `known`, and returns it. This method is cancel safe.
    pub async fn changed(&self, known: &KeptState) -> KeptState {
        self.kept.changed(known).await
    }

    /// Waits until this client is a member with the latest payload. When another process has the
    /// same id, this waits until that process has left.
    ///
    /// **Keep the membership in a variable:** a [`Presence`] is not a guard.
    /// `join(..)?.joined().await?;` leaves the group at the semicolon. Dropping this future only
    /// ends the wait.
    ///
    /// # Errors
    ///
    /// An error that a retry would not fix, or [`Error::Ended`] when the client has ended.
    pub async fn joined(&self) -> Result<Presence, Error> {
        self.kept.established().await
    }

    pub(in crate::recipes) fn observer(&self) -> KeptObserver {
        self.kept.observer()
    }

    /// Sets the payload. The client writes it in the background, at once or when it has a
    /// connection. After several calls it may write only the last payload.
    pub fn set_payload(&self, payload: impl AsRef<[u8]>) {
        self.kept.set_data(self.layout.data(&self.id, payload.as_ref()));
    }

    /// Retries now, after a [failure](KeptState::Failed).
    pub fn retry(&self) {
        self.kept.retry();
    }

    /// Leaves the group, and waits until the server has deleted the member's node, even across
    /// reconnects.
    ///
    /// # Errors
    ///
    /// The server's errors, such as [`NoAuth`](crate::code::ErrorCode::NoAuth). The client then
    /// retries in the background, until the node is gone or the session ends.
    pub async fn leave(self) -> Result<(), Error> {
        self.kept.remove().await
    }
}
