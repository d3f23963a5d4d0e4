//! Simulates clients that keep a [`NodeCache`] while others change, delete and recreate its node.
//!
//! A view with `mzxid` 7 must equal the node as committed at zxid 7, and the next view must not be
//! older. The last view must be current.

use std::cell::RefCell;

use zk_proto::recipes::{NodeCache, NodeState, NodeView};

use super::{edit_once, edit_randomly};
use crate::sim::futures::{cancel_after_polls, until_phase};
use crate::sim::recipes::catch_up::{self, Freshness};
use crate::sim::recipes::registry::Registry;
use crate::sim::recipes::script::{Script, Worker};
use crate::sim::recipes::task::{CancelOdds, Task};
use crate::sim::{NodeState as CommittedNode, Oracle, Phase, Violation};

/// The nodes that clients cache.
const NODES: [&str; 3] = ["/followed", "/above/a", "/above/b"];

workload! {
    /// Caches of single nodes.
    pub struct NodeCaching;
    name: "node-cache",
    script: NodeCaches::default(),
    runs_on_3_4: true,
    must_cover: [
        catch_up::CAUGHT_UP,
        catch_up::SYNCED_AFTER_WRITE,
        catch_up::ON_3_4,
        catch_up::ON_3_9,
        catch_up::AFTER_DISCONNECT,
        catch_up::AFTER_EXPIRY,
        "created",
        "changed",
        "deleted",
        // The node was deleted and recreated between two views.
        "made anew",
        "made anew with the same version",
        "stale",
        "not stale any more",
        "changed while stale",
        // A call of `changed` was cancelled.
        "given up waiting",
        "dropped",
        "kept until the end",
        // The cache ended because its client did.
        "over with its client",
    ],
}

#[derive(Default)]
struct NodeCaches {
    /// The caches that exist at the end, with the last view that each has reported.
    final_caches: Registry<(NodeCache, RefCell<NodeView>)>,
}

impl Script for NodeCaches {
    const CHECK: &'static str = "node cache";
    /// The caches of a client that ends must end with it.
    const END_ON_EXPIRY_ONCE_IN: usize = 8;

    fn start(worker: Worker<Self>) {
        for _ in 0..worker.random_between(1, 3) {
            worker.spawn(worker.clone().use_caches());
        }
        worker.spawn(worker.clone().catch_up());
        let task = worker.task.clone();
        worker.spawn(async move {
            task.create_empty_nodes(&["/above"]).await;
            // With depth 0, each edit picks one of `NODES`. Child names are still needed, because
            // one kind of edit recreates a node together with a child.
            let child_names = ["x", "y"];
            edit_randomly(task, &NODES, &child_names, 0).await;
        });
    }

    /// Checks that each remaining cache shows the committed node, and that `changed` has returned
    /// that view. This catches a lost watch or wake-up.
    fn check_at_rest(&self, oracle: &Oracle) -> Result<(), Violation> {
        for entry in self.final_caches.of_live_clients() {
            let (cache, reported) = &entry.value;
            let path = cache.path();
            let view = cache.snapshot().map_err(|error| entry.violation(Self::CHECK, format!("at rest: {error}")))?;
            let reported = reported.borrow();
            // `trouble` is the error of the cache's last read. `revision` is the node's `czxid` and
            // `mzxid`.
            let what = if view.is_stale || view.trouble.is_some() {
                "has a stale or failed view"
            } else if !view_matches(oracle.node(path), &view.node) {
                "has a wrong view"
            } else if view.node.revision() != reported.node.revision() || reported.is_stale {
                "has not reported its last view"
            } else {
                continue;
            };
            return Err(entry.violation(Self::CHECK, format!("{what} of {path}: {view:?}, reported {reported:?}")));
        }
        Ok(())
    }
}

/// Compares a view with the committed `node`, which is `None` if it does not exist.
fn view_matches(node: Option<&CommittedNode>, view: &NodeState) -> bool {
    match (node, view) {
        (None, NodeState::Absent) => true,
        (Some(node), NodeState::Present { data, stat }) => {
            node.data.as_deref().unwrap_or_default() == &**data
                && (node.czxid, node.mzxid, node.version) == (stat.czxid, stat.mzxid, stat.version)
        }
        (None, NodeState::Present { .. }) | (Some(_), NodeState::Absent) => false,
    }
}

impl Worker<NodeCaches> {
    /// Caches a random node, checks a few views, drops the cache, and starts over. Once the
    /// simulator stops injecting faults, keeps the current cache for `check_at_rest` instead.
    async fn use_caches(self) {
        while !self.has_client_ended() {
            let path = self.choose(&NODES);
            let cache = NodeCache::new(&self.client, path).expect("the path is valid");
            let Some(mut view) = self.wait_until_loaded(&cache).await else { break };
            check_next_view(&self, path, &view, &view);
            self.check_some_views(&cache, path, &mut view).await;
            if self.have_faults_ended() {
                self.keep_until_the_end(cache, path, view).await;
                break;
            }
            self.count("dropped");
        }
        self.wait_for_shutdown().await;
    }

    /// Returns the first view of a new cache, or `None` if the client ends first.
    async fn wait_until_loaded(&self, cache: &NodeCache) -> Option<NodeView> {
        let _hang_guard = self.detect_hang(format!("to load {}", cache.path()));
        let scope = self.call_scope(&[cache.path()]);
        self.require(cache.snapshot().is_err(), || "a cache has a view before its first read".to_owned());
        loop {
            match cache.when(|view| Some(view.clone())).await {
                Ok(view) => return Some(view),
                Err(error) => self.check_load_error(&scope, &error),
            }
            self.sleep_up_to_ms(1_000).await.ok()?;
        }
    }

    /// Caches a random node, checks how fresh it is a few times, and starts over.
    async fn catch_up(self) {
        while self.may_start_work() {
            let path = self.choose(&NODES);
            let cache = NodeCache::new(&self.client, path).expect("the path is valid");
            self.catch_up_repeatedly(
                path,
                async || edit_once(&self, path, &["x"], 0).await,
                async |freshness| match freshness {
                    Freshness::CaughtUp => cache.caught_up().await,
                    Freshness::Synced => cache.synced().await,
                },
                |view, promise| promise.check(path, view.stat().map(|stat| stat.mzxid)),
            )
            .await;
        }
    }

    /// Checks the next few views of a cache, and leaves the last one in `view`.
    async fn check_some_views(&self, cache: &NodeCache, path: &str, view: &mut NodeView) {
        for _ in 0..self.random_between(1, 12) {
            if self.have_faults_ended() {
                break;
            }
            // Cancel one wait in four after a few polls: a dropped `changed` must not lose an
            // update.
            let max_polls = self.draw_poll_limit(CancelOdds { once_in: 4, max_polls: 4 });
            let changed = cancel_after_polls(cache.changed(view), max_polls);
            // Faults and edits stop at `Settling`, so another change may never come.
            let Some(result_unless_cancelled) = until_phase(self, Phase::Settling, changed).await else { break };
            match result_unless_cancelled {
                Some(Ok(next)) => {
                    check_next_view(self, path, view, &next);
                    *view = next;
                }
                Some(Err(error)) => {
                    self.require(self.has_client_ended(), || format!("the cache ended before its client: {error}"));
                    self.count("over with its client");
                    break;
                }
                None => self.count("given up waiting"),
            }
        }
    }

    /// Registers a cache for `check_at_rest`, and checks its views until all processes must end
    /// (`Phase::Leaving`).
    async fn keep_until_the_end(&self, cache: NodeCache, path: &str, mut view: NodeView) {
        self.count("kept until the end");
        let entry = self.shared.final_caches.add(self, (cache, RefCell::new(view.clone())));
        let (cache, reported) = &entry.value;
        while let Some(Ok(next)) = until_phase(self, Phase::Leaving, cache.changed(&view)).await {
            check_next_view(self, path, &view, &next);
            view = next;
            reported.replace(view.clone());
        }
    }
}

/// Checks that `next` is a committed state, and not older than `view`.
fn check_next_view(task: &Task, path: &str, view: &NodeView, next: &NodeView) {
    if let Some(stat) = next.stat() {
        // A view must equal the committed node as of the view's own `mzxid`.
        let is_committed = task.oracle(|oracle| view_matches(oracle.node_at(path, stat.mzxid), &next.node));
        task.require(is_committed, || format!("the view of {path} matches no committed state: {next:?}"));
    }
    check_order_and_count_changes(task, path, view, next);
}

/// Checks that the node does not go back in time, and counts the kind of change for coverage. A
/// node with another `czxid` was deleted and recreated.
fn check_order_and_count_changes(task: &Task, path: &str, view: &NodeView, next: &NodeView) {
    match (&view.node, &next.node) {
        (NodeState::Present { stat: old, .. }, NodeState::Present { stat: new, .. }) => {
            if (new.czxid, new.mzxid) < (old.czxid, old.mzxid) {
                task.report_violation(format!("{path} goes back from {view:?} to {next:?}"));
            } else if new.czxid != old.czxid {
                task.count(if new.version == old.version { "made anew with the same version" } else { "made anew" });
            } else if new.mzxid != old.mzxid {
                task.count(if view.is_stale { "changed while stale" } else { "changed" });
            }
        }
        (NodeState::Present { .. }, NodeState::Absent) => task.count("deleted"),
        (NodeState::Absent, NodeState::Present { .. }) => task.count("created"),
        (NodeState::Absent, NodeState::Absent) => {}
    }
    match (view.is_stale, next.is_stale) {
        (false, true) => task.count("stale"),
        (true, false) => task.count("not stale any more"),
        (false, false) | (true, true) => {}
    }
}
