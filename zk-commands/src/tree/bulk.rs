//! Writes many nodes, with the library's [`BulkWrites`].

use std::iter;

use zk_blocking::Wait;
use zk_proto::{
    recipes::{BulkWrites, Written},
    request::Op,
};

use crate::session::Session;

/// How many operations a command collects before it applies them. `BulkWrites` combines about as
/// many in one request.
pub(crate) const BATCH_OPERATIONS: usize = 1000;
/// How many bytes of node data a command collects before it applies the operations.
pub(crate) const BATCH_BYTES: usize = 512 << 10;

/// Applies operations in their order, and returns the result of each.
pub(crate) fn apply<'a>(session: &Session, ops: impl IntoIterator<Item = Op<'a>>) -> impl Iterator<Item = Written<'a>> {
    let mut writes = BulkWrites::new(&session.client, ops).request_timeout(session.request_timeout);
    iter::from_fn(move || writes.next().wait())
}
