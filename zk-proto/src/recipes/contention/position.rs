//! Finds a contender's position in a lock's queue.
//!
//! The sequence numbers in the child list normally decide. But once the server's counter is
//! exhausted, nodes can be *tied*: they have the same number. The older node is then ahead, so the
//! contender has to read the `czxid` of each tied node.
//!
//! A tied node may be gone by the time it is read. Its owner may have *downgraded* a write lock to
//! a read lock, which replaces the node with one of a lower number. The list lacks that new node,
//! so a contender that seems to be first needs a second round:
//!
//! 1. `position` returns `FirstUnlessDowngraded`.
//! 2. The caller lists the children again, and calls `position` with `AssumeOwnIsOldest`.

use super::{
    Contender, ContenderQueue,
    order::{self, Place},
};
use crate::{
    client::Error,
    recipes::support::{cleanup::child, protected::OwnNode, session::retry_in_session},
    request::Children,
};

pub(super) enum Position<'a> {
    /// The contender's own node is not in the list.
    Missing,
    First,
    After(&'a str),
    /// No listed node is ahead, but a tied node has been deleted since the list was read.
    FirstUnlessDowngraded,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum TieBreak {
    ReadCzxids,
    /// Skips the reads, because the contender has won the tie in the first round. Reading again
    /// could find another tied node gone, and so force yet another round.
    AssumeOwnIsOldest,
}

impl ContenderQueue {
    /// Finds the caller's node `own` in the child list `names`. `own.created()` is its `czxid`.
    pub(super) async fn position<'a>(
        &self,
        own: &OwnNode,
        names: &'a Children,
        tie_break: TieBreak,
    ) -> Result<Position<'a>, Error> {
        let contenders = self.own_and_blocking(own, names);
        let mut tied = match order::place(own.name(), contenders.clone()) {
            Place::Missing => return Ok(Position::Missing),
            Place::First => return Ok(Position::First),
            Place::After(predecessor) => return Ok(Position::After(predecessor)),
            Place::Tied(tied) => tied,
        };
        if tie_break == TieBreak::AssumeOwnIsOldest {
            // Only a lower number can be ahead.
            tied.clear();
        }

        let mut czxids = Vec::with_capacity(tied.len());
        for &name in &tied {
            let path = child(&self.path, name);
            let read = || self.client.exists(&path).in_session(own.session()).resend();
            if let Some(stat) = retry_in_session(&self.client, read).await? {
                czxids.push((name, stat.czxid.0));
            }
        }
        // Even the oldest node of a tie has to wait for a node with a lower number.
        let nearest_lower =
            (self.naming.parse)(own.name()).and_then(|parsed| order::nearest_lower(parsed.number, contenders));
        if let Place::After(predecessor) = order::break_tie(own.created().0, &czxids, nearest_lower) {
            return Ok(Position::After(predecessor));
        }
        let was_tied_node_deleted = czxids.len() < tied.len();
        Ok(if was_tied_node_deleted { Position::FirstUnlessDowngraded } else { Position::First })
    }

    /// Returns the contender's own node, and all nodes of a kind that it may have to wait for.
    pub(super) fn own_and_blocking<'a>(
        &self,
        own: &OwnNode,
        names: &'a Children,
    ) -> impl Iterator<Item = Contender<'a>> + Clone {
        let is_relevant =
            move |other: &Contender<'_>| other.name == own.name() || (self.naming.is_blocking)(other.name);
        names.iter().filter_map(self.naming.parse).filter(is_relevant)
    }
}
