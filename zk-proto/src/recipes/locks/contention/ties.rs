//! Orders contenders whose nodes have the same number.
//!
//! Once the server's sequence counter is exhausted, nodes are tied (see [`order`]). A contender
//! then reads their `czxid`s, and the oldest is ahead.

use super::{
    ContenderQueue,
    attempt::Position,
    order::{self, Place},
};
use crate::{
    client::Error,
    recipes::{
        nodes::{cleanup::child, own_node::OwnNode},
        requests::session::retry_in_session,
    },
    request::Children,
};

impl ContenderQueue {
    /// Finds the place of `own` among the nodes `tied`. `own.created()` is its `czxid`.
    ///
    /// A tied node may be gone by the time it is read. Its owner may have downgraded a write lock
    /// to a read lock, which replaces the node with one of a lower number. The list lacks that new
    /// node, so a contender that seems to be first needs a second round:
    ///
    /// 1. This function returns `FirstUnlessDowngraded`.
    /// 2. The caller lists the children again, and calls `position` with `AssumeOwnIsOldest`.
    pub(super) async fn position_in_tie<'a>(
        &self,
        own: &OwnNode,
        names: &'a Children,
        mut tied: Vec<&'a str>,
        tie_break: TieBreak,
    ) -> Result<Position<'a>, Error> {
        if tie_break == TieBreak::AssumeOwnIsOldest {
            // Only a lower number can be ahead.
            tied.clear();
        }

        let mut czxids = Vec::with_capacity(tied.len());
        for &name in &tied {
            let path = child(&self.path, name);
            let read = || self.client.exists(&path).in_session(own.session());
            if let Some(stat) = retry_in_session(&self.client, read).await? {
                czxids.push((name, stat.czxid.0));
            }
        }
        let contenders = self.own_and_blocking(own, names);
        // Even the oldest node of a tie has to wait for a node with a lower number.
        let nearest_lower =
            (self.naming.parse)(own.name()).and_then(|parsed| order::nearest_lower(parsed.number, contenders));
        if let Place::After(predecessor) = order::break_tie(own.created().0, &czxids, nearest_lower) {
            return Ok(Position::After(predecessor));
        }
        let was_tied_node_deleted = czxids.len() < tied.len();
        Ok(if was_tied_node_deleted { Position::FirstUnlessDowngraded } else { Position::First })
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum TieBreak {
    ReadCzxids,
    /// Skips the reads, because the contender has won the tie in the first round. Reading again
    /// could find another tied node gone, and so force yet another round.
    AssumeOwnIsOldest,
}
