//! Recipes notice a change whose events the server has withheld.

use super::{
    Cell,
    kinds::{Followed, Recipe, Shown},
};
use crate::{
    prelude::*,
    withheld::{BOUND, MOMENT, on_both},
};

pub(super) fn check(recipe: &Recipe) {
    let _cell = Cell("withheld events".into());
    match recipe {
        Recipe::Exclusive(recipe) => on_both(async |scene| {
            (recipe.supply)(&scene.other).await.unwrap();
            let rival = (recipe.rival)(&scene.other).await.unwrap();
            let holder = scene.notices((recipe.take)(&scene.client), async |_| drop(rival)).await.unwrap();
            assert!(holder.says_held());
            scene.notices(holder.told(), async |owner| owner.delete(&holder.node()).await.unwrap()).await;
        }),
        Recipe::Followed(recipe) => {
            for (existing, text) in [("/", None), ("/a", None), ("/a", Some("old"))] {
                on_both(async |scene| follow(scene, recipe, existing, text).await);
            }
        }
        Recipe::Kept(keep) => on_both(async |scene| {
            let keeper = keep(&scene.client);
            let path = scene.expect_present(&*keeper).await;
            scene.unseen(async |owner| owner.delete(&path).await.unwrap()).await;
            let has_node = || scene.nodes().iter().any(|path| !scene.data(path).unwrap().is_empty());
            assert!(!has_node(), "the event was withheld");
            scene.sleep(BOUND).await;
            assert!(has_node());
        }),
        Recipe::Waiting(recipe) => on_both(async |scene| {
            (recipe.block)(&scene.other).await.unwrap();
            let waiter = (recipe.wait)(&scene.client);
            scene.notices(waiter, async |owner| (recipe.unblock)(owner).await.unwrap()).await.unwrap();
        }),
        Recipe::Calls(_) | Recipe::Counted { .. } => {}
    }
}

async fn follow(scene: &Scene, recipe: &Followed, existing: &str, text: Option<&'static str>) {
    ensure_path(&scene.other, existing, None).await.unwrap();
    if let Some(text) = text {
        (recipe.write)(&scene.other, text).await;
    }
    let view = (recipe.follow)(&scene.client);
    scene.sleep(MOMENT).await;

    scene.unseen(async |owner| (recipe.write)(owner, "new").await).await;

    assert_eq!((view.shown)(), Shown::Fresh(text.map(String::from)), "the events were withheld");
    scene.sleep(BOUND).await;
    assert_eq!((view.shown)(), Shown::text("new"));
}
