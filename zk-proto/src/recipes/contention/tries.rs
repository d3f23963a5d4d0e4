//! Keeps a client's concurrent tries from creating nodes that cannot win.
//!
//! A *try* is a call such as `try_acquire`. It lists the contenders, creates a node if the lock is
//! free, and lists them again. Tries that start together, or queue up during a stall, all find it
//! free. If each created a node, each would then list the nodes of all earlier ones.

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
