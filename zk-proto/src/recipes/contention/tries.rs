//! Keeps a client's concurrent tries from creating nodes that cannot win.
//!
//! A *try* is a call that does not wait for other contenders. It lists the queue, creates a node if
//! there is room, and lists the queue again. Tries that start together, or queue up during a stall,
//! all see room. If each created a node, each would then list the nodes of all earlier ones.

use crate::{
    SessionId,
    client::Client,
    recipes::support::registry::{Entry, Registry},
};

/// A try that is creating its node and listing the queue.
#[derive(Clone)]
pub(crate) struct PendingTry {
    session: SessionId,
}

impl PendingTry {
    /// Registers a try below `parent`, until the result is dropped. Returns `None` if `max_holders`
    /// tries are pending there already, because a node behind theirs cannot win.
    pub(crate) fn begin(client: &Client, session: SessionId, parent: &str, max_holders: usize) -> Option<Entry<Self>> {
        let ahead = Registry::<Self>::at(client, parent).filter(|other| other.session == session).count();
        (ahead < max_holders).then(|| Registry::add(client, parent, Self { session }))
    }
}
