//! Reuses the memory of large frames.
//!
//! When a frame of half a megabyte is dropped, the allocator usually returns its memory to the
//! system, and the next frame causes page faults, which cost more than all copying.
//!
//! The caller reads from its socket into a buffer, `input`, and frames are slices of that buffer.
//! The pool *lends* a large buffer by replacing `input` with it. The pool takes a used-up buffer
//! back, and lends it again once all its frames are dropped. An idle caller clears the pool.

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
mod tests;
