//! Checks that each [kind of recipe](Recipe) recovers from a fault at any of its requests.
//!
//! A fault does not recur, so one retry must succeed.

use super::kinds::{
    Calls, CountedWrite, Exclusive, Fallible, Keeper, Recipe, Unconfirmed, ViewState, Waiting, Watching,
};
use crate::{
    prelude::*,
    support::fault_injection::{with_each_fault, with_each_write_applied_late},
};

/// Runs the scripts of a recipe with each fault. Also checks that the recipe writes only within its
/// `allowed_roots`, apart from creating their ancestors.
///
/// `name` is the recipe's entry in `list.rs`. It selects the few exceptions in this file.
pub(super) fn check(name: &str, recipe: &Recipe) {
    // The setup of `leaving_a_double_barrier` fakes a second barrier member with a plain
    // `ensure_path`. Applied late, that write could recreate the member's node after its deletion.
    // The failure would be the setup's and not the recipe's, so that entry skips the next script.
    let supports_late_writes = name != "leaving_a_double_barrier";
    if supports_late_writes {
        with_each_write_applied_late(async |env| repeat_after_other_client(&env, recipe).await);
    }

    let written = match recipe {
        Recipe::Exclusive(recipe) => [
            run_with_faults(async |env| wait_and_lose(env, recipe).await),
            run_with_faults(async |env| acquire_and_release(env, recipe).await),
        ]
        .concat(),
        Recipe::Watching(recipe) => run_with_faults(async |env| follow_changes(env, recipe).await),
        Recipe::KeptNode(keep) => [
            run_with_faults(async |env| keep_and_remove(env, keep(&env.client)).await),
            run_with_faults(async |env| update_and_drop_during_creation(env, keep(&env.client)).await),
        ]
        .concat(),
        Recipe::Waiting(recipe) => run_with_faults(async |env| wait_until_unblocked(env, recipe).await),
        Recipe::OneShot(new_handle) => run_with_faults(async |env| call_once(env, *new_handle).await),
        Recipe::CountedWrite(recipe) => run_with_faults(async |env| check_write_count(env, name, recipe).await),
    };
    assert_writes_match_allowed_roots(name, &written);
}

fn assert_writes_match_allowed_roots(name: &str, written: &[String]) {
    for path in written {
        let is_in_root = allowed_roots(name).iter().any(|root| is_within(path, root));
        let is_ancestor_of_root = allowed_roots(name).iter().any(|root| is_within(root, path));
        assert!(is_in_root || is_ancestor_of_root, "{path} is outside the allowed roots");
    }
    for root in allowed_roots(name) {
        assert!(written.iter().any(|path| is_within(path, root)), "nothing was written at {root}");
    }
}

/// Runs a script with each fault. Returns the paths that it writes in a run without faults.
fn run_with_faults(script: impl AsyncFn(&TestEnv)) -> Vec<String> {
    with_each_fault(async |env| script(&env).await);
    paths_written_without_faults(script)
}

fn paths_written_without_faults(script: impl AsyncFn(&TestEnv)) -> Vec<String> {
    run(async |env| {
        let mut watcher = env.new_client().add_watch("/", AddWatchMode::PersistentRecursive).await.unwrap();
        script(&env).await;
        env.wait_for_retries().await;
        let mut written = Vec::new();
        while let Some(event) = poll_once(watcher.recv()).await {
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
        // The batcher has no path of its own. The test's first call creates `/a0`.
        "write_batcher" => &["/a0"],
        // Options that need a sibling node.
        "exact_queue" | "exact_puts" | "work_queue" | "work_queue_of_kazoo" => &["/a", "/a-receipts"],
        "periodic_job" => &["/a", "/a-lock"],
        "queue_in_turn" => &["/a", "/a-turn"],
        "exact_number" | "exact_updates" => &["/a", "/a-ops"],
        // Layouts of other libraries. In Curator's, claim nodes cannot be children of the queue.
        "semaphore_of_kazoo" => &["/a", "/a-__lock__"],
        "id_queue" => &["/a", "/a-claims", "/a-receipts"],
        _ => &["/a"],
    }
}

fn is_within(path: &str, top: &str) -> bool {
    path.strip_prefix(top).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// Lets the other client use the recipe first, and then does the same with our client.
///
/// When our write stalls and is resent, it may find the other client's node. The recipe must not
/// conclude that the stalled write created that node, because that write can still arrive.
async fn repeat_after_other_client(env: &TestEnv, recipe: &Recipe) {
    match recipe {
        // For exclusive recipes, `wait_and_lose` already lets the other client go first. Watching
        // recipes do not write.
        Recipe::Exclusive(_) | Recipe::Watching(_) => {}
        Recipe::KeptNode(keep) => keep_after_other_client(env, *keep).await,
        Recipe::Waiting(recipe) => block_after_other_client(env, recipe).await,
        Recipe::OneShot(new_handle) => call_after_other_client(env, *new_handle).await,
        Recipe::CountedWrite(recipe) => write_after_other_client(env, recipe).await,
    }
}

/// Checks that a late create leaves no node after both clients have removed theirs.
async fn keep_after_other_client(env: &TestEnv, keep: fn(&Client) -> Box<dyn Keeper>) {
    let theirs = keep(&env.other_client);
    env.sleep_ms(1).await;
    let ours = keep(&env.client);
    // Our client gives up on a stalled server after 1 s, and the stall lasts 3 s. So the removals
    // begin before the late write arrives.
    env.sleep_ms(2_000).await;
    theirs.remove().await.unwrap();
    ours.remove().await.unwrap();
    env.wait_for_retries().await;
    // Both clients have removed their nodes, so any node with such data has leaked.
    let is_kept = |path: &&String| String::from_utf8_lossy(&env.data(path).unwrap()).contains("mine");
    assert_eq!(env.recipe_nodes().iter().find(is_kept), None);
}

/// Checks that a late write does not bring back a node that `unblock` deletes.
async fn block_after_other_client(env: &TestEnv, recipe: &Waiting) {
    (recipe.block)(&env.other_client).await.unwrap();
    let while_blocked = env.recipe_nodes();
    (recipe.block)(&env.client).await.unwrap();
    // The check applies only if both clients have written the same nodes, as with a barrier. In a
    // queue, the second `block` adds another item instead.
    let both_wrote_same_nodes = env.recipe_nodes() == while_blocked && !while_blocked.is_empty();
    if !both_wrote_same_nodes {
        return;
    }

    (recipe.unblock)(&env.other_client).await.unwrap();
    let after_unblock = env.recipe_nodes();
    env.wait_for_retries().await;

    let was_deleted = |path: &String| while_blocked.contains(path) && !after_unblock.contains(path);
    assert_eq!(env.recipe_nodes().into_iter().find(was_deleted), None);
}

/// Makes the same call from both clients. If it creates a node, ours may rightly fail with
/// `NodeExists`. Any other error must come from the fault.
async fn call_after_other_client(env: &TestEnv, new_handle: fn(&Client) -> Calls) {
    call_on_new_handle(new_handle, &env.other_client).await.unwrap();
    let result = call_on_new_handle(new_handle, &env.client).await;
    let client_error = result.as_ref().err().and_then(|error| error.downcast_ref::<Error>());
    let found_their_node = client_error.is_some_and(|error| error.code() == Some(ErrorCode::NodeExists));
    if !found_their_node {
        check_outcome(env, result);
    }
}

async fn write_after_other_client(env: &TestEnv, recipe: &CountedWrite) {
    call_on_new_handle(recipe.new, &env.other_client).await.unwrap();
    let theirs = Applied::Yes;
    let ours = check_outcome(env, call_on_new_handle(recipe.new, &env.client).await);
    env.wait_for_retries().await;
    assert_count_matches((recipe.count_applied)(env), &[theirs, ours]);
}

async fn wait_and_lose(env: &TestEnv, recipe: &Exclusive) {
    (recipe.prepare)(&env.other_client).await.unwrap();
    let rival = (recipe.acquire_as_rival)(&env.other_client).await.unwrap();
    let rival_node = rival.node();
    let take = async {
        let holder = env.retry_once(async || (recipe.acquire)(&env.client).await).await;
        // We hold now, so the rival's node must be gone. Its path may still exist if our node has
        // taken it, as in a work queue, where all claims of an item have the same name.
        let has_reused_path = holder.node() == rival_node;
        assert!(has_reused_path || env.data(&rival_node).is_none(), "there are two holders");
        holder
    };
    let release = async {
        env.wait_for_retries().await;
        assert!(rival.reports_held());
        drop(rival);
    };
    let (holder, ()) = zip(take, release).await;
    env.delete_holder_node(&holder.node()).await;
    assert!(!holder.reports_held());
    env.expect_completes(holder.wait_for_loss()).await;
}

async fn acquire_and_release(env: &TestEnv, recipe: &Exclusive) {
    (recipe.prepare)(&env.other_client).await.unwrap();
    let take = async || env.retry_once(async || (recipe.acquire)(&env.client).await).await;
    let holder = take().await;
    let node = holder.node();
    if let Some(release) = holder.release()
        && env.ok_unless_injected(release.await).is_some()
    {
        assert!(env.data(&node).is_none(), "{node} is left");
    }

    let holder = take().await;
    let rival = env.spawn_acquire(&recipe.acquire_as_rival, &env.other_client);
    env.wait_for_retries().await;
    // If the fault has ended our session, the rival has rightly taken over.
    assert_ne!(holder.reports_held(), rival.is_finished(), "exactly one client must be the holder");
    assert!(holder.reports_held() || env.has_lost_session());
    drop(holder);
    env.expect_completes(rival).await.unwrap();
}

async fn follow_changes(env: &TestEnv, recipe: &Watching) {
    let client = &env.client;
    let other = &env.other_client;
    let view = (recipe.follow)(client);
    let expect = async |text: Option<&str>| {
        env.wait_for_retries().await;
        assert_eq!((view.state)(), ViewState::Fresh(text.map(String::from)));
    };
    expect(None).await;
    for text in ["first", "second"] {
        (recipe.write)(other, text).await;
        expect(Some(text)).await;
    }
    env.while_disconnected((recipe.write)(other, "third")).await;
    // The view reads again after the reconnect. If the fault refuses that read, the view backs off
    // before it retries. It must not miss a change in that time, so write "fourth" 1 ms into the
    // back-off.
    client.connected().await.unwrap();
    env.sleep_ms(1).await;
    (recipe.write)(other, "fourth").await;
    expect(Some("fourth")).await;
    delete_recursive(other, "/a").await.unwrap();
    expect(None).await;
}

async fn keep_and_remove(env: &TestEnv, keeper: Box<dyn Keeper>) {
    let path = env.expect_kept_node(&*keeper).await;
    env.other_client.set_data(&path, b"foreign").await.unwrap();
    let path = env.expect_kept_node(&*keeper).await;
    env.other_client.delete(&path).await.unwrap();
    let path = env.expect_kept_node(&*keeper).await;
    let created = env.czxid(&path);

    keeper.set_text("mine too");
    let path = env.expect_kept_node(&*keeper).await;
    assert!(String::from_utf8_lossy(&env.data(&path).unwrap()).contains("mine too"));
    assert!(env.czxid(&path) == created || env.has_lost_session(), "the node was recreated, not updated");

    if env.ok_unless_injected(keeper.remove().await).is_some() {
        assert!(env.data(&path).is_none(), "{path} is left");
    }
}

/// Changes the data and drops the handle while a fault may still delay the node's creation. The
/// assertion is that of `with_each_fault`: no ephemeral node is left.
async fn update_and_drop_during_creation(env: &TestEnv, keeper: Box<dyn Keeper>) {
    env.sleep_ms(1).await;
    keeper.set_text("mine too");
    env.sleep_ms(1).await;
    drop(keeper);
}

/// If the waiter loses its session, and so its ephemeral nodes, this only checks that `wait` does
/// not hang.
async fn wait_until_unblocked(env: &TestEnv, recipe: &Waiting) {
    (recipe.block)(&env.other_client).await.unwrap();
    let waiter = env.spawn((recipe.wait)(&env.client));
    env.wait_for_retries().await;
    let ended_while_blocked = waiter.is_finished();
    (recipe.unblock)(&env.other_client).await.unwrap();
    if env.ok_unless_injected(waiter.await).is_some() {
        assert!(!ended_while_blocked || env.has_lost_session(), "`wait` succeeded before `unblock`");
    }
}

async fn call_once(env: &TestEnv, new_handle: fn(&Client) -> Calls) {
    check_outcome(env, call_on_new_handle(new_handle, &env.client).await);
}

async fn call_on_new_handle(new_handle: fn(&Client) -> Calls, client: &Client) -> Fallible {
    let call = new_handle(client);
    call().await
}

async fn check_write_count(env: &TestEnv, name: &str, recipe: &CountedWrite) {
    let our_write = (recipe.new)(&env.client);
    let their_write = (recipe.new)(&env.other_client);
    let first = check_outcome(env, our_write().await);
    let second = check_outcome(env, our_write().await);

    let only_fault_is_disconnect = env.faults().len() == 1 && env.has_lost_connection() && !env.has_lost_session();
    if recipe.is_exact && only_fault_is_disconnect {
        // The first write of `unique_updates` is a create, which has no version check. If a stalled
        // server holds it back, it can still succeed whenever the node is missing again. So the
        // recipe cannot know its outcome.
        let is_first_exempt = name == "unique_updates" && env.has_late_write();
        if !is_first_exempt {
            assert_eq!(first, Applied::Yes, "an exact recipe must confirm its write");
        }
        assert_eq!(second, Applied::Yes, "an exact recipe must confirm its write");
    }

    let (their_result, our_result) = zip(their_write(), our_write()).await;
    their_result.unwrap();
    env.wait_for_retries().await;

    let third = check_outcome(env, our_result);
    let theirs = Applied::Yes;
    assert_count_matches((recipe.count_applied)(env), &[first, second, third, theirs]);
}

/// What a call reports about its write.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Applied {
    Yes,
    No,
    Unknown,
}

/// Classifies a result. Panics on an error that no injected fault explains.
fn check_outcome(env: &TestEnv, result: Fallible) -> Applied {
    let Err(error) = result else { return Applied::Yes };
    if let Some(Unconfirmed(error)) = error.downcast_ref().filter(|_| env.has_lost_connection()) {
        return if error.is_certainly_not_applied() { Applied::No } else { Applied::Unknown };
    }
    env.expect_injected_error(&*error);
    Applied::No
}

fn assert_count_matches(applied_on_server: usize, reported: &[Applied]) {
    let min = reported.iter().filter(|applied| **applied == Applied::Yes).count();
    let max = reported.iter().filter(|applied| **applied != Applied::No).count();
    assert!(
        (min..=max).contains(&applied_on_server),
        "{applied_on_server} writes were applied, expected {min} to {max}"
    );
}
