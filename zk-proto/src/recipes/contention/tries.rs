//! Limits how many nodes a client's concurrent `try_acquire` calls create.
//!
//! Such a call, a *try*, lists the lock's children, creates a node if the lock is free, and lists
//! them again. If 100 tries start together, all find the lock free, but only one can get an
//! exclusive lock. So only the first creates a node, and the others report that the lock is busy.
//! Otherwise, each try would have to list the nodes of all earlier ones.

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
        // The `Registry` holds this client's pending tries in memory, by path.
        let ahead = Registry::<Self>::values_at(client, parent).filter(|other| other.session == session).count();
        (ahead < max_holders).then(|| Registry::add(client, parent, Self { session }))
    }
}
