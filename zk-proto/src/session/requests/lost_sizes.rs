//! Stops recipes from resending a write that is too large for the servers.
//!
//! A server closes the connection when a request exceeds its `jute.maxbuffer`. A recipe takes that
//! for a restart, finds that its write was not applied, and sends it again. So the session notes
//! the size of such writes. If writes of some size or less have been lost [`MAX_DISCONNECTS`]
//! times, and none that large was answered since, it refuses recipes' writes of that size with
//! `TooLarge`.
//!
//! The guess may be wrong, or an operator may raise the limit. So the refusal lasts only for one
//! session timeout after the latest loss.

use alloc::{collections::VecDeque, vec::Vec};

use super::entry::{Entry, WriteKind};
use crate::{
    Instant,
    session::{DisconnectReason, Session},
};

/// As for a write that the program marks as idempotent.
const MAX_DISCONNECTS: usize = 4;

/// Any usable `jute.maxbuffer` admits frames up to this size.
const SMALL_FRAME_BYTES: u32 = 2 << 10;

#[derive(Debug)]
pub(in crate::session) struct LostSizes {
    /// The frame sizes of the smallest lost writes, sorted. At most [`MAX_DISCONNECTS`].
    sizes: Vec<u32>,
    latest_loss: Instant,
}

impl<T, W: Clone> Session<T, W> {
    /// Notes the largest request in flight, if it is a recipe's write and the server may have
    /// closed the connection. Silence does not count, because a slow disk causes that too.
    #[cold]
    pub(in crate::session) fn record_lost_size(&mut self, in_flight: &VecDeque<Entry<T>>, cause: &DisconnectReason) {
        let Some(largest) = in_flight.iter().max_by_key(|entry| entry.frame_bytes) else { return };
        let was_closed = matches!(cause, DisconnectReason::Hangup | DisconnectReason::Transport(_));
        let is_recipe_write = largest.is_write() && largest.write_kind != WriteKind::Program;
        if !was_closed || !is_recipe_write || largest.frame_bytes <= SMALL_FRAME_BYTES {
            return;
        }
        let mut sizes = self.lost_sizes.take().map_or_else(Vec::new, |lost| lost.sizes);
        sizes.push(largest.frame_bytes);
        sizes.sort_unstable();
        sizes.truncate(MAX_DISCONNECTS);
        self.lost_sizes = Some(LostSizes { sizes, latest_loss: self.now }.into());
    }

    /// A server has answered a request of this size, so no smaller one was lost because of its
    /// size.
    #[inline(always)]
    pub(super) fn record_answered_size(&mut self, frame_bytes: u32) {
        if let Some(lost) = &mut self.lost_sizes {
            lost.sizes.retain(|size| *size > frame_bytes);
        }
    }

    /// Returns whether to refuse an independent write of this size.
    #[inline(always)]
    pub(super) fn is_size_lost_repeatedly(&self, frame_bytes: usize) -> bool {
        self.lost_sizes.as_ref().is_some_and(|lost| {
            let is_as_large = lost.sizes.get(MAX_DISCONNECTS - 1).is_some_and(|size| frame_bytes >= *size as usize);
            is_as_large && self.now < lost.latest_loss + self.timeout()
        })
    }
}
