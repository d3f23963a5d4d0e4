//! The state shared by a kept node's handle and its background task.

use std::sync::Arc;

use bytes::Bytes;

use super::at_drop::NodeAtDrop;
use crate::{
    SessionId, Zxid,
    client::{Error, for_recipes::UnsentWrite},
    recipes::tasks::observable::Status,
};

/// What the caller wants, and what the task reports. One lock guards both, so that they change
/// together.
#[derive(Clone, Debug)]
pub(super) struct SharedStatus {
    /// The data that the node should have.
    pub(super) data: Bytes,
    /// A local counter for `data`, unrelated to the node's version. It increases whenever the
    /// caller sets different data.
    pub(super) generation: u64,
    /// Whether `data` is [accepted](super::OnChange::Accept) from another client.
    pub(super) is_accepted: bool,
    /// The latest write of the node that has stored data of the caller, in any session.
    pub(super) own_mzxid: Option<Zxid>,
    /// Set while a node that outlives the session lacks the caller's latest data, unless the
    /// caller has got an error for that data.
    pub(super) unsent: Option<Arc<UnsentWrite>>,
    /// Whether `detach` has told the caller that the data may not be stored.
    pub(super) has_detach_failed: bool,
    /// How many times the caller asked for a retry.
    pub(super) retry_requests: u64,
    /// Set once the caller has asked the task to stop keeping the node.
    pub(super) ending: Option<EndReason>,
    /// Set if the handle was dropped before any of its data was stored.
    pub(super) at_drop: Option<Arc<NodeAtDrop>>,
    pub(super) state: KeptState,
    /// The last failure that was logged, so that retries do not log it again. Cleared once the node
    /// has the desired data.
    pub(super) logged_error: Option<Error>,
    /// The result of the removal, if there was one.
    pub(super) removed: Option<Result<(), Error>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum EndReason {
    /// Delete the node.
    Remove,
    /// Leave the node, once it has the latest data.
    Leave,
}

impl Status for SharedStatus {
    /// Called once no background task maintains the status any more.
    fn end(&mut self) {
        self.state = KeptState::Ended;
    }
}

impl SharedStatus {
    pub(super) fn new(data: Bytes, unsent: Option<Arc<UnsentWrite>>) -> Self {
        Self {
            data,
            generation: 0,
            is_accepted: false,
            own_mzxid: None,
            unsent,
            has_detach_failed: false,
            retry_requests: 0,
            ending: None,
            at_drop: None,
            state: KeptState::Pending,
            logged_error: None,
            removed: None,
        }
    }

    /// Replaces the data. Returns whether it changed.
    pub(super) fn set_data(&mut self, data: Bytes, unsent: Option<Arc<UnsentWrite>>) -> bool {
        if data == self.data {
            return false;
        }
        self.data = data;
        self.generation += 1;
        self.is_accepted = false;
        self.unsent = unsent.filter(|_| self.ending.is_none());
        if let KeptState::Present(presence) = &mut self.state {
            presence.is_current = false;
        }
        self.forget_failure();
        true
    }

    /// Returns whether the node is no longer kept, or is about to be given up.
    pub(super) fn is_ending(&self) -> bool {
        self.ending.is_some() || self.state == KeptState::Ended
    }

    pub(super) fn note_stored(&mut self, generation: u64) {
        if generation == self.generation {
            self.unsent = None;
        }
    }

    /// Clears a failure, because the task is about to try again.
    pub(super) fn forget_failure(&mut self) {
        if let KeptState::Failed(_) = self.state {
            self.state = KeptState::Pending;
        }
    }

    /// Sets the state, and returns whether it changed.
    pub(super) fn publish(&mut self, state: KeptState) -> bool {
        let is_new = self.state != state;
        self.state = state;
        is_new
    }
}

/// The state of a kept node.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum KeptState {
    /// The node is not known to exist. The client creates it as soon as it has a connection.
    Pending,
    /// The node existed at the last check, and no event has reported a change since.
    Present(Presence),
    /// Another client's node is at the path, and this client [waits](super::OnForeign::Wait) until
    /// it is gone.
    Blocked {
        /// The session that owns that node, or zero if the node is not ephemeral.
        owner: SessionId,
    },
    /// The server refuses to create or update the node, or another handle of this client
    /// [keeps the path](super::KeptNode::keep).
    ///
    /// If the error concerns the node itself, such as an ephemeral parent, the client retries only
    /// after [`Kept::retry`](super::Kept::retry), new data or a new connection. After any other
    /// error, such as [`NoAuth`](crate::code::ErrorCode::NoAuth) or an exceeded quota, it also
    /// retries by itself.
    Failed(Error),
    /// The node is no longer kept: the caller removed or detached it, or the client has ended.
    Ended,
}

/// Describes a kept node that exists.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Presence {
    /// The path, with the number of a sequential node.
    pub path: Arc<str>,
    /// The zxid of the transaction that created the node.
    pub created: Zxid,
    /// Whether the node has the latest data that the caller has set.
    pub is_current: bool,
}
