//! Copies nodes within an ensemble: `cp`.

use clap::Args;
use serde_json::json;

use crate::{
    args::Options,
    failure::{Exit, Failure},
    input::node_path::NodePath,
    output::{note, progress::Progress},
    session,
    session::Session,
    tree::{
        acls::AclOptions,
        creating::Node,
        rebase::{rebase, relative_path},
        walk::{Position, except_reserved_node, skip_unreadable, walk_tree},
        writer::{MASKED_ACL, WriteOptions, Writer, has_masked_users},
    },
};

/// Copy a node, or a node and all nodes below it
///
/// The copy has the path TO itself, and the parent of TO must exist. Access control lists are
/// copied too. Ephemeral nodes are left out, because they belong to a session.
#[derive(Args, Debug)]
pub(crate) struct Cp {
    /// The node to copy
    from: NodePath,

    /// The path of the copy
    to: NodePath,

    /// Copy the node and all nodes below it
    #[arg(short, long)]
    recursive: bool,

    #[command(flatten)]
    write: WriteOptions,

    #[command(flatten)]
    acls: AclOptions,
}

impl Cp {
    pub(crate) fn run(self, options: &Options) -> Result<(), Failure> {
        let Self { from, to, recursive, .. } = &self;
        if from == to || *recursive && relative_path(to, from).is_some() {
            return Err(Failure::usage(format_args!("cannot copy a node into itself, to {to}")).about(from));
        }
        session::run(options, |session| {
            let mut progress = Progress::of_walk("copying", session, from);
            let mut writer = Writer::new(session, self.write);
            let (written, left_out) = match self.copy(session, &mut writer, &mut progress) {
                Ok(left_out) => (writer.finish()?, left_out),
                Err(failure) => return Err(writer.finish_after(failure)),
            };
            drop(progress);
            if left_out > 0 {
                note(format_args!("zk: {left_out} ephemeral nodes were left out"));
            }
            session.output.result_in_json(|| json!({ "path": &**to, "written": written, "leftOut": left_out }))
        })
    }

    /// Returns how many nodes were left out.
    fn copy(&self, session: &Session, writer: &mut Writer<'_>, progress: &mut Progress) -> Result<u64, Failure> {
        let walk = walk_tree(&session.client, session, &self.from)?.filter(except_reserved_node(&session.client));
        let walk = walk.max_depth(if self.recursive { usize::MAX } else { 0 });
        let mut left_out = 0;
        for found in skip_unreadable(self.acls.contents(session, walk, &self.from, !self.write.no_acl), session) {
            let (Position { path, .. }, content) = found?;
            if content.is_ephemeral() && self.recursive {
                left_out += 1;
                continue;
            }
            progress.step();
            if content.acl.as_deref().is_some_and(has_masked_users) {
                session.failures.report(Failure::new(Exit::NoAuth, MASKED_ACL).about(&path));
            }
            let may_have_children = self.recursive && content.node.stat.num_children > 0;
            let path = rebase(&path, &self.from, &self.to);
            writer.write(Node { path, data: content.node.data, acl: content.acl, may_have_children })?;
        }
        Ok(left_out)
    }
}
