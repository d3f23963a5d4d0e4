//! Cuts the reply to a `multiRead` into the results of its reads, without copying them.

use alloc::vec::Vec;

use bytes::{Buf, Bytes};

use crate::{
    code::{ErrorCode, OpCode},
    record::{MultiHeader, Stat},
    session::requests::layout::int_at,
    wire::Jute,
};

/// The result of a read, in the form of a reply to a single one.
pub(super) type ReadResult = (ErrorCode, Bytes);

pub(super) struct BundleResults {
    /// An error in the reply's header applies to every read.
    header_error: ErrorCode,
    parsed: Vec<ReadResult>,
    unparsed: Bytes,
}

impl BundleResults {
    pub(super) fn new(header_error: ErrorCode, body: Bytes, reads: usize) -> Self {
        Self { header_error, parsed: Vec::with_capacity(reads), unparsed: body }
    }

    /// Returns `None` if the reply is malformed. `index` is that of the next result, or of an
    /// earlier one: identical reads share a result.
    #[inline(always)]
    pub(super) fn get(&mut self, index: usize, op: OpCode) -> Option<ReadResult> {
        if self.header_error != ErrorCode::Ok {
            return Some((self.header_error, Bytes::new()));
        }
        if self.parsed.len() <= index {
            self.parsed.push(take_result(&mut self.unparsed, op)?);
        }
        self.parsed.get(index).cloned()
    }

    /// After a malformed result, the start of the next one is unknown.
    pub(super) fn discard_unparsed(&mut self) {
        self.unparsed.clear();
    }
}

#[inline(always)]
fn take_result(reply: &mut Bytes, expected_op: OpCode) -> Option<ReadResult> {
    const HEAD_BYTES: usize = MultiHeader::MIN_BYTES;
    // A result begins with a `MultiHeader`: the operation (4 bytes), `done` (1) and the error (4).
    let op = OpCode::from(int_at(reply, 0)?);
    let err = ErrorCode::from(int_at(reply, 5)?);
    let is_done = reply[4] != 0;
    if is_done {
        // The reply has too few results.
        return None;
    }
    let end = match op {
        OpCode::Error => {
            // The body is the error code, which must not be `Ok`.
            let err = ErrorCode::from(int_at(reply, HEAD_BYTES).filter(|code| *code != 0)?);
            reply.advance(HEAD_BYTES + 4);
            return Some((err, Bytes::new()));
        }
        _ if op != expected_op => return None,
        // ClickHouse Keeper keeps a failed read's opcode, and sends only the header with the error.
        _ if err != ErrorCode::Ok => HEAD_BYTES,
        OpCode::GetData => buffer_end(reply, HEAD_BYTES)?.checked_add(Stat::MIN_BYTES)?,
        // The only other read is `getChildren`.
        _ => child_list_end(reply, HEAD_BYTES)?,
    };
    if end > reply.len() {
        return None;
    }
    reply.advance(HEAD_BYTES);
    Some((err, reply.split_to(end - HEAD_BYTES)))
}

/// A child list is a count, and that many names.
#[inline]
fn child_list_end(reply: &[u8], start: usize) -> Option<usize> {
    let count = int_at(reply, start)?;
    let mut end = start + 4;
    for _ in 0..count {
        end = buffer_end(reply, end)?;
    }
    Some(end)
}

fn buffer_end(reply: &[u8], start: usize) -> Option<usize> {
    const NULL_LENGTH: i32 = -1;
    let len = match int_at(reply, start)? {
        NULL_LENGTH => 0,
        len => usize::try_from(len).ok()?,
    };
    start.checked_add(4)?.checked_add(len)
}
