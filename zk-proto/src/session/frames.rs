//! Encodes the frames of the session's own requests, and assigns xids.

use bytes::{BufMut, Bytes, BytesMut};

use crate::{
    code::OpCode,
    record::RequestHeader,
    wire::{Encoder, Jute},
};

/// The xids that the protocol reserves.
pub(super) mod xid {
    pub(crate) const NOTIFICATION: i32 = -1;
    pub(crate) const PING: i32 = -2;
    pub(crate) const AUTH: i32 = -4;
    pub(crate) const SET_WATCHES: i32 = -8;
}

/// The last xid before numbering restarts at 1. ClickHouse Keeper treats the xid `i32::MAX` as a
/// request to close the session.
const LAST_XID: i32 = i32::MAX - 1;

pub(super) fn next_xid(next: &mut i32) -> i32 {
    let xid = *next;
    *next = if xid >= LAST_XID { 1 } else { xid + 1 };
    xid
}

/// Returns the frame of a ping: length 8, xid -2 and opcode 11.
pub(super) fn ping() -> Bytes {
    Bytes::from_static(&[0, 0, 0, 8, 0xFF, 0xFF, 0xFF, 0xFE, 0, 0, 0, 11])
}

/// Returns the length field and the header of a request with a record of `body_len` bytes.
pub(super) fn head(xid: i32, op: OpCode, body_len: usize) -> Bytes {
    let mut head = BytesMut::with_capacity(size_of::<i32>() + RequestHeader::MIN_BYTES);
    head.put_i32(i32::try_from(RequestHeader::MIN_BYTES + body_len).unwrap_or(i32::MAX));
    RequestHeader { xid, op }.encode(&mut Encoder::new(&mut head));
    head.freeze()
}

pub(super) fn frame<R: Jute>(xid: i32, op: OpCode, record: &R) -> Bytes {
    frame_with(xid, op, |out| record.encode(out))
}

pub(super) fn frame_with(xid: i32, op: OpCode, encode: impl FnOnce(&mut Encoder<'_>)) -> Bytes {
    let mut body = BytesMut::new();
    encode(&mut Encoder::new(&mut body));
    let mut frame = BytesMut::from(&head(xid, op, body.len())[..]);
    frame.unsplit(body);
    frame.freeze()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn xids_wrap_to_one_before_i32_max() {
        let mut next = i32::MAX - 2;
        let xids = [(); 4].map(|()| next_xid(&mut next));
        assert_eq!(xids, [i32::MAX - 2, i32::MAX - 1, 1, 2]);
    }
}
