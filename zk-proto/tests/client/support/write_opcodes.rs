//! The opcodes that the client sends as writes.
//!
//! A write reaches every server of an ensemble, and stays in their logs. So during an upgrade or
//! after a rollback, a server may have to apply a write that only a newer one would have accepted.
//! Before you add an entry to [`WRITES`], find out what older servers do with it, and describe that
//! in `docs/versions.md`.
//!
//! `every_recipe` checks the requests of all recipes against the same list, also under faults.

use std::collections::BTreeSet;

use self::Place::{Alone, InMulti};
use crate::prelude::*;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Place {
    Alone,
    InMulti,
}

pub(crate) type Write = (Place, OpCode);

/// Each write, with the oldest server that can apply it. Servers before 3.4.0 are not supported.
///
/// `create2` must never appear in a multi. Servers before 3.7.2 and 3.8.2 accept it, but when they
/// find it in another server's transaction, they silently skip it and all that follows it.
const WRITES: [(Write, &str); 15] = [
    ((Alone, OpCode::Create), "3.4.0"),
    ((Alone, OpCode::Delete), "3.4.0"),
    ((Alone, OpCode::SetData), "3.4.0"),
    ((Alone, OpCode::SetAcl), "3.4.0"),
    ((Alone, OpCode::Multi), "3.4.0"),
    ((Alone, OpCode::Create2), "3.5.0"),
    ((Alone, OpCode::Reconfig), "3.5.0"),
    ((Alone, OpCode::CreateContainer), "3.5.1"),
    ((Alone, OpCode::CreateTtl), "3.5.3"),
    ((InMulti, OpCode::Create), "3.4.0"),
    ((InMulti, OpCode::Delete), "3.4.0"),
    ((InMulti, OpCode::SetData), "3.4.0"),
    ((InMulti, OpCode::Check), "3.4.0"),
    ((InMulti, OpCode::CreateContainer), "3.5.1"),
    ((InMulti, OpCode::CreateTtl), "3.5.3"),
];

pub(crate) fn listed(is_wanted: impl Fn(&str) -> bool) -> BTreeSet<Write> {
    WRITES.into_iter().filter(|(_, oldest)| is_wanted(oldest)).map(|(write, _)| write).collect()
}

pub(crate) fn sent(env: &TestEnv) -> BTreeSet<Write> {
    let mut writes = BTreeSet::new();
    for request in env.requests().into_iter().filter(|request| request.op.is_write()) {
        writes.insert((Alone, request.op));
        writes.extend(request.entries.into_iter().map(|op| (InMulti, op)));
    }
    writes
}

/// Checks that the first client has sent only writes that [`WRITES`] lists.
pub(crate) fn assert_all_listed(env: &TestEnv) {
    assert_eq!(sent(env).difference(&listed(|_| true)).next(), None, "this write is not listed");
}
