//! Each [kind of recipe](Recipe) recovers when an operator deletes or overwrites its nodes by hand.
//!
//! `scene.client` is under test, and `scene.other` is a second client that no fault affects.
//! `settle` lets 12 s of virtual time pass.
//!
//! The kinds of recipes are `Exclusive` (one holder, as of a lock), `Followed` (a view, such as a
//! cache), `Kept` (keeps a node alive), `Waiting` (such as a barrier), `Calls` (one-shot calls),
//! and `Counted` (calls whose writes can be counted on the server).

use super::{
    CaseLabel,
    kinds::{Calls, Exclusive, Followed, Keeper, Recipe, ViewState, Waiting},
};
use crate::prelude::*;

#[derive(Clone, Copy, Debug)]
enum Damage {
    /// Deletes the node with this index, in creation order, and all below it.
    Delete(usize),
    /// Overwrites the data of the node with this index.
    Overwrite(usize),
    /// Deletes all ephemeral nodes in one transaction.
    Evict { oldest_first: bool },
}

impl Damage {
    fn is_overwrite(self) -> bool {
        matches!(self, Self::Overwrite(_))
    }

    /// Returns false if the recipe has no such node.
    async fn apply(self, scene: &Scene) -> bool {
        // Events of one transaction may reach a client one by one.
        scene.deliver_frames_singly();
        let operator = scene.new_client();
        let mut nodes = scene.nodes();
        nodes.sort_by_key(|path| scene.czxid(path));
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
    let run_case = |damage| {
        let _label = CaseLabel(format!("{damage:?}"));
        run(async |scene| script(&scene, recipe, damage).await)
    };
    for damage in [Damage::Delete, Damage::Overwrite] {
        // Damage each node in a run of its own, until the index is past the last node.
        let mut index = 0;
        while run_case(damage(index)) {
            index += 1;
        }
        assert!(index > 0, "the recipe has no node");
    }
    for oldest_first in [true, false] {
        run_case(Damage::Evict { oldest_first });
    }
}

/// Damages a running recipe, and checks its reaction. Returns false if it has no such node.
async fn script(scene: &Scene, recipe: &Recipe, damage: Damage) -> bool {
    match recipe {
        Recipe::Exclusive(recipe) => check_exclusive(scene, recipe, damage).await,
        Recipe::Followed(recipe) => check_followed(scene, recipe, damage).await,
        Recipe::Kept(keep) => check_kept(scene, *keep, damage).await,
        Recipe::Waiting(recipe) => check_waiting(scene, recipe, damage).await,
        Recipe::Calls(new) | Recipe::Counted { new, .. } => check_calls(scene, *new, damage).await,
    }
}

/// Checks that the holder either still has its original node, or reports its loss. In both cases,
/// the waiter must acquire once the holder is dropped.
async fn check_exclusive(scene: &Scene, recipe: &Exclusive, damage: Damage) -> bool {
    let holder = scene.hold(recipe, &scene.client).await;
    let node = holder.node();
    let created = scene.czxid(&holder.node());
    let waiter = scene.expect_blocked(scene.contend(&recipe.rival, &scene.other)).await;
    let was_applied = damage.apply(scene).await;
    if holder.reports_held() {
        assert_eq!(scene.czxid(&node), created);
        assert!(!waiter.is_finished(), "there are two holders");
    } else {
        assert!(!damage.is_overwrite());
        scene.expect_lost(&*holder).await;
    }
    drop(holder);
    (recipe.prepare)(&scene.other).await.unwrap();
    assert!(scene.expect_soon(waiter).await.unwrap().reports_held());
    was_applied
}

async fn check_followed(scene: &Scene, recipe: &Followed, damage: Damage) -> bool {
    (recipe.write)(&scene.other, "good").await;
    let view = (recipe.follow)(&scene.client);
    scene.settle().await;
    let was_applied = damage.apply(scene).await;
    let fresh_view = (recipe.follow)(&scene.other);
    scene.settle().await;
    // The running view must agree with a new one. The exception is a `ConfigReleases`
    // subscriber, which reads each release only once: it still shows "good" where a new
    // subscriber finds the release damaged.
    let state = (view.state)();
    let found = (fresh_view.state)();
    let kept_earlier_release = state == ViewState::text("good") && found == ViewState::Unreliable;
    assert!(state == found || kept_earlier_release, "{state:?}, {found:?}");
    delete_recursive(&scene.other, "/a").await.unwrap();
    (recipe.write)(&scene.other, "next").await;
    scene.settle().await;
    assert_eq!((view.state)(), ViewState::text("next"));
    was_applied
}

async fn check_kept(scene: &Scene, keep: fn(&Client) -> Box<dyn Keeper>, damage: Damage) -> bool {
    let keeper = keep(&scene.client);
    scene.expect_present(&*keeper).await;
    let was_applied = damage.apply(scene).await;
    scene.expect_present(&*keeper).await;
    was_applied
}

async fn check_waiting(scene: &Scene, recipe: &Waiting, damage: Damage) -> bool {
    (recipe.block)(&scene.other).await.unwrap();
    let waiter = scene.expect_blocked(scene.spawn((recipe.wait)(&scene.client))).await;
    let was_applied = damage.apply(scene).await;
    if damage.is_overwrite() {
        assert!(!waiter.is_finished());
    }
    (recipe.unblock)(&scene.other).await.unwrap();
    scene.expect_soon(waiter).await.unwrap();
    was_applied
}

async fn check_calls(scene: &Scene, new: fn(&Client) -> Calls, damage: Damage) -> bool {
    let call = new(&scene.client);
    call().await.unwrap();
    scene.settle().await;
    let was_applied = damage.apply(scene).await;
    // A recipe may refuse foreign data.
    let result = scene.expect_soon(call()).await;
    assert!(result.is_ok() || damage.is_overwrite(), "{result:?}");
    was_applied
}
