//! Simulated programs that use caches and shared configuration.

use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{try_join, try_join5};
use zk_proto::{
    client::{Client, Error},
    recipes::{
        CacheEvent, ChildrenCache, ConfigReleases, NodeCache, RawSettings, Settings, SharedMap, SharedValue, TreeCache,
        Utf8,
    },
};

use crate::run::{Fallible, NodeBytes, Run, ensure};

// Fault times, from the start of the measurement.
const AT_START_MS: usize = 2;
const MID_LOAD_MS: usize = 40;
const MID_CHANGES_MS: usize = 450;

pub(super) async fn large_cache(run: &Run, client: &Client) -> Fallible {
    load_cache(run, client, run.scaled(400), NodeBytes(60_000)).await
}

/// Declares that nodes have at most 100 bytes, which lets the client batch its reads.
pub(super) async fn small_cache(run: &Run, client: &Client) -> Fallible {
    load_cache(run, &client.with_small_nodes(100), run.scaled(2_000), NodeBytes(100)).await
}

async fn load_cache(run: &Run, client: &Client, children: usize, size: NodeBytes) -> Fallible {
    run.create_tree(children, size).await?;
    run.start_measuring_with_fault_at_ms(MID_LOAD_MS).await;
    let view = run.measure_wait(TreeCache::new(client, "/tree")?.synced()).await?;
    // The cache also contains `/tree` itself.
    ensure(view.len() == children + 1, "the cache lacks nodes")
}

/// All cached nodes grow from 1 kB to 100 kB. After a server restart, the cache reads each node's
/// `Stat`, and then the data of the changed nodes. So large replies follow many small ones.
pub(super) async fn changed_cache(run: &Run, client: &Client) -> Fallible {
    let paths = run.create_tree(run.scaled(200), NodeBytes(1_000)).await?;
    let cache = TreeCache::new(client, "/tree")?;
    cache.synced().await?;
    run.start_measuring_with_fault_at_ms(AT_START_MS).await;
    let data = Bytes::from(vec![1; 100_000]);
    for path in &paths {
        run.unmetered_client.set_data(path, data.clone()).await?;
    }
    let is_updated = |path: &String| matches!(cache.get(path), Ok(Some(node)) if node.stat.version == 1);
    // The last node was written last, so checking in reverse finds an outdated node sooner.
    run.measure_wait(run.wait_until(|| paths.iter().rev().all(is_updated))).await;
    Ok(())
}

/// Loads a release with 200 settings of 60 kB.
pub(super) async fn large_release(run: &Run, client: &Client) -> Fallible {
    let published = settings(run.scaled(200), vec![0; 60_000].into());
    ConfigReleases::new(&run.unmetered_client, "/config", RawSettings)?.publish(&published).await?;
    run.start_measuring_with_fault_at_ms(MID_LOAD_MS).await;
    let view = run.measure_wait(ConfigReleases::new(client, "/config", RawSettings)?.follow()?.synced()).await?;
    ensure(view.value() == Some(&published), "the release differs from the published one")
}

fn settings(count: usize, value: Bytes) -> Settings {
    (0..count).map(|key| (key.to_string(), value.clone())).collect()
}

pub(super) async fn node_cache(run: &Run) -> Fallible {
    run.unmetered_client.create("/node", b"").await?;
    follow_changes(
        run,
        |client| NodeCache::new(client, "/node"),
        async |text| run.unmetered_client.set_data("/node", text.as_bytes()).await,
        |cache, text| cache.snapshot().is_ok_and(|view| view.data().is_some_and(|data| data == text)),
    )
    .await
}

pub(super) async fn shared_value(run: &Run) -> Fallible {
    let open = |client: &Client| SharedValue::new(client, "/value", Utf8);
    let writer = open(&run.connect_client().await?)?;
    follow_changes(
        run,
        open,
        async |text| writer.set(text).await,
        |value, text| value.current().is_ok_and(|view| view.value() == Some(text)),
    )
    .await
}

pub(super) async fn shared_map(run: &Run) -> Fallible {
    run.create_tree(50, NodeBytes(100)).await?;
    let open = |client: &Client| SharedMap::new(client, "/tree", Utf8);
    let writer = open(&run.connect_client().await?)?;
    // The map has 50 entries, and any one of them would do as the key that changes.
    follow_changes(
        run,
        open,
        async |text| writer.set("7", text).await,
        |map, text| map.current().is_ok_and(|view| view.get("7") == Ok(Some(text))),
    )
    .await
}

pub(super) async fn releases(run: &Run) -> Fallible {
    let open = |client: &Client| ConfigReleases::new(client, "/config", RawSettings);
    let writer = open(&run.connect_client().await?)?;
    follow_changes(
        run,
        |client| open(client)?.follow(),
        async |text| writer.publish(&settings(10, text.clone().into())).await,
        // All ten settings have the same value, so checking any one is enough.
        |release, text| release.current().is_ok_and(|view| view.value().is_some_and(|settings| settings["7"] == text)),
    )
    .await
}

/// While the unmetered client adds 20 nodes, one client waits for the last one in five ways.
/// Each `by_*` future below uses a different cache API.
pub(super) async fn cache_waits(run: &Run, client: &Client) -> Fallible {
    const LAST: &str = "/tree/19";
    run.create_empty_tree().await?;
    let tree = TreeCache::new(client, "/tree")?;
    let children = ChildrenCache::new(client, "/tree")?;
    let node = NodeCache::new(client, LAST)?;
    run.start_measuring_with_fault_at_ms(MID_CHANGES_MS).await;

    let by_tree = async {
        let mut view = tree.synced().await?;
        while view.get(LAST)?.is_none() {
            view = tree.changed(&view).await?;
        }
        Ok(())
    };
    let by_children = async {
        let mut view = children.synced().await?;
        while view.get("19")?.is_none() {
            view = children.changed(&view).await?;
        }
        ensure(children.settled(Duration::from_millis(200)).await?.len() == 20, "the cache lacks nodes")
    };
    let by_events = async {
        let mut events = tree.events();
        loop {
            match events.next().await.ok_or("the events have ended")? {
                CacheEvent::Added { path, .. } if &*path == LAST => return Ok(()),
                _ => {}
            }
        }
    };
    let by_view = async {
        let mut view = node.snapshot()?;
        while view.data().is_none() {
            view = node.changed(&view).await?;
        }
        Ok(())
    };
    let by_condition = async { Ok(node.when(|view| view.data().map(drop)).await?) };
    let add_nodes = async {
        for number in 0..20 {
            run.sleep_ms(50).await;
            run.unmetered_client.create(&format!("/tree/{number}"), vec![0; 100]).await?;
        }
        Ok(())
    };
    run.measure_wait(try_join(add_nodes, try_join5(by_tree, by_children, by_events, by_view, by_condition)))
        .await
        .map(drop)
}

/// Writes five texts in turn, and measures how long each takes to reach ten clients.
///
/// `subscribe` creates a client's cache, and `shows` tells whether that cache contains a text.
async fn follow_changes<V, T>(
    run: &Run,
    subscribe: impl Fn(&Client) -> Result<V, Error>,
    write: impl AsyncFn(&String) -> Result<T, Error>,
    shows: impl Fn(&V, &String) -> bool,
) -> Fallible {
    let views = run.connect_clients(10).await?.iter().map(subscribe).collect::<Result<Vec<_>, _>>()?;
    run.start_measuring_with_fault_at_ms(MID_CHANGES_MS).await;
    for version in 0..5 {
        let text = format!("version {version}");
        let began = run.now();
        write(&text).await?;
        run.wait_until(|| views.iter().all(|view| shows(view, &text))).await;
        run.record_wait_since(began);
        run.sleep_ms(500).await;
    }
    Ok(())
}

/// Another client rewrites ten of 100 cached nodes, and the cache then catches up.
pub(super) async fn caught_up(run: &Run, client: &Client) -> Fallible {
    let paths = run.create_tree(run.scaled(100), NodeBytes(100)).await?;
    let cache = TreeCache::new(client, "/tree")?;
    cache.synced().await?;
    run.start_measuring_with_fault_at_ms(MID_LOAD_MS).await;

    for changed in paths.chunks(10) {
        let writes =
            changed.iter().fold(run.unmetered_client.multi(), |writes, path| writes.set_data(path, b"new", None));
        writes.await?;
        let view = run.measure_wait(cache.caught_up()).await?;
        let shows_write = |path: &String| matches!(view.get(path), Ok(Some(node)) if node.data == "new");
        ensure(changed.iter().all(shows_write), "the view lacks a write")?;
    }
    Ok(())
}
