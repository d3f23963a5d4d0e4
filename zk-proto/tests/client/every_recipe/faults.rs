//! Runs each [kind of recipe](Recipe) with a fault at every one of its requests: a refusal, or a
//! lost request, reply or session.
//!
//! `scene.client` is under test, and `scene.other` is a second client that no fault affects.
//! `settle` lets 12 s of virtual time pass.
//!
//! `with_each_fault` reruns a script once for each request and fault. `with_each_stall` does so
//! with one fault only, a *stall*: a server holds a write back, and applies it late.
//! `ok_or_injected` turns an error that the fault explains into `None`, and panics on any other.
//!
//! The kinds of recipes are `Exclusive` (one holder, as of a lock), `Followed` (a view, such as a
//! cache), `Kept` (keeps a node alive), `Waiting` (such as a barrier), `Calls` (one-shot calls),
//! and `Counted` (calls whose writes can be counted on the server).

use super::{
    each_request::{with_each_fault, with_each_stall},
    kinds::{Calls, Exclusive, Fallible, Followed, Keeper, Recipe, Unconfirmed, ViewState, Waiting},
};
use crate::prelude::*;

/// Runs the scripts of a recipe with each fault. Also checks that by default it writes only at and
/// below its own path, missing ancestors aside.
pub(super) fn check(name: &str, recipe: &Recipe) {
    // This recipe is exempt because its test setup (`block`) uses `ensure_path`. If that create is
    // applied late, it may bring back the node that `unblock` has deleted.
    if name != "leaving_a_double_barrier" {
        with_each_stall(async |scene| repeat_after_other_client(&scene, recipe).await);
    }
    let written = match recipe {
        Recipe::Exclusive(recipe) => [
            run_with_faults(async |scene| wait_and_lose(scene, recipe).await),
            run_with_faults(async |scene| take_and_release(scene, recipe).await),
        ]
        .concat(),
        Recipe::Followed(recipe) => run_with_faults(async |scene| follow(scene, recipe).await),
        Recipe::Kept(keep) => [
            run_with_faults(async |scene| keep_and_remove(scene, keep(&scene.client)).await),
            run_with_faults(async |scene| keep_for_a_moment(scene, keep(&scene.client)).await),
        ]
        .concat(),
        Recipe::Waiting(recipe) => run_with_faults(async |scene| wait(scene, recipe).await),
        Recipe::Calls(new) => run_with_faults(async |scene| _ = effect_bounds(scene, new(&scene.client)().await)),
        Recipe::Counted { new, effects, is_exact } => {
            run_with_faults(async |scene| count(scene, name, *new, *effects, *is_exact).await)
        }
    };

    assert_writes_match_allowed_roots(name, &written);
}

fn assert_writes_match_allowed_roots(name: &str, written: &[String]) {
    for path in written {
        assert!(allowed_roots(name).iter().any(|root| is_within(path, root) || is_within(root, path)), "{path}");
    }
    for root in allowed_roots(name) {
        assert!(written.iter().any(|path| is_within(path, root)), "nothing was written at {root}");
    }
}

/// Runs a script with each fault. Returns the paths that it writes in a run without faults.
fn run_with_faults(script: impl AsyncFn(&Scene)) -> Vec<String> {
    with_each_fault(async |scene| script(&scene).await);
    run(async |scene| {
        let mut watcher = scene.new_client().add_watch("/", AddWatchMode::PersistentRecursive).await.unwrap();
        script(&scene).await;
        scene.settle().await;
        let mut written = Vec::new();
        while let Some(event) = poll_once(watcher.changed()).await {
            written.push(event.unwrap().path.to_string());
        }
        written
    })
}

/// Returns the subtrees to which the recipe with this name in `list.rs` may write.
fn allowed_roots(name: &str) -> &'static [&'static str] {
    match name {
        "multi_lock" => &["/a/1", "/a/2"],
        "node_cache" | "shared_value" => &["/a/b"],
        "kept_node" | "persistent_kept_node" => &["/a/node"],
        // The caller names each node.
        "write_batcher" => &["/a0"],
        // Options that need a sibling node.
        "exact_queue" | "exact_puts" => &["/a", "/a-receipts"],
        "queue_in_turn" => &["/a", "/a-turn"],
        "exact_number" | "exact_updates" => &["/a", "/a-ops"],
        // Layouts of other libraries. In Curator's, claim nodes cannot be children of the queue.
        "semaphore_of_kazoo" => &["/a", "/a-__lock__"],
        "id_queue" => &["/a", "/a-claims"],
        _ => &["/a"],
    }
}

fn is_within(path: &str, top: &str) -> bool {
    path.strip_prefix(top).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// Repeats what the other client just did, so that a resent write finds that client's nodes.
async fn repeat_after_other_client(scene: &Scene, recipe: &Recipe) {
    match recipe {
        // `wait_and_lose` covers this case for exclusive recipes, and followed ones do not write.
        Recipe::Exclusive(_) | Recipe::Followed(_) => {}
        Recipe::Kept(keep) => {
            let theirs = keep(&scene.other);
            scene.sleep_ms(1).await;
            let ours = keep(&scene.client);
            scene.sleep_ms(2_000).await;
            theirs.remove().await.unwrap();
            ours.remove().await.unwrap();
            scene.settle().await;
            // Both handles have removed their node, so none with their data, "mine", may remain.
            let is_kept = |path: &&String| String::from_utf8_lossy(&scene.data(path).unwrap()).contains("mine");
            assert_eq!(scene.nodes().iter().find(is_kept), None);
        }
        Recipe::Waiting(recipe) => {
            (recipe.block)(&scene.other).await.unwrap();
            let before = scene.nodes();
            (recipe.block)(&scene.client).await.unwrap();
            // A late write must not bring back a node that `unblock` deletes. This applies only if
            // the second `block` changed nothing, as with a barrier. A queue gets a second item.
            if scene.nodes() == before && !before.is_empty() {
                (recipe.unblock)(&scene.other).await.unwrap();
                let unblocked = scene.nodes();
                scene.settle().await;
                assert_eq!(scene.nodes().iter().find(|path| before.contains(path) && !unblocked.contains(path)), None);
            }
        }
        Recipe::Calls(new) => {
            new(&scene.other)().await.unwrap();
            let result = new(&scene.client)().await;
            let is_taken = |error: &Error| error.code() == Some(ErrorCode::NodeExists);
            let found_their_node = result.as_ref().is_err_and(|error| error.downcast_ref().is_some_and(is_taken));
            if !found_their_node {
                effect_bounds(scene, result);
            }
        }
        Recipe::Counted { new, effects, .. } => {
            new(&scene.other)().await.unwrap();
            let (min, max) = effect_bounds(scene, new(&scene.client)().await);
            scene.settle().await;
            // One effect is the other client's.
            let own_effects = effects(scene) - 1;
            assert!((min..=max).contains(&own_effects), "{} effects", effects(scene));
        }
    }
}

/// Waits behind a rival, acquires, and must then notice that its node is deleted.
async fn wait_and_lose(scene: &Scene, recipe: &Exclusive) {
    (recipe.prepare)(&scene.other).await.unwrap();
    let rival = (recipe.rival)(&scene.other).await.unwrap();
    let node = rival.node();
    let take = async {
        let holder = scene.retry_once(async || (recipe.take)(&scene.client).await).await;
        assert!(holder.node() == node || scene.data(&node).is_none(), "there are two holders");
        holder
    };
    let release = async {
        scene.settle().await;
        assert!(rival.reports_held());
        drop(rival);
    };
    let (holder, ()) = zip(take, release).await;
    scene.evict(&holder.node()).await;
    assert!(!holder.reports_held());
    scene.expect_soon(holder.wait_for_loss()).await;
}

/// Acquires on a new path and releases. Then acquires again, and drops the guard.
async fn take_and_release(scene: &Scene, recipe: &Exclusive) {
    (recipe.prepare)(&scene.other).await.unwrap();
    let take = async || scene.retry_once(async || (recipe.take)(&scene.client).await).await;
    let holder = take().await;
    let node = holder.node();
    if let Some(release) = holder.release() {
        if scene.ok_or_injected(release.await).is_some() {
            assert!(scene.data(&node).is_none(), "{node} is left");
        }
    }

    let holder = take().await;
    let rival = scene.contend(&recipe.rival, &scene.other);
    scene.settle().await;
    assert_ne!(holder.reports_held(), rival.is_finished(), "exactly one holds");
    assert!(holder.reports_held() || scene.has_expired());
    drop(holder);
    scene.expect_soon(rival).await.unwrap();
}

/// Checks that a view shows each change, including those around a reconnect.
async fn follow(scene: &Scene, recipe: &Followed) {
    let client = &scene.client;
    let other = &scene.other;
    let view = (recipe.follow)(client);
    let expect = async |text: Option<&str>| {
        scene.settle().await;
        assert_eq!((view.state)(), ViewState::Fresh(text.map(String::from)));
    };
    expect(None).await;
    for text in ["first", "second"] {
        (recipe.write)(other, text).await;
        expect(Some(text)).await;
    }
    scene.offline((recipe.write)(other, "third")).await;
    // This change falls between a refused request of the new connection and its retry.
    client.connected().await.unwrap();
    scene.sleep_ms(1).await;
    (recipe.write)(other, "fourth").await;
    expect(Some("fourth")).await;
    delete_recursive(other, "/a").await.unwrap();
    expect(None).await;
}

/// Checks that a kept node is restored after an overwrite and a deletion, is updated in place, and
/// is gone after `remove`.
async fn keep_and_remove(scene: &Scene, keeper: Box<dyn Keeper>) {
    scene.other.set_data(&scene.expect_present(&*keeper).await, b"foreign").await.unwrap();
    scene.other.delete(&scene.expect_present(&*keeper).await).await.unwrap();
    let created = scene.czxid(&scene.expect_present(&*keeper).await);

    keeper.set_text("mine too");
    let path = scene.expect_present(&*keeper).await;
    assert!(String::from_utf8_lossy(&scene.data(&path).unwrap()).contains("mine too"));
    assert!(scene.czxid(&path) == created || scene.has_expired(), "it was replaced");

    if scene.ok_or_injected(keeper.remove().await).is_some() {
        assert!(scene.data(&path).is_none(), "{path} is left");
    }
}

/// Changes the data and drops the handle while a fault may still delay the node.
async fn keep_for_a_moment(scene: &Scene, keeper: Box<dyn Keeper>) {
    scene.sleep_ms(1).await;
    keeper.set_text("mine too");
    scene.sleep_ms(1).await;
}

/// Checks that `wait` does not succeed before the other client calls `unblock`.
async fn wait(scene: &Scene, recipe: &Waiting) {
    (recipe.block)(&scene.other).await.unwrap();
    let waiter = scene.spawn((recipe.wait)(&scene.client));
    scene.settle().await;
    let ended_while_blocked = waiter.is_finished();
    (recipe.unblock)(&scene.other).await.unwrap();
    if scene.ok_or_injected(waiter.await).is_some() {
        assert!(!ended_while_blocked || scene.has_expired(), "it has not waited");
    }
}

/// Checks that the number of effects on the server matches the reported outcomes. Makes two calls
/// in sequence, and a third concurrently with a call of the other client.
async fn count(scene: &Scene, name: &str, new: fn(&Client) -> Calls, effects: fn(&Scene) -> usize, is_exact: bool) {
    let ours = new(&scene.client);
    let theirs = new(&scene.other);
    let first = effect_bounds(scene, ours().await);
    let second = effect_bounds(scene, ours().await);
    // An exact recipe can tell whether its write was applied. Check that if the only fault has
    // broken the connection (`is_in_doubt`), and the session has survived.
    if is_exact && scene.faults().len() == 1 && scene.is_in_doubt() && !scene.has_expired() {
        // Each call must know that it was applied exactly once. The exception is the first call of
        // `unique_updates` after a stall. That call is a create without a marker node, so nothing
        // keeps it from being applied late, after a deletion.
        let is_first_exempt = name == "unique_updates" && scene.has_stalled();
        if !is_first_exempt {
            assert_eq!(first, (1, 1), "the client can find out what was lost");
        }
        assert_eq!(second, (1, 1), "the client can find out what was lost");
    }
    let (rival, concurrent) = zip(theirs(), ours()).await;
    rival.unwrap();
    scene.settle().await;

    let other_clients_call = (1, 1);
    let all = [first, second, effect_bounds(scene, concurrent), other_clients_call];
    let min: usize = all.iter().map(|(min, _)| min).sum();
    let max: usize = all.iter().map(|(_, max)| max).sum();
    assert!((min..=max).contains(&effects(scene)), "{} effects, not {min} to {max}", effects(scene));
}

/// Returns the minimum and maximum number of times that a call with this result was applied.
/// Panics on an error that no injected fault explains.
fn effect_bounds(scene: &Scene, result: Fallible) -> (usize, usize) {
    match result.as_ref().err().and_then(|error| error.downcast_ref()) {
        Some(Unconfirmed::Unknown) if scene.is_in_doubt() => (0, 1),
        Some(Unconfirmed::NotApplied) if scene.is_in_doubt() => (0, 0),
        _ => scene.ok_or_injected(result).map_or((0, 0), |()| (1, 1)),
    }
}
