//! A node that the client cannot read is an error in its own place of a cache or map.

use crate::{
    prelude::*,
    support::hidden_nodes::{MAX_DETECTION_MS, run_on_3_8_and_3_9},
};

/// Longer than the longest back-off after a denied read.
const RETRY_MS: u64 = 70_000;

pub(super) fn unreadable_paths(view: &CacheView) -> Vec<&str> {
    view.iter().filter(|(_, node)| node.is_err()).map(|(path, _)| path).collect()
}

/// Creates `/t` with the children `a`, `b` and `c`. Only `b`, which has a child, is unreadable.
async fn create_tree(env: &TestEnv) {
    for path in ["/t", "/t/a", "/t/b", "/t/b/below", "/t/c"] {
        env.other_client.create(path, b"data").await.unwrap();
    }
    env.hide_by_acl("/t/b").await;
}

#[track_caller]
fn assert_denied<T>(result: Result<T, Error>) {
    assert_eq!(result.err(), Some(ErrorKind::Server(ErrorCode::NoAuth).into()));
}

fn readability<'a, T>(entries: impl Iterator<Item = (&'a str, Result<T, Error>)>) -> Vec<(&'a str, bool)> {
    entries.map(|(name, entry)| (name, entry.is_ok())).collect()
}

#[test]
fn a_tree_lists_an_unreadable_node_and_fails_for_every_path_below_it() {
    for configure in [|builder| builder, TreeCacheBuilder::watch_each_node] {
        run_on_3_8_and_3_9(async |env| {
            create_tree(env).await;
            let cache = configure(TreeCache::builder(&env.client, "/t").unwrap()).start();

            let view = cache.caught_up().await.unwrap();

            assert_eq!(readability(view.iter()), [("/t", true), ("/t/a", true), ("/t/b", false), ("/t/c", true)]);
            assert_eq!((view.len(), view.is_stale()), (4, false));
            assert_eq!(cache.children("/t").unwrap(), ["a", "b", "c"]);
            for path in ["/t/b", "/t/b/below", "/t/b/missing/too"] {
                assert_denied(view.get(path));
                assert_denied(cache.get(path));
                assert_denied(cache.children(path));
            }
            assert_eq!(view.get("/t/bb"), Ok(None));

            env.unhide("/t/b").await;
            env.sleep_ms(RETRY_MS).await;
            assert_eq!(cache.get("/t/b/below").unwrap().unwrap().data, "data");
            assert_eq!(cache.get("/t/b/missing"), Ok(None));
            assert_denied(view.get("/t/b"));
        });
    }
}

#[test]
fn a_tree_does_not_serve_the_old_data_of_a_node_that_has_become_unreadable() {
    run_on_3_8_and_3_9(async |env| {
        create_tree(env).await;
        env.unhide("/t/b").await;
        let cache = TreeCache::new(&env.client, "/t").unwrap();
        cache.synced().await.unwrap();

        env.while_disconnected(env.hide_by_acl("/t/b")).await;
        let view = cache.synced().await.unwrap();

        assert_denied(view.get("/t/b"));
        assert_denied(view.get("/t/b/below"));
        assert_eq!(view.len(), view.iter().count());
    });
}

/// The filter may accept nodes below it, which the cache cannot find.
#[test]
fn an_unreadable_node_is_listed_even_if_the_filter_leaves_it_out() {
    run_on_3_8_and_3_9(async |env| {
        create_tree(env).await;
        let cache = TreeCache::builder(&env.client, "/t").unwrap().accept(|path| path.ends_with("/below")).start();

        let view = cache.synced().await.unwrap();

        assert_eq!(readability(view.iter()), [("/t/b", false)]);
        assert!(!view.is_empty());
        assert_denied(view.get("/t/b/below"));
    });
}

#[test]
fn a_children_cache_counts_and_names_an_unreadable_child() {
    run_on_3_8_and_3_9(async |env| {
        create_tree(env).await;
        let cache = ChildrenCache::new(&env.client, "/t").unwrap();

        let view = cache.caught_up().await.unwrap();

        assert_eq!(readability(view.iter()), [("a", true), ("b", false), ("c", true)]);
        assert_eq!((view.len(), Vec::from_iter(view.names())), (3, vec!["a", "b", "c"]));
        assert_denied(view.get("b"));
        assert_denied(cache.get("b"));
        assert_eq!(cache.get("missing"), Ok(None));
    });
}

#[test]
fn a_map_does_not_show_an_unreadable_entry_as_missing() {
    run_on_3_8_and_3_9(async |env| {
        create_tree(env).await;
        let map = SharedMap::new(&env.client, "/t", Utf8).unwrap();

        for view in [map.synced().await, map.caught_up().await, map.current()].map(Result::unwrap) {
            assert_eq!(readability(view.iter()), [("a", true), ("b", false), ("c", true)]);
            assert_eq!(readability(view.entries()), readability(view.iter()));
            assert_denied(view.get("b"));
            assert_denied(view.entry("b"));
            assert_denied(view.get("b/below"));
            assert_denied(map.compare_and_set(&view, "b/new", &"new".into()).await);
            assert_eq!(view.get("missing"), Ok(None));
        }

        let denied = map.current().unwrap();
        env.unhide("/t/b").await;
        map.changed(&denied).await.unwrap();
        assert_eq!(map.synced().await.unwrap().get("b/below").unwrap().unwrap(), "data");
    });
}

/// Lets the cache retry its denied reads, and returns the events since the last call.
async fn take_events(env: &TestEnv, events: &mut CacheEvents) -> Vec<String> {
    env.sleep_ms(RETRY_MS).await;
    let mut taken = Vec::new();
    while let Some(event) = env.timeout_ms(1, events.next()).await {
        taken.push(match event.unwrap() {
            CacheEvent::Added { path, .. } => format!("added {path}"),
            CacheEvent::Updated { path, .. } => format!("updated {path}"),
            CacheEvent::Removed { path, .. } => format!("removed {path}"),
            CacheEvent::Unreadable { path, error } => format!("{path}: {:?}", error.code().unwrap()),
            _ => continue,
        });
    }
    taken
}

#[test]
fn events_report_an_unreadable_node_once_and_then_its_recovery() {
    run_on_3_8_and_3_9(async |env| {
        create_tree(env).await;
        let mut events = ChildrenCache::new(&env.client, "/t").unwrap().events();
        assert_eq!(take_events(env, &mut events).await, ["added /t/a", "added /t/c", "/t/b: NoAuth"]);
        assert_eq!(take_events(env, &mut events).await, [""; 0]);

        env.unhide("/t/b").await;
        assert_eq!(take_events(env, &mut events).await, ["added /t/b"]);

        env.while_disconnected(env.hide_by_acl("/t/a")).await;
        assert_eq!(take_events(env, &mut events).await, ["/t/a: NoAuth"]);
        env.unhide("/t/a").await;
        assert_eq!(take_events(env, &mut events).await, ["updated /t/a"]);
    });
}

/// The server withholds the node's own event. `RETRY_MS` first lets the back-off grow, so that no
/// retry finds the deletion.
#[test]
fn a_deleted_unreadable_node_leaves_the_view_with_the_next_child_list() {
    run_on_3_8_and_3_9(async |env| {
        create_tree(env).await;
        let children = ChildrenCache::new(&env.client, "/t").unwrap();
        let tree = TreeCache::new(&env.client, "/t").unwrap();
        env.sleep_ms(RETRY_MS).await;

        delete_recursive(&env.other_client, "/t/b").await.unwrap();

        assert_eq!(Vec::from_iter(children.caught_up().await.unwrap().names()), ["a", "c"]);
        // With a recursive watch, only the periodic check notices that the list has changed. The
        // two caches take turns.
        env.sleep_ms(2 * MAX_DETECTION_MS).await;
        assert_eq!(tree.children("/t").unwrap(), ["a", "c"]);
    });
}

#[test]
fn an_unreadable_node_leaves_the_view_with_its_parent() {
    run_on_3_8_and_3_9(async |env| {
        create_tree(env).await;
        let cache = TreeCache::new(&env.client, "/t").unwrap();
        env.sleep_ms(RETRY_MS).await;

        delete_recursive(&env.other_client, "/t").await.unwrap();

        assert_eq!(readability(cache.caught_up().await.unwrap().iter()), []);
    });
}
