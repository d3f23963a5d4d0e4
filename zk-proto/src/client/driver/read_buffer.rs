//! Chooses how much spare capacity (*room*) the read buffer has before each read.
//!
//! Much room saves system calls under load. Little room keeps a thousand idle sessions cheap.
//!
//! | event | new target for the room |
//! |---|---|
//! | a read fills the room | 1 KiB if idle, otherwise four times as much, up to 256 KiB |
//! | 16 reads in a row use at most a quarter of the target | a quarter, down to 1 KiB |
//! | only heartbeats arrive between two of the driver's timeouts | 64 bytes (*idle*) |

use bytes::BytesMut;

#[derive(Clone, Copy, Debug)]
pub(super) struct ReadBufferSizer {
    target_room: usize,
    small_reads_in_a_row: u32,
    /// Whether `make_room` should free an oversized buffer once it is empty.
    should_free_excess: bool,
    /// Whether only replies to heartbeats have arrived since the last `shrink_if_quiet`.
    is_quiet: bool,
}

impl Default for ReadBufferSizer {
    fn default() -> Self {
        Self { target_room: Self::IDLE_ROOM, small_reads_in_a_row: 0, should_free_excess: false, is_quiet: false }
    }
}

impl ReadBufferSizer {
    /// The smallest target, unless idle.
    const MIN_ROOM: usize = 1024;
    const MAX_ROOM: usize = 256 * 1024;
    const GROWTH_FACTOR: usize = 4;
    const SMALL_READS_TO_SHRINK: u32 = 16;
    /// An idle session receives only heartbeat replies, of 20 bytes each.
    const IDLE_ROOM: usize = 64;
    /// A shorter read may be just one heartbeat reply, so it leaves `is_quiet` set.
    const MIN_BUSY_READ: usize = 32;

    /// Makes room at the end of `input`. Returns how much there is.
    #[inline]
    pub(super) fn make_room(&mut self, input: &mut BytesMut) -> usize {
        // Shrink only an empty buffer: the session may have reserved room for a partly read frame.
        if self.should_free_excess && input.is_empty() {
            self.should_free_excess = false;
            if input.capacity() > Self::GROWTH_FACTOR * self.target_room {
                *input = BytesMut::new();
            }
        }
        let spare = input.capacity() - input.len();
        // `reserve` may copy the buffered bytes, which is worthwhile only if they are few. If they
        // are many, they begin a large frame, and the session has reserved room for its rest.
        let is_cheap_to_copy = input.len() < self.target_room / 2;
        let is_running_low = spare < self.target_room / 2;
        if spare == 0 || (is_running_low && is_cheap_to_copy) {
            input.reserve(self.target_room);
        }
        input.capacity() - input.len()
    }

    /// Adapts the target after a read of `count` bytes into `room` bytes of capacity.
    #[inline]
    pub(super) fn record_read(&mut self, count: usize, room: usize) {
        if count >= Self::MIN_BUSY_READ {
            self.is_quiet = false;
        }
        if count >= room {
            self.grow();
        } else if count <= self.target_room / Self::GROWTH_FACTOR {
            self.record_small_read();
        } else {
            self.small_reads_in_a_row = 0;
        }
    }

    #[inline]
    fn grow(&mut self) {
        if self.target_room == Self::IDLE_ROOM {
            self.target_room = Self::MIN_ROOM;
        } else {
            self.target_room = (self.target_room * Self::GROWTH_FACTOR).min(Self::MAX_ROOM);
            self.small_reads_in_a_row = 0;
        }
    }

    #[inline]
    fn record_small_read(&mut self) {
        self.small_reads_in_a_row += 1;
        if self.small_reads_in_a_row < Self::SMALL_READS_TO_SHRINK {
            return;
        }
        if self.target_room != Self::IDLE_ROOM {
            self.target_room = (self.target_room / Self::GROWTH_FACTOR).max(Self::MIN_ROOM);
        }
        self.small_reads_in_a_row = 0;
        self.should_free_excess = true;
    }

    /// Called when a read would block. An idle connection keeps no buffer while it waits;
    /// allocating one again is quick.
    #[inline]
    pub(super) fn free_if_idle(self, input: &mut BytesMut) {
        if self.target_room == Self::IDLE_ROOM && input.is_empty() {
            *input = BytesMut::new();
        }
    }

    /// Called when the driver's timer fires. Goes idle if the time since the last call was quiet.
    pub(super) fn shrink_if_quiet(&mut self, input: &mut BytesMut) {
        if self.is_quiet && input.is_empty() {
            self.target_room = Self::IDLE_ROOM;
            if input.capacity() > Self::IDLE_ROOM {
                *input = BytesMut::new();
            }
        }
        self.is_quiet = true;
    }
}

#[cfg(test)]
mod tests;
