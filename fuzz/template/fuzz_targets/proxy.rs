//! A template for fuzzing a proxy: it must forward both directions of a ZooKeeper connection
//! unchanged, also when frames arrive in pieces.
#![no_main]

use bytes::{BufMut, BytesMut};
use libfuzzer_sys::fuzz_target;
use zk_proto::{fuzzing::Conversation, wire::split_frame};

// Call your own proxy instead.
fn forward(input: &mut BytesMut, output: &mut BytesMut) {
    while let Some(frame) = split_frame(input, 1 << 20).expect("the frame length is within the limit") {
        output.put_u32(frame.len() as u32);
        output.put(frame);
    }
}

fuzz_target!(|conversation: Conversation| {
    for sent in [conversation.client_bytes(), conversation.server_bytes()] {
        let mut input = BytesMut::new();
        let mut output = BytesMut::new();
        // Any small size will do: it splits the frames across calls.
        for piece in sent.chunks(7) {
            input.extend_from_slice(piece);
            forward(&mut input, &mut output);
        }
        assert_eq!(output, sent);
    }
});
