//! Caches of a tree, with a recursive watch and with one-shot watches.

use std::{collections::BTreeMap, sync::Arc};

use zk_proto::{
    client::{Client, Error},
    recipes::{CacheEvent, CacheEvents, CacheView, CachedNode, TreeCache, TreeCacheBuilder},
    request::{Op, Version},
};

use crate::{
    conformance::{TestContext, in_time, wait_until},
    sim::Rng,
};

/// Builds a cache of each kind.
fn builders(client: &Client, root: &str) -> [TreeCacheBuilder; 2] {
    let builder = || TreeCache::builder(client, root).unwrap();
    [builder(), builder().watch_each_node()]
}

/// Returns an event as text.
fn written(event: CacheEvent) -> String {
    match event {
        CacheEvent::Added { path, node } => format!("+{path}={}", String::from_utf8_lossy(&node.data)),
        CacheEvent::Updated { path, node, .. } => format!("*{path}={}", String::from_utf8_lossy(&node.data)),
        CacheEvent::Removed { path, .. } => format!("-{path}"),
        CacheEvent::Synced { .. } => "synced".to_owned(),
        CacheEvent::Stale => "stale".to_owned(),
        other => format!("{other:?}"),
    }
}

async fn expect_events<const N: usize>(events: &mut CacheEvents, expected: [&str; N]) {
    for expected in expected {
        assert_eq!(written(in_time(events.next()).await.expect("there is more to come")), expected);
    }
}

/// Returns the events until the whole tree was read.
async fn until_synced(events: &mut CacheEvents) -> Vec<String> {
    let mut reported: Vec<String> = Vec::new();
    while reported.last().is_none_or(|last| last != "synced") {
        reported.push(written(in_time(events.next()).await.expect("there is more to come")));
    }
    reported
}

/// Waits until the cache shows a view that meets a condition, and is not stale.
async fn wait_for_view(cache: &TreeCache, is_it: impl Fn(&CacheView) -> bool) -> Arc<CacheView> {
    let mut view = cache.snapshot();
    while view.is_stale() || !is_it(&view) {
        view = in_time(cache.changed(&view)).await.unwrap();
    }
    view
}

async fn create<const N: usize>(client: &Client, nodes: [&str; N]) {
    for node in nodes {
        client.create(node, b"").await.unwrap();
    }
}

fn paths(view: &CacheView) -> Vec<&str> {
    view.iter().map(|(path, _)| path).collect()
}

pub async fn nodes_are_reported_parents_first_and_deletions_children_first(context: TestContext) {
    let (client, other) = (context.client().await, context.client().await);
    for builder in builders(&client, "/root") {
        create(&other, ["/root", "/root/a", "/root/a/b", "/root/a-b"]).await;
        let cache = builder.start();
        let mut events = cache.events();
        expect_events(&mut events, ["+/root=", "+/root/a=", "+/root/a-b=", "+/root/a/b=", "synced"]).await;

        other.set_data("/root/a/b", b"1").await.unwrap();
        expect_events(&mut events, ["*/root/a/b=1"]).await;
        other.create("/root/a/b/c", b"2").await.unwrap();
        expect_events(&mut events, ["+/root/a/b/c=2"]).await;
        assert_eq!((cache.children("/root"), cache.children("/root/a-b")), (vec!["a".into(), "a-b".into()], vec![]));
        assert_eq!(cache.get("/root/a/b").unwrap().data, "1");
        let all = ["/root/a/b/c", "/root/a/b", "/root/a-b", "/root/a", "/root"];
        let deletions = all.map(|path| Op::Delete(zk_proto::request::Delete { path, version: Version::Any }));
        let mut multi = other.multi();
        for deletion in deletions {
            multi = multi.op(deletion);
        }
        multi.await.unwrap();

        let mut reported = BTreeMap::new();
        for turn in 0..all.len() {
            reported.insert(written(in_time(events.next()).await.unwrap()), turn);
        }
        assert_eq!(reported.len(), all.len());
        for (below, above) in
            [("/root/a/b/c", "/root/a/b"), ("/root/a/b", "/root/a"), ("/root/a-b", "/root"), ("/root/a", "/root")]
        {
            assert!(reported[&format!("-{below}")] < reported[&format!("-{above}")], "{reported:?}");
        }
    }
}

pub async fn nodes_recreated_while_disconnected_are_reported_despite_equal_versions(context: TestContext) {
    for kind in 0..2 {
        let line = context.line();
        let (client, other) = (context.connect(&line.through).await, context.client().await);
        create(&other, ["/root", "/root/dir", "/root/dir/old", "/root/leaf", "/root/same"]).await;
        let [one, each] = builders(&client, "/root");
        let cache = [one, each].into_iter().nth(kind).unwrap().start();
        let mut events = cache.events();
        let mut begun = until_synced(&mut events).await;
        begun.sort_unstable();
        assert_eq!(begun, ["+/root/dir/old=", "+/root/dir=", "+/root/leaf=", "+/root/same=", "+/root=", "synced"]);

        line.sever();
        expect_events(&mut events, ["stale"]).await;
        let before = ["/root/leaf", "/root/dir"].map(|path| cache.get(path).unwrap().stat);
        for path in ["/root/leaf", "/root/dir/old", "/root/dir"] {
            other.delete(path).await.unwrap();
        }
        create(&other, ["/root/leaf", "/root/dir", "/root/dir/new"]).await;
        line.mend();

        let gone = ["-/root/leaf", "-/root/dir/old", "-/root/dir"];
        let come = ["+/root/dir=", "+/root/dir/new=", "+/root/leaf="];
        let reported = until_synced(&mut events).await;
        for expected in gone.iter().chain(&come) {
            assert_eq!(reported.iter().filter(|event| event == expected).count(), 1, "{reported:?}");
        }
        assert_eq!(reported.len(), 7, "nothing else: {reported:?}");
        let after = ["/root/leaf", "/root/dir"].map(|path| cache.get(path).unwrap().stat);
        for (before, after) in before.iter().zip(after) {
            assert_eq!((before.version, before.cversion.max(1)), (after.version, after.cversion.max(1)));
            assert_ne!(before.czxid, after.czxid);
        }
        for path in ["/root/dir/new", "/root/dir", "/root/leaf", "/root/same", "/root"] {
            other.delete(path).await.unwrap();
        }
    }
}

pub async fn the_root_of_a_cache_may_be_deleted_and_created_again(context: TestContext) {
    let (client, other) = (context.client().await, context.client().await);
    for builder in builders(&client, "/above/root") {
        let cache = builder.start();
        let mut events = cache.events();
        expect_events(&mut events, ["synced"]).await;
        for _ in 0..3 {
            create(&other, ["/above", "/above/root"]).await;
            expect_events(&mut events, ["+/above/root="]).await;
            other.create("/above/root/a", b"").await.unwrap();
            expect_events(&mut events, ["+/above/root/a="]).await;
            for path in ["/above/root/a", "/above/root", "/above"] {
                other.delete(path).await.unwrap();
            }
            expect_events(&mut events, ["-/above/root/a", "-/above/root"]).await;
        }
        assert!(!cache.snapshot().has_root());
        assert_eq!(other.exists("/above").await.unwrap(), None, "it creates nothing");
    }
}

pub async fn a_cache_contains_only_the_selected_nodes(context: TestContext) {
    let (client, other) = (context.client().await, context.client().await);
    create(&other, ["/root", "/root/a", "/root/a/b", "/root/a/b/c", "/root/closed", "/root/closed/x"]).await;
    for (depth, expected) in [(0, vec!["/root"]), (1, vec!["/root", "/root/a", "/root/closed"])] {
        for builder in builders(&client, "/root") {
            let cache = builder.max_depth(depth).start();
            assert_eq!(paths(&in_time(cache.synced()).await.unwrap()), expected);
        }
    }
    for builder in builders(&client, "/root") {
        let builder = builder.accept(|path| path != "/root/a").descend(|path| path != "/root/closed");
        let cache = builder.without_data().start();
        let expected = ["/root", "/root/a/b", "/root/a/b/c", "/root/closed"];
        assert_eq!(paths(&in_time(cache.synced()).await.unwrap()), expected);
        other.create("/root/closed/y", b"").await.unwrap();
        other.set_data("/root/a", b"").await.unwrap();
        other.create("/root/a/d", b"seen").await.unwrap();

        let view = wait_for_view(&cache, |view| view.get("/root/a/d").is_some()).await;

        assert_eq!(paths(&view), ["/root", "/root/a/b", "/root/a/b/c", "/root/a/d", "/root/closed"]);
        let seen = view.get("/root/a/d").unwrap();
        assert_eq!((seen.data.len(), seen.stat.data_length), (0, 4), "only numbers");
        other.delete("/root/a/d").await.unwrap();
        other.delete("/root/closed/y").await.unwrap();
    }
}

pub async fn a_whole_chroot_is_followed_from_its_root(context: TestContext) {
    let client = context.client().await;
    for builder in builders(&client, "/") {
        let cache = builder.start();
        let mut events = cache.events();
        expect_events(&mut events, ["+/=", "synced"]).await;
        create(&client, ["/a", "/a/b"]).await;
        expect_events(&mut events, ["+/a=", "+/a/b="]).await;
        client.delete("/a/b").await.unwrap();
        client.delete("/a").await.unwrap();
        expect_events(&mut events, ["-/a/b", "-/a"]).await;
    }
}

pub async fn a_tree_is_followed_into_the_next_session(context: TestContext) {
    for kind in 0..2 {
        let line = context.line();
        let client = context.connect(&line.through).await;
        let root = format!("/root{kind}");
        client.create(&root, b"").await.unwrap();
        client.create(&format!("{root}/mine"), b"").ephemeral().await.unwrap();
        let cache = builders(&client, &root).into_iter().nth(kind).unwrap().start();
        let mut events = cache.events();
        let mine = format!("{root}/mine");
        expect_events(&mut events, [&*format!("+{root}="), &*format!("+{mine}="), "synced"]).await;

        line.expire(&client).await;
        line.mend();

        expect_events(&mut events, ["stale", &*format!("-{mine}"), "synced"]).await;
        client.create(&mine, b"").ephemeral().await.unwrap();
        expect_events(&mut events, [&*format!("+{mine}=")]).await;
    }
}

pub async fn a_tree_is_followed_before_there_is_a_server(context: TestContext) {
    let line = context.line();
    line.sever();
    let client = context.builder(&line.through).connect_lazy();
    let caches = builders(&client, "/root").map(TreeCacheBuilder::start);
    create(&context.client().await, ["/root", "/root/a"]).await;
    line.mend();

    for cache in caches {
        assert_eq!(paths(&in_time(cache.synced()).await.unwrap()), ["/root", "/root/a"]);
    }
}

pub async fn both_kinds_of_caches_match_the_tree_after_any_edits(context: TestContext) {
    const EDITS: usize = 400;
    const NAMES: [&str; 3] = ["a", "b", "c"];
    let line = context.line();
    let (client, other) = (context.connect(&line.through).await, context.client().await);
    let caches = builders(&client, "/root").map(TreeCacheBuilder::start);
    let mut streams = caches.each_ref().map(TreeCache::events);
    let mut replays: [BTreeMap<Arc<str>, Arc<CachedNode>>; 2] = Default::default();
    let mut model: BTreeMap<String, String> = BTreeMap::new();
    let mut rng = Rng::new(7);
    for edit in 0..EDITS {
        let mut path = "/root".to_owned();
        for _ in 0..rng.between(0, 3) {
            path = format!("{path}/{}", rng.choose(&NAMES));
        }
        let data = edit.to_string();
        let outcome = match rng.below(3) {
            0 => other.create(&path, data.as_bytes()).await.map(|_| Some(data)),
            1 => other.set_data(&path, data.as_bytes()).await.map(|_| Some(data)),
            _ => other.delete(&path).await.map(|()| None),
        };
        match outcome {
            Ok(Some(data)) => _ = model.insert(path, data),
            Ok(None) => _ = model.remove(&path),
            Err(Error::Server(_)) => {}
            Err(error) => panic!("{error}"),
        }
        if rng.once_in(60) {
            line.proxy.cut();
        }
        if edit % 20 > 0 && edit + 1 < EDITS {
            continue;
        }
        let is_model = |view: &CacheView| {
            let nodes =
                view.iter().map(|(path, node)| (path.to_owned(), String::from_utf8_lossy(&node.data).into_owned()));
            nodes.eq(model.clone())
        };
        for ((cache, events), replay) in caches.iter().zip(&mut streams).zip(&mut replays) {
            let view = wait_for_view(cache, is_model).await;
            while !replay.iter().map(|(path, node)| (&**path, node)).eq(view.iter()) {
                apply(replay, in_time(events.next()).await.unwrap());
            }
        }
    }
    assert!(model.len() > 3, "{model:?}");
}

fn apply(replay: &mut BTreeMap<Arc<str>, Arc<CachedNode>>, event: CacheEvent) {
    match event {
        CacheEvent::Added { path, node } => assert_eq!(replay.insert(path, node), None),
        CacheEvent::Updated { path, old, node } => assert_eq!(replay.insert(path, node), Some(old)),
        CacheEvent::Removed { path, node } => assert_eq!(replay.remove(&path), Some(node)),
        _ => {}
    }
}

pub async fn dropped_caches_leave_no_watch(context: TestContext) {
    let client = context.client().await;
    let session = client.session().unwrap();
    create(&client, ["/root", "/root/a"]).await;
    let each = builders(&client, "/root").map(TreeCacheBuilder::start);
    for cache in &each {
        in_time(cache.synced()).await.unwrap();
    }
    assert!(!context.watched_paths(session).is_empty());

    drop(each);

    wait_until(|| context.watched_paths(session).is_empty()).await;
    in_time(Client::close(&client)).await;
}
