//! Tests whether the server would allow operations, without applying them.
//!
//! A *trial* is a `multi` of these operations, followed by version checks that always fail. The
//! reply shows whether an earlier operation was refused. A client cannot evaluate ACLs itself: it
//! knows neither its address as the server sees it, nor how each scheme matches ids.
//!
//! A trial changes no node and fires no watch, except on a Keeper without the fix ClickHouse#79247.
//! It uses up a zxid, and some space in the transaction log for each operation.

use zk_blocking::Wait;
use zk_proto::{
    client::{Error, ErrorKind, ResponseFuture},
    code::ErrorCode,
    path,
    record::Acl,
    request::{Create2, Op, OpResult},
};

use super::failure_at;
use crate::{
    failure::{Failure, ReadError},
    interrupt,
    session::Session,
    tree::window::pipelined,
};

/// The most attempts for a write that is safe to resend, if it is lost.
pub(super) const ATTEMPTS: usize = 4;
/// Larger batches need fewer trials, but all items of a refused batch must be tried one by one.
const ITEMS_PER_BATCH: usize = 250;

/// The first operation of a trial that the server would refuse.
#[derive(Clone, Copy)]
pub(crate) struct RefusedOp {
    pub(crate) index: usize,
    pub(crate) error: ErrorCode,
}

/// Returns the path of a child that exists only during a trial.
pub(crate) fn child_of(parent: &str) -> String {
    path::join(parent, "zk-trial")
}

/// Returns the create of a node that exists only within its transaction. It has the open ACL,
/// regardless of the configured default.
pub(crate) fn create(path: &str) -> Op<'static> {
    Op::Create(Create2 { acl: Some(&Acl::open()), ..Create2::new(path, b"") }).into_owned()
}

/// Returns an ACL version that is 2^30 away from `version`, so the node will not reach it soon.
///
/// A `multi` cannot contain `setACL`. To test a `setACL`, send it alone with this version. The
/// server checks permissions first, so `BadVersion` means that the caller has the permission.
pub(super) fn wrong_version(version: i32) -> i32 {
    version ^ (1 << 30)
}

/// Runs one trial for each item. `ops` returns the item's operations, with server paths.
pub(crate) fn run_each<I>(
    session: &Session,
    items: impl IntoIterator<Item = I>,
    ops: impl Fn(&I) -> Vec<Op<'static>>,
) -> Result<Vec<(I, Option<RefusedOp>)>, Failure> {
    let send = |item: &I| -> ResponseFuture<Vec<OpResult>> {
        // `/` cannot have both version 0 and version 1, so one of the two checks fails.
        let multi = session.without_chroot.multi().ops(ops(item)).ops([0, 1].map(|version| Op::check("/", version)));
        multi.timeout(session.request_timeout).send()
    };
    let mut results = Vec::new();
    for (item, mut result) in pipelined(session, items, send) {
        interrupt::check()?;
        for _ in 1..ATTEMPTS {
            if !matches!(&result, Err(error) if *error.kind() == ErrorKind::Lost) {
                break;
            }
            result = session.resend_throttled(send(&item).wait(), || send(&item));
        }
        let refused = first_refused_op(session, &ops(&item), result)?;
        results.push((item, refused));
    }
    Ok(results)
}

/// Interprets the result of a trial. Returns `None` if the server would allow all `ops`.
fn first_refused_op(
    session: &Session,
    ops: &[Op<'static>],
    result: Result<Vec<OpResult>, Error>,
) -> Result<Option<RefusedOp>, Failure> {
    let Err(error) = result else { return Ok(None) };
    match error.kind() {
        ErrorKind::Multi(failure) if failure.index < ops.len() => {
            Ok(Some(RefusedOp { index: failure.index, error: failure.error }))
        }
        // All of `ops` have passed. Any failure comes from the version checks after them.
        ErrorKind::Multi(_) => Ok(None),
        // The client has rejected the request unsent. Attribute that to the first operation.
        ErrorKind::TooLarge { .. } | ErrorKind::Invalid(_) => {
            Ok(Some(RefusedOp { index: 0, error: ErrorCode::BadArguments }))
        }
        _ => Err(failure_at(session, ops.first().map_or("/", Op::path), ReadError(error))),
    }
}

/// Runs one trial for each batch of items, and returns all items of the refused batches. Only these
/// need a trial of their own.
pub(super) fn items_of_refused_batches<'i, I>(
    session: &Session,
    items: &'i [I],
    ops: impl Fn(&I) -> Vec<Op<'static>>,
) -> Result<Vec<&'i I>, Failure> {
    let trials = run_each(session, items.chunks(ITEMS_PER_BATCH), |batch| batch.iter().flat_map(&ops).collect())?;
    Ok(trials.into_iter().filter(|(_, refused)| refused.is_some()).flat_map(|(batch, _)| batch).collect())
}
