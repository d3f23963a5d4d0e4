//! Judges what a recipe reports about a write.
//!
//! `Ok` means that the write was applied. After an error, a program asks
//! [`Error::is_certainly_not_applied`] before it retries. So the workloads ask the same, and
//! compare the answer with the committed history.

use std::cell::RefCell;
use std::collections::BTreeMap;

use zk_proto::{
    SessionId, Zxid,
    client::{Error, ErrorKind},
};

use super::task::Task;
use crate::sim::check::refusal_log::CallScope;
use crate::sim::{Change, Oracle};

/// What a client has reported about a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reported {
    Applied,
    NotApplied(Cause),
    /// The call has failed, but the write may have been applied.
    Unknown,
    /// The future was dropped before its end.
    Dropped,
}

/// Why a write was certainly not applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cause {
    Declined,
    GaveUp,
    Other,
}

impl Reported {
    pub(super) fn of<T>(result: &Result<T, Error>) -> Self {
        let Err(error) = result else { return Self::Applied };
        if !error.is_certainly_not_applied() {
            return Self::Unknown;
        }
        Self::NotApplied(match error.kind() {
            ErrorKind::Declined => Cause::Declined,
            ErrorKind::GaveUp => Cause::GaveUp,
            _ => Cause::Other,
        })
    }

    pub(super) fn is_not_applied(self) -> bool {
        matches!(self, Self::NotApplied(_))
    }
}

impl Task {
    /// Classifies the result of a read-modify-write. Passes an error to `check_error`, unless it is
    /// one that any such write may have.
    pub(super) fn judge_write<T>(&self, scope: &CallScope, result: &Result<T, Error>) -> Reported {
        match result {
            Err(error) if !matches!(error.kind(), ErrorKind::Declined | ErrorKind::GaveUp | ErrorKind::Lost) => {
                self.check_error(scope, error);
            }
            Ok(_) | Err(_) => {}
        }
        Reported::of(result)
    }
}

/// Checks writes that no data identifies, such as deletions, by the session of their commit.
///
/// The caller gives writes with the same effect the same key. A commit can be attributed to a call
/// only if no other write of that process has the key and may still be applied.
#[derive(Default)]
pub(super) struct AnonymousWrites(RefCell<BTreeMap<(u32, String), Calls>>);

#[derive(Clone, Copy, Default)]
struct Calls {
    begun: usize,
    /// The calls that have not returned, or whose outcome is unknown.
    unsettled: usize,
}

/// A call that [`AnonymousWrites`] has registered.
pub(super) struct BegunWrite {
    key: (u32, String),
    earlier: Calls,
    session: Option<SessionId>,
    after: Zxid,
}

impl AnonymousWrites {
    pub(super) fn begin(&self, task: &Task, key: &str) -> BegunWrite {
        let key = (task.process_number(), key.to_owned());
        let mut all = self.0.borrow_mut();
        let calls = all.entry(key.clone()).or_default();
        let earlier = *calls;
        calls.begun += 1;
        calls.unsettled += 1;
        BegunWrite { key, earlier, session: task.client.session(), after: task.last_committed() }
    }

    /// If the write was reported as not applied, checks that the client has committed no change
    /// that `is_effect` of it.
    pub(super) fn finish(
        &self,
        task: &Task,
        write: BegunWrite,
        reported: Reported,
        is_effect: impl Fn(&Change, &Oracle) -> bool,
    ) {
        let mut all = self.0.borrow_mut();
        let calls = all.entry(write.key).or_default();
        if !matches!(reported, Reported::Unknown | Reported::Dropped) {
            calls.unsettled -= 1;
        }
        let was_alone = write.earlier.unsettled == 0 && calls.begun == write.earlier.begun + 1;
        if !was_alone || !reported.is_not_applied() {
            return;
        }
        let sessions = [write.session, task.client.session()];
        let applied = task.oracle(|oracle| {
            let is_own = |zxid| oracle.transaction(zxid).is_some_and(|txn| sessions.contains(&Some(txn.session)));
            // A late write may be a copy of an earlier call's request.
            let mut changes =
                oracle.changes_since(write.after).iter().filter(|change| !oracle.is_late_write(change.zxid));
            let change = changes.find(|change| is_own(change.zxid) && is_effect(change, oracle))?;
            Some((change.path.clone(), change.zxid))
        });
        if let Some((path, zxid)) = applied {
            task.fail("outcome", format!("a write of {path} was reported as {reported:?}, but committed at {zxid}"));
        }
    }
}
