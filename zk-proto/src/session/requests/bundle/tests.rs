//! Tests the encoding of a *bundle*: several queued reads that are sent as one `multiRead`.

use alloc::vec;

use super::*;
use crate::{
    request::{GetChildren, GetData, MultiRead, ReadOp, Request},
    wire::Encoder,
};

const XID: i32 = 7;

fn frame(request: &impl Request) -> Vec<u8> {
    let mut frame = BytesMut::new();
    frame.put_bytes(0, 4);
    frame.put_i32(XID);
    frame.put_i32(request.op().code());
    request.encode(&mut Encoder::new(&mut frame));
    let len = i32::try_from(frame.len() - 4).unwrap();
    frame[..4].copy_from_slice(&len.to_be_bytes());
    frame.into()
}

#[test]
fn a_bundle_is_the_same_frame_as_a_multi_read() {
    let data = GetData::new("/a");
    let children = GetChildren::new("/long/path");
    let single_frames = [frame(&data), frame(&children)];

    let bundle = encode_multi_read(XID, single_frames.iter().map(Vec::as_slice));

    let expected = frame(&MultiRead { ops: vec![ReadOp::GetData(data), ReadOp::GetChildren(children)] });
    assert_eq!(bundle, expected);
}
