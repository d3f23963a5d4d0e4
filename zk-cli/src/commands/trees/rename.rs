//! Moves a tree: `mv`.

use clap::Args;
use serde_json::json;
use zk_proto::path;

use super::diff::{difference, with_two_sessions};
use crate::{
    failure::{About, Exit, Failure},
    input::node_path::NodePath,
    options::Options,
    tree::{
        acls::AclOptions,
        compare::{TreeRoot, compare},
        counters::{CounterOptions, Lags},
        progress::Progress,
        rebase::{join_path, rebase, relative_path},
        reserved::Reserved,
        walk::{Position, walk_tree},
        writer::{self, Plan, Tally, WriteOptions},
    },
};

/// Move a node and all nodes below it
///
/// The node gets the path TARGET, which must not exist; its parent must. Access control lists and
/// the counters of sequential nodes move too. Versions and times begin again, and containers and
/// nodes with a TTL become normal nodes. A tree with an ephemeral or an unreadable node is refused.
///
/// A tree that fits into a request of 1 MiB moves in one transaction. Any other is copied,
/// compared and then deleted, so other clients see both trees for a while. If they change the
/// source meanwhile, the changed nodes stay there, and the exit code is 4.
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
            path.confirm_tree()?;
        }
        if relative_path(from, to).is_some() || relative_path(to, from).is_some() {
            return Err(Failure::usage(format_args!("{from} and {to} overlap: one contains the other")));
        }
        with_two_sessions(options, None, ["source", "target"], |output, source, target| {
            let [source, target] = [(source, from), (target, to)].map(|(session, path)| TreeRoot { session, path });
            let plan = self.plan(options, source, target).map_err(|failure| source.session.locate(failure))?;
            plan.check_deletions()?;
            let checked = plan.check(self.counters.max_counter_steps)?;
            let tally = Tally::default();
            let is_atomic = checked.write_at_once(&tally)?;
            if !is_atomic {
                checked.write_with(&tally, || refuse_differences(source, target))?;
            }
            output.result_in_json(|| json!({ "path": &**to, "moved": tally.counts().created, "atomic": is_atomic }))
        })
    }

    fn plan<'a>(&self, options: &Options, source: TreeRoot<'_>, target: TreeRoot<'a>) -> Result<Plan<'a>, Failure> {
        let TreeRoot { session, path: from } = source;
        if Reserved::in_tree(session, from)?.contains(from) {
            return Err(Failure::usage("the servers' own nodes cannot be moved").about(from));
        }
        if session.read(session.client.exists(target.path)).about(target.path)?.is_some() {
            return Err(target.session.locate(Failure::new(Exit::Conflict, "node exists").about(target.path)));
        }
        let mut plan = Plan::new(target.session, options, target.path, WriteOptions::default())?;
        let mut progress = Progress::of_walk("reading", session, from);
        let mut lags = Lags::new(session, session)?;
        let walk = walk_tree(&session.client, session, from)?;
        for walked in AclOptions::ONE_CONNECTION.contents(session, walk, from, true) {
            let (Position { path, .. }, content) = walked?;
            let content = content?;
            if content.is_ephemeral() {
                let message = "the node is ephemeral, so only its session can move it; nothing was changed";
                return Err(Failure::new(Exit::Conflict, message).about(path));
            }
            progress.step();
            let copy = rebase(&path, from, target.path);
            lags.visit(&copy, &content.node.stat, None);
            plan.delete(&path, content.node.stat);
            plan.add(content.into_copy(session, copy))?;
        }
        self.counters.lags(lags).into_iter().for_each(|lag| plan.advance_counter(&lag.path, lag.wanted));
        Ok(plan)
    }
}

fn refuse_differences(source: TreeRoot<'_>, target: TreeRoot<'_>) -> Result<(), Failure> {
    compare(source, Some(target), true, |compared| match difference(&compared) {
        Some((path, ..)) => {
            let message = "another client has changed the node or its copy meanwhile, so both trees stay";
            Err(source.session.locate(Failure::new(Exit::Conflict, message).about(join_path(source.path, path))))
        }
        None => Ok(()),
    })?;
    // The comparison only reports nodes that it cannot read.
    source.session.failures.command_result(Ok(()))
}
