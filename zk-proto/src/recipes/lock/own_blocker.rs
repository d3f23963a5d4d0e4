//! Warns when an acquire is blocked by an old guard that the same client still has.
//!
//! For example, a program holds a lock in `held` when the connection breaks. The guard is now in
//! doubt, so the program stops its work, and calls `held = lock.acquire().await?`. If the session
//! survives, that call never returns: the old guard has not been dropped, so its node is still
//! first in the queue.
//!
//! The client cannot delete that node, because it does not know that the work has stopped. So it
//! logs a warning after one session timeout, which advises dropping the guard.

use std::{
    future::{pending, poll_fn},
    sync::Arc,
    task::{Poll, Wake},
};

use super::{
    guard::StatusReader,
    status::{LockStatus, Loss},
};
use crate::{
    client::{Client, Error},
    recipes::support::{registry::Registry, report::Report, session::session_timeout_once_connected, wakers::Wakers},
};

/// The wakers of pending acquires. Each client has one.
#[derive(Default)]
struct WaitingAcquires(Arc<Wakers>);

/// Warns, once for each guard, if a guard of `client` blocks the acquire below `parent`. The caller
/// races this future against the acquire; it never completes.
pub(crate) async fn warn_if_blocked_by_own_guard<T>(client: &Client, parent: &str) -> T {
    if cfg!(feature = "tracing") {
        // The acquire itself reports if the client ends, so ignore that error. Boxing keeps the
        // acquire's future small.
        _ = Box::pin(warn_when_blocked(client, parent)).await;
    }
    pending().await
}

/// Wakes the client's pending acquires, when a guard first becomes in doubt or lost.
pub(super) fn wake_waiting_acquires(client: &Client) {
    client.shared_value::<WaitingAcquires>().0.wake_by_ref();
}

/// Waits until a guard has been in doubt and the client is connected again. Logs the warning if
/// that guard still has its node one session timeout later.
async fn warn_when_blocked(client: &Client, parent: &str) -> Result<(), Error> {
    loop {
        let guard = wait_for_possible_blocker(client, parent).await;
        // Without a writable connection, the outage is what blocks the acquire.
        let Some(timeout) = session_timeout_once_connected(client).await else { return Ok(()) };
        client.sleep(timeout).await?;
        let has_writable_connection = client.check_validity().connection.is_some();
        if has_writable_connection && may_block_acquire(client, &guard) {
            if mark_as_warned(&guard) {
                Report::BlockedByOwnGuard.emit(client, parent);
            }
            return Ok(());
        }
    }
}

/// Returns whether this is the first warning about `guard`.
fn mark_as_warned(guard: &StatusReader) -> bool {
    guard.shared.with(|shared| {
        let is_first = !shared.has_warned_of_blocking;
        shared.has_warned_of_blocking = true;
        is_first
    })
}

/// Waits until the client has a guard below `parent` that has been in doubt and keeps its node.
async fn wait_for_possible_blocker(client: &Client, parent: &str) -> StatusReader {
    let acquires = client.shared_value::<WaitingAcquires>();
    let mut registration = acquires.0.registration();
    poll_fn(|cx| {
        registration.register(cx);
        // A disconnect puts all existing guards in doubt. So if any guard was in doubt, the oldest
        // was too. The registry yields that one first.
        let oldest = Registry::<StatusReader>::values_at(client, parent).find(|guard| may_block_acquire(client, guard));
        match oldest {
            Some(guard) if guard.shared.with(|shared| shared.was_ever_in_doubt) => Poll::Ready(guard),
            _ => Poll::Pending,
        }
    })
    .await
}

/// Returns whether the guard's node may still exist, and will stay until the program acts.
fn may_block_acquire(client: &Client, guard: &StatusReader) -> bool {
    let shared = guard.shared.get();
    // A long outage also makes a guard `Lost`, but its session and node may have survived.
    let is_gone = matches!(shared.status, LockStatus::Lost(Loss::SessionOver | Loss::Removed));
    // The client deletes the node itself if the program has given it up, or a delete has begun.
    let will_be_deleted = shared.is_abandoned || shared.deleter.is_some();
    !is_gone && !will_be_deleted && client.session() == Some(shared.session)
}
