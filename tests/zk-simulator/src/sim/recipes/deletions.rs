//! The [`delete_recursive`] workload: several clients delete trees at the same time while others
//! create nodes in them.

use std::time::Duration;

use zk_proto::{Zxid, path, recipes::delete_recursive, session::WatchedEventKind};

use super::caches::edit_randomly;
use super::script::{Script, Worker};
use super::task::{ClientEnded, Pause};
use crate::sim::{Change, Oracle, Violation, report::ensure};

/// The trees. The second lies in the first.
const TREES: [&str; 2] = ["/tree", "/tree/a"];

/// Nodes with similar paths, which no client deletes.
const UNRELATED: [&str; 2] = ["/tree-beside", "/tre"];

const MAX_POLLS_BEFORE_CANCEL: usize = 12;

// Labels of coverage counters.
const NOTHING_TO_DELETE: &str = "there was none";
const RECREATED_BEFORE_RETURN: &str = "made anew since";
const CANCELLED: &str = "dropped";
const DELETED_AFTER_FAULTS: &str = "deleted at rest";

workload! {
    /// Recursive deletions of trees.
    pub struct Deletions;
    name: "deletions",
    script: Deletions,
    must_cover: [
        "deleted",
        "deleted several nodes",
        NOTHING_TO_DELETE,
        RECREATED_BEFORE_RETURN,
        CANCELLED,
        DELETED_AFTER_FAULTS,
    ],
}

impl Script for Deletions {
    const CHECK: &'static str = "deletions";

    fn start(worker: Worker<Self>) {
        worker.spawn(worker.clone().delete());
        worker.spawn(edit_randomly(worker.task.clone(), &TREES, &["a", "b", "c"], 3));
    }

    /// No unrelated node may be deleted.
    fn check_change(&self, change: &Change, _: &Oracle) -> Result<(), Violation> {
        let is_wrong = change.kind == WatchedEventKind::NodeDeleted && UNRELATED.contains(&&*change.path);
        ensure(!is_wrong, Self::CHECK, || format!("{} was deleted", change.path))
    }
}

impl Worker<Deletions> {
    /// Deletes trees now and then, and once more when no client creates nodes any more.
    async fn delete(self) {
        self.create_empty_nodes(&UNRELATED).await;
        let delete = async || {
            let tree = self.choose(&TREES);
            if self.once_in(6) {
                let deletion = delete_recursive(&self.client, tree);
                let was_cancelled = self.cancel_within_polls(MAX_POLLS_BEFORE_CANCEL, deletion).await.is_none();
                self.count_if(was_cancelled, CANCELLED);
            } else {
                self.delete_once(tree).await;
            }
        };
        if let Err(ClientEnded) = self.repeat_until_faults_end(Pause { max_ms: 4_000 }, delete).await {
            return;
        }
        // The faults have ended, but writers may still be finishing their last edits.
        if self.sleep(Duration::from_secs(10)).await.is_ok() {
            let was_deleted = self.delete_once(TREES[0]).await;
            self.count_if(was_deleted, DELETED_AFTER_FAULTS);
        }
        self.wait_for_shutdown().await;
    }

    /// Deletes a tree, and checks the result. Returns whether the call has succeeded.
    async fn delete_once(&self, tree: &str) -> bool {
        let since = self.last_committed();
        let _hang_guard = self.detect_hang(format!("to delete {tree}"));
        let Some(count) = self.call_or_check_error(&[tree], delete_recursive(&self.client, tree)).await else {
            return false;
        };
        self.count(match count {
            0 => NOTHING_TO_DELETE,
            1 => "deleted",
            _ => "deleted several nodes",
        });
        self.expect(self.oracle(|oracle| check_deleted(oracle, tree, since, count)));
        // If the root exists now, a writer has already created it again.
        self.count_if(self.committed_tree_has(tree), RECREATED_BEFORE_RETURN);
        true
    }
}

/// Checks that after transaction `since`, the tree was absent at some time, and that at least as
/// many of its nodes were deleted as the call has reported (`count`). Other clients may delete
/// more.
fn check_deleted(oracle: &Oracle, tree: &str, since: Zxid, count: usize) -> Result<(), Violation> {
    let was_absent = oracle.was_ever_absent_since(tree, since);
    ensure(was_absent, Deletions::CHECK, || format!("deleting {tree} succeeded, but it was never absent"))?;
    // `ancestors` begins with the path itself, so the tree's root counts too.
    let is_in_tree = |change: &&Change| path::ancestors(&change.path).any(|above| above == tree);
    let changes = oracle.changes_since(since).iter().filter(is_in_tree);
    let deleted = changes.filter(|change| change.kind == WatchedEventKind::NodeDeleted).count();
    ensure(deleted >= count, Deletions::CHECK, || {
        format!("the call reported {count} deleted nodes in {tree}, but the history has only {deleted}")
    })
}
