//! A recipe keeps working while the program's awaited calls keep the send queue beyond its limits.

use super::kinds::{CountedWrite, Exclusive, Keeper, Recipe, ViewState, Waiting, Watching};
use crate::{prelude::*, support::full_send_queue::with_full_send_queue};

pub(super) fn check(recipe: &Recipe) {
    with_full_send_queue(async |env| match recipe {
        Recipe::Exclusive(recipe) => check_holder(env, recipe).await,
        Recipe::Watching(recipe) => check_view(env, recipe).await,
        Recipe::KeptNode(keep) => check_kept_node(env, keep(&env.client)).await,
        Recipe::Waiting(recipe) => check_waiter(env, recipe).await,
        Recipe::OneShot(new) | Recipe::CountedWrite(CountedWrite { new, .. }) => {
            let calls = new(&env.client);
            for _ in 0..2 {
                env.expect_completes(calls()).await.unwrap();
            }
        }
    });
}

async fn check_holder(env: &TestEnv, recipe: &Exclusive) {
    (recipe.prepare)(&env.other_client).await.unwrap();
    let rival = (recipe.acquire_as_rival)(&env.other_client).await.unwrap();
    let acquiring = env.expect_blocked(env.spawn_acquire(&recipe.acquire, &env.client)).await;

    if let Some(release) = rival.release() {
        release.await.unwrap();
    }
    let holder = env.expect_completes(acquiring).await.unwrap();
    assert!(holder.reports_held());

    if let Some(release) = holder.release() {
        env.expect_completes(release).await.unwrap();
    }
    env.expect_completes((recipe.acquire_as_rival)(&env.other_client)).await.unwrap();
}

async fn check_view(env: &TestEnv, recipe: &Watching) {
    (recipe.write)(&env.other_client, "old").await;
    let view = (recipe.follow)(&env.client);
    env.wait_for_retries().await;
    assert_eq!((view.state)(), ViewState::text("old"));

    (recipe.write)(&env.other_client, "new").await;
    env.wait_for_retries().await;
    assert_eq!((view.state)(), ViewState::text("new"));

    env.while_disconnected((recipe.write)(&env.other_client, "missed")).await;
    env.wait_for_retries().await;
    assert_eq!((view.state)(), ViewState::text("missed"));
}

async fn check_kept_node(env: &TestEnv, keeper: Box<dyn Keeper>) {
    let path = env.expect_kept_node(&*keeper).await;

    env.other_client.delete(&path).await.unwrap();
    let path = env.expect_kept_node(&*keeper).await;

    env.expect_completes(keeper.remove()).await.unwrap();
    assert_eq!(env.data(&path), None);
}

async fn check_waiter(env: &TestEnv, recipe: &Waiting) {
    (recipe.block)(&env.other_client).await.unwrap();
    let waiting = env.expect_blocked(env.spawn((recipe.wait)(&env.client))).await;

    (recipe.unblock)(&env.other_client).await.unwrap();

    env.expect_completes(waiting).await.unwrap();
}
