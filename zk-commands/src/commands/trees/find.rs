//! Searches for nodes: `find`.

use std::{
    ffi::OsString,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use bytes::Bytes;
use clap::Args;
use glob::Pattern;
use serde_json::json;
use zk_proto::{
    SessionId, path,
    recipes::TreeWalk,
    record::{Acl, Stat},
    request::NodeData,
};

use super::list::long_line;
use crate::{
    failure::Failure,
    input::node_path::{self, NodePath},
    options::Options,
    output::json,
    session, text,
    tree::{
        acl_entries::{self, open_if_empty},
        progress::Progress,
        walk::{Walked, skip_unreadable, walk_tree, walked_nodes},
    },
};

const EXAMPLES: &str = "\
Examples:
  zk find /app --name '*.conf'
  zk find / --data db1.example.com              nodes that still name this host
  zk find / --acl world:anyone:w                nodes that all clients may write
  zk find /app/config --newer 1h -l             recent changes of data
  zk find / --min-children 10000 -l             nodes that are slow to list
  zk find / --larger 100k -l
  zk find /jobs --min-depth 1 --no-children --persistent --older 3d | zk rm -f -

The root of the tree can match too, unless --min-depth is 1 or more. A parent's age is that of its \
own data, so an old parent may have new children.

Age does not show that a node is unused: the nodes of locks, leaders and members keep their first \
data for as long as they are in use. --persistent leaves out those that belong to a session.";

/// List the nodes in a tree that match all conditions
#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Find {
    /// The root of the tree [default: /, or the shell's current node]
    #[arg(default_value = ".", hide_default_value = true, value_parser = node_path::root_path)]
    path: NodePath,

    /// The node is at least this many levels below the root; 1 leaves out the root
    #[arg(long, value_name = "LEVELS", default_value_t = 0, hide_default_value = true)]
    min_depth: usize,

    /// The node is at most this many levels below the root. Deeper nodes are not read
    #[arg(long, value_name = "LEVELS")]
    max_depth: Option<usize>,

    /// The name, without the path, matches this pattern: * matches any text, ? any character, and
    /// `[ab]` one of these characters
    #[arg(long, value_name = "PATTERN", value_parser = pattern)]
    name: Option<Pattern>,

    /// The data contains this text
    #[arg(long, value_name = "TEXT", conflicts_with = "bytes")]
    data: Option<OsString>,

    /// The data contains these bytes, in hexadecimal
    #[arg(long, value_name = "HEX", value_parser = hexadecimal)]
    bytes: Option<SearchedBytes>,

    /// The data was set within this time: 10m, 2h, 30d
    #[arg(long, value_name = "TIME", value_parser = text::duration_with_unit)]
    newer: Option<Duration>,

    /// The data was not set within this time
    #[arg(long, value_name = "TIME", value_parser = text::duration_with_unit)]
    older: Option<Duration>,

    /// The data is larger than this: 1000, 10k
    #[arg(long, value_name = "BYTES", value_parser = text::size)]
    larger: Option<usize>,

    /// The data is smaller than this
    #[arg(long, value_name = "BYTES", value_parser = text::size)]
    smaller: Option<usize>,

    /// The node has no children
    #[arg(long)]
    no_children: bool,

    /// The node has at least this many children
    #[arg(long, value_name = "N", conflicts_with = "no_children")]
    min_children: Option<u32>,

    /// The node is ephemeral
    #[arg(long)]
    ephemeral: bool,

    /// The node is not ephemeral. That includes containers and nodes with a TTL
    #[arg(long, conflicts_with_all = ["ephemeral", "session"])]
    persistent: bool,

    /// The node is an ephemeral node of this session, given by its id (0x…)
    #[arg(long, value_name = "SESSION", value_parser = text::session)]
    session: Option<SessionId>,

    /// The ACL grants all of these permissions: SCHEME:ID:PERMISSIONS,…
    #[arg(long, value_name = "ACL")]
    acl: Option<String>,

    /// Also print the time of the last change, the version, the size of the data, the number of
    /// children, and "e" for an ephemeral node
    #[arg(short, long)]
    long: bool,
}

/// Bytes to search for. A separate type, because clap treats a vector as several values.
#[derive(Clone, Debug)]
struct SearchedBytes(Vec<u8>);

fn pattern(text: &str) -> Result<Pattern, String> {
    Pattern::new(text).map_err(|error| error.to_string())
}

fn hexadecimal(text: &str) -> Result<SearchedBytes, &'static str> {
    const EXPECTED: &str = "expected pairs of hexadecimal digits, such as cafe00";
    match hex::decode(text) {
        Ok(bytes) if !bytes.is_empty() => Ok(SearchedBytes(bytes)),
        _ => Err(EXPECTED),
    }
}

impl Find {
    pub(crate) fn run(self, options: &Options) -> Result<(), Failure> {
        // A comma in `--acl` may separate two entries, or be part of an id such as `CN=app,O=Lab`.
        // So the parser returns one ACL for each interpretation.
        let searched_acls = self.acl.as_deref().map(acl_entries::parse_searched).transpose()?;
        session::run(options, |session| {
            let mut progress = Progress::of_printing_walk("looking", session, &self.path);
            let walk = walk_tree(&session.client, session, &self.path)?;
            let walk = self.read_needed_parts(walk.max_depth(self.max_depth.unwrap_or(usize::MAX)));
            let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
            for found in skip_unreadable(walk, session) {
                let (position, found) = found?;
                progress.step();
                if position.depth >= self.min_depth
                    && self.matches(&position.path, &found, searched_acls.as_deref(), now)
                {
                    let path = &position.path;
                    let stat = &found.stat;
                    let value = || json!({ "path": path, "stat": json::stat(stat) });
                    session
                        .output
                        .print_json_or_text(value, || if self.long { long_line(path, stat) } else { path.clone() })?;
                }
            }
            Ok(())
        })
    }

    /// Reads only those parts of the nodes that the conditions need, because data may be large.
    fn read_needed_parts(&self, walk: TreeWalk) -> Box<dyn Iterator<Item = Walked<NodeFields>>> {
        if self.acl.is_some() {
            // A walk with ACLs always includes the data.
            boxed_walk(walk.with_acl(), &self.path, |(node, acl)| NodeFields {
                acl: open_if_empty(acl),
                ..NodeFields::from_data(node)
            })
        } else if self.searched_data().is_some() {
            boxed_walk(walk, &self.path, NodeFields::from_data)
        } else {
            boxed_walk(walk.stats_only(), &self.path, NodeFields::from_stat)
        }
    }

    fn searched_data(&self) -> Option<&[u8]> {
        let text = self.data.as_ref().map(|text| text.as_encoded_bytes());
        text.or_else(|| self.bytes.as_ref().map(|bytes| &*bytes.0))
    }

    /// Returns whether a node meets all conditions. An option that is not given matches any node.
    fn matches(&self, path: &str, found: &NodeFields, searched_acls: Option<&[Vec<Acl>]>, unix_now: Duration) -> bool {
        self.matches_name(path)
            && self.matches_age(&found.stat, unix_now)
            && self.matches_size(&found.stat)
            && self.matches_children(&found.stat)
            && self.matches_owner(&found.stat)
            && contains(&found.data, self.searched_data().unwrap_or_default())
            && matches_acl(&found.acl, searched_acls)
    }

    fn matches_name(&self, path: &str) -> bool {
        let Some(pattern) = &self.name else { return true };
        pattern.matches(path::name(path))
    }

    fn matches_age(&self, stat: &Stat, unix_now: Duration) -> bool {
        let modified = Duration::from_millis(u64::try_from(stat.mtime).unwrap_or_default());
        let age = unix_now.saturating_sub(modified);
        let is_too_old = self.newer.is_some_and(|limit| age > limit);
        let is_too_new = self.older.is_some_and(|limit| age <= limit);
        !is_too_old && !is_too_new
    }

    fn matches_size(&self, stat: &Stat) -> bool {
        let len = usize::try_from(stat.data_length).unwrap_or_default();
        let is_too_small = self.larger.is_some_and(|limit| len <= limit);
        let is_too_large = self.smaller.is_some_and(|limit| len >= limit);
        !is_too_small && !is_too_large
    }

    fn matches_children(&self, stat: &Stat) -> bool {
        let has_too_many = self.no_children && stat.num_children > 0;
        let has_too_few = self.min_children.is_some_and(|min| i64::from(stat.num_children) < i64::from(min));
        !has_too_many && !has_too_few
    }

    fn matches_owner(&self, stat: &Stat) -> bool {
        let is_ephemeral = crate::tree::is_ephemeral(stat);
        if (self.ephemeral && !is_ephemeral) || (self.persistent && is_ephemeral) {
            return false;
        }
        let Some(session) = self.session else { return true };
        stat.ephemeral_owner == session
    }
}

/// Converts each node of a walk to `NodeFields`, so that all kinds of walks have one type.
fn boxed_walk<N: 'static>(
    walk: TreeWalk<N>,
    path: &str,
    to_fields: fn(N) -> NodeFields,
) -> Box<dyn Iterator<Item = Walked<NodeFields>>> {
    Box::new(walked_nodes(walk, path).map(move |walked| -> Walked<NodeFields> {
        let (position, node) = walked?;
        Ok((position, node.map(to_fields)))
    }))
}

/// Returns whether `acl` grants all entries of at least one interpretation of `--acl`.
fn matches_acl(acl: &[Acl], interpretations: Option<&[Vec<Acl>]>) -> bool {
    let Some(interpretations) = interpretations else { return true };
    let is_granted = |searched: &Acl| acl.iter().any(|entry| grants(entry, searched));
    interpretations.iter().any(|entries| entries.iter().all(is_granted))
}

fn contains(data: &[u8], searched: &[u8]) -> bool {
    searched.is_empty() || data.windows(searched.len()).any(|window| window == searched)
}

fn grants(entry: &Acl, searched: &Acl) -> bool {
    entry.id == searched.id && entry.perms.contains(searched.perms)
}

/// The parts of a node that the conditions need.
struct NodeFields {
    stat: Stat,
    data: Bytes,
    acl: Vec<Acl>,
}

impl NodeFields {
    fn from_stat(stat: Stat) -> Self {
        Self { stat, data: Bytes::new(), acl: Vec::new() }
    }

    fn from_data(node: NodeData) -> Self {
        Self { stat: node.stat, data: node.data.unwrap_or_default(), acl: Vec::new() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_are_pairs_of_digits() {
        assert_eq!(hexadecimal("00fF").unwrap().0, [0, 0xff]);
        for bad in ["", "0", "0g", "+1", "000"] {
            assert!(hexadecimal(bad).is_err(), "{bad}");
        }
    }
}
