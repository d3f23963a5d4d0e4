//! Lets an urgent request overtake the send queue, which is otherwise first in, first out.
//!
//! The queue's order is:
//!
//! 1. Urgent requests. For example, a lock holder must be able to check its node despite a backlog.
//! 2. *Measurements*. A huge reply can crash a server. So before the client resends a `multiRead`
//!    that a disconnect interrupted, it measures the nodes' sizes with `exists`.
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
    /// Moves the newest request, which is urgent or a measurement, forward if possible.
    pub(in crate::session::requests) fn prioritize_last(&mut self) {
        let Some(start) = self.offset_of_last_if_movable() else { return };
        let Some(mut entry) = self.entries.pop_back() else { return };
        // The buffer holds frames in queue order, so store this frame in its entry instead.
        entry.frame = Frame::Kept(bytes::Bytes::copy_from_slice(&self.buffer[start..]));
        self.buffer.truncate(start);
        // The queue must stay sorted by id, so a request that overtakes gets the lowest id.
        entry.id = RequestId::BEFORE_ALL;
        entry.is_prioritized = true;
        // A read with a promised reply size could be batched with the backlog, so clear the size.
        entry.promised_size = None;
        self.entries.insert(self.priority_position(&entry), entry);
    }

    /// Returns where the newest request's frame starts in `buffer`, or `None` if it cannot move.
    fn offset_of_last_if_movable(&self) -> Option<usize> {
        let last = self.entries.back()?;
        let is_already_first = self.len() <= 1;
        // A move replaces the request's id, so its timeout would no longer find it.
        if is_already_first || last.has_timeout {
            return None;
        }
        // A request with a large payload is not wholly in `buffer`.
        let Frame::Buffered { len } = last.frame else { return None };
        let start = self.buffer.len() - len;
        // If a read with a watch overtook a `removeWatches` or `addWatch` for its path, that
        // request would remove or replace the new watch.
        if last.watch().is_some() && self.has_watch_change_for(path_of(&self.buffer[start..])) {
            return None;
        }
        Some(start)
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
