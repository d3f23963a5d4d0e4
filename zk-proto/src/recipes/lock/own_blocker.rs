//! Warns when an acquire waits behind a guard of its own client that is lost, or was in doubt.
//!
//! The program has probably stopped its work and kept the guard, so the acquire never returns. The
//! client cannot [delete the node](super::abandoned), because the holder may also still be working.

use std::{
    future::{pending, poll_fn},
    sync::Arc,
    task::{Poll, Wake},
};

use super::status::{LockStatus, Loss, StatusReader};
use crate::{
    client::{Client, Error},
    recipes::support::{registry::Registry, report::Report, wakers::Wakers},
    session::State,
};

/// The acquires of one client that wait for a guard's first doubt.
#[derive(Default)]
struct Acquires(Arc<Wakers>);

/// Runs beside an acquire below `parent`, and never returns. Warns once for each guard.
pub(crate) async fn warn_of_own_blocker<T>(client: &Client, parent: &str) -> T {
    if cfg!(feature = "tracing") {
        // The acquire itself reports that the client has ended. The box keeps its future small.
        _ = Box::pin(watch(client, parent)).await;
    }
    pending().await
}

/// Tells the client's acquires that a guard is in doubt or lost for the first time.
pub(super) fn announce_doubt(client: &Client) {
    client.shared_value::<Acquires>().0.wake_by_ref();
}

async fn watch(client: &Client, parent: &str) -> Result<(), Error> {
    loop {
        let guard = next_suspect(client, parent).await;
        // A wait for a connection is not the guard's fault.
        let mut states = client.states();
        let timeout = loop {
            match states.next().await {
                Some(State::Connected { timeout, .. }) => break timeout,
                Some(_) => {}
                None => return Ok(()),
            }
        };
        drop(states);
        client.sleep(timeout).await?;
        if client.check_validity().connection.is_some() && is_keeping_node(client, &guard) {
            if !guard.0.with(|published| std::mem::replace(&mut published.has_warned, true)) {
                Report::BlockedByOwnGuard.emit(client, parent);
            }
            return Ok(());
        }
    }
}

/// Waits until the client has a guard below `parent` that keeps its node after a doubt.
async fn next_suspect(client: &Client, parent: &str) -> StatusReader {
    let acquires = client.shared_value::<Acquires>();
    let mut wait = acquires.0.wait();
    poll_fn(|cx| {
        wait.register(cx);
        // A disconnect puts all guards of a client in doubt, so the oldest one tells.
        let oldest = Registry::<StatusReader>::at(client, parent).find(|guard| is_keeping_node(client, guard));
        oldest.filter(|guard| guard.0.with(|published| published.was_in_doubt)).map_or(Poll::Pending, Poll::Ready)
    })
    .await
}

/// Returns whether the guard's node may exist, and stays until the program acts.
fn is_keeping_node(client: &Client, guard: &StatusReader) -> bool {
    let published = guard.0.get();
    let is_gone = matches!(published.lock_status, LockStatus::Lost(Loss::SessionOver | Loss::Removed));
    let is_given_up = published.is_abandoned || published.deleter.is_some();
    !is_gone && !is_given_up && client.session() == Some(published.session)
}
