//! Encodes a request directly into the send queue's buffer.
//!
//! The new frame is a [`Draft`] until the session has checked its size, and calls `push` or
//! `discard`. Large payloads are not copied: they are *spliced* in when the frame is sent.

use alloc::boxed::Box;

use bytes::BytesMut;

use crate::{
    Chroot,
    acl::DefaultAcl,
    code::OpCode,
    session::requests::{
        bundle::limits::PromisedSize,
        capabilities::OpSet,
        entry::{Entry, Frame, Owner, RequestId, Spliced, WriteKind},
        layout::LENGTH_BYTES,
        send_queue::SendQueue,
    },
    wire::Encoder,
};

/// An empty buffer may keep this much capacity.
const MAX_IDLE_CAPACITY: usize = 1 << 20;

pub(in crate::session::requests) struct Draft {
    xid: i32,
    op: OpCode,
    /// The frame's offset in the buffer.
    start: usize,
    /// The frame's size, including its length field and spliced payloads.
    pub(super) bytes: usize,
    /// `op`, or for a multi, the operation in it that needs the highest ZooKeeper version.
    pub(super) required_op: OpCode,
    /// The caller's upper bound for the size of the result, which lets reads share a `multiRead`.
    pub(super) promised_size: Option<PromisedSize>,
    /// The number of ACL entries with the scheme `auth`, which the server expands.
    pub(super) auth_entries: usize,
}

impl<T> SendQueue<T> {
    /// Encodes a frame at the end of the buffer. It is not queued until [`push`](Self::push).
    #[inline(always)]
    pub(in crate::session::requests) fn draft(
        &mut self,
        xid: i32,
        op: OpCode,
        root: &Chroot,
        default_acl: Option<&DefaultAcl>,
        watch_flag: bool,
        encode: impl FnOnce(&mut Encoder<'_>),
    ) -> Draft {
        let start = self.buffer.len();
        self.splices.clear();
        let mut guard = TruncateOnPanic { buffer: &mut self.buffer, start: Some(start) };
        // The length, which is not known yet, and the header.
        let head = [0, xid, op.code()].map(i32::to_be_bytes);
        guard.buffer.extend_from_slice(head.as_flattened());
        let mut out = Encoder::new(guard.buffer)
            .with_splices(&mut self.splices, start)
            .with_root(root)
            .with_default_acl(default_acl)
            .with_watch(watch_flag);
        encode(&mut out);
        let auth_entries = out.auth_entries;
        guard.start = None;
        drop(guard);
        let bytes = self.buffer.len() - start + self.splices.iter().map(|splice| splice.payload.len()).sum::<usize>();
        // A frame that overflows this will fail the size check.
        let len = i32::try_from(bytes - LENGTH_BYTES).unwrap_or(i32::MAX);
        self.buffer[start..start + LENGTH_BYTES].copy_from_slice(&len.to_be_bytes());
        Draft { xid, op, start, bytes, required_op: op, promised_size: None, auth_entries }
    }

    /// As `draft`, but with no chroot, default ACL or watch flag.
    #[inline]
    pub(in crate::session::requests) fn draft_plain(
        &mut self,
        xid: i32,
        op: OpCode,
        encode: impl FnOnce(&mut Encoder<'_>),
    ) -> Draft {
        self.draft(xid, op, &Chroot::default(), None, false, encode)
    }

    pub(super) fn discard(&mut self, draft: Draft) {
        self.buffer.truncate(draft.start);
        // A frame that was too large to be sent must not keep its memory.
        if self.buffer.is_empty() && self.buffer.capacity() > MAX_IDLE_CAPACITY {
            self.buffer = BytesMut::new();
        }
    }

    /// Queues a draft, which must be the latest one. `resend` allows a resend after a disconnect.
    #[inline(always)]
    pub(in crate::session::requests) fn push(
        &mut self,
        draft: Draft,
        id: RequestId,
        owner: Owner<T>,
        resend: bool,
        has_timeout: bool,
    ) {
        let len = self.buffer.len() - draft.start;
        let frame = if self.splices.is_empty() {
            Frame::Buffered { len }
        } else {
            Frame::Spliced(Box::new(Spliced { len, splices: core::mem::take(&mut self.splices) }))
        };
        self.retained_bytes += draft.bytes;
        self.entries.push_back(Entry {
            id,
            xid: draft.xid,
            op: draft.op,
            owner,
            frame_bytes: draft.bytes.try_into().unwrap_or(u32::MAX),
            sent: None,
            resend,
            write_kind: WriteKind::Program,
            blamed_for_violation: false,
            losses: 0,
            is_prioritized: false,
            has_timeout,
            required_op: OpSet::of(draft.required_op),
            promised_size: draft.promised_size,
            never_bundle: false,
            requests_in_frame: 1,
            result_index: 0,
            frame,
        });
    }
}

/// A guard that removes a half-written frame from the buffer if a request's `encode` panics.
struct TruncateOnPanic<'a> {
    buffer: &'a mut BytesMut,
    /// Where the frame starts. `None` disarms the guard.
    start: Option<usize>,
}

impl Drop for TruncateOnPanic<'_> {
    fn drop(&mut self) {
        if let Some(start) = self.start {
            self.buffer.truncate(start);
        }
    }
}
