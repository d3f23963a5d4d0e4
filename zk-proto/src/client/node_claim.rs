//! Assigns nodes to the callers of one client, where the names of the nodes do not tell them apart.

use std::sync::Arc;

use super::{Client, state::shared::Shared};
use crate::{SessionId, Zxid};

/// A caller's claim to a node. It ends when it is dropped, and does not keep the session open.
#[derive(Debug)]
pub(crate) struct NodeClaim {
    shared: Arc<Shared>,
    /// Servers that were emptied use their zxids again, in other sessions.
    session: SessionId,
    created: Zxid,
}

impl NodeClaim {
    /// Claims the session's node that the transaction `created`. `None` if another caller has.
    pub(crate) fn new(client: &Client, session: SessionId, created: Zxid) -> Option<Self> {
        let shared = &client.session_ref.shared;
        let is_free = shared.with(|state, _| state.claimed_nodes.insert((session, created)));
        is_free.then(|| Self { shared: shared.clone(), session, created })
    }

    /// Returns the transaction that created the node.
    pub(crate) fn created(&self) -> Zxid {
        self.created
    }
}

impl Drop for NodeClaim {
    fn drop(&mut self) {
        self.shared.with(|state, _| state.claimed_nodes.remove(&(self.session, self.created)));
    }
}
