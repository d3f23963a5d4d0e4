//! Rewrites requests for a server that does not support them.
//!
//! ZooKeeper 3.4 has no create2. So the client sends a create, also within a multi. For a single
//! create, it adds the `Stat` that the reply lacks. No other operation has a substitute.

use alloc::vec::Vec;

use bytes::{BufMut, Bytes, BytesMut};

use super::OpSet;
use crate::{
    SessionId, Zxid,
    code::{AddWatchMode, CreateMode, OpCode},
    record::{MultiRequest, Stat},
    session::requests::layout::{BODY_OFFSET, LENGTH_BYTES, OP_OFFSET, int_at},
    wire::{Decoder, Encoder, Jute},
};

/// Returns false if the request can skip [`adapt`], which copies its frame.
#[inline]
pub(in crate::session::requests) fn may_need_adapting(unsupported: OpSet, op: OpCode) -> bool {
    let related_ops = match op {
        // A multi may contain a create2, the only operation that can be replaced.
        OpCode::Multi => OpSet::CREATE2,
        // ClickHouse Keeper may support `addWatch`, but not its recursive mode.
        OpCode::AddWatch => OpSet::RECURSIVE,
        _ => OpSet::EMPTY,
    };
    unsupported != OpSet::EMPTY && (unsupported.contains(op) || unsupported.overlaps(related_ops))
}

/// Rewrites a frame for which [`may_need_adapting`] is true. Returns `None` if the request has
/// no substitute, and must fail.
pub(in crate::session::requests) fn adapt(unsupported: OpSet, op: OpCode, frame: Vec<Bytes>) -> Option<Adapted> {
    match op {
        OpCode::Create2 => {
            let frame = flatten(frame);
            let stat_fields = StatFields::of(&frame);
            Some(Adapted { op: OpCode::Create, frame: into_create(frame), stat_fields })
        }
        OpCode::Multi => Some(Adapted { op, frame: adapt_multi(unsupported, flatten(frame))?, stat_fields: None }),
        // The server lacks only the recursive mode, so other watches pass unchanged.
        OpCode::AddWatch if !unsupported.contains(op) && !is_recursive(&flatten(frame.clone())) => {
            Some(Adapted { op, frame: flatten(frame).freeze(), stat_fields: None })
        }
        _ => None,
    }
}

/// Replaces each create2 in a multi with a create. Returns `None` if the multi has another
/// unsupported operation.
fn adapt_multi(unsupported: OpSet, frame: BytesMut) -> Option<Bytes> {
    let frame = frame.freeze();
    let Ok(mut request) = Decoder::new(frame.slice(BODY_OFFSET.min(frame.len())..)).get::<MultiRequest>() else {
        // Leave a malformed multi for the server to reject.
        return Some(frame);
    };
    for entry in &mut request.entries {
        match entry.header.op {
            OpCode::Create2 => entry.header.op = OpCode::Create,
            op if unsupported.contains(op) => return None,
            _ => {}
        }
    }
    // Only opcodes have changed, so the old length prefix is still right.
    let mut adapted = BytesMut::from(&frame[..BODY_OFFSET]);
    request.encode(&mut Encoder::new(&mut adapted));
    Some(adapted.freeze())
}

/// The watch mode is the last field of the frame.
fn is_recursive(add_watch: &[u8]) -> bool {
    add_watch.last_chunk().copied().map(i32::from_be_bytes) == Some(AddWatchMode::PersistentRecursive.code())
}

fn flatten(frame: Vec<Bytes>) -> BytesMut {
    let mut joined = BytesMut::with_capacity(frame.iter().map(Bytes::len).sum());
    frame.iter().for_each(|chunk| joined.extend_from_slice(chunk));
    joined
}

/// Turns a create2 into a create: their records are the same.
fn into_create(mut frame: BytesMut) -> Bytes {
    frame[OP_OFFSET..BODY_OFFSET].copy_from_slice(&OpCode::Create.code().to_be_bytes());
    frame.freeze()
}

#[derive(Debug)]
pub(in crate::session::requests) struct Adapted {
    pub(in crate::session::requests) op: OpCode,
    pub(in crate::session::requests) frame: Bytes,
    pub(in crate::session::requests) stat_fields: Option<StatFields>,
}

/// The fields of a new node's `Stat` that follow from the create request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::session) struct StatFields {
    data_length: i32,
    ephemeral: bool,
}

impl StatFields {
    /// Reads the fields from a create frame, which has the header, path, data, ACL and a 4-byte
    /// mode. Path and data each begin with a 4-byte length, which is -1 for null data.
    fn of(frame: &[u8]) -> Option<Self> {
        let path_len = usize::try_from(int_at(frame, BODY_OFFSET)?).ok()?;
        let data_length = int_at(frame, BODY_OFFSET + LENGTH_BYTES + path_len)?.max(0);
        let mode = CreateMode::from(int_at(frame, frame.len().checked_sub(4)?)?);
        Some(Self { data_length, ephemeral: mode.is_ephemeral() })
    }

    /// Completes the reply to a create, so that it reads as the reply to a create2. Everything
    /// about a new node is known except its creation time, which stays zero.
    pub(in crate::session::requests) fn complete(self, reply: &Bytes, zxid: Zxid, session: SessionId) -> Bytes {
        let stat = Stat {
            czxid: zxid,
            mzxid: zxid,
            pzxid: zxid,
            data_length: self.data_length,
            ephemeral_owner: if self.ephemeral { session } else { SessionId(0) },
            ..Stat::default()
        };
        let mut body = BytesMut::with_capacity(reply.len() + Stat::MIN_BYTES);
        body.put_slice(reply);
        stat.encode(&mut Encoder::new(&mut body));
        body.freeze()
    }
}
