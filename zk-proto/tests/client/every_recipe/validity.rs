//! No guard claims to be valid for longer than its session may exist.
//!
//! Only the ensemble's leader keeps a session alive, yet a server can answer reads without it. So a
//! holder's client sends a `sync`, which needs the leader, every eighth of the timeout (7.5 s).

use zk_testing::size::sized;

use super::kinds::{Exclusive, Recipe};
use crate::prelude::*;

/// The session timeout of `env.client`.
const TIMEOUT: Duration = Duration::from_secs(60);

pub(super) fn check(recipe: &Recipe) {
    let Recipe::Exclusive(recipe) = recipe else { panic!("the recipe has no holder") };
    // Each number of polls stops the acquire at another request.
    for polls in (1..8).step_by(sized(4, 1)) {
        run(async |env| check_expiry_during_acquire(&env, recipe, polls).await);
    }
    for fault in [Fault::StopAnswering, Fault::Refuse(ErrorCode::ThrottledOp)] {
        // Steps of 4 s begin the fault at different points between two syncs, 7.5 s apart.
        for step in 0..sized(1, 4) {
            run(async |env| check_server_without_leader(&env, recipe, fault, step * 4_000).await);
        }
    }
    run(async |env| check_throttled_syncs(&env, recipe).await);
}

/// Polls an acquire `polls` times, and then expires the session. The acquire may already have all
/// its replies, and so return a guard. That guard must not claim to hold a deleted node.
async fn check_expiry_during_acquire(env: &TestEnv, recipe: &Exclusive, polls: usize) {
    (recipe.prepare)(&env.other_client).await.unwrap();
    let mut acquiring = (recipe.acquire)(&env.client);
    for _ in 0..polls {
        // An acquire that finishes before the expiry leaves nothing to check.
        if poll_once(&mut acquiring).await.is_some() {
            return;
        }
        env.sleep_ms(1).await;
    }
    env.expire(&env.client);
    // The client starts a new session during this sleep, while `acquiring` is not polled.
    env.wait_for_retries().await;

    if let Some(Ok(holder)) = poll_once(&mut acquiring).await {
        // A guard may be held only if the acquire has created a new node in the next session.
        if holder.reports_held() {
            assert!(env.ephemerals().contains(&holder.node()), "after {polls} polls");
        }
    }
}

/// Simulates a server that has lost its leader: it answers reads, but each `sync` gets `fault`. The
/// leader may expire the session one timeout after the server last reported it as alive. So the
/// holder's successful reads must not keep extending `valid_until`.
async fn check_server_without_leader(env: &TestEnv, recipe: &Exclusive, fault: Fault, fault_delay_ms: u64) {
    (recipe.prepare)(&env.other_client).await.unwrap();
    let holder = (recipe.acquire)(&env.client).await.unwrap();
    env.sleep_ms(fault_delay_ms).await;
    // Reads may extend the validity only until the next `sync` is sent, at most this much later.
    let sync_interval = TIMEOUT / 8;
    // A reply keeps the session valid for one timeout, minus a safety margin of a quarter.
    let validity_per_reply = TIMEOUT * 3 / 4;
    let latest_valid_until = env.client.driver_time() + sync_interval + validity_per_reply;
    env.set_fault_filter(move |_, request| (request.op == OpCode::Sync).then_some(fault));

    for _ in 0..30 {
        let _read = env.client.exists("/").send();
        env.sleep_ms(1_000).await;
    }

    // Only 30 s have passed, less than `validity_per_reply`, so the guard is still held.
    assert!(
        holder.reports_held() && env.client.valid_until() <= Some(latest_valid_until),
        "{fault:?} after {fault_delay_ms} ms"
    );
}

/// Checks that a 60 s session stays valid through 29 s of throttled syncs, but not through 55 s.
///
/// The last reply that extends the validity arrives up to one sync interval (7.5 s) before or after
/// the throttling begins. It counts for 45 s, so the validity ends after 37.5 s to 52.5 s.
async fn check_throttled_syncs(env: &TestEnv, recipe: &Exclusive) {
    (recipe.prepare)(&env.other_client).await.unwrap();
    let holder = (recipe.acquire)(&env.client).await.unwrap();
    let is_valid = || env.client.valid_until() > Some(env.client.driver_time());

    throttle_syncs_for(env, 29_000).await;
    assert!(is_valid());
    env.sleep_ms(60_000).await;
    assert!(is_valid(), "replies extend the validity again");
    assert!(holder.reports_held());

    throttle_syncs_for(env, 55_000).await;
    assert!(!is_valid());
    env.sleep_ms(60_000).await;
    // The guard is not checked, because it may stay lost once the validity has run out.
    assert!(is_valid(), "replies extend the validity again");
}

async fn throttle_syncs_for(env: &TestEnv, millis: u64) {
    env.refuse_all(&[OpCode::Sync], ErrorCode::ThrottledOp);
    env.sleep_ms(millis).await;
    env.clear_fault_filter();
}
