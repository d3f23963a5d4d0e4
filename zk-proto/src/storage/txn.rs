//! Decodes the records of a server's transaction log, in the formats of all ZooKeeper releases.

use alloc::vec::Vec;

use bytes::Bytes;

use super::records::{
    CheckVersionTxn, CloseSessionTxn, CreateContainerTxn, CreateSessionTxn, CreateTtlTxn, CreateTxn, DeleteTxn,
    ErrorTxn, SetAclTxn, SetDataTxn, TxnDigest, TxnHeader,
};
use crate::{
    code::{ErrorCode, OpCode},
    wire::{DecodeError, Decoder, Jute},
};

/// A transaction of a log.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct LogRecord {
    /// The position in the file, in bytes.
    pub offset: u64,
    /// The session and the time.
    pub header: TxnHeader,
    /// What it does.
    pub txn: Txn,
    /// The digest of the tree after it. Since 3.6, unless that is turned off.
    pub digest: Option<TxnDigest>,
}

/// What a transaction does.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Txn {
    /// A session begins.
    CreateSession(CreateSessionTxn),
    /// A session was closed or has expired; before 3.6 without the list of its nodes.
    CloseSession(Option<CloseSessionTxn>),
    /// A node is created: persistent or ephemeral.
    Create(CreateTxn),
    /// A node with a time to live is created.
    CreateTtl(CreateTtlTxn),
    /// A container is created.
    CreateContainer(CreateContainerTxn),
    /// A node is deleted. The operation is `DeleteContainer` if the servers deleted it themselves.
    Delete(DeleteTxn),
    /// A node's data is set. For the operation `Reconfig`, the node is `/zookeeper/config`.
    SetData(SetDataTxn),
    /// A node's ACL is set.
    SetAcl(SetAclTxn),
    /// A successful check in a multi.
    Check(CheckVersionTxn),
    /// A request that failed, and changed nothing.
    Error(ErrorTxn),
    /// Several transactions at once. If one of them is an error, nothing changes.
    Multi(Vec<SubTxn>),
    /// An unknown type, with the bytes after the header.
    Unknown(Bytes),
}

/// A part of a multi.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SubTxn {
    /// The operation.
    pub op: OpCode,
    /// What it does.
    pub txn: Txn,
}

impl LogRecord {
    /// Decodes the contents of a log's record, between its length and its end mark.
    pub(super) fn decode(offset: u64, bytes: Bytes) -> Result<Self, DecodeError> {
        let mut input = Decoder::new(bytes);
        let header: TxnHeader = input.get()?;
        let txn = Txn::decode(header.op, &mut input, Nesting::TopLevel)?;
        // No flag announces a digest, but it has a fixed size.
        let digest = if input.remaining() == TxnDigest::MIN_BYTES { Some(input.get()?) } else { None };
        Ok(Self { offset, header, txn, digest })
    }

    /// Returns the error, if the request failed.
    pub fn error(&self) -> Option<ErrorCode> {
        match &self.txn {
            Txn::Error(error) => Some(error.err),
            Txn::Multi(parts) => parts.iter().find_map(|part| match &part.txn {
                // The parts before the failed one have `Ok`, and those after it
                // `RuntimeInconsistency`.
                Txn::Error(error) if !matches!(error.err, ErrorCode::Ok | ErrorCode::RuntimeInconsistency) => {
                    Some(error.err)
                }
                _ => None,
            }),
            _ => None,
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Nesting {
    TopLevel,
    InMulti,
}

impl Txn {
    fn decode(op: OpCode, input: &mut Decoder, nesting: Nesting) -> Result<Self, DecodeError> {
        let is_top_level = nesting == Nesting::TopLevel;
        Ok(match op {
            OpCode::Create | OpCode::Create2 => Self::Create(decode_create(input)?),
            OpCode::CreateTtl => Self::CreateTtl(input.get()?),
            OpCode::CreateContainer => Self::CreateContainer(input.get()?),
            OpCode::Delete | OpCode::DeleteContainer => Self::Delete(input.get()?),
            OpCode::SetData | OpCode::Reconfig => Self::SetData(input.get()?),
            OpCode::SetAcl => Self::SetAcl(input.get()?),
            OpCode::Check => Self::Check(input.get()?),
            OpCode::Error => Self::Error(input.get()?),
            OpCode::CreateSession if is_top_level => Self::CreateSession(input.get()?),
            OpCode::CloseSession if is_top_level => Self::CloseSession(decode_close_session(input)),
            OpCode::Multi if is_top_level => Self::Multi(decode_multi(input)?),
            _ => Self::Unknown(input.rest()),
        })
    }
}

/// The name of `CreateTxn::parent_cversion` in ZooKeeper's jute definition, and so in a
/// `DecodeError`.
const PARENT_CVERSION: &str = "parentCVersion";

/// Decodes a create. Falls back to the format before 3.4, in which the record ends without the
/// parent's `cversion`.
fn decode_create(input: &mut Decoder) -> Result<CreateTxn, DecodeError> {
    let start = input.clone();
    match input.get() {
        Ok(create) => Ok(create),
        Err(error) if error.field == PARENT_CVERSION => {
            let mut old = start;
            let create = CreateTxn {
                path: old.get()?,
                data: old.get()?,
                acl: old.get()?,
                ephemeral: old.get()?,
                parent_cversion: -1,
            };
            if old.remaining() > 0 {
                return Err(error);
            }
            *input = old;
            Ok(create)
        }
        Err(error) => Err(error),
    }
}

/// Decodes the list of the session's ephemeral nodes. Returns `None`, and consumes nothing, if
/// there is no list.
///
/// Servers write the list since 3.6, unless that is turned off, and no flag announces it. So the
/// bytes count as a list only if they decode as absolute paths, followed by a digest or by nothing.
fn decode_close_session(input: &mut Decoder) -> Option<CloseSessionTxn> {
    let mut attempt = input.clone();
    let close: CloseSessionTxn = attempt.get().ok()?;
    // Both the list and each path may be null, hence the two `flatten`s.
    let are_paths = close.paths.iter().flatten().flatten().all(|path| path.starts_with('/'));
    if !are_paths || !matches!(attempt.remaining(), 0 | TxnDigest::MIN_BYTES) {
        return None;
    }
    *input = attempt;
    Some(close)
}

fn decode_multi(input: &mut Decoder) -> Result<Vec<SubTxn>, DecodeError> {
    let count = input.length()?.unwrap_or_default();
    // Each part has at least a type (4 bytes) and a length (4).
    input.check_count(count, 8)?;
    let mut parts = Vec::new();
    for _ in 0..count {
        let op: OpCode = input.get()?;
        let mut data = Decoder::new(input.buffer()?.unwrap_or_default());
        // In a failed multi, a server relabels the parts before the failed one as `Error`, but
        // keeps their original bodies. A follower that catches up logs them in this form. Such a
        // body is longer than an error code. Report it as `Ok`, because this part did not fail.
        let txn = if op == OpCode::Error && data.remaining() > ErrorTxn::MIN_BYTES {
            Txn::Error(ErrorTxn { err: ErrorCode::Ok })
        } else {
            Txn::decode(op, &mut data, Nesting::InMulti)?
        };
        parts.push(SubTxn { op, txn });
    }
    Ok(parts)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Fails if `PARENT_CVERSION` differs from the name in the record's definition.
    #[test]
    fn a_create_from_before_3_4_has_no_parent_cversion() {
        // The path `/a`, empty data, an empty ACL, and the flag `ephemeral`.
        let record = Bytes::from_static(b"\0\0\0\x02/a\0\0\0\0\0\0\0\0\x01");

        let create = decode_create(&mut Decoder::new(record)).unwrap();

        assert_eq!((create.ephemeral, create.parent_cversion), (true, -1));
    }
}
