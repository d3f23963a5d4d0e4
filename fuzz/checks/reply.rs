//! Part of the `decode` check: each typed request accepts the same reply bodies as the generic
//! record decoder.

use bytes::Bytes;
use zk_proto::{
    record::Value,
    request::{
        AddWatch, CheckWatches, Create, Create2, Delete, Exists, GetAcl, GetAllChildrenNumber, GetChildren,
        GetChildren2, GetConfig, GetData, GetEphemerals, Multi, MultiRead, Reconfig, RemoveWatches, Request, SetAcl,
        SetData, Sync, WhoAmI,
    },
    wire::{DecodeError, Decoder},
};

/// The reply decoder of one request type.
struct Reader {
    request: &'static str,
    /// The name of the reply's record.
    record: &'static str,
    decode: fn(&mut Decoder) -> Result<(), DecodeError>,
}

macro_rules! readers {
    ($($request:ident = $record:literal,)*) => {
        /// Every request that reads something from its reply.
        const READERS: &[Reader] = &[$(Reader {
            request: stringify!($request),
            record: $record,
            decode: |body| $request::decode(body).map(drop),
        }),*];
    };
}

readers! {
    Create = "CreateResponse",
    Create2 = "Create2Response",
    Exists = "ExistsResponse",
    GetAcl = "GetACLResponse",
    GetAllChildrenNumber = "GetAllChildrenNumberResponse",
    GetChildren = "GetChildrenResponse",
    GetChildren2 = "GetChildren2Response",
    GetConfig = "GetDataResponse",
    GetData = "GetDataResponse",
    GetEphemerals = "GetEphemeralsResponse",
    Multi = "MultiResponse",
    MultiRead = "MultiResponse",
    Reconfig = "GetDataResponse",
    SetAcl = "SetACLResponse",
    SetData = "SetDataResponse",
    WhoAmI = "WhoAmIResponse",
}

/// Checks a reply body. `value` is the generic decoder's result, or `None` if that failed.
pub fn check(record: &str, body: &Bytes, value: Option<&Value>) {
    for Reader { request, decode, .. } in READERS.iter().filter(|reader| reader.record == record) {
        let decoded = decode(&mut Decoder::new(body.clone()));
        let Some(value) = value else {
            assert!(decoded.is_err(), "{request} accepts an invalid {record}: {body:x?}");
            continue;
        };
        // Typed decoders are stricter in two cases: inconsistent multi results, and null strings.
        let must_decode = record != "MultiResponse" && !has_null_text(value);
        if must_decode {
            assert!(decoded.is_ok(), "{request} refuses {value:?}: {decoded:?}");
        }
    }
    // These requests need only the reply header, and must ignore any body.
    let header_only = [Delete::decode, Sync::decode, AddWatch::decode, CheckWatches::decode, RemoveWatches::decode];
    assert!(header_only.iter().all(|decode| decode(&mut Decoder::new(body.clone())).is_ok()));
}

/// Returns whether a path or a child's name is null. Other fields may be null: node data, a whole
/// list, and the user in a `whoAmI` reply.
fn has_null_text(value: &Value) -> bool {
    match value {
        Value::Record(fields) => fields.iter().any(|(name, value)| match value {
            Value::Null => *name == "path",
            value => has_null_text(value),
        }),
        Value::Vector(items) => items.iter().any(|item| *item == Value::Null || has_null_text(item)),
        _ => false,
    }
}
