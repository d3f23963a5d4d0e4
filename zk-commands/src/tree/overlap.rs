//! Detects whether the source and the target of `zk mirror --other` overlap.
//!
//! They do if one path contains the other, and both are on the same ensemble. Server names cannot
//! show that, because aliases and proxies give one ensemble many names. Nor can node contents,
//! which are equal in an ensemble that was restored from a snapshot. So this module commits empty
//! transactions through both sessions: within one ensemble, their zxids never decrease.

use zk_blocking::Wait;
use zk_proto::{
    Zxid,
    client::{Error, ErrorKind},
    request::Op,
};

use super::{compare::TreeRoot, rebase::relative_path};
use crate::{
    failure::{About, Failure},
    session::Session,
};

/// How many times a transaction is sent if the connection breaks.
const ATTEMPTS: usize = 4;

/// Returns whether one tree contains the other. Changes no node.
pub(crate) fn overlap(first: TreeRoot<'_>, second: TreeRoot<'_>) -> Result<bool, Failure> {
    let first_path = first.session.client.root().to_server(first.path);
    let second_path = second.session.client.root().to_server(second.path);
    let are_paths_nested =
        relative_path(&first_path, &second_path).is_some() || relative_path(&second_path, &first_path).is_some();
    Ok(are_paths_nested && is_same_ensemble(first, second)?)
}

/// Returns whether both sessions are on one ensemble, by committing through them in turns.
///
/// If there are two ensembles, the zxid decreases when the turn passes to the ensemble that is
/// behind. They may start with equal zxids, so each session commits several times in a row to get
/// ahead. For example, if both start at 0, `first` gets zxid 1, `second` gets 1, 2 and 3, and
/// `first` then gets 2: a decrease.
///
/// Writes of other clients can hide the decrease by chance. The result is then wrongly true, which
/// is safe: the command refuses to run.
fn is_same_ensemble(first: TreeRoot<'_>, second: TreeRoot<'_>) -> Result<bool, Failure> {
    let mut last = Zxid(0);
    for tree in [first, second, second, second, first, first, first, second] {
        let zxid =
            empty_transaction(tree.session).about(tree.path).map_err(|failure| tree.session.add_context(failure))?;
        if zxid < last {
            return Ok(false);
        }
        last = zxid;
    }
    Ok(true)
}

/// Commits a transaction that changes nothing, and returns the last zxid after it. Unlike a
/// `sync`, it cannot be answered by a leader that has lost its quorum.
fn empty_transaction(session: &Session) -> Result<Zxid, Error> {
    let client = &session.without_chroot;
    let send = || client.multi().op(Op::check("/", None)).timeout(session.request_timeout).send();
    let mut attempts = 1;
    loop {
        match session.resend_throttled(send().wait(), send) {
            Ok(_) => return Ok(client.last_zxid()),
            // A transaction that fails has a zxid too.
            Err(error) if matches!(error.kind(), ErrorKind::Multi(_)) => return Ok(client.last_zxid()),
            Err(error) if *error.kind() == ErrorKind::Lost && attempts < ATTEMPTS => attempts += 1,
            Err(error) => return Err(error),
        }
    }
}
