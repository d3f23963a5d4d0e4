//! Recursive deletions: several clients delete trees at the same time while others create nodes in
//! them.

use std::time::Duration;

use zk_proto::{
    Zxid,
    client::{Builder, Client, OnExpiry},
    recipes::delete_recursive,
    session::WatchedEventKind,
};

use super::caches::edits::edit;
use super::common::{PendingCalls, check_error, for_some_polls, is_active};
use crate::sim::{Application, Oracle, Phase, Process, Rng, Violation, Workload};

/// The trees. The second lies in the first.
const TREES: [&str; 2] = ["/tree", "/tree/a"];
const NAMES: [&str; 3] = ["a", "b", "c"];
const DEPTH: usize = 3;

/// Nodes with similar paths, which no client deletes.
const UNRELATED: [&str; 2] = ["/tree-beside", "/tre"];

/// Recursive deletions of trees.
#[derive(Clone, Copy, Debug, Default)]
pub struct Deletions;

impl Workload for Deletions {
    fn name(&self) -> &'static str {
        "deletions"
    }

    fn counters(&self) -> &'static [&'static str] {
        COUNTERS
    }

    fn begin(&self, _: Rng) -> Box<dyn Application> {
        Box::new(DeletionApp::default())
    }
}

const COUNTERS: &[&str] =
    &["deleted", "deleted several nodes", "there was none", "made anew since", "dropped", "deleted at rest"];

#[derive(Default)]
struct DeletionApp {
    calls: PendingCalls,
}

impl Application for DeletionApp {
    fn configure(&mut self, process: &Process, builder: Builder) -> Builder {
        if process.rng(|rng| rng.once_in(6)) { builder.on_expiry(OnExpiry::End) } else { builder }
    }

    fn start(&mut self, process: Process, client: Client) {
        process.spawn(delete(process.clone(), client.clone(), self.calls.clone()));
        process.clone().spawn(edit(process, client, &TREES, &NAMES, DEPTH));
    }

    fn check(&mut self, oracle: &Oracle) -> Result<(), Violation> {
        let is_gone = |path: &&&str| {
            let was_there = oracle.states(path, Zxid(0), oracle.last()).into_iter().any(|state| state.is_some());
            was_there && oracle.node(path).is_none()
        };
        match UNRELATED.iter().find(is_gone) {
            Some(gone) => wrong(format!("{gone} was deleted")),
            None => Ok(()),
        }
    }

    fn check_at_rest(&mut self, _: &Oracle) -> Result<(), Violation> {
        self.calls.check_at_rest()
    }

    fn killed(&mut self, process: u32) {
        self.calls.killed(process);
    }
}

fn wrong(what: String) -> Result<(), Violation> {
    Err(Violation::new("deletions", what))
}

/// Deletes trees now and then, and once more when no client creates nodes any more.
async fn delete(process: Process, client: Client, calls: PendingCalls) {
    for bystander in UNRELATED {
        _ = client.create(bystander, b"").await;
    }
    while is_active(&process, &client) {
        let tree = process.rng(|rng| rng.choose(&TREES));
        if process.rng(|rng| rng.once_in(6)) {
            let polls = process.rng(|rng| rng.below(12));
            if for_some_polls(delete_recursive(&client, tree), polls).await.is_none() {
                process.count("dropped");
            }
        } else {
            _ = delete_once(&process, &client, tree, &calls).await;
        }
        let pause = process.rng(|rng| rng.millis(0, 4_000));
        if client.sleep(pause).await.is_err() {
            return;
        }
    }
    // Writers may still create nodes for a while.
    if client.sleep(Duration::from_secs(10)).await.is_ok() && delete_once(&process, &client, TREES[0], &calls).await {
        process.count("deleted at rest");
    }
    process.reached(Phase::Leaving).await;
}

/// Deletes a tree, and checks the result. Returns whether it was deleted.
async fn delete_once(process: &Process, client: &Client, tree: &str, calls: &PendingCalls) -> bool {
    // From here on, its server has caught up with the nodes that exist now.
    let since = process.oracle(Oracle::last);
    let _call = calls.begin(process, format!("to delete {tree}"));
    if client.sync(tree).resend().await.is_err() {
        return false;
    }
    match delete_recursive(client, tree).await {
        Ok(count) => {
            process.count(match count {
                0 => "there was none",
                1 => "deleted",
                _ => "deleted several nodes",
            });
            process.expect(process.oracle(|oracle| check_deleted(oracle, tree, since, count)));
            if process.oracle(|oracle| oracle.node(tree).is_some()) {
                process.count("made anew since");
            }
            true
        }
        Err(error) => {
            check_error(process, "deletions", client, &error);
            false
        }
    }
}

/// Checks that the tree was absent at some time since, and that at least `count` nodes were
/// deleted.
fn check_deleted(oracle: &Oracle, tree: &str, since: Zxid, count: usize) -> Result<(), Violation> {
    if oracle.states(tree, since, oracle.last()).iter().all(Option::is_some) {
        return wrong(format!("{tree} was there all the time"));
    }
    let is_below = |path: &str| path.strip_prefix(tree).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'));
    let changes = oracle.changes_since(since).iter().filter(|change| is_below(&change.path));
    let deleted = changes.filter(|change| change.kind == WatchedEventKind::NodeDeleted).count();
    if deleted < count {
        wrong(format!("{count} nodes of {tree} were deleted, and only {deleted} were"))
    } else {
        Ok(())
    }
}
