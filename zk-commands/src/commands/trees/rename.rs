//! Moves a tree: `mv`.
//!
//! ZooKeeper cannot rename a node. So `zk mv /a /b` reads the tree `/a`, creates a copy at `/b`,
//! and deletes `/a`. This file plans those writes and the steps of lagging counters, and [`Move`]
//! executes them.

use clap::Args;
use serde_json::json;
use zk_proto::path;

use super::diff::difference;
use crate::{
    failure::{About, Exit, Failure},
    input::{node_path::NodePath, question::Prompt},
    options::Options,
    session,
    tree::{
        acls::read_contents,
        compare::{TreeRoot, compare},
        counters::{CounterOptions, LagFinder},
        progress::Progress,
        rebase::{join_path, rebase, relative_path},
        reserved::Reserved,
        walk::{Position, walk_tree},
        writer::{self, Move, SharedCounts, WriteOptions, WritePlan},
    },
    unfinished,
};

/// Move a node and all nodes below it
///
/// TARGET must not exist, but its parent must. ACLs and the counters of sequential nodes move too.
/// The nodes are created anew, so their versions and timestamps are reset, and containers and TTL
/// nodes become persistent nodes. A tree with an ephemeral or an unreadable node is refused.
///
/// The move is a single transaction if the tree fits into a request of 1 MiB, and its ACLs allow
/// the command to create the children. Otherwise, the command copies the tree, compares the copy
/// with the source, and then deletes the source. Other clients see both trees for a while.
///
/// If another client changes the source meanwhile, the command stops with exit code 4. A change
/// during the copy leaves both trees complete. A later change leaves the copy, and the source nodes
/// that have not been deleted yet.
///
/// The command checks for changes just before it deletes nodes, which leaves a race of a few
/// milliseconds. If a node gets new data or a child in that time, the delete fails and nothing is
/// lost. But if a node is recreated, its ACL changes or its counter advances, the delete succeeds,
/// and the copy lacks that change.
///
/// To detect such a loss, the deleting transaction first writes empty data to each node, because a
/// write returns the node's final stat. Watches therefore report a data change before the deletion.
/// After a loss, the command names the node and exits with 4. Without write permission on the node,
/// it cannot detect the loss.
///
/// After an interruption, some nodes may exist only in the target: do not delete it. To finish,
/// stop the programs that write to the trees, and run "zk cp -r --overwrite SOURCE TARGET", then
/// "zk rm -r SOURCE".
///
/// Quotas do not move with the tree. For a moment, they count both the source and its copy.
#[derive(Args, Debug)]
#[command(after_long_help = writer::HELP)]
pub(crate) struct Mv {
    /// The node to move
    source: NodePath,

    /// Its new path
    target: NodePath,

    #[command(flatten)]
    counters: CounterOptions,
}

impl Mv {
    pub(crate) fn run(self, options: &Options) -> Result<(), Failure> {
        let Self { source: from, target: to, .. } = &self;
        for path in [from, to] {
            path::validate(path).map_err(Failure::usage).about(path)?;
            path.confirm_tree(Prompt::new(options))?;
        }
        if relative_path(from, to).is_some() || relative_path(to, from).is_some() {
            return Err(Failure::usage(format_args!("{from} and {to} overlap: one contains the other")));
        }
        session::run(options, |session| {
            let [source, target] = [from, to].map(|path| TreeRoot { session, path });
            let plan = self.plan(options, source, target)?;
            // Nothing is written yet, so fail now if the plan cannot succeed. For example, a source
            // node cannot be deleted if it has a child that the walk did not see.
            plan.check_deletions()?;
            let checked = plan.check(self.counters.max_counter_steps)?;
            let mut tree_move = Move::new(&checked)?;
            let totals = SharedCounts::default();
            let is_atomic = tree_move.fits_one_transaction();
            if is_atomic {
                unfinished::transaction(|| tree_move.run_atomically(&totals))?;
            } else {
                self.advise_if_unfinished(&totals, || {
                    tree_move.copy_then_delete(&totals, || refuse_differences(source, target))
                })?;
            }
            let moved = totals.counts().created;
            session.output.print_if_json(|| json!({ "path": &**to, "moved": moved, "atomic": is_atomic }))
        })
    }

    /// Runs `work`. If an error or a signal stops it after the first write, tells the user how to
    /// finish the move.
    fn advise_if_unfinished(
        &self,
        totals: &SharedCounts,
        work: impl FnOnce() -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let Self { source, target, .. } = self;
        let advice = format!(
            "the move is unfinished, and some nodes may exist only in {target}: to finish it, run \
             \"zk cp -r --overwrite {source} {target}\", then \"zk rm -r {source}\""
        );
        let totals = totals.clone();
        let created_nodes = move || totals.counts().created;
        let message = move |_created: u64| advice.clone();
        unfinished::report_on_early_end(created_nodes, message, work)
    }

    /// Reads the source tree, and plans the copy and the deletion of each node.
    fn plan<'a>(
        &self,
        options: &'a Options,
        source: TreeRoot<'_>,
        target: TreeRoot<'a>,
    ) -> Result<WritePlan<'a>, Failure> {
        let TreeRoot { session, path: from } = source;
        if Reserved::in_tree(session, from)?.contains(from) {
            return Err(Failure::usage("the servers' own nodes cannot be moved").about(from));
        }
        if session.read(session.client.exists(target.path)).about(target.path)?.is_some() {
            return Err(Failure::new(Exit::Conflict, "node exists").about(target.path));
        }
        let mut plan = WritePlan::new(target.session, options, target.path, WriteOptions::default())?;
        let mut progress = Progress::of_walk("reading", session, from);
        let mut lag_finder = LagFinder::new(source.session, target.session)?;
        let walk = walk_tree(&session.client, session, from)?;
        for walked in read_contents(session, walk, from, true) {
            let (Position { path, .. }, content) = walked?;
            let content = content?;
            if content.is_ephemeral() {
                let message = "the node is ephemeral, so only its session can move it; nothing was changed";
                return Err(Failure::new(Exit::Conflict, message).about(path));
            }
            progress.step();
            let copy_path = rebase(&path, from, target.path);
            lag_finder.visit_before_copy(&copy_path, &content.node.stat);
            plan.delete(&path, content.node.stat);
            plan.add(content.into_copy(session, copy_path))?;
        }
        for lag in self.counters.lags_to_advance(lag_finder) {
            plan.advance_counter(&lag.path, lag.in_source);
        }
        Ok(plan)
    }
}

/// Fails unless the copy equals the source. Runs before the source is deleted.
fn refuse_differences(source: TreeRoot<'_>, target: TreeRoot<'_>) -> Result<(), Failure> {
    compare(source, Some(target), true, |compared| match difference(&compared) {
        Some((path, ..)) => {
            let message = "another client has changed the node or its copy meanwhile, so both trees stay";
            Err(Failure::new(Exit::Conflict, message).about(join_path(source.path, path)))
        }
        None => Ok(()),
    })?;
    // `compare` only records an unreadable node in `failures`, and continues. `command_result`
    // turns such a record into an error, so that an unverified source is not deleted.
    source.session.failures.command_result(Ok(()))
}
