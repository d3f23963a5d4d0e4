//! Prints the size of trees: `du`.

use clap::Args;
use serde_json::json;

use crate::{
    failure::Failure,
    input::node_path::{self, NodePath},
    options::Options,
    session,
    tree::{
        progress::Progress,
        walk::{Position, walk_tree, walked_nodes},
    },
};

/// Print the size of a tree and of the trees below it
///
/// Each line contains the size of all data in bytes, the number of nodes, and the root of the tree.
/// Names, access control lists and the server's overhead are not counted.
#[derive(Args, Debug)]
pub(crate) struct Du {
    /// The node [default: /, or the shell's current node]
    #[arg(default_value = ".", hide_default_value = true, value_parser = node_path::root_path)]
    path: NodePath,

    /// Print trees down to this level; 0 prints only the total
    #[arg(short, long, value_name = "LEVELS", default_value_t = 1)]
    depth: usize,
}

/// The size of a tree, as far as it was read.
#[derive(Clone, Copy, Default)]
struct TreeSize {
    bytes: u64,
    nodes: u64,
}

impl Du {
    pub(crate) fn run(self, options: &Options) -> Result<(), Failure> {
        session::run(options, |session| {
            let mut progress = Progress::of_printing_walk("counting", session, &self.path);
            // The walk returns children before their parent. `sizes[depth]` sums the finished
            // subtrees at that depth, until their parent arrives and takes the sum.
            let mut sizes: Vec<TreeSize> = Vec::new();
            let walk = walk_tree(&session.client, session, &self.path)?.stats_only().children_first();
            for walked in walked_nodes(walk, &self.path) {
                let (Position { path, depth, .. }, stat) = walked?;
                progress.step();
                let own = match stat {
                    Ok(stat) => u64::try_from(stat.data_length).unwrap_or_default(),
                    Err(failure) if depth == 0 => return Err(failure),
                    Err(failure) => {
                        session.failures.report(failure);
                        0
                    }
                };
                let child_depth = depth + 1;
                sizes.resize(sizes.len().max(child_depth + 1), TreeSize::default());
                let below = std::mem::take(&mut sizes[child_depth]);
                let bytes = own + below.bytes;
                let nodes = 1 + below.nodes;
                sizes[depth].bytes += bytes;
                sizes[depth].nodes += nodes;
                if depth <= self.depth {
                    let value = || json!({ "path": path, "bytes": bytes, "nodes": nodes });
                    session.output.result(value, || format!("{bytes:>10} {nodes:>7} {path}"))?;
                }
            }
            Ok(())
        })
    }
}
