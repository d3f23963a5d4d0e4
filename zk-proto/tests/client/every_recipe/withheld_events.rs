//! Each [kind of recipe](Recipe) notices a change even if the server sends no watch event for it,
//! because the client may not read the node. See [`crate::withheld`].
//!
//! The recipe runs on `scene.client`, and must notice the change within `DETECTION_MS`.
//! `change_without_events` hides all nodes from that client by ACLs, while another client, `owner`,
//! makes a change. `assert_notices` does the same, and asserts that a waiting future completes.
//!
//! `on_3_8_and_3_9` runs a test twice: on a server that allows every `exists`, and on one that
//! checks the ACL.

use super::{
    CaseLabel,
    kinds::{Exclusive, Followed, Keeper, Recipe, ViewState, Waiting},
};
use crate::{
    prelude::*,
    withheld::{DETECTION_MS, MOMENT_MS, on_3_8_and_3_9},
};

pub(super) fn check(recipe: &Recipe) {
    let _label = CaseLabel("withheld events".into());
    match recipe {
        Recipe::Exclusive(recipe) => on_3_8_and_3_9(async |scene| notices_release_and_loss(scene, recipe).await),
        Recipe::Followed(recipe) => {
            for (existing_path, initial_text) in [("/", None), ("/a", None), ("/a", Some("old"))] {
                on_3_8_and_3_9(async |scene| notices_write(scene, recipe, existing_path, initial_text).await);
            }
        }
        Recipe::Kept(start) => on_3_8_and_3_9(async |scene| recreates_deleted_node(scene, *start).await),
        Recipe::Waiting(recipe) => on_3_8_and_3_9(async |scene| notices_unblocking(scene, recipe).await),
        Recipe::Calls(_) | Recipe::Counted { .. } => {}
    }
}

/// Checks that a waiter notices when its rival releases, and then, as the holder, notices that its
/// own node is deleted.
async fn notices_release_and_loss(scene: &Scene, recipe: &Exclusive) {
    (recipe.prepare)(&scene.other).await.unwrap();
    let rival_guard = (recipe.rival)(&scene.other).await.unwrap();

    let acquisition = (recipe.take)(&scene.client);
    let guard = scene.assert_notices(acquisition, async |_| drop(rival_guard)).await.unwrap();
    assert!(guard.reports_held());

    let loss = guard.wait_for_loss();
    scene.assert_notices(loss, async |owner| owner.delete(&guard.node()).await.unwrap()).await;
}

async fn recreates_deleted_node(scene: &Scene, start_keeper: fn(&Client) -> Box<dyn Keeper>) {
    let keeper = start_keeper(&scene.client);
    let path = scene.expect_present(&*keeper).await;

    scene.change_without_events(async |owner| owner.delete(&path).await.unwrap()).await;

    // Only the kept node has data. Its parents are empty.
    let has_node = || scene.nodes().iter().any(|path| !scene.data(path).unwrap().is_empty());
    assert!(!has_node(), "the event was withheld");
    scene.sleep_ms(DETECTION_MS).await;
    assert!(has_node());
}

async fn notices_unblocking(scene: &Scene, recipe: &Waiting) {
    (recipe.block)(&scene.other).await.unwrap();
    let waiter = (recipe.wait)(&scene.client);
    scene.assert_notices(waiter, async |owner| (recipe.unblock)(owner).await.unwrap()).await.unwrap();
}

/// Checks that a view notices a write without events. It starts when the path `existing` exists,
/// and `text`, if any, has been written.
async fn notices_write(scene: &Scene, recipe: &Followed, existing: &str, text: Option<&'static str>) {
    ensure_path(&scene.other, existing, None).await.unwrap();
    if let Some(text) = text {
        (recipe.write)(&scene.other, text).await;
    }
    let view = (recipe.follow)(&scene.client);
    scene.sleep_ms(MOMENT_MS).await;

    scene.change_without_events(async |owner| (recipe.write)(owner, "new").await).await;

    assert_eq!((view.state)(), ViewState::Fresh(text.map(String::from)), "the events were withheld");
    scene.sleep_ms(DETECTION_MS).await;
    assert_eq!((view.state)(), ViewState::text("new"));
}
