//! The layout of a request frame: its length, xid and operation (4 bytes each), then the body.

pub(super) const LENGTH_BYTES: usize = 4;
pub(super) const OP_OFFSET: usize = 8;
pub(super) const BODY_OFFSET: usize = 12;

#[inline(always)]
pub(super) fn int_at(bytes: &[u8], offset: usize) -> Option<i32> {
    bytes.get(offset..)?.first_chunk().copied().map(i32::from_be_bytes)
}
