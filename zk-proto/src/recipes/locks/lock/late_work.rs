//! Warns when the work of [`run`](super::LockGuard::run) continues after the loss of its guard.
//!
//! A background task warns if the future that the program has passed to `run` still exists
//! `WORK_GRACE` (1 s) after the loss. The task misses work that ends sooner, or that blocks the
//! thread on which the task runs. So `run` also checks when the work completes. Each guard warns at
//! most once, and not after the program has closed the client.

use super::{guard::SharedState, status::LockStatus};
use crate::{
    client::Client,
    recipes::{
        nodes::own_node::OwnNode,
        reporting::report::{Report, WORK_GRACE},
        requests::session::sleep_while_open,
        tasks::observable::Observable,
    },
};

/// Counts the work of one call of `run` as running, until it is dropped.
pub(crate) struct RunningWork<'a> {
    /// The lock holder's node.
    own: &'a OwnNode,
    shared: &'a Observable<SharedState>,
}

impl<'a> RunningWork<'a> {
    pub(super) fn new(own: &'a OwnNode, shared: &'a Observable<SharedState>) -> Self {
        shared.with(|shared| shared.work.running += 1);
        Self { own, shared }
    }

    /// Notes that the work has completed, and warns if it has outlasted the guard.
    pub(crate) fn complete(self) {
        if !cfg!(feature = "tracing") {
            return;
        }
        let client = self.own.client();
        // Do not call `LockGuard::status`: if the session may have expired, it marks the lock as
        // lost for good. Logging must not have that side effect, because an unread reply may still
        // confirm the session.
        let is_lost = self.shared.with(|shared| matches!(shared.status, LockStatus::Lost(_)));
        let may_have_expired = || client.is_lapse_due();
        if (is_lost || may_have_expired()) && !client.was_closed() {
            warn_once(client, self.shared, self.own.path());
        }
    }
}

impl Drop for RunningWork<'_> {
    fn drop(&mut self) {
        self.shared.with(|shared| shared.work.running -= 1);
    }
}

/// Warns if a guard that has just been lost still has work after [`WORK_GRACE`].
pub(super) fn warn_of_late_work(client: &Client, shared: &Observable<SharedState>, path: &str) {
    if !cfg!(feature = "tracing") || !is_work_running(shared) {
        return;
    }
    let shared = shared.clone();
    let path = path.to_owned();
    client.spawn(|client| async move {
        let is_client_open = sleep_while_open(&client, WORK_GRACE).await;
        if is_client_open && is_work_running(&shared) {
            warn_once(&client, &shared, &path);
        }
    });
}

fn is_work_running(shared: &Observable<SharedState>) -> bool {
    shared.with(|shared| shared.work.running > 0)
}

fn warn_once(client: &Client, shared: &Observable<SharedState>, path: &str) {
    let has_warned = shared.with(|shared| std::mem::replace(&mut shared.work.has_warned, true));
    if !has_warned {
        Report::WorkOutlivesGuard.emit(client, path);
    }
}
