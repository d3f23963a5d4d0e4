//! Reuses the memory of large frames.
//!
//! When a frame of half a megabyte is dropped, the allocator usually returns its memory to the
//! system, and the next frame causes page faults, which cost more than all copying.
//!
//! The caller reads from its socket into a buffer, `input`, and frames are slices of that buffer.
//! The pool lends a large buffer by replacing `input` with it. The pool takes a used-up buffer
//! back, and lends it again once all its frames are dropped. An idle caller clears the pool.
//!
//! Suppose that a client reads many nodes of 300 kB. After the first reply, the pool keeps that
//! buffer, and at once lends a second one for the next reply. Once the first frame is dropped, the
//! pool can lend the first buffer again.

use alloc::collections::VecDeque;

use bytes::{Bytes, BytesMut};

use super::frame::{FrameError, bytes_to_reserve, cut_frame};

/// Smaller frames need no pooled buffer.
pub(crate) const LARGE_BYTES: usize = 128 * 1024;

const MAX_POOL_BYTES: usize = 8 << 20;

#[derive(Debug, Default)]
pub(crate) struct BufferPool {
    /// Oldest first.
    buffers: VecDeque<PooledBuffer>,
    /// The buffer that was lent last. The caller may have replaced its `input` since.
    lent: Option<Extent>,
    /// `clear` has no access to the caller's `input`, so it asks `recycle` to free that buffer.
    should_free_input: bool,
}

#[derive(Debug)]
struct PooledBuffer {
    buffer: BytesMut,
    /// The size of the allocation. `buffer.capacity()` shrinks as frames are cut off.
    total_bytes: usize,
}

/// Identifies a buffer's allocation, even after frames were cut off its front.
#[derive(Clone, Copy, Debug)]
struct Extent {
    /// The address just past the allocation. Cutting off frames does not change it.
    end: usize,
    total_bytes: usize,
}

impl BufferPool {
    /// Cuts the next complete frame off `input`, like [`split_frame`](super::split_frame). Recycles
    /// a large buffer once it is empty.
    #[inline]
    pub(crate) fn split_frame(
        &mut self,
        input: &mut BytesMut,
        limit_bytes: usize,
    ) -> Result<Option<Bytes>, FrameError> {
        let frame = cut_frame(input, limit_bytes)?;
        if input.is_empty() {
            self.recycle(input, frame.as_ref().map_or(0, Bytes::len));
        }
        Ok(frame)
    }

    /// Replaces the empty `input` after a large frame, or frees it if `clear` has asked for that.
    #[inline]
    fn recycle(&mut self, input: &mut BytesMut, last_frame_bytes: usize) {
        if last_frame_bytes >= LARGE_BYTES {
            self.take_back(core::mem::take(input));
            if last_frame_bytes <= MAX_POOL_BYTES {
                // Expect another frame of this size, with its 4-byte length field. It can then be
                // read without being moved.
                let next = self.reuse_or_allocate(4 + last_frame_bytes);
                self.lend(next, input);
            }
        } else if self.should_free_input {
            self.should_free_input = false;
            if input.capacity() >= LARGE_BYTES {
                *input = BytesMut::new();
            }
        }
    }

    /// As [`reserve_frame`](super::reserve_frame), but reuses memory for large frames.
    pub(crate) fn reserve_frame(&mut self, input: &mut BytesMut, limit_bytes: usize) -> Result<(), FrameError> {
        let additional = bytes_to_reserve(input, limit_bytes)?;
        let needed = input.len() + additional;
        if input.capacity() >= needed {
            return Ok(());
        }
        if needed >= LARGE_BYTES {
            let partial_frame = core::mem::take(input);
            let mut large = self.reuse_or_allocate(needed);
            large.buffer.extend_from_slice(&partial_frame);
            self.take_back(partial_frame);
            self.lend(large, input);
        } else if self.is_lent(input) {
            // The lent buffer is used up, and a small, unpooled one is enough for now.
            let partial_frame = core::mem::take(input);
            input.reserve(needed);
            input.extend_from_slice(&partial_frame);
            self.take_back(partial_frame);
        } else {
            input.reserve(additional);
        }
        Ok(())
    }

    /// Returns the size of the pool's buffer that `part` is a slice of, if there is one. That is
    /// how much memory `part` keeps alive.
    pub(crate) fn size_of_buffer_containing(&self, part: &[u8]) -> Option<usize> {
        let address = part.as_ptr().addr();
        let pooled =
            self.buffers.iter().map(|large| Extent { end: end_address(&large.buffer), total_bytes: large.total_bytes });
        let contains_part = |extent: &Extent| address < extent.end && extent.end - address <= extent.total_bytes;
        self.lent.into_iter().chain(pooled).find(contains_part).map(|extent| extent.total_bytes)
    }

    /// Releases the pooled buffers. A large input buffer is released after the next small frame.
    pub(crate) fn clear(&mut self) {
        *self = Self { should_free_input: true, ..Self::default() };
    }

    fn lend(&mut self, large: PooledBuffer, input: &mut BytesMut) {
        *input = large.buffer;
        self.lent = Some(Extent { end: end_address(input), total_bytes: large.total_bytes });
        self.should_free_input = false;
    }

    fn is_lent(&self, buffer: &BytesMut) -> bool {
        self.lent.as_ref().is_some_and(|lent| lent.end == end_address(buffer))
    }

    /// Ends the loan. Returns `buffer` to the pool if it is the lent one, and else drops it.
    fn take_back(&mut self, mut buffer: BytesMut) {
        let is_lent = self.is_lent(&buffer);
        let Some(Extent { total_bytes, .. }) = self.lent.take() else { return };
        if !is_lent {
            return;
        }
        buffer.clear();
        self.buffers.push_back(PooledBuffer { buffer, total_bytes });
        while self.buffers.iter().map(|large| large.total_bytes).sum::<usize>() > MAX_POOL_BYTES {
            self.buffers.pop_front();
        }
    }

    /// Returns a free buffer of at least `bytes`. Prefers the most recently used one, which may
    /// still be in the processor's cache.
    ///
    /// Skips buffers of more than twice the size: a payload would keep all of that memory alive,
    /// and a read would fill it with more frames than the processor's cache holds.
    fn reuse_or_allocate(&mut self, bytes: usize) -> PooledBuffer {
        let index = self.buffers.iter_mut().rposition(|large| {
            let is_oversized = large.total_bytes / 2 > bytes;
            // `try_reclaim` fails if the buffer is too small, or a frame still uses the memory.
            !is_oversized && large.buffer.try_reclaim(bytes)
        });
        let reused = index.and_then(|index| self.buffers.remove(index));
        reused.unwrap_or_else(|| PooledBuffer { buffer: BytesMut::with_capacity(bytes), total_bytes: bytes })
    }
}

fn end_address(buffer: &BytesMut) -> usize {
    buffer.as_ptr().addr() + buffer.capacity()
}

#[cfg(test)]
mod tests {
    //! The tests recognize a reused buffer by the address of its frame.

    use alloc::vec::Vec;

    use super::*;

    /// Above `LARGE_BYTES`, so these frames use the pool.
    const FRAME_BYTES: usize = 300_000;
    /// The maximum frame size, which no test reaches.
    const LIMIT_BYTES: usize = 4 << 20;

    /// Receives a frame in pieces, as from a socket. Also returns how many of its bytes had to be
    /// moved to a larger buffer on the way.
    fn receive(buffer_pool: &mut BufferPool, input: &mut BytesMut) -> (Bytes, usize) {
        // `vec!` is fast in Miri, where filling a vector with `resize` would take minutes.
        let mut stream = alloc::vec![7; 4 + FRAME_BYTES];
        stream[..4].copy_from_slice(&u32::try_from(FRAME_BYTES).unwrap().to_be_bytes());
        let mut rest = &stream[..];
        let mut moved_bytes = 0;
        loop {
            let address = input.as_ptr();
            buffer_pool.reserve_frame(input, LIMIT_BYTES).unwrap();
            if input.as_ptr() != address {
                moved_bytes += input.len();
            }
            let (piece, after) = rest.split_at(rest.len().min(100_000));
            input.extend_from_slice(piece);
            rest = after;
            if let Some(frame) = buffer_pool.split_frame(input, LIMIT_BYTES).unwrap() {
                assert!(rest.is_empty());
                return (frame, moved_bytes);
            }
        }
    }

    #[test]
    fn memory_is_used_again_when_the_frame_in_it_is_dropped() {
        let mut buffer_pool = BufferPool::default();
        let mut input = BytesMut::new();
        let [first, second, third, fourth] = [(); 4].map(|()| receive(&mut buffer_pool, &mut input).0.as_ptr());

        // Each frame is dropped at once, but by then the pool has lent the buffer for the next one.
        // So two buffers alternate.
        assert_eq!([third, fourth], [first, second]);
    }

    #[test]
    fn the_newest_free_buffer_is_reused_first() {
        let mut buffer_pool = BufferPool::default();
        let mut input = BytesMut::new();
        let held: Vec<Bytes> = (0..5).map(|_| receive(&mut buffer_pool, &mut input).0).collect();
        let last = held[4].as_ptr();
        drop(held);

        // The buffer for `next` was lent before `held` was dropped. So only the frame after `next`
        // can reuse `last`.
        let (next, _) = receive(&mut buffer_pool, &mut input);

        assert_ne!(next.as_ptr(), last);
        assert_eq!(receive(&mut buffer_pool, &mut input).0.as_ptr(), last);
    }

    #[test]
    #[cfg_attr(miri, ignore = "eleven megabytes take minutes")]
    fn memory_is_used_again_when_frames_are_of_several_sizes() {
        let mut buffer_pool = BufferPool::default();
        let mut input = BytesMut::new();
        let sizes = [300_000, 290_000, 250_000, 299_000].into_iter().cycle().take(40);
        let stream: Vec<u8> =
            sizes.flat_map(|size: u32| size.to_be_bytes().into_iter().chain((0..size).map(|_| 7))).collect();
        let mut rest = &stream[..];
        let mut addresses = Vec::new();
        // Keeps each frame alive until the next arrives, like a caller that still uses its reply.
        let mut held = None;
        while addresses.len() < 40 {
            // Fill the spare capacity, as a socket read does. Add 64 bytes even to a full buffer.
            let room = input.capacity() - input.len();
            let (piece, after) = rest.split_at(rest.len().min(room.max(64)));
            input.extend_from_slice(piece);
            rest = after;
            while let Some(frame) = buffer_pool.split_frame(&mut input, LIMIT_BYTES).unwrap() {
                addresses.push(frame.as_ptr());
                held = Some(frame);
            }
            buffer_pool.reserve_frame(&mut input, LIMIT_BYTES).unwrap();
        }
        drop(held);
        addresses.sort();
        addresses.dedup();

        // Three buffers can be in use at once: for `held`, for the new frame, and for `input`.
        // Allow a fourth, because a free buffer may be too small for the next frame.
        let max_buffers = 4;
        assert!(addresses.len() <= max_buffers, "{} buffers for 40 frames", addresses.len());
        // The allocator might repeat addresses by itself, so check that the pool really keeps
        // buffers. It cannot have all of them, because one is lent.
        assert!((1..max_buffers).contains(&buffer_pool.buffers.len()), "{} kept", buffer_pool.buffers.len());
    }

    #[test]
    fn the_memory_of_a_much_larger_frame_is_not_used_again() {
        let mut buffer_pool = BufferPool::default();
        let mut input = BytesMut::new();
        input.extend_from_slice(&u32::try_from(3 * FRAME_BYTES).unwrap().to_be_bytes());
        input.extend_from_slice(&alloc::vec![7; 3 * FRAME_BYTES]);
        assert!(buffer_pool.split_frame(&mut input, LIMIT_BYTES).unwrap().is_some());

        let capacities = [(); 4].map(|()| {
            receive(&mut buffer_pool, &mut input);
            input.capacity()
        });

        // The pool skips a buffer of more than twice the needed size, and lends exact fits instead.
        assert_eq!(capacities, [4 + FRAME_BYTES; 4]);
    }

    #[test]
    fn frames_of_one_size_are_read_into_their_final_place() {
        let mut buffer_pool = BufferPool::default();
        let mut input = BytesMut::new();
        // Keeps each frame alive until the next arrives.
        let mut held = None;
        let moved: Vec<usize> = (0..10)
            .map(|_| {
                let (frame, moved_bytes) = receive(&mut buffer_pool, &mut input);
                held = Some(frame);
                moved_bytes
            })
            .collect();

        // The first frame outgrows the caller's own buffer, and moves to one from the pool. For
        // each later frame, the pool has lent a buffer of the right size in advance.
        assert!(moved[0] > 0);
        assert_eq!(moved[1..], [0; 9]);
    }

    #[test]
    fn the_callers_own_buffers_are_not_pooled() {
        let mut buffer_pool = BufferPool::default();
        let mut input = BytesMut::new();
        for _ in 0..10 {
            drop(receive(&mut buffer_pool, &mut input));
            // The caller discards the lent buffer, and continues with one of its own.
            input = BytesMut::with_capacity(100);
        }

        // Each frame outgrows the caller's 100 bytes, and moves to a buffer from the pool. Only
        // that one returns to the pool: the caller's ten buffers must not pile up in it.
        assert!(buffer_pool.buffers.len() <= 1, "{} kept", buffer_pool.buffers.len());
    }

    #[test]
    fn the_first_small_frame_after_clear_releases_the_large_input_buffer() {
        let mut buffer_pool = BufferPool::default();
        let mut input = BytesMut::new();
        receive(&mut buffer_pool, &mut input);
        // The pool has lent a buffer for another large frame.
        assert!(input.capacity() > FRAME_BYTES);
        let mut capacity_after_small_frame = |buffer_pool: &mut BufferPool| {
            input.extend_from_slice(b"\0\0\0\x01a");
            assert_eq!(buffer_pool.split_frame(&mut input, LIMIT_BYTES).unwrap().unwrap(), "a");
            input.capacity()
        };
        // Normally, a small frame leaves that buffer in place.
        assert!(capacity_after_small_frame(&mut buffer_pool) >= LARGE_BYTES);

        buffer_pool.clear();

        // `clear` has no access to `input`, so the next `split_frame` replaces it with an empty
        // buffer.
        assert_eq!(capacity_after_small_frame(&mut buffer_pool), 0);
    }

    #[test]
    #[cfg_attr(miri, ignore = "thirty megabytes take a quarter of an hour")]
    fn the_pool_is_bounded_and_clear_empties_it() {
        let mut buffer_pool = BufferPool::default();
        let mut input = BytesMut::new();
        // The frames stay alive, so each needs its own buffer. That is 30 MB, far above the pool's
        // limit.
        let frames: Vec<Bytes> = (0..100).map(|_| receive(&mut buffer_pool, &mut input).0).collect();
        assert_eq!(frames.len(), 100);
        assert!(buffer_pool.buffers.len() <= MAX_POOL_BYTES / FRAME_BYTES);

        buffer_pool.clear();

        assert!(buffer_pool.buffers.is_empty());
    }
}
