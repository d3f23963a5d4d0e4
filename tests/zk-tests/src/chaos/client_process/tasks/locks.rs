//! A task that contends for locks, and writes to the node that each lock guards.

use std::sync::Arc;
use std::time::Duration;

use zk_proto::{
    client::ErrorKind,
    recipes::{Lock, LockGuard, LockStatus, Loss},
    request::OpResult,
};
use zk_testing::Rng;

use super::{REQUEST_TIMEOUT, RecordedClient};
use crate::chaos::LOCKS;
use crate::chaos::history::{Call, NodeRevision, Observation, Outcome, Returned, now};

/// A leftover lock node is a violation if this many checks, 250 ms apart, all find one.
const MAX_CHECKS: usize = 40;

pub(super) async fn acquire_and_release(client: Arc<RecordedClient>, mut rng: Rng) {
    while client.session_while_running().await.is_some() {
        let (path, guarded) = rng.choose(&LOCKS);
        let Ok(lock) = Lock::new(&client.zk, path) else { return };
        let id = client.next_op_id();
        let to_outcome = |guard: &Option<LockGuard>| match guard {
            Some(guard) => Outcome::Done(Returned::Token(guard.fencing_token().0)),
            None => Outcome::Refused("not had in time".to_owned()),
        };
        let limit = rng.millis(1_000, 10_000);
        let call = Call::Acquire { lock: path.to_owned() };
        let acquired =
            client.run_recorded_without_session(id, call, lock.acquire_within(limit).or_none(), to_outcome).await;
        match acquired {
            Ok(Some(guard)) => hold(&client, path, guarded, guard, &mut rng).await,
            Ok(None) => {}
            Err(error) if matches!(error.kind(), ErrorKind::TimedOut { .. }) => {}
            Err(error) if matches!(error.kind(), ErrorKind::Ended { .. }) => return,
            Err(error) => client.report_violation(format!("{path} cannot be locked: {error}")),
        }
        if rng.once_in(2) {
            check_leftover_nodes(&client).await;
        }
        client.pause(rng.millis(5, 400)).await;
    }
}

/// Checks that this client, which neither holds nor awaits a lock now, has no lock node left. Other
/// clients would wait for such a node as long as its session lives.
///
/// Nodes are deleted in the background, so the check polls. It reports nothing if a request fails.
async fn check_leftover_nodes(client: &RecordedClient) {
    let Some(session) = client.session_while_running().await else { return };
    let mut left = Vec::new();
    for _ in 0..MAX_CHECKS {
        match client.zk.get_ephemerals("/chaos/locks").in_session(session).timeout(REQUEST_TIMEOUT).await {
            Ok(found) if found.is_empty() => return,
            Ok(found) => left = found,
            Err(_) => return,
        }
        if client.zk.sleep(Duration::from_millis(250)).await.is_err() {
            return;
        }
    }
    client.report_violation(format!("session {session} holds no lock, but still owns the lock nodes {left:?}"));
}

/// Writes to the node `guarded` a few times under the lock at `path`, then releases or drops the
/// guard.
async fn hold(client: &RecordedClient, path: &'static str, guarded: &'static str, guard: LockGuard, rng: &mut Rng) {
    let loss = write_while_held(client, path, guarded, &guard, rng).await;
    if let Some(loss) = loss {
        // Imitate a holder that ignores the loss of its lock, and writes as soon as it can.
        if let Some(session) = client.session_while_running().await {
            // A guard also reports a loss as a precaution, when its session may have expired. If
            // the session has survived, the lock node can still exist, and the write may succeed.
            let is_certainly_lost = session != guard.session() || matches!(loss, Loss::SessionOver | Loss::Removed);
            let expected = if is_certainly_lost { Expected::Failure } else { Expected::AnyOutcome };
            write(client, guarded, &guard, expected).await;
        }
    }
    release_or_drop(client, path, guard, rng).await;
}

/// Writes a few times, and returns why the lock was lost, if it was. Records until when the guard
/// claims to be valid, and when it reports a loss.
async fn write_while_held(
    client: &RecordedClient,
    path: &str,
    guarded: &str,
    guard: &LockGuard,
    rng: &mut Rng,
) -> Option<Loss> {
    let token = guard.fencing_token().0;
    let mut loss = None;
    for _ in 0..rng.between(1, 6) {
        if let Some(until) = guard.valid_until().and_then(|until| client.to_history_time(until)) {
            client.record_observation(Observation::LockHeldUntil {
                lock: path.to_owned(),
                token,
                client_id: client.client_id,
                until,
            });
        }
        write(client, guarded, guard, Expected::AnyOutcome).await;
        let pause = rng.millis(5, 250);
        if let Some(lost) = client.within(pause, guard.lost()).await {
            client.record_observation(Observation::LockLost { token, at: now() });
            loss = Some(lost);
            break;
        }
        if !client.is_workload_running() {
            break;
        }
    }
    // The lock may also have been lost since the last wait.
    if let LockStatus::Lost(lost) = guard.status() {
        loss = Some(lost);
    }
    loss
}

async fn release_or_drop(client: &RecordedClient, path: &str, guard: LockGuard, rng: &mut Rng) {
    let token = guard.fencing_token().0;
    let id = client.next_op_id();
    let call = Call::Release { lock: path.to_owned(), token };
    let release = async {
        if rng.once_in(4) {
            drop(guard);
            return Ok(());
        }
        client.zk.timeout(Duration::from_secs(60), guard.release()).await
    };
    _ = client.run_recorded_without_session(id, call, release, |()| Outcome::Done(Returned::Nothing)).await;
}

/// What the history checker requires of a guarded write.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Expected {
    AnyOutcome,
    Failure,
}

/// Writes to the guarded node in the lock's transaction.
async fn write(client: &RecordedClient, guarded: &str, guard: &LockGuard, expected: Expected) {
    let (id, data) = client.next_op_id_and_data();
    let lost = expected == Expected::Failure;
    let call = Call::Guarded { path: guarded.to_owned(), token: guard.fencing_token().0, lost };
    let transaction = guard.transaction().set_data(guarded, data.as_bytes(), None).timeout(REQUEST_TIMEOUT);
    let to_outcome = |results: &Vec<OpResult>| match results.last() {
        Some(OpResult::DataSet(stat)) => Outcome::nodes([NodeRevision::new(stat, id)]),
        other => Outcome::Unknown(format!("{other:?}")),
    };
    _ = client.run_recorded(id, guard.session(), call, transaction.into_future(), to_outcome).await;
}
