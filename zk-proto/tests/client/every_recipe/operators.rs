//! Operators delete and overwrite the nodes of recipes by hand.

use super::{
    Cell,
    kinds::{Recipe, Shown},
};
use crate::prelude::*;

#[derive(Clone, Copy, Debug)]
enum Damage {
    /// Deletes the node with this index, and all below it.
    Delete(usize),
    Overwrite(usize),
    /// Deletes all ephemeral nodes in one transaction.
    Evict {
        oldest_first: bool,
    },
}

impl Damage {
    /// Returns false if the recipe has no such node.
    async fn apply(self, scene: &Scene) -> bool {
        // Events of one transaction may reach a client one by one.
        scene.deliver_frames_singly();
        let operator = scene.new_client();
        let mut nodes = scene.nodes();
        nodes.sort_by_key(|path| scene.created(path));
        match self {
            Self::Delete(index) | Self::Overwrite(index) if index >= nodes.len() => return false,
            Self::Delete(index) => _ = delete_recursive(&operator, &nodes[index]).await.unwrap(),
            Self::Overwrite(index) => _ = operator.set_data(&nodes[index], b"by hand").await.unwrap(),
            Self::Evict { oldest_first } => {
                nodes.retain(|path| scene.ephemerals().contains(path));
                if !oldest_first {
                    nodes.reverse();
                }
                nodes.iter().fold(operator.multi(), |multi, path| multi.delete(path, None)).await.unwrap();
            }
        }
        scene.settle().await;
        true
    }
}

pub(super) fn check(recipe: &Recipe) {
    let applies = |damage| {
        let _cell = Cell(format!("{damage:?}"));
        run(async |scene| script(&scene, recipe, damage).await)
    };
    for damage in [Damage::Delete, Damage::Overwrite] {
        assert!((0..).map(damage).take_while(|damage| applies(*damage)).count() > 0, "the recipe has no node");
    }
    for oldest_first in [true, false] {
        applies(Damage::Evict { oldest_first });
    }
}

async fn script(scene: &Scene, recipe: &Recipe, damage: Damage) -> bool {
    let client = &scene.client;
    let other = &scene.other;
    let is_overwrite = matches!(damage, Damage::Overwrite(_));
    match recipe {
        Recipe::Exclusive(recipe) => {
            let holder = scene.hold(recipe, client).await;
            let node = holder.node();
            let created = scene.created(&holder.node());
            let waiter = scene.blocked(scene.contend(&recipe.rival, other)).await;
            let applies = damage.apply(scene).await;
            if holder.says_held() {
                assert_eq!(scene.created(&node), created);
                assert!(!waiter.is_finished(), "two hold");
            } else {
                assert!(!is_overwrite);
                scene.expect_lost(&*holder).await;
            }
            drop(holder);
            (recipe.supply)(other).await.unwrap();
            assert!(scene.soon(waiter).await.unwrap().says_held());
            applies
        }
        Recipe::Followed(recipe) => {
            (recipe.write)(other, "good").await;
            let view = (recipe.follow)(client);
            scene.settle().await;
            let applies = damage.apply(scene).await;
            let control = (recipe.follow)(other);
            scene.settle().await;
            // A follower reads a release once, and keeps it while the pointer stays.
            let shown = (view.shown)();
            let found = (control.shown)();
            assert!(
                shown == found || (&shown, &found) == (&Shown::text("good"), &Shown::Doubt),
                "{shown:?}, {found:?}"
            );
            delete_recursive(other, "/a").await.unwrap();
            (recipe.write)(other, "next").await;
            scene.settle().await;
            assert_eq!((view.shown)(), Shown::text("next"));
            applies
        }
        Recipe::Kept(keep) => {
            let keeper = keep(client);
            scene.expect_present(&*keeper).await;
            let applies = damage.apply(scene).await;
            scene.expect_present(&*keeper).await;
            applies
        }
        Recipe::Waiting(recipe) => {
            (recipe.block)(other).await.unwrap();
            let waiter = scene.blocked(scene.spawn((recipe.wait)(client))).await;
            let applies = damage.apply(scene).await;
            assert!(!is_overwrite || !waiter.is_finished());
            (recipe.unblock)(other).await.unwrap();
            scene.soon(waiter).await.unwrap();
            applies
        }
        Recipe::Calls(new) | Recipe::Counted { new, .. } => {
            let call = new(client);
            call().await.unwrap();
            scene.settle().await;
            let applies = damage.apply(scene).await;
            // A recipe may refuse foreign data.
            let result = scene.soon(call()).await;
            assert!(result.is_ok() || is_overwrite, "{result:?}");
            applies
        }
    }
}
