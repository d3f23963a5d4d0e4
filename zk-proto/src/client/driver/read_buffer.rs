//! Chooses how much spare capacity the read buffer has before each read.
//!
//! A large buffer saves system calls under load. A small one keeps a thousand idle sessions cheap.
//!
//! | event | new target for the spare capacity |
//! |---|---|
//! | a read fills the buffer | 1 KiB if idle, otherwise four times as much, up to 256 KiB |
//! | 16 reads in a row use at most a quarter of the target | a quarter, down to 1 KiB |
//! | only heartbeats arrive between two of the driver's timeouts | 64 bytes; the buffer is then idle |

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
mod tests {
    use super::*;

    const HEARTBEAT_REPLY_BYTES: usize = 20;
    const CONNECT_RESPONSE_BYTES: usize = 41;
    /// A read is small if it uses at most a quarter of the target. 16 small reads in a row divide
    /// the target by four, so it takes 64 to get from `MAX_ROOM` to `MIN_ROOM`.
    const ENOUGH_READS_TO_SHRINK: usize = 100;

    /// Reads this many bytes in as few reads as the sizer allows, consumes them, and returns the
    /// number of reads.
    fn read(sizer: &mut ReadBufferSizer, input: &mut BytesMut, mut bytes: usize) -> usize {
        let mut reads = 0;
        while bytes > 0 {
            let room = sizer.make_room(input);
            let count = bytes.min(room);
            input.resize(count, 0);
            sizer.record_read(count, room);
            input.clear();
            bytes -= count;
            reads += 1;
        }
        reads
    }

    /// The sizer tolerates a buffer of up to four times its target, and frees only a larger one.
    #[track_caller]
    fn assert_has_shrunk(input: &BytesMut) {
        let max_kept = ReadBufferSizer::GROWTH_FACTOR * ReadBufferSizer::MIN_ROOM;
        assert!(input.capacity() <= max_kept, "{} kept", input.capacity());
    }

    #[test]
    fn the_buffer_grows_under_load_and_shrinks_after_many_small_reads() {
        let mut sizer = ReadBufferSizer::default();
        let mut input = BytesMut::new();
        // 1 MiB takes nine reads: 64 bytes, then 1, 4, 16 and 64 KiB, then four of up to 256 KiB.
        assert!(read(&mut sizer, &mut input, 1 << 20) < 10);
        assert_eq!(sizer.target_room, ReadBufferSizer::MAX_ROOM);

        for _ in 0..ENOUGH_READS_TO_SHRINK {
            read(&mut sizer, &mut input, HEARTBEAT_REPLY_BYTES);
        }

        assert_eq!(sizer.target_room, ReadBufferSizer::MIN_ROOM);
        assert_has_shrunk(&input);
    }

    #[test]
    fn a_connection_with_only_heartbeats_keeps_next_to_no_buffer() {
        let mut sizer = ReadBufferSizer::default();
        let mut input = BytesMut::new();
        read(&mut sizer, &mut input, CONNECT_RESPONSE_BYTES);
        // The driver calls `shrink_if_quiet` whenever its timer fires. It acts if only heartbeats
        // have arrived since its previous call, so the test calls it twice.
        for _ in 0..2 {
            sizer.shrink_if_quiet(&mut input);
            read(&mut sizer, &mut input, HEARTBEAT_REPLY_BYTES);
        }
        assert!(input.capacity() <= ReadBufferSizer::IDLE_ROOM, "{} kept", input.capacity());
        // An idle connection waits without a buffer.
        sizer.free_if_idle(&mut input);
        assert_eq!(input.capacity(), 0);

        // A reply above `IDLE_ROOM` takes two reads. That raises the target to `MIN_ROOM`, so the
        // next reply takes one.
        let reply_bytes = 3 * ReadBufferSizer::IDLE_ROOM;
        assert_eq!(read(&mut sizer, &mut input, reply_bytes), 2);
        assert_eq!(read(&mut sizer, &mut input, reply_bytes), 1);
    }

    #[test]
    fn a_partly_read_large_frame_is_not_copied() {
        let mut sizer = ReadBufferSizer { target_room: ReadBufferSizer::MAX_ROOM, ..ReadBufferSizer::default() };
        // The session has reserved room for a whole frame, and all but 1,000 bytes have arrived.
        let mut input = BytesMut::with_capacity(1_000_000);
        input.resize(999_000, 0);
        let address = input.as_ptr();

        let room = sizer.make_room(&mut input);

        // The room is far below the target, but enough for the frame. Making more could copy
        // 999 kB.
        assert_eq!((room, input.as_ptr()), (1_000, address));
    }

    #[test]
    fn memory_for_large_frames_is_kept_until_reads_become_small() {
        let mut sizer = ReadBufferSizer::default();
        let mut input = BytesMut::new();
        // Start with a busy connection: this raises the target to 4 KiB.
        read(&mut sizer, &mut input, 5000);
        // The session has reserved room for a large frame, which a slow network delivers in pieces.
        // The buffer is far above the target, but stays, because these reads are not small.
        let reserved_bytes = 2_000_000;
        let piece_bytes = 60_000;
        input = BytesMut::with_capacity(reserved_bytes);
        for _ in 0..ENOUGH_READS_TO_SHRINK {
            sizer.make_room(&mut input);
            let room = reserved_bytes;
            sizer.record_read(piece_bytes, room);
            assert!(input.capacity() >= reserved_bytes);
        }

        for _ in 0..ENOUGH_READS_TO_SHRINK {
            read(&mut sizer, &mut input, HEARTBEAT_REPLY_BYTES);
        }

        assert_has_shrunk(&input);
    }

    #[test]
    fn a_full_buffer_gets_more_room() {
        let mut input = BytesMut::with_capacity(100_000);
        input.resize(100_000, 0);

        assert!(ReadBufferSizer::default().make_room(&mut input) > 0);
    }
}
