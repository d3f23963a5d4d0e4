//! Lets an urgent request overtake the send queue, which is otherwise first in, first out.
//!
//! The queue's order is:
//!
//! 1. Urgent requests. For example, a lock holder must be able to check its node despite a backlog.
//! 2. *Measurements*: `exists` requests for the sizes of the nodes in a lost `multiRead`. They show
//!    whether its reply is small enough to risk a resend.
//! 3. All other requests.

use super::SendQueue;
use crate::{
    code::OpCode,
    session::requests::{
        entry::{Entry, Frame, RequestId},
        layout::BODY_OFFSET,
    },
};

impl<T> SendQueue<T> {
    /// Moves the newest request ahead of all ordinary ones.
    ///
    /// The queue is sorted by id, so moving a request replaces its id. A request with a time limit
    /// is therefore not moved: its deadline refers to the old id.
    pub(in crate::session::requests) fn prioritize_last(&mut self) {
        let Some(last) = self.entries.back() else { return };
        let is_already_first = self.len() <= 1;
        if is_already_first || last.has_timeout {
            return;
        }
        // A request with a large payload is not wholly in `buffer`, and is not moved.
        let Frame::Buffered { len } = last.frame else { return };
        let start = self.buffer.len() - len;
        // If the read overtook a `removeWatches` or `addWatch` for its path, that request would
        // remove or replace the new watch.
        if last.watch().is_some() && self.has_watch_change_for(path_of(&self.buffer[start..])) {
            return;
        }
        let Some(mut entry) = self.entries.pop_back() else { return };
        // The buffer holds frames in queue order, so store this frame in its entry instead.
        entry.frame = Frame::Kept(bytes::Bytes::copy_from_slice(&self.buffer[start..]));
        self.buffer.truncate(start);
        entry.id = RequestId::BEFORE_ALL;
        entry.is_prioritized = true;
        // Without a known reply size, the read cannot be batched with the backlog in a `multiRead`.
        entry.promised_size = None;
        self.entries.insert(self.priority_position(&entry), entry);
    }

    fn priority_position(&self, entry: &Entry<T>) -> usize {
        let is_measurement = |entry: &Entry<T>| entry.measured_request().is_some();
        if is_measurement(entry) {
            self.entries.partition_point(|other| other.is_prioritized)
        } else {
            self.entries.partition_point(|other| other.is_prioritized && !is_measurement(other))
        }
    }

    fn has_watch_change_for(&self, path: Option<&[u8]>) -> bool {
        // Entries store no offsets, so walk through the buffer in step with them.
        let mut buffer = &self.buffer[..];
        self.entries.iter().any(|entry| {
            let (buffered, rest) = buffer.split_at(entry.frame.buffered_len());
            buffer = rest;
            if !matches!(entry.op, OpCode::RemoveWatches | OpCode::AddWatch) {
                return false;
            }
            // A frame is either stored in its entry, or in the shared buffer.
            let changed_path = match entry.owned_chunks().first() {
                Some(first_piece) => path_of(first_piece),
                None => path_of(buffered),
            };
            changed_path == path
        })
    }
}

/// Returns the path, which is the first field of a request.
fn path_of(frame: &[u8]) -> Option<&[u8]> {
    let (len, rest) = frame.get(BODY_OFFSET..)?.split_first_chunk()?;
    rest.get(..u32::from_be_bytes(*len) as usize)
}
