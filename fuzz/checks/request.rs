//! A request either fails validation with a message, or encodes to exactly its operation's record.
//!
//! The input is turned into a request with arbitrary paths, data, ACLs and TTLs.

use arbitrary::{Arbitrary, Unstructured};
use bytes::{Bytes, BytesMut};
use zk_proto::{
    fuzzing::AnyRequest,
    record::record_type,
    request::Request,
    wire::{Decoder, Encoder},
};

/// Checks one input.
pub fn check(data: &[u8]) {
    let Ok(request) = AnyRequest::arbitrary_take_rest(Unstructured::new(data)) else { return };
    if let Err(refused) = request.validate() {
        assert!(!refused.to_string().is_empty(), "{request:?}");
        return;
    }
    let encoded = encode(|out| request.encode(out));
    let Some(name) = request.op().request_record() else {
        return assert!(encoded.is_empty(), "{request:?} should have no body");
    };
    let record = record_type(name).expect("the record of an operation is in the table");
    let mut input = Decoder::new(encoded.clone());
    let value = record.decode(&mut input).unwrap_or_else(|error| panic!("{error} in {request:?}"));
    assert_eq!(input.remaining(), 0, "trailing bytes after {name}: {request:?}");
    assert_eq!(
        encode(|out| record.encode(&value, out).expect("a decoded record can be encoded")),
        encoded,
        "{request:?}"
    );
}

fn encode(write: impl FnOnce(&mut Encoder<'_>)) -> Bytes {
    let mut out = BytesMut::new();
    write(&mut Encoder::new(&mut out));
    out.freeze()
}
