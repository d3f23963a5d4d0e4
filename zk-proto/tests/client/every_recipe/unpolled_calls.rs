//! A recipe's future that is kept, but no longer polled, does not block the client.
//!
//! Nor does it block a view, or the next one-shot call of its handle. Acquires and releases do
//! block their rivals, as the documentation of `recipes` says.

use super::{
    PrintOnPanic,
    kinds::{Recipe, ViewState, Watching},
    single_calls::{Call, calls_of, prepare},
};
use crate::{
    prelude::*,
    support::unpolled::{Hold, for_each_hold},
};

/// The one-shot recipes whose calls hold a lock. That of `id_allocator` is the test's own mutex.
const CALLS_WITH_A_LOCK: [&str; 5] = ["time_lease", "multi_time_lease", "periodic_job", "single_job", "id_allocator"];

/// The recipes whose puts find a parent missing, and so need a second attempt.
const PUTS_WITH_A_RETRY: [&str; 3] = ["exact_puts", "exact_queue", "full_queue"];

pub(super) fn check(name: &str, recipe: &Recipe) {
    if let Recipe::Watching(recipe) = recipe {
        for_each_hold(async |env, hold| check_view(env, name, recipe, hold).await);
    }
    for &call in calls_of(recipe) {
        // These guards have no release method.
        if matches!(call, Call::Release) && name.starts_with("leader") {
            continue;
        }
        for_each_hold(async |env, hold| {
            let _label = PrintOnPanic(format!("{call:?}, {hold:?}"));
            check_call(env, name, recipe, call, hold).await
        });
    }
}

async fn check_call(env: &TestEnv, name: &str, recipe: &Recipe, call: Call, hold: Hold) -> bool {
    let (handle, start) = prepare(env, recipe, call).await;
    env.wait_for_retries().await;
    let Some(_held) = hold.poll(env, start()).await else { return false };

    if let Some(calls) = handle.filter(|_| !CALLS_WITH_A_LOCK.contains(&name)) {
        hold.assert_finishes(env, "the handle's next call", calls()).await.unwrap();
    }
    if PUTS_WITH_A_RETRY.contains(&name) {
        assert_client_works_and_abandons_only_the_put(env, hold).await;
    } else {
        hold.assert_client_works(env).await;
    }
    true
}

/// A put that is held before its second attempt is never sent, which `close` reports.
async fn assert_client_works_and_abandons_only_the_put(env: &TestEnv, hold: Hold) {
    let client = &env.client;
    hold.assert_finishes(env, "a sent read", client.exists("/").send()).await.unwrap();
    let lock = Lock::new(client, "/unrelated").unwrap();
    let guard = hold.assert_finishes(env, "an acquire", lock.acquire()).await.unwrap();
    hold.assert_finishes(env, "a release", guard.release()).await.unwrap();
    if let Err(error) = hold.assert_finishes(env, "the close", client.close()).await {
        assert_eq!(*error.kind(), ErrorKind::CloseIncomplete { abandoned_writes: 1, is_confirmed: true });
    }
}

async fn check_view(env: &TestEnv, name: &str, recipe: &Watching, hold: Hold) -> bool {
    (recipe.write)(&env.other_client, "old").await;
    let view = (recipe.follow)(&env.client);
    let Some(_held) = hold.poll(env, (view.wait_for_end)()).await else { return false };
    // The held future has the only reader of an event stream.
    let view = if name.ends_with("_events") { (recipe.follow)(&env.client) } else { view };

    (recipe.write)(&env.other_client, "new").await;
    env.wait_for_retries().await;

    assert_eq!((view.state)(), ViewState::text("new"), "{hold:?}");
    hold.assert_client_works(env).await;
    true
}
