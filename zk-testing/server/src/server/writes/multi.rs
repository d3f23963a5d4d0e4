//! The operation `multi`: its sub-operations and its results.
//!
//! Servers differ in how they decode a multi, and in the order of their checks. This module
//! imitates each [`Version`]. The old `Keeper` sorts before 3.4, and `Keeper26` after 3.10.
//!
//! A create has an operation code, such as `create2`, and a *mode*, such as `Container`. From these
//! the server derives its *kind*, which decides, for example, whether the result has a `Stat`. Up
//! to 3.8, only the mode counts, so a `create2` becomes a plain `create`. 3.9 looks at both.

use zk_proto::{
    code::{CreateMode, ErrorCode, OpCode},
    record::{CreateRequest, CreateTtlRequest, MultiEntry, MultiOp, MultiRequest},
};

use super::prepare::{Change, Create, CreateKind, Operation};
use crate::server::{
    options::{Options, Version},
    requests::answer::ReplyBody,
};

const NO_TTL: i64 = -1;

/// A multi that is refused as a whole, with `MarshallingError`. The variants differ in whether a
/// real server uses up a zxid for it, which clients can see in later replies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MalformedMulti {
    /// The server commits an error transaction, which advances its zxid.
    TakesZxid,
    /// The server replies with an error, without a transaction.
    TakesNoZxid,
}

/// Returns whether a multi or multiRead can contain this operation.
pub(crate) fn is_sub_operation(op: &MultiOp) -> bool {
    let is_write = matches!(
        op,
        MultiOp::Create(_) | MultiOp::CreateTtl(_) | MultiOp::Delete(_) | MultiOp::SetData(_) | MultiOp::Check(_)
    );
    is_write || is_read(op)
}

fn is_read(op: &MultiOp) -> bool {
    matches!(op, MultiOp::GetData(_) | MultiOp::GetChildren(_))
}

/// Returns the operations of a multi, which must all be valid writes.
pub(crate) fn parse_operations(request: MultiRequest, options: &Options) -> Result<Vec<Operation>, MalformedMulti> {
    if request.entries.first().is_some_and(|entry| is_read(&entry.body)) {
        // A multi with a read always fails, so the only question is whether it takes a zxid. A real
        // server still decodes the first write after leading reads. If that write is malformed, its
        // error applies, which may be `TakesNoZxid`.
        if let Some(first_write) = request.entries.into_iter().find(|entry| !is_read(&entry.body)) {
            parse_operation(first_write, options)?;
        }
        return Err(MalformedMulti::TakesZxid);
    }
    let mut operations = Vec::with_capacity(request.entries.len());
    for entry in request.entries {
        operations.push(parse_operation(entry, options)?);
    }
    // Real servers check all paths before they begin, and fail on null.
    if operations.iter().any(Operation::has_null_path) { Err(MalformedMulti::TakesZxid) } else { Ok(operations) }
}

/// Converts one entry of a multi, which must be a write.
fn parse_operation(entry: MultiEntry<MultiOp>, options: &Options) -> Result<Operation, MalformedMulti> {
    let op = entry.header.op;
    let needs_3_5 = matches!(op, OpCode::Create2 | OpCode::CreateContainer | OpCode::CreateTtl);
    if needs_3_5 && options.version < Version::V3_5 {
        return Err(MalformedMulti::TakesZxid);
    }
    // A `CreateRequest` has no TTL field, so it is invalid with a mode that needs a TTL. 3.9
    // notices that while decoding, but 3.5 and 3.8 only when they check the operation against the
    // tree. An earlier operation may fail before that check, so for these versions return a
    // placeholder that fails only when it is reached.
    let defers_ttl_check = (Version::V3_5..Version::V3_9).contains(&options.version);
    Ok(match entry.body {
        MultiOp::Create(request) if request.mode.has_ttl() && defers_ttl_check => {
            Operation::CreateWithMissingTtl(request.path)
        }
        MultiOp::Create(request) => Operation::Create(parse_create(op, request, options.version)?),
        MultiOp::CreateTtl(request) => {
            // If the mode takes no TTL, the request's TTL is ignored.
            let (kind, ttl) = match request.mode {
                mode if mode.has_ttl() => (CreateKind::Ttl, request.ttl),
                CreateMode::Container => (CreateKind::Container, NO_TTL),
                _ => (CreateKind::Plain, NO_TTL),
            };
            let CreateTtlRequest { path, data, acl, mode, .. } = request;
            Operation::Create(Create { kind, path, data, acl, mode, ttl })
        }
        MultiOp::Delete(request) => Operation::Delete(request),
        MultiOp::SetData(request) => Operation::SetData(request),
        MultiOp::Check(request) => Operation::Check(request),
        // Not a write, such as a read after the first write.
        _ => return Err(MalformedMulti::TakesZxid),
    })
}

/// Converts a `create`, `create2` or `createContainer` entry as `version` would.
fn parse_create(op: OpCode, request: CreateRequest, version: Version) -> Result<Create, MalformedMulti> {
    let kind = match version {
        Version::Keeper | Version::V3_4 | Version::V3_5 | Version::V3_8 => match request.mode {
            CreateMode::Container => CreateKind::Container,
            _ => CreateKind::Plain,
        },
        Version::V3_9 | Version::V3_10 | Version::Keeper26 => create_kind_since_3_9(op, &request)?,
    };
    let CreateRequest { path, data, acl, mode } = request;
    Ok(Create { kind, path, data, acl, mode, ttl: NO_TTL })
}

fn create_kind_since_3_9(op: OpCode, request: &CreateRequest) -> Result<CreateKind, MalformedMulti> {
    // The checks are in the order of the real server.
    if matches!(request.mode, CreateMode::Unknown(_)) {
        return Err(MalformedMulti::TakesZxid);
    }
    // A null ACL is the only defect for which 3.9 commits no error transaction.
    if request.acl.is_none() {
        return Err(MalformedMulti::TakesNoZxid);
    }
    // The mode needs a TTL, which this record cannot carry.
    if request.mode.has_ttl() {
        return Err(MalformedMulti::TakesZxid);
    }
    match (request.mode, op) {
        (CreateMode::Container, _) | (_, OpCode::CreateContainer) => Ok(CreateKind::Container),
        (_, OpCode::Create2) => Ok(CreateKind::WithStat),
        _ => Ok(CreateKind::Plain),
    }
}

/// Returns the opcode in the header of a change's result. It may differ from the request's: for
/// example, ZooKeeper answers a `createContainer` with a `create2` result.
pub(crate) fn result_type(change: &Change, version: Version) -> OpCode {
    match change {
        Change::Create { kind: CreateKind::Container, .. } if version == Version::Keeper26 => OpCode::CreateContainer,
        Change::Create { kind: CreateKind::Ttl, .. } if version == Version::Keeper26 => OpCode::CreateTtl,
        Change::Create { kind: CreateKind::Plain, .. } => OpCode::Create,
        Change::Create { kind: CreateKind::WithStat | CreateKind::Container | CreateKind::Ttl, .. } => OpCode::Create2,
        Change::Delete { .. } => OpCode::Delete,
        Change::SetData { .. } => OpCode::SetData,
        Change::SetAcl { .. } => OpCode::SetAcl,
        Change::Check => OpCode::Check,
    }
}

/// Returns the results of a multi of `len` operations that failed at index `at`. Nothing was
/// applied, so every result is an error record. Those before `at` have the code `Ok`.
pub(crate) fn failure_results(len: usize, at: usize, error: ErrorCode) -> ReplyBody<'static> {
    let result = |position: usize| match position.cmp(&at) {
        std::cmp::Ordering::Less => ErrorCode::Ok,
        std::cmp::Ordering::Equal => error,
        std::cmp::Ordering::Greater => ErrorCode::RuntimeInconsistency,
    };
    ReplyBody::Multi((0..len).map(|position| (OpCode::Error, ReplyBody::Error(result(position)))).collect())
}

#[cfg(test)]
mod tests {
    use zk_proto::record::{Acl, GetDataRequest, MultiHeader};

    use super::*;
    use crate::server::testing::{Harness, text};

    #[test]
    fn version_3_9_checks_the_mode_before_the_acl_and_the_ttl_after_it() {
        let outcome = |mode: CreateMode, acl: Option<Vec<Acl>>| {
            let request = CreateRequest { path: text("/a"), data: None, acl, mode };
            parse_create(OpCode::Create, request, Version::V3_9).map(|create| create.kind).err()
        };
        struct Case {
            mode: CreateMode,
            acl: Option<Vec<Acl>>,
            expected: Option<MalformedMulti>,
        }
        let cases = [
            Case { mode: CreateMode::Unknown(7), acl: None, expected: Some(MalformedMulti::TakesZxid) },
            Case { mode: CreateMode::PersistentWithTtl, acl: None, expected: Some(MalformedMulti::TakesNoZxid) },
            Case { mode: CreateMode::Container, acl: None, expected: Some(MalformedMulti::TakesNoZxid) },
            Case {
                mode: CreateMode::PersistentWithTtl,
                acl: Some(Acl::open()),
                expected: Some(MalformedMulti::TakesZxid),
            },
            Case { mode: CreateMode::Container, acl: Some(Acl::open()), expected: None },
        ];
        for Case { mode, acl, expected } in cases {
            assert_eq!(outcome(mode, acl.clone()), expected, "{mode} {acl:?}");
        }
    }

    #[test]
    fn in_version_3_9_a_null_acl_in_the_first_write_takes_precedence_over_leading_reads() {
        let entry = |op, body| MultiEntry { header: MultiHeader { op, done: false, ..MultiHeader::END }, body };
        let read = || entry(OpCode::GetData, MultiOp::GetData(GetDataRequest { path: text("/a"), watch: false }));
        let write = |acl| {
            let request = CreateRequest { path: text("/a"), data: None, acl, mode: CreateMode::Persistent };
            entry(OpCode::Create, MultiOp::Create(request))
        };
        // Each multi is refused. `TakesNoZxid` shows that the null ACL was noticed first, and
        // `TakesZxid` that the read was.
        let table = [
            (vec![read()], MalformedMulti::TakesZxid),
            (vec![read(), write(Some(Acl::open()))], MalformedMulti::TakesZxid),
            (vec![read(), write(None)], MalformedMulti::TakesNoZxid),
            // After a write, decoding stops at the read and never reaches the null ACL.
            (vec![write(Some(Acl::open())), read(), write(None)], MalformedMulti::TakesZxid),
        ];

        for (entries, expected) in table {
            let request = MultiRequest { entries, ..MultiRequest::default() };
            assert_eq!(parse_operations(request.clone(), &Options::default()).err(), Some(expected), "{request:?}");
        }
    }

    #[test]
    fn version_3_8_notices_a_missing_ttl_only_when_it_reaches_the_operation() {
        let create = |mode| MultiEntry {
            header: MultiHeader { op: OpCode::Create, done: false, ..MultiHeader::END },
            body: MultiOp::Create(CreateRequest { path: text("/none/a"), data: None, acl: Some(Acl::open()), mode }),
        };
        let mut harness = Harness::with(|options| options.version = Version::V3_8);
        let connection = harness.connect();
        let mut err = |modes: [CreateMode; 2]| {
            let request = MultiRequest { entries: modes.map(create).into(), ..MultiRequest::default() };
            harness.call(connection, OpCode::Multi, &request).header.err
        };

        // The first create fails for lack of a parent, so the second is never checked. A multi
        // reports such a failure in its results, and has `Ok` in its header.
        assert_eq!(err([CreateMode::Persistent, CreateMode::PersistentWithTtl]), ErrorCode::Ok);
        // Now the server reaches the missing TTL before it looks for a parent, and refuses the
        // whole multi.
        assert_eq!(err([CreateMode::PersistentWithTtl, CreateMode::Persistent]), ErrorCode::MarshallingError);
    }
}
