//! Every record decodes to what was encoded. A mutated [`Value`] either encodes to a valid record,
//! or is rejected.
//!
//! The first input byte selects the record type. The rest supplies its fields, then the mutation.
//!
//! The *typed* codec works on a struct for each record. The *generic* one works on a `Value`, a
//! JSON-like tree of the record's fields.

use std::fmt::Debug;

use arbitrary::{Arbitrary, Result, Unstructured};
use bytes::{Bytes, BytesMut};
use zk_proto::{
    record::*,
    wire::{Decoder, Encoder, Jute},
};

macro_rules! records {
    ($($type:ident = $name:literal,)*) => {
        /// Every record with its check. Only append to this list: seeds select by index.
        pub const RECORDS: &[(&str, fn(&mut Unstructured<'_>) -> Result<()>)] = &[
            $(($name, |fields| {
                let value = check_roundtrip::<$type>($name, &$type::arbitrary(fields)?, fields.arbitrary()?);
                check_mutated($name, value, fields)
            })),*
        ];
    };
}

records! {
    Id = "Id",
    Acl = "ACL",
    Stat = "Stat",
    ClientInfo = "ClientInfo",
    ConnectRequest = "ConnectRequest",
    ConnectResponse = "ConnectResponse",
    RequestHeader = "RequestHeader",
    ReplyHeader = "ReplyHeader",
    MultiHeader = "MultiHeader",
    AuthPacket = "AuthPacket",
    SetWatches = "SetWatches",
    SetWatches2 = "SetWatches2",
    GetDataRequest = "GetDataRequest",
    ExistsRequest = "ExistsRequest",
    GetChildrenRequest = "GetChildrenRequest",
    GetChildren2Request = "GetChildren2Request",
    SetDataRequest = "SetDataRequest",
    ReconfigRequest = "ReconfigRequest",
    SetDataResponse = "SetDataResponse",
    SetAclResponse = "SetACLResponse",
    ExistsResponse = "ExistsResponse",
    GetSaslRequest = "GetSASLRequest",
    SetSaslResponse = "SetSASLResponse",
    CreateRequest = "CreateRequest",
    CreateTtlRequest = "CreateTTLRequest",
    DeleteRequest = "DeleteRequest",
    DeleteContainerRequest = "DeleteContainerRequest",
    CheckVersionRequest = "CheckVersionRequest",
    SyncRequest = "SyncRequest",
    SyncResponse = "SyncResponse",
    GetAclRequest = "GetACLRequest",
    GetAclResponse = "GetACLResponse",
    SetAclRequest = "SetACLRequest",
    AddWatchRequest = "AddWatchRequest",
    WatcherEvent = "WatcherEvent",
    ErrorResponse = "ErrorResponse",
    CreateResponse = "CreateResponse",
    Create2Response = "Create2Response",
    GetDataResponse = "GetDataResponse",
    GetChildrenResponse = "GetChildrenResponse",
    GetChildren2Response = "GetChildren2Response",
    GetAllChildrenNumberRequest = "GetAllChildrenNumberRequest",
    GetAllChildrenNumberResponse = "GetAllChildrenNumberResponse",
    CheckWatchesRequest = "CheckWatchesRequest",
    RemoveWatchesRequest = "RemoveWatchesRequest",
    GetEphemeralsRequest = "GetEphemeralsRequest",
    GetEphemeralsResponse = "GetEphemeralsResponse",
    WhoAmIResponse = "WhoAmIResponse",
    MultiRequest = "MultiRequest",
    MultiResponse = "MultiResponse",
}

/// Checks one input.
pub fn check(data: &[u8]) {
    let Some((&choice, fields)) = data.split_first() else { return };
    let (_, check) = RECORDS[usize::from(choice) % RECORDS.len()];
    // An input that is too short for a record is not a failure.
    let _ = check(&mut Unstructured::new(fields));
}

/// Checks the round trip through both the typed and the generic codec, and that decoding fails if
/// the bytes are truncated at `cut`. Returns the record's generic value.
fn check_roundtrip<T: Jute + PartialEq + Debug>(name: &str, record: &T, cut: u16) -> Value {
    let bytes = encode(record);
    let mut input = Decoder::new(bytes.clone());
    let decoded = input.get::<T>().unwrap_or_else(|error| panic!("{error} in {record:?}"));
    assert_eq!(&decoded, record);
    assert_eq!(input.remaining(), 0, "{record:?}");
    assert_eq!(encode(&decoded), bytes, "{record:?}");
    assert!(bytes.len() >= T::MIN_BYTES, "{record:?}");

    let value = check_generic_codec(name, record, &bytes);
    check_truncated(name, record, &bytes, cut);
    value
}

fn check_generic_codec(name: &str, record: &impl Debug, bytes: &Bytes) -> Value {
    let codec = record_type(name).expect("every name is in the table");
    let value = codec.decode(&mut Decoder::new(bytes.clone())).expect("the typed decoder accepted these bytes");
    let mut out = BytesMut::new();
    codec.encode(&value, &mut Encoder::new(&mut out)).expect("a decoded record fits its type");
    assert_eq!(out, *bytes, "{record:?}");
    value
}

fn check_truncated<T: Jute + Debug>(name: &str, record: &T, bytes: &Bytes, cut: u16) {
    let cut = usize::from(cut) % bytes.len().max(1);
    let truncated = Decoder::new(bytes.slice(..cut)).get::<T>();
    // The only optional field is `read_only`, the last byte of a connect request or response.
    let lacks_only_optional_field = name.starts_with("Connect") && cut + 1 == bytes.len();
    assert!(
        truncated.is_err() || lacks_only_optional_field,
        "{record:?} decodes from only {cut} of its {} bytes",
        bytes.len()
    );
}

/// Mutates `value`, and checks that the encoder writes either a valid record or nothing.
fn check_mutated(name: &str, mut value: Value, changes: &mut Unstructured<'_>) -> Result<()> {
    mutate(&mut value, changes)?;
    let record = record_type(name).expect("every name is in the table");
    let mut out = BytesMut::new();
    if let Err(refused) = record.encode(&value, &mut Encoder::new(&mut out)) {
        assert!(
            out.is_empty() && !refused.to_string().is_empty(),
            "expected a message and no output for {value:?}, got {refused:?} and {out:x?}"
        );
        return Ok(());
    }
    let mut input = Decoder::new(out.clone().freeze());
    let read = record.decode(&mut input).unwrap_or_else(|error| panic!("{error} in {value:?}"));
    assert_eq!(input.remaining(), 0, "{value:?}");
    let mut again = BytesMut::new();
    record.encode(&read, &mut Encoder::new(&mut again)).expect("a decoded record fits its type");
    assert_eq!(again, out, "{value:?}");
    Ok(())
}

/// Replaces or removes one part of a value.
fn mutate(value: &mut Value, u: &mut Unstructured<'_>) -> Result<()> {
    match value {
        Value::Record(fields) if !fields.is_empty() && u.ratio(7, 8)? => {
            let index = u.choose_index(fields.len())?;
            if u.ratio(1, 8)? {
                fields.remove(index);
                return Ok(());
            }
            mutate(&mut fields[index].1, u)
        }
        Value::Vector(items) if !items.is_empty() && u.ratio(3, 4)? => {
            let index = u.choose_index(items.len())?;
            mutate(&mut items[index], u)
        }
        _ => {
            *value = arbitrary_value(u, 2)?;
            Ok(())
        }
    }
}

/// Returns a value with at most `depth` levels of vectors and records.
fn arbitrary_value(u: &mut Unstructured<'_>, depth: usize) -> Result<Value> {
    // Kinds 5 and 6 contain further values.
    let last_kind = if depth == 0 { 4 } else { 6 };
    Ok(match u.int_in_range(0..=last_kind)? {
        0 => Value::Null,
        1 => Value::Boolean(u.arbitrary()?),
        2 => Value::Number(u.arbitrary()?),
        3 => Value::Text(u.arbitrary()?),
        4 => Value::Buffer(Bytes::from(u.arbitrary::<Vec<u8>>()?)),
        5 => Value::Vector((0..u.int_in_range(0..=3)?).map(|_| arbitrary_value(u, depth - 1)).collect::<Result<_>>()?),
        // The field names of an ACL entry, so that the encoder may accept the record.
        _ => Value::Record(vec![("id", arbitrary_value(u, depth - 1)?), ("perms", arbitrary_value(u, depth - 1)?)]),
    })
}

fn encode<T: Jute>(record: &T) -> Bytes {
    let mut out = BytesMut::new();
    Encoder::new(&mut out).put(record);
    out.freeze()
}
