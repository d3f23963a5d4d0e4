//! A recipe's future that is kept, but no longer polled, does not block the client.
//!
//! Nor does it block a view, or the next one-shot call of its handle. Acquires and releases do block
//! their rivals, as the documentation of `recipes` says.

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
const CALLS_WITH_A_LOCK: [&str; 3] = ["time_lease", "multi_time_lease", "id_allocator"];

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
    hold.assert_client_works(env).await;
    true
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
