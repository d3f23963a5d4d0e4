//! How locks, semaphores and elections name their nodes, and which nodes wait for which.
//!
//! Each holder or waiter, a *contender*, has a sequential node. It waits only for earlier nodes
//! that *block* it. In a read-write lock, for example, only writers' nodes block a reader.

use super::Contender;
use crate::{recipes::support::guid::Guid, request::Children};

#[derive(Clone, Copy, Debug)]
pub(crate) struct NamingRules {
    /// Returns the name prefix for a new node. The server appends the sequence number.
    pub(crate) prefix: fn(Guid) -> String,
    /// Parses a node name. Returns `None` if the node is not a contender.
    pub(crate) parse: fn(&str) -> Option<Contender<'_>>,
    /// Returns whether a contender with the given name blocks ours when it is ahead in the queue.
    pub(crate) is_blocking: fn(&str) -> bool,
}

/// The condition for holding a lock or lease: fewer than `max_holders` blocking nodes are ahead of
/// the holder's node. The two functions are those of [`NamingRules`].
#[derive(Clone, Copy, Debug)]
pub(crate) struct HolderLimit {
    pub(crate) parse: fn(&str) -> Option<Contender<'_>>,
    pub(crate) is_blocking: fn(&str) -> bool,
    pub(crate) max_holders: usize,
}

/// The blocking nodes that are, or may be, ahead of a contender.
pub(crate) struct NodesAhead<'a> {
    pub(crate) lower_numbered: usize,
    /// Nodes with the same number, as when the parent's sequence counter is exhausted. The older
    /// ones are ahead.
    pub(crate) tied: Vec<&'a str>,
}

impl HolderLimit {
    /// The limit of a lock: no blocking node is ahead.
    pub(crate) fn no_blocker_ahead(NamingRules { parse, is_blocking, .. }: NamingRules) -> Self {
        Self { parse, is_blocking, max_holders: 1 }
    }

    /// Returns `None` if the node named `own` is not in `names`.
    pub(crate) fn nodes_ahead_if_listed<'a>(&self, own: &str, names: &'a Children) -> Option<NodesAhead<'a>> {
        let number = names.iter().find(|name| *name == own).and_then(self.parse)?.number;
        let others = names.iter().filter(|name| *name != own && (self.is_blocking)(name)).filter_map(self.parse);
        // Sequence numbers can wrap around, so compare offsets.
        let lower_numbered = others.clone().filter(|other| other.number.offset_from(number) < 0).count();
        let tied = others.filter(|other| other.number.offset_from(number) == 0).map(|other| other.name).collect();
        Some(NodesAhead { lower_numbered, tied })
    }
}

pub(crate) fn always_blocking(_: &str) -> bool {
    true
}
