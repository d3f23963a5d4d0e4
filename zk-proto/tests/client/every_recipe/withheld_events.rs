//! Each [kind of recipe](Recipe) notices a change even if the server sends no watch event for it,
//! because the client may not read the node. See [`crate::withheld`].

use super::{
    CaseLabel,
    kinds::{Followed, Recipe, ViewState},
};
use crate::{
    prelude::*,
    withheld::{DETECTION_MS, MOMENT_MS, on_3_8_and_3_9},
};

pub(super) fn check(recipe: &Recipe) {
    let _label = CaseLabel("withheld events".into());
    match recipe {
        Recipe::Exclusive(recipe) => on_3_8_and_3_9(async |scene| {
            (recipe.prepare)(&scene.other).await.unwrap();
            let rival = (recipe.rival)(&scene.other).await.unwrap();
            let holder = scene.assert_notices((recipe.take)(&scene.client), async |_| drop(rival)).await.unwrap();
            assert!(holder.reports_held());
            scene
                .assert_notices(holder.wait_for_loss(), async |owner| owner.delete(&holder.node()).await.unwrap())
                .await;
        }),
        Recipe::Followed(recipe) => {
            for (existing, text) in [("/", None), ("/a", None), ("/a", Some("old"))] {
                on_3_8_and_3_9(async |scene| follow(scene, recipe, existing, text).await);
            }
        }
        Recipe::Kept(keep) => on_3_8_and_3_9(async |scene| {
            let keeper = keep(&scene.client);
            let path = scene.expect_present(&*keeper).await;
            scene.change_without_events(async |owner| owner.delete(&path).await.unwrap()).await;
            // Only the kept node has data. Its parents are empty.
            let has_node = || scene.nodes().iter().any(|path| !scene.data(path).unwrap().is_empty());
            assert!(!has_node(), "the event was withheld");
            scene.sleep_ms(DETECTION_MS).await;
            assert!(has_node());
        }),
        Recipe::Waiting(recipe) => on_3_8_and_3_9(async |scene| {
            (recipe.block)(&scene.other).await.unwrap();
            let waiter = (recipe.wait)(&scene.client);
            scene.assert_notices(waiter, async |owner| (recipe.unblock)(owner).await.unwrap()).await.unwrap();
        }),
        Recipe::Calls(_) | Recipe::Counted { .. } => {}
    }
}

/// Checks that a view notices a write without events. It starts when the path `existing` exists,
/// and `text`, if any, has been written.
async fn follow(scene: &Scene, recipe: &Followed, existing: &str, text: Option<&'static str>) {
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
