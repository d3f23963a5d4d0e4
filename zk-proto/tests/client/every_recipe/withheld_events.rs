//! Each [kind of recipe](Recipe) notices a change even if the server sends no watch event for it,
//! because the client may not read the node. See [`crate::support::withheld_events`].
//!
//! The server imitates both ZooKeeper 3.8 and 3.9, because only the in-memory 3.9 checks the ACL
//! for `exists`.

use super::{
    PrintOnPanic,
    kinds::{Exclusive, Keeper, Recipe, ViewState, Waiting, Watching},
};
use crate::{
    prelude::*,
    support::hidden_nodes::{DELIVERY_MS, MAX_DETECTION_MS, run_on_3_8_and_3_9},
};

pub(super) fn check(recipe: &Recipe) {
    let _label = PrintOnPanic("withheld events".into());
    match recipe {
        Recipe::Exclusive(recipe) => run_on_3_8_and_3_9(async |env| notices_release_and_loss(env, recipe).await),
        Recipe::Watching(recipe) => {
            // The view starts without `/a`, with an empty `/a`, and with an earlier value.
            for (existing_path, initial_text) in [("/", None), ("/a", None), ("/a", Some("old"))] {
                run_on_3_8_and_3_9(async |env| notices_write(env, recipe, existing_path, initial_text).await);
            }
        }
        Recipe::KeptNode(start) => run_on_3_8_and_3_9(async |env| recreates_deleted_node(env, *start).await),
        Recipe::Waiting(recipe) => run_on_3_8_and_3_9(async |env| notices_unblocking(env, recipe).await),
        Recipe::OneShot(_) | Recipe::CountedWrite(_) => panic!("the recipe waits for no change"),
    }
}

async fn notices_release_and_loss(env: &TestEnv, recipe: &Exclusive) {
    (recipe.prepare)(&env.other_client).await.unwrap();
    let rival_guard = (recipe.acquire_as_rival)(&env.other_client).await.unwrap();

    let acquisition = (recipe.acquire)(&env.client);
    let guard = env.assert_notices(acquisition, async |_| drop(rival_guard)).await.unwrap();
    assert!(guard.reports_held());

    let loss = guard.wait_for_loss();
    env.assert_notices(loss, async |owner| owner.delete(&guard.node()).await.unwrap()).await;
}

async fn recreates_deleted_node(env: &TestEnv, start_keeper: fn(&Client) -> Box<dyn Keeper>) {
    let keeper = start_keeper(&env.client);
    let path = env.expect_kept_node(&*keeper).await;

    env.change_without_events(async |owner| owner.delete(&path).await.unwrap()).await;

    // Only the kept node has data. Its parents are empty.
    let has_node = || env.recipe_nodes().iter().any(|path| !env.data(path).unwrap().is_empty());
    assert!(!has_node(), "the node was recreated too early for a withheld event");
    env.sleep_ms(MAX_DETECTION_MS).await;
    assert!(has_node());
}

async fn notices_unblocking(env: &TestEnv, recipe: &Waiting) {
    (recipe.block)(&env.other_client).await.unwrap();
    let waiter = (recipe.wait)(&env.client);
    env.assert_notices(waiter, async |owner| (recipe.unblock)(owner).await.unwrap()).await.unwrap();
}

async fn notices_write(env: &TestEnv, recipe: &Watching, existing: &str, text: Option<&'static str>) {
    ensure_path(&env.other_client, existing, None).await.unwrap();
    if let Some(text) = text {
        (recipe.write)(&env.other_client, text).await;
    }
    let view = (recipe.follow)(&env.client);
    env.sleep_ms(DELIVERY_MS).await;

    env.change_without_events(async |owner| (recipe.write)(owner, "new").await).await;

    assert_eq!((view.state)(), ViewState::Fresh(text.map(String::from)), "the view must not have received an event");
    env.sleep_ms(MAX_DETECTION_MS).await;
    assert_eq!((view.state)(), ViewState::Fresh(Some("new".into())));
}
