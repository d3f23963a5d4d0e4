//! Compares two trees: `diff`.

use clap::Args;

use crate::{
    args::Options,
    failure::{Exit, Failure},
    input::node_path::NodePath,
    output::change,
    session,
    tree::{
        compare::{Difference, TreeRoot, compare},
        walk::Content,
    },
};

/// Print the differences between two trees
///
/// Each line is a node, with its path below the roots of the trees: + exists only in the second
/// tree, - exists only in the first, ~ has other data or another access control list. The exit code
/// is 4 if there are differences. Ephemeral nodes and /zookeeper are left out.
#[derive(Args, Debug)]
pub(crate) struct Diff {
    /// The root of the first tree
    first: NodePath,

    /// The root of the second tree
    second: NodePath,

    /// The servers of the second tree, if it is in another ensemble
    #[arg(long, value_name = "SERVERS")]
    other: Option<String>,

    /// Do not compare access control lists
    #[arg(long)]
    no_acl: bool,
}

impl Diff {
    pub(crate) fn run(self, options: &Options) -> Result<(), Failure> {
        session::run(options, |session| {
            let other = self.other.as_ref().map(|servers| session.connect_to(options, servers)).transpose()?;
            let first = session.with_own_output(options);
            let second = TreeRoot { session: other.as_ref().unwrap_or(&first), path: &self.second };
            let mut differences = 0_u64;
            compare(TreeRoot { session: &first, path: &self.first }, Some(second), !self.no_acl, |difference| {
                differences += 1;
                let (path, first, second) = match &difference {
                    Difference::MissingOrChanged { path, first, second } => (path, Some(first), second.as_ref()),
                    Difference::OnlyInSecond { path, second } => (path, None, Some(second)),
                };
                change::print(&mut session.output, path, first.map(state), second.map(state))
            })?;
            if differences > 0 { Err(Failure::Silent(Exit::Conflict as u8)) } else { Ok(()) }
        })
    }
}

/// Returns the parts of a node that are compared.
pub(crate) fn state(content: &Content) -> change::State<'_> {
    change::State { data: content.node.data.as_deref(), acl: content.acl.as_deref() }
}
