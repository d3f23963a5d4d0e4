//! Limits a client's concurrent try-locks, so that only those that can succeed create a node.

use super::ContenderQueue;
use crate::{
    SessionId,
    client::Client,
    recipes::{
        nodes::cleanup::with_dummy_sequence,
        tasks::registry::{Entry, Registry},
    },
};

/// A try-lock (a call of `acquire_now`) that is creating its node and listing the queue.
///
/// A try lists the lock's children, creates a node if the lock is free, and lists them again. If
/// 100 tries of one client start together, all find the lock free, but only one can get an
/// exclusive lock. So only the first creates a node, and the others report that the lock is busy.
/// Otherwise, each try would have to list the nodes of all earlier ones.
#[derive(Clone)]
pub(crate) struct PendingTry {
    session: SessionId,
}

impl PendingTry {
    /// Registers a try below `parent`, until the result is dropped. Returns `None` if `max_holders`
    /// tries are pending there already, because a node behind theirs cannot win.
    pub(crate) fn begin(client: &Client, session: SessionId, parent: &str, max_holders: usize) -> Option<Entry<Self>> {
        let ahead = Registry::<Self>::values_at(client, parent).filter(|other| other.session == session).count();
        (ahead < max_holders).then(|| Registry::add(client, parent, Self { session }))
    }
}

impl ContenderQueue {
    /// Returns whether nodes with this prefix block each other. Those of readers do not.
    pub(super) fn is_exclusive(&self, prefix: &str) -> bool {
        (self.naming.is_blocking)(&with_dummy_sequence(prefix))
    }
}
