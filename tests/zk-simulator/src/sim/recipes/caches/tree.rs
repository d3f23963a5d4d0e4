//! The [`ChildrenCache`] and [`TreeCache`] workloads: clients cache the children of a node, or all
//! or part of a tree, while others change it. A [`Replay`] rebuilds the tree from a cache's events,
//! and checks them.

use std::cell::RefCell;
use std::ops::ControlFlow;
use std::sync::Arc;

use zk_proto::{
    client::{Client, Error},
    path,
    recipes::{CacheEvents, CachedNode, ChildrenCache, TreeCache},
};

use super::{edit_once, edit_randomly, replay::Replay};
use crate::sim::futures::{cancel_after_polls, now_or_never, until_phase};
use crate::sim::recipes::catch_up::{self, Freshness, Promise};
use crate::sim::recipes::registry::Registry;
use crate::sim::recipes::script::{Script, Worker};
use crate::sim::recipes::task::{ClientEnded, NO_POLL_LIMIT};
use crate::sim::{Oracle, Phase, Violation};

const PARENT: &str = "/parent";
const ROOT: &str = "/tree";
const DEPTH: usize = 3;
const TREE_NAMES: [&str; 3] = ["a", "b", "c"];
const CHILD_NAMES: [&str; 5] = ["a", "b", "c", "d", "e"];

const BATCHED_READS: &str = "catches up with batched reads";

workload! {
    /// Caches of the children of a node.
    pub struct ChildrenCaching;
    name: "children-cache",
    script: Caches { uses_tree_caches: false, final_caches: Registry::default() },
    runs_on_3_4: true,
    must_cover: [
        catch_up::CAUGHT_UP,
        catch_up::SYNCED_AFTER_WRITE,
        catch_up::ON_3_4,
        catch_up::ON_3_9,
        catch_up::AFTER_DISCONNECT,
        catch_up::AFTER_EXPIRY,
        BATCHED_READS,
        "added",
        "added before everything was read",
        "updated",
        "removed",
        "removed while stale",
        "unreadable",
        "synced",
        "stale",
        // A wait for the next event was cancelled.
        "events given up",
        "compared with the snapshot",
        // `synced` returned a view.
        "waited for everything",
        "settled",
        "not settled in time",
        "parent missing",
        "dropped",
        "kept until the end",
    ],
}

workload! {
    /// Caches of a tree.
    pub struct TreeCaching;
    name: "tree-cache",
    script: Caches { uses_tree_caches: true, final_caches: Registry::default() },
    runs_on_3_4: true,
    must_cover: [
        catch_up::CAUGHT_UP,
        catch_up::SYNCED_AFTER_WRITE,
        catch_up::ON_3_4,
        catch_up::ON_3_9,
        catch_up::AFTER_DISCONNECT,
        catch_up::AFTER_EXPIRY,
        BATCHED_READS,
        "added",
        "added before everything was read",
        "updated",
        "removed",
        "removed while stale",
        "unreadable",
        "synced",
        "stale",
        "events given up",
        "compared with the snapshot",
        "waited for everything",
        // The cache used one recursive watch, or watches on each node.
        "watched by one",
        "watched by each",
        "dropped",
        "kept until the end",
    ],
}

struct Caches {
    uses_tree_caches: bool,
    final_caches: Registry<FinalCache>,
}

/// A cache that still exists when faults end.
struct FinalCache {
    cache: Cache,
    replay: RefCell<Replay>,
}

impl Script for Caches {
    const CHECK: &'static str = "cache";
    const END_ON_EXPIRY_ONCE_IN: usize = 8;

    fn start(worker: Worker<Self>) {
        for _ in 0..worker.random_between(1, 2) {
            worker.spawn(worker.clone().use_caches());
        }
        worker.spawn(worker.clone().catch_up());
        if worker.shared.uses_tree_caches {
            worker.spawn(edit_randomly(worker.task.clone(), &[ROOT], &TREE_NAMES, DEPTH));
        } else {
            // A depth of 2 also changes grandchildren, which the cache must ignore.
            worker.spawn(edit_randomly(worker.task.clone(), &[PARENT], &CHILD_NAMES, 2));
        }
    }

    fn check_at_rest(&self, oracle: &Oracle) -> Result<(), Violation> {
        for entry in self.final_caches.of_live_clients() {
            let FinalCache { cache, replay } = &entry.value;
            let checked = cache.check_at_rest(oracle).and_then(|()| replay.borrow().check_at_rest(oracle));
            checked.map_err(|what| entry.violation(Self::CHECK, format!("at rest: {what}")))?;
            cache.compare_with(&replay.borrow())?;
        }
        Ok(())
    }
}

enum Cache {
    Children(ChildrenCache),
    Tree(TreeCache),
}

impl Cache {
    fn events(&self) -> CacheEvents {
        match self {
            Self::Children(cache) => cache.events(),
            Self::Tree(cache) => cache.events(),
        }
    }

    fn compare_with(&self, replay: &Replay) -> Result<(), Violation> {
        // A cache that has not loaded has no snapshot.
        match self {
            Self::Children(cache) => cache.snapshot().map_or(Ok(()), |view| {
                replay.check_against(view.iter().map(|(name, node)| (format!("{PARENT}/{name}"), node)))
            }),
            Self::Tree(cache) => cache
                .snapshot()
                .map_or(Ok(()), |view| replay.check_against(view.iter().map(|(path, node)| (path.to_owned(), node)))),
        }
    }

    fn check_at_rest(&self, oracle: &Oracle) -> Result<(), String> {
        let (is_valid, view) = match self {
            Self::Children(cache) => {
                let view = cache.snapshot().map_err(|error| error.to_string())?;
                let is_parent_flag_right = view.has_parent() == oracle.node(PARENT).is_some();
                (
                    !view.is_stale() && view.iter().all(|(_, node)| node.is_ok()) && is_parent_flag_right,
                    format!("{view:?}"),
                )
            }
            Self::Tree(cache) => {
                let view = cache.snapshot().map_err(|error| error.to_string())?;
                (!view.is_stale() && view.iter().all(|(_, node)| node.is_ok()), format!("{view:?}"))
            }
        };
        if is_valid { Ok(()) } else { Err(format!("the view is stale, has errors, or has_parent() is wrong: {view}")) }
    }
}

/// What a task does next with its cache.
enum Call<'a> {
    TakeEvent,
    TakeEventOrCancel,
    Sleep,
    WaitUntilSynced,
    WaitUntilSettled(&'a ChildrenCache),
    CompareWithSnapshot,
}

impl Worker<Caches> {
    /// Starts a cache, makes some random calls on it, drops it, and starts over. The cache that
    /// exists when faults end is kept, so that `check_at_rest` can compare it with the final tree.
    async fn use_caches(self) {
        while !self.has_client_ended() {
            let (cache, mut replay) = if self.shared.uses_tree_caches {
                self.start_tree(&self.client)
            } else {
                self.start_children(&self.client)
            };
            let mut events = cache.events();
            for _ in 0..self.random_between(1, 60) {
                if self.have_faults_ended() || self.make_random_call(&cache, &mut events, &mut replay).await.is_break()
                {
                    break;
                }
            }
            if self.have_faults_ended() {
                self.keep_until_the_end(cache, &mut events, replay).await;
                break;
            }
            self.count("dropped");
            drop(cache);
            // The stream has its own clone of the cache, so only the client's end may end it.
            let has_ended = self.take_ready_events(&mut events, &mut replay).is_break();
            self.require(!has_ended || self.has_client_ended(), || "dropping a cache has ended its events".to_owned());
        }
        self.wait_for_shutdown().await;
    }

    /// Starts a cache, checks how fresh it is a few times, and starts over.
    async fn catch_up(self) {
        while self.may_start_work() {
            // A rare padded node breaks this promise, and ends the batching in its session.
            let batches_reads = self.count_if(self.once_in(2), BATCHED_READS);
            let client = if batches_reads { self.client.with_small_nodes(64) } else { self.client.clone() };
            match if self.shared.uses_tree_caches { self.start_tree(&client) } else { self.start_children(&client) } {
                (Cache::Tree(cache), replay) => self.catch_up_tree(&cache, &replay.possible_paths(&TREE_NAMES)).await,
                (Cache::Children(cache), replay) => {
                    self.catch_up_children(&cache, &replay.possible_paths(&CHILD_NAMES)).await;
                }
            }
        }
    }

    async fn catch_up_tree(&self, cache: &TreeCache, paths: &[String]) {
        self.catch_up_repeatedly(
            ROOT,
            async || edit_once(self, ROOT, &TREE_NAMES, DEPTH).await,
            async |freshness| match freshness {
                Freshness::CaughtUp => cache.caught_up().await,
                Freshness::Synced => cache.synced().await,
            },
            |view, promise| {
                for path in paths {
                    check_cached(promise, ROOT, path, view.get(path));
                }
            },
        )
        .await;
    }

    async fn catch_up_children(&self, cache: &ChildrenCache, paths: &[String]) {
        self.catch_up_repeatedly(
            PARENT,
            async || edit_once(self, PARENT, &CHILD_NAMES, 1).await,
            async |freshness| match freshness {
                Freshness::CaughtUp => cache.caught_up().await,
                Freshness::Synced => cache.synced().await,
            },
            |view, promise| {
                if view.has_parent() || !promise.may_lack_replaced(PARENT, PARENT) {
                    promise.check_with(PARENT, view.has_parent(), |node| node.is_some());
                }
                for path in paths {
                    check_cached(promise, PARENT, path, view.get(path::name(path)));
                }
            },
        )
        .await;
    }

    /// Registers a cache for `check_at_rest`, and keeps checking its events.
    async fn keep_until_the_end(&self, cache: Cache, events: &mut CacheEvents, replay: Replay) {
        self.count("kept until the end");
        let entry = self.shared.final_caches.add(self, FinalCache { cache, replay: RefCell::new(replay) });
        let replay = &entry.value.replay;
        while let Some(event) = until_phase(self, Phase::Leaving, events.next()).await.flatten() {
            replay.borrow_mut().apply(self, event);
        }
    }

    fn start_children(&self, client: &Client) -> (Cache, Replay) {
        let has_data = !self.once_in(4);
        let cache = match has_data {
            true => ChildrenCache::new(client, PARENT),
            false => ChildrenCache::without_data(client, PARENT),
        };
        (Cache::Children(cache.expect("the path is valid")), Replay::new(PARENT, 1..=1, has_data))
    }

    /// Starts a tree cache with random options.
    fn start_tree(&self, client: &Client) -> (Cache, Replay) {
        let depth = self.choose(&[0, 1, DEPTH, DEPTH]);
        let mut builder = TreeCache::builder(client, ROOT).expect("the path is valid").max_depth(depth);
        let max_reads_in_flight = self.choose(&[1, 3, 64]);
        builder = builder.window(max_reads_in_flight);
        // The cache uses either watches on each node, or one recursive watch.
        if self.once_in(3) {
            self.count("watched by each");
            builder = builder.watch_each_node();
        } else {
            self.count("watched by one");
        }
        let has_data = !self.once_in(4);
        if !has_data {
            builder = builder.without_data();
        }
        (Cache::Tree(builder.start()), Replay::new(ROOT, 0..=depth, has_data))
    }

    /// Makes one random call on a cache. Breaks if the client or the event stream has ended.
    async fn make_random_call(&self, cache: &Cache, events: &mut CacheEvents, replay: &mut Replay) -> ControlFlow<()> {
        match self.choose_call(cache) {
            Call::TakeEvent => self.take_event(events, replay, NO_POLL_LIMIT).await?,
            Call::TakeEventOrCancel => {
                let max_polls = self.random_below(3);
                self.take_event(events, replay, max_polls).await?;
            }
            // A slow reader: many changes happen meanwhile.
            Call::Sleep => {
                if let Err(ClientEnded) = self.sleep_up_to_ms(5_000).await {
                    return ControlFlow::Break(());
                }
            }
            Call::WaitUntilSynced => self.wait_until_synced(cache).await,
            Call::WaitUntilSettled(cache) => self.wait_until_settled(cache).await,
            Call::CompareWithSnapshot => {
                // The snapshot already includes the queued events, so the replay has to catch up.
                self.take_ready_events(events, replay)?;
                self.count("compared with the snapshot");
                self.expect(cache.compare_with(replay));
            }
        }
        ControlFlow::Continue(())
    }

    fn choose_call<'a>(&self, cache: &'a Cache) -> Call<'a> {
        match cache {
            Cache::Tree(_) => match self.random_below(12) {
                0 => Call::TakeEventOrCancel,
                1 => Call::Sleep,
                2 => Call::WaitUntilSynced,
                3 => Call::CompareWithSnapshot,
                _ => Call::TakeEvent,
            },
            Cache::Children(cache) => match self.random_below(14) {
                0 => Call::TakeEventOrCancel,
                1 => Call::Sleep,
                2 => Call::WaitUntilSynced,
                3 => Call::WaitUntilSettled(cache),
                4 => Call::CompareWithSnapshot,
                _ => Call::TakeEvent,
            },
        }
    }

    /// Waits for one event, and cancels the wait after `max_polls`. Breaks if the stream has ended.
    async fn take_event(&self, events: &mut CacheEvents, replay: &mut Replay, max_polls: usize) -> ControlFlow<()> {
        let next_event = cancel_after_polls(events.next(), max_polls);
        let Some(next_unless_cancelled) = until_phase(self, Phase::Settling, next_event).await else {
            // Faults and edits have stopped, so another event may never come.
            return ControlFlow::Continue(());
        };
        let Some(next) = next_unless_cancelled else {
            // The wait was cancelled. A later call must still get the event.
            self.count("events given up");
            return ControlFlow::Continue(());
        };
        let Some(event) = next else { return ControlFlow::Break(()) };
        replay.apply(self, event);
        ControlFlow::Continue(())
    }

    /// Applies the events that are already queued. Breaks if the stream has ended.
    fn take_ready_events(&self, events: &mut CacheEvents, replay: &mut Replay) -> ControlFlow<()> {
        while let Some(next) = now_or_never(events.next()) {
            let Some(event) = next else { return ControlFlow::Break(()) };
            replay.apply(self, event);
        }
        ControlFlow::Continue(())
    }

    /// Checks that `synced`, which waits until the cache has read everything, returns a view that
    /// is not stale.
    async fn wait_until_synced(&self, cache: &Cache) {
        let is_current = match cache {
            Cache::Children(cache) => {
                let Some(Ok(view)) = until_phase(self, Phase::Settling, cache.synced()).await else { return };
                self.count_if(!view.has_parent(), "parent missing");
                !view.is_stale() && cache.snapshot().is_ok()
            }
            Cache::Tree(cache) => {
                let Some(Ok(view)) = until_phase(self, Phase::Settling, cache.synced()).await else { return };
                !view.is_stale() && cache.snapshot().is_ok()
            }
        };
        self.count("waited for everything");
        self.require(is_current, || "synced() returned a stale view, or before the load".to_owned());
    }

    /// Waits until the children have not changed for a while. Other clients keep changing them, so
    /// a timeout is not a violation. `settled` is unrelated to `Phase::Settling`.
    async fn wait_until_settled(&self, cache: &ChildrenCache) {
        let quiet_period = self.random_millis(0, 2_000);
        let settled = self.timeout_up_to_ms(6_000, cache.settled(quiet_period));
        if let Some(settled) = until_phase(self, Phase::Settling, settled).await {
            // The outer `Result` is that of the timeout, and the inner one that of the cache.
            self.count(if matches!(settled, Ok(Ok(_))) { "settled" } else { "not settled in time" });
        }
    }
}

/// Checks what a cache at `root` shows of `path` after `caught_up` or `synced`.
fn check_cached(promise: Promise<'_>, root: &str, path: &str, shown: Result<Option<&Arc<CachedNode>>, Error>) {
    // The view promises nothing about an unreadable node.
    let Ok(shown) = shown else { return };
    if shown.is_some() || !promise.may_lack_replaced(root, path) {
        promise.check(path, shown.map(|node| node.stat.mzxid));
    }
}
