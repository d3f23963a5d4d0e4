//! Each [kind of recipe](Recipe) adapts when the servers are restored from an older backup.
//!
//! A `Scene` has an in-memory server and two clients, `client` and `other`, in virtual time.
//! `settle` lets 12 s pass. `expect_soon` asserts that a future ends within that time, and
//! `expect_blocked` that a task keeps waiting.

use super::{
    CaseLabel,
    kinds::{Calls, Exclusive, Followed, Keeper, Recipe, ViewState, Waiting},
};
use crate::{prelude::*, scene::Backup};

use zk_testing::size::sized;

#[derive(Clone, Copy, Debug)]
struct Restore {
    /// Whether an ensemble is restored, which begins a new epoch. A single server reuses its zxids.
    is_ensemble: bool,
    keeps_sessions: bool,
}

/// Runs a script with each kind of restore.
fn with_each_restore(name: &str, script: impl AsyncFn(&Scene, Restore)) {
    let kinds = [
        Restore { is_ensemble: true, keeps_sessions: true },
        Restore { is_ensemble: true, keeps_sessions: false },
        Restore { is_ensemble: false, keeps_sessions: true },
        Restore { is_ensemble: false, keeps_sessions: false },
    ];
    // Only the first kind runs unless `ZK_TEST_FULL` is set.
    for restore in kinds.into_iter().take(sized(1, kinds.len())) {
        let _label = CaseLabel(format!("{name}, {restore:?}"));
        run(async |scene| script(&scene, restore).await);
    }
}

impl Restore {
    async fn apply(self, scene: &Scene, backup: Backup) {
        self.apply_and_refill(scene, backup, async |_| {}).await;
    }

    /// Restores a backup, and runs `refill` with a new client before the existing clients
    /// reconnect.
    async fn apply_and_refill(self, scene: &Scene, backup: Backup, refill: impl AsyncFnOnce(&Client)) {
        let session = scene.client.session();
        let seen = scene.zxid();
        scene.restore(backup);
        if self.is_ensemble {
            scene.server().begin_epoch();
        }
        let operator = scene.new_client();
        refill(&operator).await;
        if !self.keeps_sessions {
            scene.expire(&scene.client);
            scene.expire(&scene.other);
        }
        // A server refuses clients that have seen a higher zxid, so write until it has caught up.
        while scene.zxid() < seen {
            operator.set_data("/", b"").await.unwrap();
        }
        scene.admit_all();
        scene.settle().await;
        let has_same_session = scene.client.session() == session;
        assert_eq!(has_same_session, self.keeps_sessions);
    }
}

pub(super) fn check(recipe: &Recipe) {
    match recipe {
        Recipe::Exclusive(recipe) => check_exclusive(recipe),
        Recipe::Followed(recipe) => check_followed(recipe),
        Recipe::Kept(keep) => check_kept(*keep),
        Recipe::Waiting(recipe) => check_waiting(recipe),
        Recipe::Calls(new) | Recipe::Counted { new, .. } => check_calls(*new),
    }
}

/// Checks a recipe with one holder at a time. `hold` acquires it, and `contend` starts to acquire
/// it in a task.
fn check_exclusive(recipe: &Exclusive) {
    with_each_restore("the holder is in the backup", async |scene, restore| {
        let holder = scene.hold(recipe, &scene.client).await;
        // An ephemeral node that the program created itself must not be cleaned up as an orphan.
        let own = format!("/own{}", holder.node().replace('/', "_"));
        scene.client.create(&own, b"").ephemeral().await.unwrap();
        let rival = scene.expect_blocked(scene.contend(&recipe.rival, &scene.other)).await;
        restore.apply(scene, scene.backup()).await;
        assert_eq!(holder.reports_held(), restore.keeps_sessions);
        assert_eq!(scene.data(&own).is_some(), restore.keeps_sessions);
        if holder.reports_held() {
            assert!(!rival.is_finished());
        }
        drop(holder);
        scene.expect_soon(rival).await.unwrap();
    });
    with_each_restore("a released node comes back", async |scene, restore| {
        let holder = scene.hold(recipe, &scene.client).await;
        let backup = scene.backup();
        drop(holder);
        drop(scene.hold(recipe, &scene.client).await);
        scene.settle().await;
        restore.apply(scene, backup).await;
        assert_eq!(scene.ephemerals(), [""; 0]);
    });
    with_each_restore("the holder's node is missing", async |scene, restore| {
        let backup = scene.backup();
        let holder = scene.hold(recipe, &scene.client).await;
        let waiter = scene.expect_blocked(scene.contend(&recipe.rival, &scene.other)).await;
        restore.apply_and_refill(scene, backup, async |operator| (recipe.prepare)(operator).await.unwrap()).await;
        scene.expect_lost(&*holder).await;
        drop(holder);
        scene.expect_soon(waiter).await.unwrap();
    });
    with_each_restore("an earlier holder comes back", async |scene, restore| {
        let first = scene.hold(recipe, &scene.client).await;
        let second = scene.expect_blocked(scene.contend(&recipe.rival, &scene.other)).await;
        let backup = scene.backup();
        scene.set_cut_off(true);
        scene.sleep_ms(1).await;
        // Pass the recipe on to `second`, while `first` is disconnected and cannot notice.
        scene.other.delete(&first.node()).await.unwrap();
        let second = scene.expect_soon(second).await.unwrap();
        restore.apply(scene, backup).await;
        scene.expect_lost(&*second).await;
        assert_eq!(first.reports_held(), restore.keeps_sessions);
        assert_eq!(first.write().await.is_ok(), restore.keeps_sessions);
    });
}

/// Checks a recipe that observes a text which another client writes, such as a cache.
fn check_followed(recipe: &Followed) {
    // Write with a new client, as `apply_and_refill` does. A write after the restore then gets the
    // same zxids as the one that was undone.
    let write = async |scene: &Scene, text| {
        (recipe.write)(&scene.new_client(), text).await;
        scene.settle().await;
    };
    for is_deleted in [false, true] {
        with_each_restore(if is_deleted { "a node comes back" } else { "data goes back" }, async |scene, restore| {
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
            assert_ne!((view.state)(), ViewState::text("good"));
            restore.apply(scene, backup).await;
            assert_eq!((view.state)(), ViewState::text("good"));
            write(scene, "next").await;
            assert_eq!((view.state)(), ViewState::text("next"));
        });
    }
    with_each_restore("emptied and refilled", async |scene, restore| {
        let backup = scene.backup();
        let view = (recipe.follow)(&scene.client);
        write(scene, "old").await;
        assert_eq!((view.state)(), ViewState::text("old"));
        restore.apply_and_refill(scene, backup, async |operator| (recipe.write)(operator, "new").await).await;
        assert_eq!((view.state)(), ViewState::text("new"));
        delete_recursive(&scene.other, "/a").await.unwrap();
        scene.settle().await;
        assert_eq!((view.state)(), ViewState::Fresh(None));
    });
}

/// Checks a recipe that keeps a node alive. `expect_present` asserts that the node exists, and
/// returns its path.
fn check_kept(keep: fn(&Client) -> Box<dyn Keeper>) {
    with_each_restore("the node is missing", async |scene, restore| {
        let backup = scene.backup();
        let keeper = keep(&scene.client);
        scene.expect_present(&*keeper).await;
        restore.apply(scene, backup).await;
        scene.expect_present(&*keeper).await;
    });
    with_each_restore("foreign data comes back", async |scene, restore| {
        let keeper = keep(&scene.client);
        let path = scene.expect_present(&*keeper).await;
        scene.other.set_data(&path, b"foreign").await.unwrap();
        let backup = scene.backup();
        scene.expect_present(&*keeper).await;
        restore.apply(scene, backup).await;
        scene.expect_present(&*keeper).await;
    });
    with_each_restore("a node is kept again", async |scene, restore| {
        let first = keep(&scene.client);
        let path = scene.expect_present(&*first).await;
        let backup = scene.backup();
        let created = scene.czxid(&path);
        drop(first);
        scene.settle().await;
        let second = keep(&scene.client);
        // If the second keeper has the same path, it must adopt the restored node, not replace it.
        // Sequential nodes are exempt: their name repeats (as number 0) only because the server
        // deleted the empty parent.
        let has_same_path = scene.expect_present(&*second).await == path;
        let is_sequential = path.ends_with("0000000000");
        restore.apply(scene, backup).await;
        scene.expect_present(&*second).await;
        if has_same_path && !is_sequential && restore.keeps_sessions {
            assert_eq!(scene.czxid(&path), created, "it was replaced");
        }
    });
    with_each_restore("a removed node comes back", async |scene, restore| {
        let keeper = keep(&scene.client);
        scene.expect_present(&*keeper).await;
        let backup = scene.backup();
        drop(keeper);
        scene.settle().await;
        restore.apply(scene, backup).await;
        assert_eq!(scene.ephemerals(), [""; 0]);
    });
}

fn check_waiting(recipe: &Waiting) {
    with_each_restore("nothing blocks in the backup", async |scene, restore| {
        (recipe.block)(&scene.other).await.unwrap();
        (recipe.unblock)(&scene.other).await.unwrap();
        let backup = scene.backup();
        (recipe.block)(&scene.other).await.unwrap();
        let waiter = scene.expect_blocked(scene.spawn((recipe.wait)(&scene.client))).await;
        restore.apply(scene, backup).await;
        scene.expect_soon(waiter).await.unwrap();
    });
    with_each_restore("emptied and refilled", async |scene, restore| {
        let backup = scene.backup();
        (recipe.block)(&scene.other).await.unwrap();
        let waiter = scene.expect_blocked(scene.spawn((recipe.wait)(&scene.client))).await;
        restore.apply_and_refill(scene, backup, async |operator| (recipe.block)(operator).await.unwrap()).await;
        (recipe.unblock)(&scene.other).await.unwrap();
        scene.expect_soon(waiter).await.unwrap();
    });
}

fn check_calls(new: fn(&Client) -> Calls) {
    for calls_before in [0, 1] {
        with_each_restore("calls are undone", async |scene, restore| {
            let call = new(&scene.client);
            for _ in 0..calls_before {
                call().await.unwrap();
            }
            scene.settle().await;
            let backup = scene.backup();
            call().await.unwrap();
            call().await.unwrap();
            restore.apply(scene, backup).await;
            scene.expect_soon(call()).await.unwrap();
        });
    }
}

#[test]
fn a_lock_below_a_chroot_is_released_again() {
    with_each_restore("", async |scene, restore| {
        let client = scene.client.chroot("/root").unwrap();
        let locks = [Lock::new(&client, "/").unwrap(), Lock::new(&client, "/a").unwrap().node_prefix("n_").unwrap()];
        let guards = [locks[0].acquire().await.unwrap(), locks[1].acquire().await.unwrap()];
        let backup = scene.backup();
        drop(guards);
        scene.settle().await;

        restore.apply(scene, backup).await;

        assert_eq!(scene.ephemerals(), [""; 0]);
    });
}

/// Once the parent's sequence counter reaches `i32::MAX`, the numbers no longer order the nodes.
#[test]
fn at_the_end_of_the_counter_the_earlier_holder_keeps_the_lock() {
    with_each_restore("", async |scene, restore| {
        scene.other.create("/a", b"").await.unwrap();
        scene.set_sequence("/a", i32::MAX);
        let first = Lock::new(&scene.client, "/a").unwrap().acquire().await.unwrap();
        let lock = Lock::new(&scene.other, "/a").unwrap();
        let second = scene.expect_blocked(scene.spawn(async move { lock.acquire().await.unwrap() })).await;
        let backup = scene.backup();
        scene.set_cut_off(true);
        scene.sleep_ms(1).await;
        scene.other.delete(first.path()).await.unwrap();
        let second = second.await;

        restore.apply(scene, backup).await;

        assert_eq!(first.status() == LockStatus::Held, restore.keeps_sessions);
        assert!(matches!(second.status(), LockStatus::Lost(_)));
    });
}

#[test]
fn a_lost_guard_is_not_confused_with_a_new_node_of_the_same_zxid() {
    run_with(
        |builder| builder.give_up_after(Duration::from_secs(5)),
        async |scene| {
            scene.other.create("/a", b"").await.unwrap();
            let lock = Lock::new(&scene.client, "/a").unwrap().node_prefix("n_").unwrap();
            let backup = scene.backup();
            // Use up some zxids, so that the restored server starts well below the guard's zxid.
            for _ in 0..5 {
                scene.other.set_data("/", b"").await.unwrap();
            }
            let lost = lock.acquire().await.unwrap();
            scene.restore(backup);
            scene.admit_all();
            assert_ne!(lost.lost().await, Loss::Removed);
            scene.client.connected().await.unwrap();
            // Advance until the next node gets the lost guard's zxid, which is its fencing token.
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
        let successor = scene.new_client_with(|builder| builder.resume(scene.client.detach().unwrap()));
        assert!(lock(&successor).acquire_timeout(Duration::from_secs(1)).await.unwrap().is_none());
        scene.settle().await;

        scene.restore(scene.backup());
        scene.server().begin_epoch();
        scene.admit_all();
        scene.settle().await;

        assert_eq!(scene.ephemerals(), [guard.path()]);
    });
}
