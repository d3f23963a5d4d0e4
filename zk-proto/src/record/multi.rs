//! multi and multiRead: several operations in one message, and several results in one reply.
//!
//! Both are a sequence of entries, each a [`MultiHeader`] and the record for its type, and end with
//! a header in which `done` is true. The type of a result is not always that of its operation:
//!
//! | result of | type in the header | record |
//! |---|---|---|
//! | a create2, before 3.7.2 and 3.8.2 | 1 (create) | that of a create |
//! | any operation of a failed multi | −1 (error) | the error code |
//! | a failed read on ClickHouse Keeper | the read's own | none: a *bare error* |
//!
//! A bare error has its code only in the header. It is decoded as [`MultiResult::Error`], and
//! encoded again without a record.
//!
//! Requests and replies share their code through two macros: `bodies!` defines the entries, and
//! `multi!` their sequence. Both also convert to [`Value`], the untyped form for tools.

use alloc::vec::Vec;

use super::{
    CheckVersionRequest, Create2Response, CreateRequest, CreateResponse, CreateTtlRequest, DeleteRequest,
    ErrorResponse, ExistsRequest, GetAclRequest, GetChildren2Request, GetChildrenRequest, GetChildrenResponse,
    GetDataRequest, GetDataResponse, SetAclRequest, SetDataRequest, SetDataResponse, SyncRequest,
    value::{AsValue, FromValueError, Value},
};
use crate::{
    code::{ErrorCode, OpCode},
    wire::{DecodeError, DecodeErrorKind, Decoder, Encoder, Jute},
};

records! {
    /// Precedes every operation and every result of a multi, and ends it.
    pub struct MultiHeader = "MultiHeader" {
        /// The operation. `Error` in the result of one that failed, and at the end.
        op = "type": OpCode,
        /// Whether this is the end.
        done = "done": bool,
        /// The error of a result. −1 in a request, and at the end.
        err = "err": ErrorCode,
    }
}

impl MultiHeader {
    /// The header that ends a multi. `SystemError` is just the code −1, not an actual error.
    pub const END: Self = Self { op: OpCode::Error, done: true, err: ErrorCode::SystemError };

    /// Returns the header of an operation in a request, where `err` is always −1.
    pub(crate) const fn of(op: OpCode) -> Self {
        Self { op, done: false, err: ErrorCode::SystemError }
    }

    /// Returns whether this is the header of a result that has failed, and has no record.
    pub(crate) fn is_bare_error(&self) -> bool {
        self.err != ErrorCode::Ok && self.op != OpCode::Error
    }
}

/// A header and its record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MultiEntry<B> {
    /// The header.
    pub header: MultiHeader,
    /// The record.
    pub body: B,
}

/// Defines the enum of an entry's possible records. A variant is written as
/// `Variant(RecordType = "wire name") = opcodes that select it`. The `else` variant is for opcodes
/// without a record. The enum also needs a function `from_bare_error`.
macro_rules! bodies {
    (
        $(#[$meta:meta])*
        pub enum $name:ident {
            $( $(#[$variant_meta:meta])* $variant:ident($record:ident = $wire_name:literal) = $($op:ident)|+, )*
        }
        $( $(#[$empty_meta:meta])* else $empty:ident = $($empty_op:ident)|+; )?
    ) => {
        $(#[$meta])*
        #[derive(Clone, Debug, PartialEq, Eq)]
        #[non_exhaustive]
        pub enum $name {
            $( $(#[$variant_meta])* $variant($record), )*
            $( $(#[$empty_meta])* $empty, )?
        }

        impl $name {
            fn encode(&self, out: &mut Encoder<'_>) {
                match self {
                    $( Self::$variant(record) => record.encode(out), )*
                    $( Self::$empty => {} )?
                }
            }

            fn decode(op: OpCode, input: &mut Decoder) -> Result<Self, DecodeError> {
                match op {
                    $( $(OpCode::$op)|+ => input.get().map(Self::$variant), )*
                    $( $(OpCode::$empty_op)|+ => Ok(Self::$empty), )?
                    _ => Err(input.error(DecodeErrorKind::UnknownMultiEntry(op.code()))),
                }
            }

            fn to_value(&self) -> Option<(&'static str, Value)> {
                match self {
                    $( Self::$variant(record) => Some(($wire_name, record.to_value())), )*
                    $( Self::$empty => None, )?
                }
            }

            fn from_value(op: OpCode, value: Option<&Value>) -> Result<Self, FromValueError> {
                match op {
                    $( $(OpCode::$op)|+ => $record::from_field(value).map(Self::$variant), )*
                    $( $(OpCode::$empty_op)|+ => Ok(Self::$empty), )?
                    _ => Err(FromValueError::expected("a type that can stand in a multi")),
                }
            }
        }

        impl MultiEntry<$name> {
            fn encode(&self, out: &mut Encoder<'_>) {
                self.header.encode(out);
                match $name::from_bare_error(&self.header) {
                    // The header already has the error, so no record follows.
                    Some(error) if error == self.body => {}
                    _ => self.body.encode(out),
                }
            }

            fn to_value(&self) -> Value {
                let mut fields = alloc::vec![("header", self.header.to_value())];
                if let Some((record, body)) = self.body.to_value() {
                    fields.push(("record", Value::Text(record.into())));
                    fields.push(("body", body));
                }
                Value::Record(fields)
            }
        }

        #[cfg(feature = "arbitrary")]
        impl<'a> arbitrary::Arbitrary<'a> for MultiEntry<$name> {
            fn arbitrary(u: &mut arbitrary::Unstructured<'a>) -> arbitrary::Result<Self> {
                const OPS: &[OpCode] = &[$( $(OpCode::$op,)+ )* $( $(OpCode::$empty_op,)+ )?];
                let err = if u.arbitrary()? { u.arbitrary()? } else { ErrorCode::Ok };
                let header = MultiHeader { op: *u.choose(OPS)?, done: false, err };
                if let Some(body) = $name::from_bare_error(&header) {
                    return Ok(Self { header, body });
                }
                let body = match header.op {
                    $( $(OpCode::$op)|+ => $name::$variant(u.arbitrary()?), )*
                    $( $(OpCode::$empty_op)|+ => $name::$empty, )?
                    _ => return Err(arbitrary::Error::IncorrectFormat),
                };
                Ok(Self { header, body })
            }
        }
    };
}

bodies! {
    /// An operation of a multi or a multiRead.
    ///
    /// Servers refuse a multi that mixes reads and writes. They also refuse `Exists`, `GetAcl`,
    /// `SetAcl`, `GetChildren2` and `Sync` in any multi. These variants exist so that proxies can
    /// decode them, and servers can name them in a refusal.
    pub enum MultiOp {
        /// create, create2 or createContainer, as the header says.
        Create(CreateRequest = "CreateRequest") = Create | Create2 | CreateContainer,
        /// createTTL.
        CreateTtl(CreateTtlRequest = "CreateTTLRequest") = CreateTtl,
        /// delete.
        Delete(DeleteRequest = "DeleteRequest") = Delete,
        /// setData.
        SetData(SetDataRequest = "SetDataRequest") = SetData,
        /// check.
        Check(CheckVersionRequest = "CheckVersionRequest") = Check,
        /// getData, in a multiRead.
        GetData(GetDataRequest = "GetDataRequest") = GetData,
        /// getChildren, in a multiRead.
        GetChildren(GetChildrenRequest = "GetChildrenRequest") = GetChildren,
        /// exists, which servers reject in a multi.
        Exists(ExistsRequest = "ExistsRequest") = Exists,
        /// getACL, which servers reject in a multi.
        GetAcl(GetAclRequest = "GetACLRequest") = GetAcl,
        /// setACL, which servers reject in a multi.
        SetAcl(SetAclRequest = "SetACLRequest") = SetAcl,
        /// getChildren2, which servers reject in a multi.
        GetChildren2(GetChildren2Request = "GetChildren2Request") = GetChildren2,
        /// sync, which servers reject in a multi.
        Sync(SyncRequest = "SyncRequest") = Sync,
    }
}

bodies! {
    /// A result of a multi or a multiRead.
    pub enum MultiResult {
        /// The result of a create. Also that of a create2, until the fix in 3.7.2, 3.8.2 and 3.9.0.
        Create(CreateResponse = "CreateResponse") = Create,
        /// The result of a create2, createContainer or createTTL.
        Create2(Create2Response = "Create2Response") = Create2 | CreateContainer | CreateTtl,
        /// The result of a setData.
        SetData(SetDataResponse = "SetDataResponse") = SetData,
        /// The result of a getData.
        GetData(GetDataResponse = "GetDataResponse") = GetData,
        /// The result of a getChildren.
        GetChildren(GetChildrenResponse = "GetChildrenResponse") = GetChildren,
        /// The result of an operation that failed, or of any operation of a multi that failed.
        Error(ErrorResponse = "ErrorResponse") = Error,
    }
    /// The result of a delete or a check.
    else Done = Delete | Check;
}

impl MultiOp {
    /// Returns `None`, because only results can be errors.
    fn from_bare_error(_: &MultiHeader) -> Option<Self> {
        None
    }
}

impl MultiResult {
    fn from_bare_error(header: &MultiHeader) -> Option<Self> {
        header.is_bare_error().then_some(Self::Error(ErrorResponse { err: header.err }))
    }
}

/// Defines a multi request or reply: a sequence of entries with bodies of type `$body`. That type
/// comes from `bodies!`.
macro_rules! multi {
    ($(#[$meta:meta])* $name:ident, $wire_name:literal, $body:ident) => {
        $(#[$meta])*
        #[derive(Clone, Debug, PartialEq, Eq)]
        pub struct $name {
            /// The entries.
            pub entries: Vec<MultiEntry<$body>>,
            /// The header after the last entry; `done` is true.
            pub end: MultiHeader,
        }

        impl Default for $name {
            fn default() -> Self {
                Self { entries: Vec::new(), end: MultiHeader::END }
            }
        }

        impl Jute for $name {
            const MIN_BYTES: usize = MultiHeader::MIN_BYTES;

            fn encode(&self, out: &mut Encoder<'_>) {
                for entry in &self.entries {
                    entry.encode(out);
                }
                self.end.encode(out);
            }

            fn decode(input: &mut Decoder) -> Result<Self, DecodeError> {
                let mut entries = Vec::new();
                loop {
                    let header: MultiHeader = input.get()?;
                    if header.done {
                        return Ok(Self { entries, end: header });
                    }
                    let body = match $body::from_bare_error(&header) {
                        Some(body) => body,
                        None => $body::decode(header.op, input).map_err(|error| error.in_field($wire_name, "entries"))?,
                    };
                    entries.push(MultiEntry { header, body });
                }
            }
        }

        impl AsValue for $name {
            fn to_value(&self) -> Value {
                let mut entries: Vec<Value> = self.entries.iter().map(MultiEntry::<$body>::to_value).collect();
                entries.push(Value::Record(alloc::vec![("header", self.end.to_value())]));
                Value::Record(alloc::vec![("entries", Value::Vector(entries))])
            }

            fn from_value(value: &Value) -> Result<Self, FromValueError> {
                let Some(Value::Vector(values)) = value.get("entries") else {
                    return Err(FromValueError::expected("entries"));
                };
                let (end, values) = values.split_last().ok_or_else(|| FromValueError::expected("a last entry"))?;
                // Decoders stop at `done`, so only the last header may have it.
                let parse_header = |value: &Value, is_last: bool| {
                    let header = MultiHeader::from_field(value.get("header"))?;
                    let expected = "`done` in the last header, and only there";
                    if header.done == is_last { Ok(header) } else { Err(FromValueError::expected(expected).within("entries")) }
                };
                let parse_entry = |value: &Value| {
                    let header = parse_header(value, false)?;
                    let body = match $body::from_bare_error(&header) {
                        Some(body) => body,
                        None => $body::from_value(header.op, value.get("body"))?,
                    };
                    Ok(MultiEntry { header, body })
                };
                let entries = values.iter().map(parse_entry).collect::<Result<_, _>>()?;
                Ok(Self { entries, end: parse_header(end, true)? })
            }
        }
    };
}

multi! {
    /// multi and multiRead.
    MultiRequest, "MultiRequest", MultiOp
}

multi! {
    /// The results of a multi or a multiRead.
    ///
    /// A failed multi applies nothing, but has no error in its [`ReplyHeader`](super::ReplyHeader).
    /// Instead, each result is a [`MultiResult::Error`]. The operation that failed has its own
    /// code, earlier ones have `Ok`, and later ones `RuntimeInconsistency`.
    MultiResponse, "MultiResponse", MultiResult
}

#[cfg(feature = "arbitrary")]
mod arbitrary_multi {
    use super::{MultiHeader, MultiRequest, MultiResponse};
    use arbitrary::{Arbitrary, Result, Unstructured};

    impl<'a> Arbitrary<'a> for MultiRequest {
        fn arbitrary(u: &mut Unstructured<'a>) -> Result<Self> {
            Ok(Self { entries: u.arbitrary_iter()?.collect::<Result<_>>()?, end: MultiHeader::END })
        }
    }

    impl<'a> Arbitrary<'a> for MultiResponse {
        fn arbitrary(u: &mut Unstructured<'a>) -> Result<Self> {
            Ok(Self { entries: u.arbitrary_iter()?.collect::<Result<_>>()?, end: MultiHeader::END })
        }
    }
}
