//! Each [kind of recipe](Recipe) adapts when the servers are restored from an older backup.
//!
//! A restore fires no watch, and the sessions in the backup may survive it. So recipes must notice
//! lost nodes and older data by themselves.
//!
//! A restore can also bring a node back. For example, a backup is taken while a client holds a
//! lock, which it then releases. The restored node would block the lock for as long as the session
//! lives. The client deletes such *orphans* after each reconnect.

use super::kinds::{Calls, CountedWrite, Exclusive, Keeper, Recipe, ViewState, Waiting, Watching};
use crate::{
    prelude::*,
    support::restores::{Restore, disconnect_first_client, with_each_restore},
};

pub(super) fn check(recipe: &Recipe) {
    match recipe {
        Recipe::Exclusive(recipe) => check_exclusive(recipe),
        Recipe::Watching(recipe) => check_watching(recipe),
        Recipe::KeptNode(keep) => check_kept(*keep),
        Recipe::Waiting(recipe) => check_waiting(recipe),
        Recipe::OneShot(new) | Recipe::CountedWrite(CountedWrite { new, .. }) => check_handle_stays_usable(*new),
    }
}

fn check_exclusive(recipe: &Exclusive) {
    with_each_restore("the holder is in the backup", async |env, restore| {
        let holder = env.acquire_uncontended(recipe, &env.client).await;
        // The client recognizes its orphans by a unique tag in their names. Create an application
        // node whose name contains the holder's tag: the client must not delete it as an orphan.
        let lookalike = format!("/own{}", holder.node().replace('/', "_"));
        env.client.create(&lookalike, b"").ephemeral().await.unwrap();
        let rival = env.expect_blocked(env.spawn_acquire(&recipe.acquire_as_rival, &env.other_client)).await;
        // The backup is current, so the holder loses its node only if its session expires.
        restore.apply(env, env.backup()).await;
        assert_eq!(holder.reports_held(), restore.keeps_sessions);
        assert_eq!(env.data(&lookalike).is_some(), restore.keeps_sessions);
        if holder.reports_held() {
            assert!(!rival.is_finished());
        }
        drop(holder);
        // Unlike a holder, a waiter survives an expiry: it queues again in its new session.
        env.expect_completes(rival).await.unwrap();
    });
    with_each_restore("a released node comes back", async |env, restore| {
        let holder = env.acquire_uncontended(recipe, &env.client).await;
        let backup = env.backup();
        drop(holder);
        // Release a second node. The client must still remember the first, which is in the backup.
        drop(env.acquire_uncontended(recipe, &env.client).await);
        env.wait_for_retries().await;
        restore.apply(env, backup).await;
        assert_eq!(env.ephemerals(), [""; 0]);
    });
    with_each_restore("the holder's node is missing", async |env, restore| {
        let backup = env.backup();
        let holder = env.acquire_uncontended(recipe, &env.client).await;
        let waiter = env.expect_blocked(env.spawn_acquire(&recipe.acquire_as_rival, &env.other_client)).await;
        // The backup is empty, so `prepare` recreates what the waiter needs, such as a queue item.
        restore.apply_and_refill(env, backup, async |operator| (recipe.prepare)(operator).await.unwrap()).await;
        env.expect_lost(&*holder).await;
        drop(holder);
        env.expect_completes(waiter).await.unwrap();
    });
    with_each_restore("an earlier holder comes back", async |env, restore| {
        let first = env.acquire_uncontended(recipe, &env.client).await;
        let second = env.expect_blocked(env.spawn_acquire(&recipe.acquire_as_rival, &env.other_client)).await;
        let backup = env.backup();
        disconnect_first_client(env).await;
        // Make `second` the holder, while `first` is disconnected and cannot notice.
        env.other_client.delete(&first.node()).await.unwrap();
        let second = env.expect_completes(second).await.unwrap();
        restore.apply(env, backup).await;
        // If the sessions survive, the restored node of `first` is ahead again, so `first` is the
        // holder. Otherwise both nodes are gone. In either case, `second` has lost its hold.
        env.expect_lost(&*second).await;
        assert_eq!(first.reports_held(), restore.keeps_sessions);
        assert_eq!(first.write().await.is_ok(), restore.keeps_sessions);
    });
}

fn check_watching(recipe: &Watching) {
    with_each_restore("data goes back", async |env, restore| {
        check_change_is_undone(env, recipe, restore, write_as_new_client(env, recipe, "oops")).await;
    });
    with_each_restore("a node comes back", async |env, restore| {
        check_change_is_undone(env, recipe, restore, delete_leaves(env)).await;
    });
    with_each_restore("emptied and refilled", async |env, restore| {
        let backup = env.backup();
        let view = (recipe.follow)(&env.client);
        // "old" and "new" are each written by a new client, starting from the same state. A
        // restored single server reuses zxids, so both can get the same `mzxid`. That is the
        // hardest change to detect.
        write_as_new_client(env, recipe, "old").await;
        assert_eq!((view.state)(), ViewState::text("old"));
        restore.apply_and_refill(env, backup, async |operator| (recipe.write)(operator, "new").await).await;
        assert_eq!((view.state)(), ViewState::text("new"));
        // The recipe must also be watching the new nodes.
        delete_recursive(&env.other_client, "/a").await.unwrap();
        env.wait_for_retries().await;
        assert_eq!((view.state)(), ViewState::Fresh(None));
    });
}

async fn check_change_is_undone(env: &TestEnv, recipe: &Watching, restore: Restore, change: impl Future<Output = ()>) {
    write_as_new_client(env, recipe, "good").await;
    let view = (recipe.follow)(&env.client);
    env.wait_for_retries().await;
    let backup = env.backup();
    change.await;
    assert_ne!((view.state)(), ViewState::text("good"));

    restore.apply(env, backup).await;

    assert_eq!((view.state)(), ViewState::text("good"));
    write_as_new_client(env, recipe, "next").await;
    assert_eq!((view.state)(), ViewState::text("next"));
}

async fn write_as_new_client(env: &TestEnv, recipe: &Watching, text: &'static str) {
    (recipe.write)(&env.new_client(), text).await;
    env.wait_for_retries().await;
}

async fn delete_leaves(env: &TestEnv) {
    let mut leaves = env.recipe_nodes();
    leaves.retain(|path| env.children(path).is_empty());
    for leaf in leaves {
        env.other_client.delete(&leaf).await.unwrap();
    }
    env.wait_for_retries().await;
}

fn check_kept(keep: fn(&Client) -> Box<dyn Keeper>) {
    with_each_restore("the node is missing", async |env, restore| {
        let backup = env.backup();
        let keeper = keep(&env.client);
        env.expect_kept_node(&*keeper).await;
        restore.apply(env, backup).await;
        env.expect_kept_node(&*keeper).await;
    });
    with_each_restore("foreign data comes back", async |env, restore| {
        let keeper = keep(&env.client);
        let path = env.expect_kept_node(&*keeper).await;
        env.other_client.set_data(&path, b"foreign").await.unwrap();
        let backup = env.backup();
        // Waits until the keeper has written its own data back. It must do so again after the
        // restore.
        env.expect_kept_node(&*keeper).await;
        restore.apply(env, backup).await;
        env.expect_kept_node(&*keeper).await;
    });
    with_each_restore("a node is kept again", async |env, restore| {
        let first = keep(&env.client);
        let path = env.expect_kept_node(&*first).await;
        let backup = env.backup();
        let created = env.czxid(&path);
        drop(first);
        env.wait_for_retries().await;
        let second = keep(&env.client);
        let second_path = env.expect_kept_node(&*second).await;

        restore.apply(env, backup).await;

        env.expect_kept_node(&*second).await;
        // The restore has brought back the node of `first`. If the recipe has a fixed path and the
        // session has survived, `second` must adopt that node rather than recreate it.
        if is_fixed_path(&path, &second_path) && restore.keeps_sessions {
            assert_eq!(env.czxid(&path), created, "the restored node was recreated, not adopted");
        }
    });
    with_each_restore("a removed node comes back", async |env, restore| {
        let keeper = keep(&env.client);
        env.expect_kept_node(&*keeper).await;
        let backup = env.backup();
        drop(keeper);
        env.wait_for_retries().await;
        restore.apply(env, backup).await;
        assert_eq!(env.ephemerals(), [""; 0]);
    });
}

/// Returns whether a recipe always uses the same path, given the paths of its first two nodes.
fn is_fixed_path(first: &str, second: &str) -> bool {
    // Equal paths are not proof. If the server deletes the empty parent between two sequential
    // nodes, both get number 0. So a path with that number does not count as fixed.
    let is_sequential = first.ends_with("0000000000");
    first == second && !is_sequential
}

fn check_waiting(recipe: &Waiting) {
    with_each_restore("nothing blocks in the backup", async |env, restore| {
        // Back up a recipe that has been used before, and is open again.
        (recipe.block)(&env.other_client).await.unwrap();
        (recipe.unblock)(&env.other_client).await.unwrap();
        let backup = env.backup();
        (recipe.block)(&env.other_client).await.unwrap();
        let waiter = env.expect_blocked(env.spawn((recipe.wait)(&env.client))).await;
        restore.apply(env, backup).await;
        env.expect_completes(waiter).await.unwrap();
    });
    with_each_restore("emptied and refilled", async |env, restore| {
        let backup = env.backup();
        (recipe.block)(&env.other_client).await.unwrap();
        let waiter = env.expect_blocked(env.spawn((recipe.wait)(&env.client))).await;
        restore.apply_and_refill(env, backup, async |operator| (recipe.block)(operator).await.unwrap()).await;
        (recipe.unblock)(&env.other_client).await.unwrap();
        env.expect_completes(waiter).await.unwrap();
    });
}

fn check_handle_stays_usable(new_handle: fn(&Client) -> Calls) {
    // The backup either lacks the recipe's nodes, or has an older state of them.
    for calls_before in [0, 1] {
        with_each_restore("calls are undone", async |env, restore| {
            let call = new_handle(&env.client);
            for _ in 0..calls_before {
                call().await.unwrap();
            }
            env.wait_for_retries().await;
            let backup = env.backup();
            call().await.unwrap();
            call().await.unwrap();
            restore.apply(env, backup).await;
            env.expect_completes(call()).await.unwrap();
        });
    }
}
