//! Limits the size of a [bundle](super), a `multiRead` that combines queued reads.
//!
//! A huge reply can exhaust a server's heap. So the session bundles a read only if its caller
//! *promises* a maximum size for the result. A promise can be wrong: a `getData` promises 1 KiB,
//! and returns 50 KiB. From then on, each `getData` that promises less than 50 KiB is sent
//! unbundled.
//!
//! If the connection breaks with a bundle in flight, its size may have been the cause. So the limit
//! drops to one read per request, and grows again as more reads are sent.

use core::num::NonZeroU32;

use crate::{Limits, Session, code::OpCode, record::Stat, wire::Jute};

/// The maximum promised size of a bundle's reply: the largest node of a default server.
pub(super) const MAX_REPLY_BYTES: usize = 1 << 20;

/// What the result of a read has besides the data: its length and the `Stat`.
const RESULT_OVERHEAD: usize = 4 + Stat::MIN_BYTES;

/// After a bundle was lost, the session must send this many reads to raise `max_reads` by one.
const READS_PER_STEP_AFTER_LOSS: usize = 32;

/// The promised size of a read's result, with its overhead.
#[derive(Clone, Copy, Debug)]
pub(in crate::session) struct PromisedSize(NonZeroU32);

impl PromisedSize {
    /// Returns `None` if the result is too large to share a bundle with another of its size.
    #[inline]
    pub(in crate::session::requests) fn new(bytes: usize) -> Option<Self> {
        let bytes = bytes.checked_add(RESULT_OVERHEAD).filter(|bytes| *bytes <= MAX_REPLY_BYTES / 2)?;
        NonZeroU32::new(bytes.try_into().ok()?).map(Self)
    }

    pub(super) fn bytes(self) -> usize {
        self.0.get() as usize
    }
}

/// What the session has learned from broken promises and lost bundles.
#[derive(Debug, Default)]
pub(in crate::session) struct Bundling {
    /// The size of the largest data that exceeded its promised size.
    pub(in crate::session) oversized_bytes: usize,
    /// As `oversized_bytes`, for child lists. The client logs no warning for these, because their
    /// promises mostly come from tree walks and caches, not from the program.
    oversized_list_bytes: usize,
    /// The value of `oversized_bytes` when the client last logged a warning.
    #[cfg(all(feature = "tracing", feature = "client"))]
    pub(in crate::session) warned_bytes: usize,
    /// The number of new reads since a bundle was lost, if one was.
    reads_since_loss: Option<usize>,
}

impl Bundling {
    pub(super) fn max_reads(&self, limits: &Limits) -> usize {
        // A queue entry stores the number of reads in its frame as a `u16`.
        let configured = limits.bundled_reads.min(usize::from(u16::MAX));
        match self.reads_since_loss {
            Some(reads) => configured.min(1 + reads / READS_PER_STEP_AFTER_LOSS),
            None => configured,
        }
    }

    pub(super) fn note_sent_reads(&mut self, reads: usize) {
        if let Some(count) = &mut self.reads_since_loss {
            *count = count.saturating_add(reads);
        }
    }

    /// Returns whether a read that promises `bytes`, without `RESULT_OVERHEAD`, may be bundled.
    /// Changes nothing: it takes `&mut self` only to share `oversized_bytes_mut`.
    #[inline]
    pub(in crate::session::requests) fn trusts_promise(&mut self, op: OpCode, bytes: usize) -> bool {
        bytes >= *self.oversized_bytes_mut(op)
    }

    fn oversized_bytes_mut(&mut self, op: OpCode) -> &mut usize {
        if op == OpCode::GetChildren { &mut self.oversized_list_bytes } else { &mut self.oversized_bytes }
    }

    /// Notes that a bundle got no usable reply. Its size may have been the reason.
    pub(in crate::session) fn note_lost_bundle(&mut self) {
        self.reads_since_loss = Some(0);
    }
}

impl<T, W: Clone> Session<T, W> {
    /// Checks whether a result is larger than promised. If so, the session stops bundling all reads
    /// of this `op`, queued or future, that promise less than `result_bytes`.
    #[inline]
    pub(in crate::session) fn check_promised_size(
        &mut self,
        op: OpCode,
        promised_size: Option<PromisedSize>,
        result_bytes: usize,
    ) {
        let is_exceeded = |size: Option<PromisedSize>| size.is_some_and(|size| size.bytes() < result_bytes);
        if !is_exceeded(promised_size) {
            return;
        }
        let data_bytes = result_bytes - RESULT_OVERHEAD;
        let largest = self.bundling.oversized_bytes_mut(op);
        // Reads that promise less than `largest` are already excluded from bundles. So only a new
        // maximum affects the queue.
        if data_bytes > *largest {
            *largest = data_bytes;
            for entry in &mut self.send_queue.entries {
                entry.never_bundle |= entry.op == op && is_exceeded(entry.promised_size);
            }
        }
    }
}
