//! When the servers go back in time, handles follow them.

use zk_proto::{client::Client, recipes::delete_recursive};

use super::{
    Cell,
    kinds::{Calls, Exclusive, Followed, Keeper, Recipe, Shown, Waiting},
};
use crate::refusals::world::{Backup, Scene, run};

#[derive(Clone, Copy, Debug)]
struct Restore {
    /// An ensemble begins a new epoch. A single server uses its zxids again.
    is_ensemble: bool,
    keeps_sessions: bool,
}

/// Runs a script with each kind of restore.
fn table(name: &str, script: impl AsyncFn(&Scene, Restore)) {
    for (is_ensemble, keeps_sessions) in [(true, true), (true, false), (false, true), (false, false)] {
        let restore = Restore { is_ensemble, keeps_sessions };
        let _cell = Cell(format!("{name}, {restore:?}"));
        run(async |scene| script(&scene, restore).await);
    }
}

impl Restore {
    async fn to(self, scene: &Scene, backup: Backup) {
        self.and_refill(scene, backup, async |_| {}).await;
    }

    /// Restores a backup. A new client writes to the server before the earlier ones reach it.
    async fn and_refill(self, scene: &Scene, backup: Backup, refill: impl AsyncFnOnce(&Client)) {
        let (session, seen) = (scene.client.session(), scene.zxid());
        scene.restore(backup, self.is_ensemble);
        let operator = scene.new_client();
        refill(&operator).await;
        if !self.keeps_sessions {
            scene.expire(&scene.client);
            scene.expire(&scene.other);
        }
        // A server refuses the clients that are ahead of it.
        while scene.zxid() < seen {
            operator.set_data("/", b"").await.unwrap();
        }
        scene.admit_all();
        scene.settle().await;
        assert_eq!(scene.client.session() == session, self.keeps_sessions);
    }
}

pub(super) fn check(recipe: &Recipe) {
    match recipe {
        Recipe::Exclusive(recipe) => exclusive(recipe),
        Recipe::Followed(recipe) => followed(recipe),
        Recipe::Kept(keep) => kept(*keep),
        Recipe::Waiting(recipe) => waiting(recipe),
        Recipe::Calls(new) => calls(*new),
    }
}

fn exclusive(recipe: &Exclusive) {
    table("the holder is in the backup", async |scene, restore| {
        // Such a node has no handle, but is the program's.
        scene.client.create("/own", b"").ephemeral().await.unwrap();
        let holder = scene.hold(recipe, &scene.client).await;
        let rival = scene.blocked(scene.contend(&recipe.rival, &scene.other)).await;
        restore.to(scene, scene.backup()).await;
        assert_eq!([holder.says_held(), scene.data("/own").is_some()], [restore.keeps_sessions; 2]);
        assert!(!holder.says_held() || !rival.is_finished());
        drop(holder);
        scene.soon(rival).await.unwrap();
    });
    table("a released node comes back", async |scene, restore| {
        let holder = scene.hold(recipe, &scene.client).await;
        let backup = scene.backup();
        drop(holder);
        drop(scene.hold(recipe, &scene.client).await);
        scene.settle().await;
        restore.to(scene, backup).await;
        assert_eq!(scene.ephemerals(), [""; 0]);
    });
    table("the holder's node is missing", async |scene, restore| {
        let backup = scene.backup();
        let holder = scene.hold(recipe, &scene.client).await;
        let waiter = scene.blocked(scene.contend(&recipe.rival, &scene.other)).await;
        restore.and_refill(scene, backup, async |operator| (recipe.supply)(operator).await.unwrap()).await;
        scene.expect_lost(&*holder).await;
        drop(holder);
        scene.soon(waiter).await.unwrap();
    });
    table("an earlier holder comes back", async |scene, restore| {
        let first = scene.hold(recipe, &scene.client).await;
        let second = scene.blocked(scene.contend(&recipe.rival, &scene.other)).await;
        let backup = scene.backup();
        scene.set_cut_off(true);
        scene.sleep(1).await;
        scene.other.delete(&first.node()).await.unwrap();
        let second = scene.soon(second).await.unwrap();
        restore.to(scene, backup).await;
        scene.expect_lost(&*second).await;
        assert_eq!([first.says_held(), first.write().await.is_ok()], [restore.keeps_sessions; 2]);
    });
}

fn followed(recipe: &Followed) {
    // Each write is the first of a new client, so that a refill repeats its zxids.
    let write = async |scene: &Scene, text| {
        (recipe.write)(&scene.new_client(), text).await;
        scene.settle().await;
    };
    for is_deleted in [false, true] {
        table(if is_deleted { "a node comes back" } else { "data goes back" }, async |scene, restore| {
            write(scene, "good").await;
            let view = (recipe.follow)(&scene.client);
            scene.settle().await;
            let backup = scene.backup();
            if is_deleted {
                let nodes = scene.nodes().into_iter().filter(|path| scene.children(path).is_empty());
                for leaf in nodes.collect::<Vec<_>>() {
                    scene.other.delete(&leaf).await.unwrap();
                }
                scene.settle().await;
            } else {
                write(scene, "oops").await;
            }
            assert_ne!((view.shown)(), Shown::text("good"));
            restore.to(scene, backup).await;
            assert_eq!((view.shown)(), Shown::text("good"));
            write(scene, "next").await;
            assert_eq!((view.shown)(), Shown::text("next"));
        });
    }
    table("emptied and refilled", async |scene, restore| {
        let (backup, view) = (scene.backup(), (recipe.follow)(&scene.client));
        write(scene, "old").await;
        assert_eq!((view.shown)(), Shown::text("old"));
        restore.and_refill(scene, backup, async |operator| (recipe.write)(operator, "new").await).await;
        assert_eq!((view.shown)(), Shown::text("new"));
        delete_recursive(&scene.other, "/a").await.unwrap();
        scene.settle().await;
        assert_eq!((view.shown)(), Shown::Fresh(None));
    });
}

fn kept(keep: fn(&Client) -> Box<dyn Keeper>) {
    table("the node is missing", async |scene, restore| {
        let (backup, keeper) = (scene.backup(), keep(&scene.client));
        scene.expect_present(&*keeper).await;
        restore.to(scene, backup).await;
        scene.expect_present(&*keeper).await;
    });
    table("foreign data comes back", async |scene, restore| {
        let keeper = keep(&scene.client);
        let path = scene.expect_present(&*keeper).await;
        scene.other.set_data(&path, b"foreign").await.unwrap();
        let backup = scene.backup();
        scene.expect_present(&*keeper).await;
        restore.to(scene, backup).await;
        scene.expect_present(&*keeper).await;
    });
    table("a removed node comes back", async |scene, restore| {
        let keeper = keep(&scene.client);
        scene.expect_present(&*keeper).await;
        let backup = scene.backup();
        drop(keeper);
        scene.settle().await;
        restore.to(scene, backup).await;
        assert_eq!(scene.ephemerals(), [""; 0]);
    });
}

fn waiting(recipe: &Waiting) {
    table("nothing blocks in the backup", async |scene, restore| {
        (recipe.block)(&scene.other).await.unwrap();
        (recipe.unblock)(&scene.other).await.unwrap();
        let backup = scene.backup();
        (recipe.block)(&scene.other).await.unwrap();
        let waiter = scene.blocked(scene.spawn((recipe.wait)(&scene.client))).await;
        restore.to(scene, backup).await;
        scene.soon(waiter).await.unwrap();
    });
    table("emptied and refilled", async |scene, restore| {
        let backup = scene.backup();
        (recipe.block)(&scene.other).await.unwrap();
        let waiter = scene.blocked(scene.spawn((recipe.wait)(&scene.client))).await;
        restore.and_refill(scene, backup, async |operator| (recipe.block)(operator).await.unwrap()).await;
        (recipe.unblock)(&scene.other).await.unwrap();
        scene.soon(waiter).await.unwrap();
    });
}

fn calls(new: fn(&Client) -> Calls) {
    for calls_before in [0, 1] {
        table("calls are undone", async |scene, restore| {
            let call = new(&scene.client);
            for _ in 0..calls_before {
                call().await.unwrap();
            }
            scene.settle().await;
            let backup = scene.backup();
            call().await.unwrap();
            call().await.unwrap();
            restore.to(scene, backup).await;
            scene.soon(call()).await.unwrap();
        });
    }
}
