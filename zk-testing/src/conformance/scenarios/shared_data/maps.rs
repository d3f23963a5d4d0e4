//! Conformance scenarios for [`SharedMap`], which stores each entry in a node and caches all of
//! them.

use std::assert_matches;

use zk_proto::{
    acl::Perms,
    client::{Client, ErrorKind},
    code::ErrorCode,
    recipes::{SharedMap, SharedMapView, Utf8},
    record::Acl,
};

use crate::conformance::{
    TestContext, assert_in_doubt, assert_not_applied, assert_persistent, child_names, error_code, losing_replies,
    wait_for_snapshot, wait_until, with_timeout,
};

type Strings = SharedMap<Utf8>;
type View = SharedMapView<String>;

fn map(client: &Client, path: &str) -> Strings {
    SharedMap::new(client, path, Utf8).unwrap()
}

async fn wait_for_view(map: &Strings, is_met: impl FnMut(&View) -> bool) -> View {
    // Only `current` has the last good value if the data is rejected.
    with_timeout(map.synced()).await.unwrap();
    wait_for_snapshot(map.current().unwrap(), async |view| map.changed(view).await.unwrap(), is_met).await
}

/// Waits until the map shows these entries, and is not stale.
async fn wait_for_entries(map: &Strings, expected: &[(&str, &str)]) -> View {
    let has_entries = |view: &View| {
        let values = view.iter().map(|(key, value)| (key, value.ok().map(String::as_str)));
        values.eq(expected.iter().map(|(key, value)| (*key, Some(*value))))
    };
    wait_for_view(map, |view| !view.is_stale() && has_entries(view)).await
}

async fn set(map: &Strings, key: &str, value: &str) {
    with_timeout(map.set(key, &value.into())).await.unwrap();
}

pub async fn all_clients_see_entries_at_any_depth(context: TestContext) {
    let one = context.client().await;
    let two = context.client().await;
    let first = map(&one, "/settings");
    let second = map(&two, "/settings");
    let view = with_timeout(first.synced()).await.unwrap();
    assert_eq!(view.entries().count(), 0);
    assert!(!view.is_stale());

    set(&first, "db/host", "db-7").await;
    set(&second, "motto", "first come").await;
    set(&second, "db", "postgres").await;
    assert!(with_timeout(first.set_if_missing("db/port", &"5432".into())).await.unwrap());
    assert!(!with_timeout(second.set_if_missing("db/port", &"1".into())).await.unwrap());

    let all = [("db", "postgres"), ("db/host", "db-7"), ("db/port", "5432"), ("motto", "first come")];
    for map in [&first, &second] {
        let view = wait_for_entries(map, &all).await;
        assert_eq!(view.get("db/host").unwrap().map(String::as_str), Some("db-7"));
        // The empty key would be `/settings` itself, which is not an entry.
        assert!(view.get("db/user").unwrap().is_none() && view.entry("").unwrap().is_none());
    }
    assert_eq!(one.get_data("/settings/db/host").await.unwrap().0, b"db-7".as_slice());
    one.create("/settings/by-hand", b"hello").await.unwrap();
    wait_for_view(&second, |view| view.get("by-hand").unwrap().is_some_and(|value| value == "hello")).await;
    for key in ["", "/a", "a/", "a//b", ".."] {
        assert_matches!(first.set(key, &"x".into()).await.unwrap_err().kind(), ErrorKind::Invalid(_), "{key:?}");
    }
}

pub async fn an_entry_is_set_only_if_it_is_unchanged_since_it_was_read(context: TestContext) {
    let client = context.client().await;
    let map = map(&client, "/settings");
    let empty = with_timeout(map.synced()).await.unwrap();
    with_timeout(map.compare_and_set(&empty, "a/b", &"1".into())).await.unwrap();
    assert_not_applied(with_timeout(map.compare_and_set(&empty, "a/b", &"2".into())).await, ErrorKind::Declined);
    // The node of "a" exists now, but only as the parent of "a/b". The entry still counts as
    // missing.
    with_timeout(map.compare_and_set(&empty, "a", &"0".into())).await.unwrap();
    let view = wait_for_entries(&map, &[("a", "0"), ("a/b", "1")]).await;

    // Any write to an entry since `view` must make its `compare_and_set` decline, even if the value
    // stays the same. First, "a" is rewritten.
    client.set_data("/settings/a", b"0").await.unwrap();
    // Second, "a/b" is recreated, so that even its version is the same as before.
    client.multi().delete("/settings/a/b", None).create("/settings/a/b", b"1").await.unwrap();
    for key in ["a", "a/b"] {
        assert_not_applied(with_timeout(map.compare_and_set(&view, key, &"2".into())).await, ErrorKind::Declined);
    }
    // Waits for a view with both changes. `set_by` is the zxid of an entry's last write.
    let set_by = |view: &View, key: &str| view.entry(key).unwrap().map(|entry| entry.set_by());
    let view = wait_for_view(&map, |now| ["a", "a/b"].iter().all(|key| set_by(now, key) > set_by(&view, key))).await;
    // Changes of other entries do not matter.
    set(&map, "c", "3").await;
    for key in ["a", "a/b"] {
        with_timeout(map.compare_and_set(&view, key, &"2".into())).await.unwrap();
    }
    wait_for_entries(&map, &[("a", "2"), ("a/b", "2"), ("c", "3")]).await;
}

pub async fn a_removed_entry_is_gone_and_entries_below_it_stay(context: TestContext) {
    let client = context.client().await;
    let map = map(&client, "/settings");
    for key in ["a", "a/b", "c"] {
        set(&map, key, "x").await;
    }
    wait_for_entries(&map, &[("a", "x"), ("a/b", "x"), ("c", "x")]).await;

    for key in ["a", "c"] {
        assert!(with_timeout(map.remove(key)).await.unwrap(), "{key}");
        assert!(!with_timeout(map.remove(key)).await.unwrap(), "{key}");
    }
    assert!(!with_timeout(map.remove("never")).await.unwrap());

    let view = wait_for_entries(&map, &[("a/b", "x")]).await;
    // The node of "a" has a child, so `remove` has only emptied its data. That must count as a
    // missing entry, not as data that the codec has rejected.
    assert!(view.entry("a").unwrap().is_none());
    assert_eq!(child_names(&client, "/settings").await, ["a"]);
    with_timeout(map.compare_and_set(&view, "a", &"y".into())).await.unwrap();
    wait_for_entries(&map, &[("a", "y"), ("a/b", "x")]).await;

    // Unlike "a", "d" is a parent before it is an entry. If either were a container, the server
    // would delete the entry after its last child. So a map must ignore `container_ancestors`.
    let with_containers = context.connect_by(context.builder(&context.servers()).container_ancestors()).await;
    let other_map = SharedMap::new(&with_containers, "/settings", Utf8).unwrap();
    for key in ["d/e", "d"] {
        set(&other_map, key, "x").await;
    }
    for key in ["a/b", "d/e"] {
        assert!(with_timeout(map.remove(key)).await.unwrap(), "{key}");
    }
    assert_persistent(&context, &client, &["/settings/a", "/settings/d"]).await;
}

pub async fn an_entry_that_may_not_be_read_is_reported(context: TestContext) {
    let client = context.client().await;
    client.create("/settings", b"").await.unwrap();
    // `ADMIN` allows neither reads nor writes, but lets the test change the ACL later.
    let hidden = [Acl::new(Perms::ADMIN, "world", "anyone")];
    client.create("/settings/hidden", b"2").acl(&hidden).await.unwrap();
    let map = map(&client, "/settings");
    set(&map, "open", "1").await;

    let view = wait_for_view(&map, |view| view.get("hidden").is_err() && view.get("open").unwrap().is_some()).await;
    assert_eq!(error_code(view.get("hidden")), ErrorCode::NoAuth);
    assert_eq!(view.entry("hidden").err().and_then(|error| error.code()), Some(ErrorCode::NoAuth));
    assert_not_applied(with_timeout(map.set("hidden", &"3".into())).await, ErrorKind::Server(ErrorCode::NoAuth));

    // The map reads the entry again after a while.
    client.set_acl("/settings/hidden", &[Acl::new(Perms::ALL, "world", "anyone")]).await.unwrap();
    wait_for_entries(&map, &[("hidden", "2"), ("open", "1")]).await;
}

pub async fn a_dropped_map_keeps_no_watch(context: TestContext) {
    let client = context.client().await;
    let session = client.session().unwrap();
    let map = map(&client, "/dropped");
    set(&map, "a", "x").await;
    wait_for_entries(&map, &[("a", "x")]).await;
    let clone = map.clone();
    drop(map);
    assert!(clone.current().unwrap().get("a").unwrap().is_some());

    drop(clone);
    wait_until(|| context.watched_paths(session).is_empty()).await;
}

/// After a lost reply, `compare_and_set` must report its write as applied. A plain retry would find
/// the entry changed by that very write, and decline.
pub async fn whichever_reply_is_lost_an_entry_is_set_once(context: TestContext) {
    losing_replies(&context, async |client, path, _| {
        // `unique_writes` lets the client recognize its own write by the data, after a lost reply.
        let map = map(&client, &format!("{path}/map")).unique_writes();
        let empty = with_timeout(map.synced()).await.unwrap();
        with_timeout(map.compare_and_set(&empty, "a/b", &"one".into())).await.unwrap();
        let one = wait_for_entries(&map, &[("a/b", "one")]).await;
        with_timeout(map.compare_and_set(&one, "a/b", &"two".into())).await.unwrap();
        wait_for_entries(&map, &[("a/b", "two")]).await;
        // After a lost reply, a missing entry does not tell which client removed it.
        match with_timeout(map.remove("a/b")).await {
            Ok(was_there) => assert!(was_there),
            Err(error) => assert_in_doubt(&error),
        }
        wait_for_entries(&map, &[]).await;
    })
    .await;
}
