//! When the servers go back in time, handles follow them.

use super::{
    Cell,
    kinds::{Calls, Exclusive, Followed, Keeper, Recipe, Shown, Waiting},
};
use crate::{prelude::*, scene::Backup};

use zk_testing::size::sized;

#[derive(Clone, Copy, Debug)]
struct Restore {
    /// An ensemble begins a new epoch. A single server uses its zxids again.
    is_ensemble: bool,
    keeps_sessions: bool,
}

/// Runs a script with each kind of restore.
fn table(name: &str, script: impl AsyncFn(&Scene, Restore)) {
    let kinds = [(true, true), (true, false), (false, true), (false, false)];
    for (is_ensemble, keeps_sessions) in kinds.into_iter().take(sized(1, kinds.len())) {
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
        let session = scene.client.session();
        let seen = scene.zxid();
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
        Recipe::Calls(new) | Recipe::Counted { new, .. } => calls(*new),
    }
}

fn exclusive(recipe: &Exclusive) {
    table("the holder is in the backup", async |scene, restore| {
        let holder = scene.hold(recipe, &scene.client).await;
        // This node has no handle either, but is the program's.
        let own = format!("/own{}", holder.node().replace('/', "_"));
        scene.client.create(&own, b"").ephemeral().await.unwrap();
        let rival = scene.blocked(scene.contend(&recipe.rival, &scene.other)).await;
        restore.to(scene, scene.backup()).await;
        assert_eq!([holder.says_held(), scene.data(&own).is_some()], [restore.keeps_sessions; 2]);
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
        let backup = scene.backup();
        let view = (recipe.follow)(&scene.client);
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
        let backup = scene.backup();
        let keeper = keep(&scene.client);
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
    table("a node is kept again", async |scene, restore| {
        let first = keep(&scene.client);
        let path = scene.expect_present(&*first).await;
        let backup = scene.backup();
        let created = scene.created(&path);
        drop(first);
        scene.settle().await;
        let second = keep(&scene.client);
        // A sequential name repeats only because the server has deleted the empty parent.
        let has_same_path = scene.expect_present(&*second).await == path && !path.ends_with("0000000000");
        restore.to(scene, backup).await;
        scene.expect_present(&*second).await;
        assert!(!has_same_path || !restore.keeps_sessions || scene.created(&path) == created, "it was replaced");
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

#[test]
fn a_lock_below_a_chroot_is_released_again() {
    table("", async |scene, restore| {
        let client = scene.client.chroot("/root").unwrap();
        let locks = [Lock::new(&client, "/").unwrap(), Lock::new(&client, "/a").unwrap().node_prefix("n_").unwrap()];
        let guards = [locks[0].acquire().await.unwrap(), locks[1].acquire().await.unwrap()];
        let backup = scene.backup();
        drop(guards);
        scene.settle().await;

        restore.to(scene, backup).await;

        assert_eq!(scene.ephemerals(), [""; 0]);
    });
}

#[test]
fn at_the_end_of_the_counter_the_earlier_holder_keeps_the_lock() {
    table("", async |scene, restore| {
        scene.other.create("/a", b"").await.unwrap();
        scene.set_sequence("/a", i32::MAX);
        let first = Lock::new(&scene.client, "/a").unwrap().acquire().await.unwrap();
        let lock = Lock::new(&scene.other, "/a").unwrap();
        let second = scene.blocked(scene.spawn(async move { lock.acquire().await.unwrap() })).await;
        let backup = scene.backup();
        scene.set_cut_off(true);
        scene.sleep(1).await;
        scene.other.delete(first.path()).await.unwrap();
        let second = second.await;

        restore.to(scene, backup).await;

        assert_eq!(first.status() == LockStatus::Held, restore.keeps_sessions);
        assert!(matches!(second.status(), LockStatus::Lost(_)));
    });
}

#[test]
fn a_lost_guard_does_not_stand_for_a_new_node_with_its_zxid() {
    run_with(
        |builder| builder.give_up_after(Duration::from_secs(5)),
        async |scene| {
            scene.other.create("/a", b"").await.unwrap();
            let lock = Lock::new(&scene.client, "/a").unwrap().node_prefix("n_").unwrap();
            let backup = scene.backup();
            for _ in 0..5 {
                scene.other.set_data("/", b"").await.unwrap();
            }
            let lost = lock.acquire().await.unwrap();
            scene.restore(backup, false);
            scene.admit_all();
            assert_ne!(lost.lost().await, Loss::Removed);
            scene.client.connected().await.unwrap();
            while scene.zxid().0 + 1 < lost.fencing_token().0.try_into().unwrap() {
                scene.client.set_data("/", b"").await.unwrap();
            }

            let guard = lock.acquire_timeout(Duration::from_secs(1)).await.unwrap();

            assert_eq!(guard.unwrap().fencing_token(), lost.fencing_token());
        },
    );
}

#[test]
fn a_resumed_session_keeps_the_lock_that_it_has_inherited() {
    run(async |scene| {
        let lock = |client| Lock::new(client, "/a").unwrap().node_prefix("n_").unwrap();
        let guard = lock(&scene.client).acquire().await.unwrap();
        let heir = scene.new_client_with(|builder| builder.resume(scene.client.detach().unwrap()));
        assert!(lock(&heir).acquire_timeout(Duration::from_secs(1)).await.unwrap().is_none());
        scene.settle().await;

        scene.restore(scene.backup(), true);
        scene.admit_all();
        scene.settle().await;

        assert_eq!(scene.ephemerals(), [guard.path()]);
    });
}
