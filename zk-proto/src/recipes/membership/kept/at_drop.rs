//! Skips the final write if the node changed after its handle was dropped.
//!
//! Suppose that a program keeps a node, drops the handle at once, and deletes the node. The
//! background task writes the data only afterwards, and must not create the node again. It has no
//! write of its own to compare the node with, so the drop queues an `exists`. A session's requests
//! are executed in order, so its reply shows the node as it was before the program's later
//! requests.

use std::sync::{Mutex, PoisonError};

use crate::{
    Zxid,
    client::{Background, ResponseFuture},
    recipes::tasks::futures::FutureExt,
    record::Stat,
};

/// What the node was like when its handle was dropped.
#[derive(Debug)]
pub(super) struct NodeAtDrop {
    /// The last zxid that the client had seen.
    zxid: Zxid,
    connections: u64,
    read: Mutex<Read>,
}

#[derive(Debug)]
enum Read {
    Pending(ResponseFuture<Option<Stat>>),
    Answered(Option<Stat>),
    Failed,
}

impl NodeAtDrop {
    pub(super) fn read(client: &Background, path: &str) -> Self {
        let (zxid, connections) = (client.last_zxid(), client.connection_count());
        Self { zxid, connections, read: Mutex::new(Read::Pending(client.exists(path).enqueue())) }
    }

    /// Returns whether the node's `current` state may date from after the drop. `was_seen` says
    /// whether the task has ever found the node.
    pub(super) fn has_changed_since(&self, client: &Background, current: Option<Stat>, was_seen: bool) -> bool {
        let mut read = self.read.lock().unwrap_or_else(PoisonError::into_inner);
        if let Read::Pending(reply) = &mut *read
            && let Some(result) = reply.now_or_never()
        {
            *read = result.map_or(Read::Failed, Read::Answered);
        }
        // After an outage, the reply may already show a successor's write.
        let is_timely = client.connection_count() == self.connections.max(1);
        match *read {
            // `current` is from an earlier request.
            Read::Pending(_) if is_timely => false,
            Read::Answered(then) if is_timely => match (current, then) {
                (Some(current), Some(then)) => current.mzxid > then.mzxid,
                (current, then) => current.is_some() != then.is_some(),
            },
            _ => current.map_or(was_seen, |current| current.mzxid > self.zxid),
        }
    }
}
