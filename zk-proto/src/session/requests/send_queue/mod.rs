//! Requests that wait to be sent: their frames in one buffer, and their owners in a queue.
//!
//! Suppose that three requests are queued, and the caller of the second withdraws it. Cutting its
//! frame out of the buffer would move the third. So its entry stays as a *hole*, which is skipped
//! when sending. The queue is compacted once it consists mostly of holes.
//!
//! A sent request that may have to be resent *keeps* its frame in its entry until the reply. If it
//! is queued again, that frame stays outside the buffer.
//!
//! Requests leave in order, except for urgent ones: see [`priority`] and [`receipts`].

mod priority;
pub(super) mod receipts;

use alloc::{collections::VecDeque, vec::Vec};

use bytes::BytesMut;

use super::{
    capabilities::OpSet,
    entry::{Entry, Frame, Owner, RequestId},
};
use crate::{code::OpCode, session::watches::WatchId, wire::Splice};

// Up to these limits, compacting is not worth the copy.
const MAX_IGNORED_HOLE_BYTES: usize = 64 * 1024;
const MAX_IGNORED_HOLES: usize = 32;

#[derive(Debug)]
pub(in crate::session) struct SendQueue<T> {
    pub(super) buffer: BytesMut,
    /// Sorted by id. Their frames are in `buffer` in the same order, except for kept frames.
    pub(super) entries: VecDeque<Entry<T>>,
    /// The number of withdrawn requests that are still in `entries`.
    pub(super) holes: usize,
    /// The full size of the holes' frames, including any bytes outside `buffer`.
    pub(super) hole_bytes: usize,
    /// The size of the frames that wait or are kept, without the holes.
    pub(super) retained_bytes: usize,
    /// The large payloads of the request that is being [encoded](super::submit::draft). They stay
    /// outside `buffer`, and are *spliced* into the frame when it is sent.
    pub(super) splices: Vec<Splice>,
}

pub(in crate::session) struct Removed<T> {
    pub(in crate::session) op: OpCode,
    /// `None` for the session's own requests.
    pub(in crate::session) tag: Option<T>,
    pub(in crate::session) watch: Option<WatchId>,
    pub(in crate::session) has_timeout: bool,
    /// Whether it was sent on an earlier link.
    pub(in crate::session) sent: bool,
}

impl<T> SendQueue<T> {
    pub(in crate::session) fn new() -> Self {
        Self {
            buffer: BytesMut::new(),
            entries: VecDeque::new(),
            holes: 0,
            hole_bytes: 0,
            retained_bytes: 0,
            splices: Vec::new(),
        }
    }

    pub(in crate::session) fn len(&self) -> usize {
        self.entries.len() - self.holes
    }

    pub(in crate::session) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub(in crate::session) fn shrink(&mut self) {
        self.entries.shrink_to_fit();
        if self.buffer.is_empty() {
            self.buffer = BytesMut::new();
        }
    }

    pub(in crate::session) fn retained_bytes(&self) -> usize {
        self.retained_bytes
    }

    pub(in crate::session) fn iter(&self) -> impl Iterator<Item = &Entry<T>> {
        self.entries.iter().filter(|entry| !entry.is_withdrawn())
    }

    /// Queues a sent request again, in its original position. Its frame is still retained.
    pub(in crate::session) fn put_back(&mut self, mut entry: Entry<T>) {
        debug_assert!(entry.keeps_frame(), "there is nothing to send again");
        // This read may have been the first of a *bundle*: several reads sent as one `multiRead`.
        // Its kept frame contains only this read, so it is queued as a single request, which needs
        // no server support for `multiRead`.
        if entry.starts_bundle() {
            entry.requests_in_frame = 1;
            entry.required_op = OpSet::EMPTY;
        }
        match self.entries.front() {
            Some(front) if front.id < entry.id => {
                let place = self.entries.partition_point(|other| other.id < entry.id);
                self.entries.insert(place, entry);
            }
            // The oldest request needs no search.
            _ => self.entries.push_front(entry),
        }
    }

    /// Overwrites the last byte of each frame for which `new_byte` returns one, in queue order.
    /// Such a frame must not end with a spliced payload.
    ///
    /// That byte is a read's watch flag, or the mode of an `addWatch`. Before 3.9, a server keeps
    /// only the last watch mode set on a path. So if the session has just restored a persistent
    /// watch on `/a`, it must clear the watch flag of a queued `getData /a`.
    pub(in crate::session) fn rewrite_watch_flags(&mut self, mut new_byte: impl FnMut(&Entry<T>) -> Option<u8>) {
        let mut frame_end = 0;
        for entry in &mut self.entries {
            frame_end += entry.frame.buffered_len();
            let Some(byte) = new_byte(entry) else { continue };
            if let Frame::Buffered { .. } | Frame::Spliced(_) = entry.frame {
                self.buffer[frame_end - 1] = byte;
            } else if let Some(chunk) = entry.frame.last_owned_chunk_mut() {
                // A kept frame is immutable, so change a copy.
                *chunk = [&chunk[..chunk.len() - 1], &[byte]].concat().into();
            }
        }
    }

    /// Subtracts a kept frame from `retained_bytes`, because its reply has arrived.
    pub(in crate::session) fn release_kept_frame(&mut self, entry: &Entry<T>) {
        if entry.keeps_frame() {
            self.retained_bytes -= entry.bytes();
        }
    }

    pub(in crate::session) fn get_mut(&mut self, id: RequestId) -> Option<&mut Entry<T>> {
        let index = self.entries.binary_search_by_key(&id, |entry| entry.id).ok()?;
        self.entries.get_mut(index).filter(|entry| !entry.is_withdrawn())
    }

    pub(in crate::session) fn contains(&self, id: RequestId) -> bool {
        let index = self.entries.binary_search_by_key(&id, |entry| entry.id);
        index.is_ok_and(|index| !self.entries[index].is_withdrawn())
    }

    pub(in crate::session) fn remove(&mut self, id: RequestId) -> Option<Removed<T>> {
        let entry = self.get_mut(id)?;
        let op = entry.op;
        let watch = entry.watch();
        let has_timeout = entry.has_timeout;
        let sent = entry.sent.is_some();
        let bytes = entry.bytes();
        // Make the entry a hole: with neither a caller nor a watch, it counts as withdrawn.
        let owner = core::mem::replace(&mut entry.owner, Owner::Detached { watch: None });
        self.retained_bytes -= bytes;
        self.holes += 1;
        self.hole_bytes += bytes;
        self.drop_trailing_holes();
        if self.is_mostly_holes() {
            let remove_nothing_else = |_: &Entry<T>| false;
            self.compact(remove_nothing_else);
        }
        Some(Removed { op, tag: owner.into_tag(), watch, has_timeout, sent })
    }

    pub(in crate::session) fn remove_where(&mut self, should_remove: impl Fn(&Entry<T>) -> bool) -> Vec<Entry<T>> {
        if !self.iter().any(&should_remove) {
            return Vec::new();
        }
        self.compact(should_remove)
    }

    fn is_mostly_holes(&self) -> bool {
        let by_count = self.holes > MAX_IGNORED_HOLES && self.holes > self.entries.len() / 2;
        by_count || self.hole_bytes > self.retained_bytes.max(MAX_IGNORED_HOLE_BYTES)
    }

    fn drop_trailing_holes(&mut self) {
        while let Some(entry) = self.entries.back().filter(|entry| entry.is_withdrawn()) {
            self.buffer.truncate(self.buffer.len() - entry.frame.buffered_len());
            self.holes -= 1;
            self.hole_bytes -= entry.bytes();
            self.entries.pop_back();
        }
    }

    /// Rebuilds the queue without holes. Also removes and returns matching entries, oldest first.
    fn compact(&mut self, should_remove: impl Fn(&Entry<T>) -> bool) -> Vec<Entry<T>> {
        let mut removed = Vec::new();
        let mut old = core::mem::take(&mut self.buffer);
        for mut entry in core::mem::take(&mut self.entries) {
            let frame = old.split_to(entry.frame.buffered_len());
            if entry.is_withdrawn() {
                continue;
            }
            if should_remove(&entry) {
                self.retained_bytes -= entry.bytes();
                entry.frame = Frame::Discarded;
                removed.push(entry);
            } else {
                self.buffer.extend_from_slice(&frame);
                self.entries.push_back(entry);
            }
        }
        self.holes = 0;
        self.hole_bytes = 0;
        removed
    }
}

#[cfg(test)]
mod tests;
