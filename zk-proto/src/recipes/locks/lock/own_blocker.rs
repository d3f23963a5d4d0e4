//! Detects that an acquire is blocked by an old guard that the same client still has.
//!
//! For example, a program holds a lock in `held` when the connection breaks. The guard is now in
//! doubt, so the program stops its work, and calls `held = lock.acquire().await?`. If the session
//! survives, that call never returns: the old guard has not been dropped, so its node is still
//! first in the queue.
//!
//! The client cannot delete that node, because it does not know that the work has stopped. So after
//! one session timeout, the acquire fails if the guard is lost. A guard that is held again may belong
//! to another task, so that only causes a warning.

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
    client::{Client, Error, ErrorKind},
    recipes::{
        reporting::report::Report,
        requests::session::session_timeout_once_connected,
        tasks::{registry::Registry, wakers::Wakers},
    },
    session::State,
};

/// The wakers of pending acquires. Each client has one.
#[derive(Default)]
struct WaitingAcquires(Arc<Wakers>);

/// Returns an error once a lost guard of `client` has blocked the acquire below `parent` for a
/// session timeout. The caller races this future against the acquire.
pub(crate) async fn blocked_by_lost_guard(client: &Client, parent: &str) -> Error {
    // Boxing keeps the acquire's future small.
    match Box::pin(wait_until_blocked(client, parent)).await {
        Some(()) => ErrorKind::LostGuard.into(),
        // The acquire itself reports that the client has ended.
        None => pending().await,
    }
}

/// For a call that has given up: returns whether such calls have found a lost guard of `client`
/// below `parent` for a session timeout.
pub(crate) fn is_blocked_by_lost_guard(client: &Client, parent: &str) -> bool {
    let State::Connected { timeout, .. } = client.state() else { return false };
    let oldest = Registry::<StatusReader>::values_at(client, parent).find(|guard| may_block_acquire(client, guard));
    let now = client.driver_time();
    oldest.filter(|guard| matches!(guard.status(client), LockStatus::Lost(_))).is_some_and(|guard| {
        now.saturating_since(guard.shared.with(|shared| *shared.blocks_since.get_or_insert(now))) >= timeout
    })
}

/// Wakes the client's pending acquires, when a guard first becomes in doubt or lost.
pub(super) fn wake_waiting_acquires(client: &Client) {
    client.shared_value::<WaitingAcquires>().0.wake_by_ref();
}

/// Returns `None` if the client ends first.
async fn wait_until_blocked(client: &Client, parent: &str) -> Option<()> {
    loop {
        let guard = wait_for_possible_blocker(client, parent).await;
        // Without a writable connection, the outage is what blocks the acquire.
        let timeout = session_timeout_once_connected(client).await?;
        let is_lost = || matches!(guard.status(client), LockStatus::Lost(_));
        let was_lost = is_lost();
        client.sleep(timeout).await.ok()?;
        if client.check_validity().connection.is_none() || !may_block_acquire(client, &guard) {
            continue;
        }
        if was_lost {
            return Some(());
        }
        if !is_lost() && mark_as_warned(&guard) {
            Report::BlockedByOwnGuard.emit(client, parent);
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
    let will_be_deleted = shared.is_abandoned || shared.deleter.is_some() || shared.closures.own_node();
    !is_gone && !will_be_deleted && client.session() == Some(shared.session)
}
