//! A task that holds a lock without writing, on a client that knows only one server.
//!
//! The other clients write all the time, and so soon notice a leader that cannot commit. This one
//! has only its guard's proofs, and cannot save its session by moving to another server.

use std::sync::Arc;
use std::time::Duration;

use zk_proto::recipes::{Lock, LockGuard};

use super::RecordedClient;
use crate::chaos::history::{Call, Observation, Outcome, Returned, now};

const LOCK: &str = "/chaos/locks/idle";

/// How often the holder records its guard's validity.
const INTERVAL: Duration = Duration::from_millis(100);

/// How many records a holder makes before it passes the lock on, to a client of another server.
const RECORDS_PER_TURN: usize = 100;

pub(in crate::chaos::client_process) async fn hold_without_writing(client: Arc<RecordedClient>) {
    let Ok(lock) = Lock::new(&client.zk, LOCK) else { return };
    while client.session_while_running().await.is_some() {
        let to_outcome = |guard: &Option<LockGuard>| match guard {
            Some(guard) => Outcome::Done(Returned::Token(guard.fencing_token().0)),
            None => Outcome::Refused("not had in time".to_owned()),
        };
        let call = Call::Acquire { lock: LOCK.to_owned() };
        let acquire = lock.acquire_within(Duration::from_secs(15)).or_none();
        if let Ok(Some(guard)) =
            client.run_recorded_without_session(client.next_op_id(), call, acquire, to_outcome).await
        {
            hold(&client, guard).await;
        }
        client.pause(INTERVAL).await;
    }
}

async fn hold(client: &RecordedClient, guard: LockGuard) {
    let token = guard.fencing_token().0;
    for _ in 0..RECORDS_PER_TURN {
        if let Some(until) = guard.valid_until().and_then(|until| client.to_history_time(until)) {
            let client_id = client.client_id;
            client.record_observation(Observation::LockHeldUntil { lock: LOCK.to_owned(), token, client_id, until });
        }
        if client.within(INTERVAL, guard.lost()).await.is_some() {
            return client.record_observation(Observation::LockLost { token, at: now() });
        }
        if !client.is_workload_running() {
            break;
        }
    }
    let call = Call::Release { lock: LOCK.to_owned(), token };
    let released = |(): &()| Outcome::Done(Returned::Nothing);
    _ = client.run_recorded_without_session(client.next_op_id(), call, guard.release(), released).await;
}
