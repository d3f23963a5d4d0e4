//! Exports a tree as JSON: `export`.

use clap::Args;

use crate::{
    args::Options,
    failure::{Exit, Failure},
    input::{node_path, node_path::NodePath},
    output::{note, progress::Progress},
    session,
    tree::{
        acls::AclOptions,
        export_file,
        rebase::relative_path,
        walk::{Position, except_reserved_node, skip_unreadable, walk_tree},
        writer::{MASKED_ACL, has_masked_users},
    },
};

const FORMAT: &str = "\
The format is a JSON array with one node per line. Parents come before their children. Paths are
relative to the exported node, which is \"/\".
  {\"path\":\"/\",\"data\":\"text\"}       text; null if there is no data
  {\"path\":\"/a\",\"base64\":\"/w==\"}    binary data
With --acl, each node has a field \"acl\", a list of strings such as \"world:anyone:cdrwa\".

The file does not show which nodes are containers or have a TTL: servers do not tell clients.";

/// Print a node and all nodes below it as JSON
///
/// Ephemeral nodes are left out, because they belong to a session, and so is /zookeeper, which
/// belongs to the servers. If other clients write meanwhile, the result is not the state of a
/// single moment.
#[derive(Args, Debug)]
#[command(after_help = FORMAT)]
pub(crate) struct Export {
    /// The node to export [default: /, or the shell's current node]
    #[arg(default_value = ".", hide_default_value = true, value_parser = node_path::root_path)]
    path: NodePath,

    /// Include the access control lists
    #[arg(long)]
    acl: bool,

    #[command(flatten)]
    acls: AclOptions,
}

impl Export {
    pub(crate) fn run(self, options: &Options) -> Result<(), Failure> {
        session::run(options, |session| {
            let mut progress = Progress::of_printing_walk("exporting", session, &self.path);
            let (mut separator, mut left_out) = ("[\n", 0);
            let walk = walk_tree(&session.client, session, &self.path)?.filter(except_reserved_node(&session.client));
            let reader = session.with_own_output(options);
            for found in skip_unreadable(self.acls.contents(&reader, walk, &self.path, self.acl), session) {
                let (Position { path, depth, .. }, content) = found?;
                if content.is_ephemeral() && depth > 0 {
                    left_out += 1;
                    continue;
                }
                progress.step();
                if content.acl.as_deref().is_some_and(has_masked_users) {
                    session.failures.report(Failure::new(Exit::NoAuth, MASKED_ACL).about(&path));
                }
                let relative = relative_path(&path, &self.path).unwrap_or(&path);
                let node = export_file::node(relative, content.node.data.as_deref(), content.acl.as_deref());
                session.output.json(format_args!("{separator}{node}"))?;
                separator = ",\n";
            }
            session.output.json("\n]\n")?;
            drop(progress);
            if left_out > 0 {
                note(format_args!("zk: {left_out} ephemeral nodes were left out"));
            }
            Ok(())
        })
    }
}
