//! Compares two trees, for `diff` and `mirror`.
//!
//! Both trees are read in the same order at the same time, so neither has to be kept in memory.
//! Ephemeral nodes belong to their sessions, so their contents are never compared.

use std::{cmp::Ordering, collections::BTreeMap, iter::Peekable};

use super::{
    acl_entries::{MASKED_ACL_MESSAGE, may_be_masked_for, with_known_hashes},
    acls::read_contents,
    quotas::{Quota, Quotas},
    rebase::{join_path, relative_path},
    reserved::Reserved,
    walk::{Content, Walked, walk_tree},
};
use crate::{
    failure::{Exit, Failure},
    note::note,
    session::Session,
};

#[derive(Clone, Copy)]
pub(crate) struct TreeRoot<'a> {
    pub(crate) session: &'a Session,
    pub(crate) path: &'a str,
}

impl TreeRoot<'_> {
    /// Reports a failure at a path relative to the root.
    fn report(self, exit: Exit, message: &str, path: &str) {
        self.session.failures.report(Failure::new(exit, message).about(join_path(self.path, path)));
    }
}

/// A node of one tree or both. Paths are relative to the roots of the trees.
pub(crate) enum Compared {
    Equal {
        path: String,
        first: Content,
        second: Content,
    },
    /// The node does not exist in the second tree, or has other contents there.
    MissingOrChanged {
        path: String,
        first: Content,
        second: Option<Content>,
    },
    /// The node is persistent in the second tree, and missing or ephemeral in the first.
    OnlyInSecond {
        path: String,
        second: Content,
    },
    /// The node is ephemeral in the first tree, and missing or ephemeral in the second.
    Ephemeral,
    /// The node is persistent in the first tree, but an ephemeral node occupies its path in the
    /// second. `compare` has already reported that as a failure.
    Occupied,
}

/// Passes all nodes to `on_node`, parents first. `second_root` is `None` if that tree is missing.
///
/// A node that cannot be read in one of the trees is reported, and left out with the nodes below
/// it.
pub(crate) fn compare(
    first_root: TreeRoot<'_>,
    second_root: Option<TreeRoot<'_>>,
    with_acl: bool,
    mut on_node: impl FnMut(Compared) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let first_nodes = tree_nodes(first_root, with_acl)?;
    let second_nodes = second_root.map(|root| tree_nodes(root, with_acl)).transpose()?;
    let mut walk =
        ParallelWalk { first: first_nodes.peekable(), second: second_nodes.into_iter().flatten().peekable() };
    while let Some(NodePair { path, first, second }) = walk.next()? {
        let is_in_first = first.is_some();
        let Some(first) = first.filter(is_persistent) else {
            if let Some(second) = second.filter(is_persistent) {
                on_node(Compared::OnlyInSecond { path, second })?;
            } else if is_in_first {
                on_node(Compared::Ephemeral)?;
            }
            continue;
        };
        // Without `ADMIN`, the server masks password hashes, so this ACL cannot be copied or fully
        // compared. Report that, and still compare the rest of the node.
        if first.acl.as_deref().is_some_and(|acl| may_be_masked_for(first_root.session, acl)) {
            first_root.report(Exit::NoAuth, MASKED_ACL_MESSAGE, &path);
        }
        let compared = match second {
            Some(second) if second.is_ephemeral() => {
                let message = "the node is ephemeral in the second tree, but not in the first";
                if let Some(root) = second_root {
                    root.report(Exit::Conflict, message, &path);
                }
                // An ephemeral node cannot have children, so the conflict covers the whole subtree.
                skip_below(&mut walk.first, &path)?;
                Compared::Occupied
            }
            Some(second) if !differs(&first, &second) => Compared::Equal { path, first, second },
            second => Compared::MissingOrChanged { path, first, second },
        };
        on_node(compared)?;
    }
    Ok(())
}

fn is_persistent(content: &Content) -> bool {
    !content.is_ephemeral()
}

fn differs(first: &Content, second: &Content) -> bool {
    // Some server releases return null data as empty data.
    let data = |content: &Content| content.node.data.clone().unwrap_or_default();
    if data(first) != data(second) {
        return true;
    }
    let (Some(first_acl), Some(second_acl)) = (&first.acl, &second.acl) else { return false };
    // A password hash that is masked in the first ACL counts as equal to that user's hash in the
    // second.
    with_known_hashes(first_acl, second_acl) != *second_acl
}

/// A quota of the first tree that the second does not have, or has with other limits.
pub(crate) struct QuotaDifference {
    pub(crate) path: String,
    pub(crate) first: Quota,
    pub(crate) second: Option<Quota>,
}

/// Compares the quotas in two trees. Ignores quotas that only the second tree has, because they are
/// the choice of that tree's operator.
pub(crate) fn compare_quotas(first: TreeRoot<'_>, second: TreeRoot<'_>) -> Result<Vec<QuotaDifference>, Failure> {
    let first_quotas = read_quotas(first)?;
    if first_quotas.is_empty() {
        return Ok(Vec::new());
    }
    let mut second_quotas: BTreeMap<_, _> = read_quotas(second)?.into_iter().collect();
    let mut differences = Vec::new();
    for (path, first) in first_quotas {
        match second_quotas.remove(&path) {
            Some(second) if second.limits == first.limits => {}
            second => differences.push(QuotaDifference { path, first, second }),
        }
    }
    Ok(differences)
}

/// Returns the quotas within a tree, each with its relative path.
fn read_quotas(tree: TreeRoot<'_>) -> Result<Vec<(String, Quota)>, Failure> {
    let quotas = Quotas::of_tree(tree.session, tree.path).map_err(|failure| tree.session.add_context(failure))?;
    if quotas.is_incomplete {
        let servers = tree.session.client.servers();
        note(format_args!("zk: quotas on {servers} are left out where the credentials do not allow reading them"));
    }
    let root = tree.session.client.root().to_server(tree.path);
    let with_relative_path = |quota: Quota| Some((relative_path(&quota.server_path, &root)?.to_owned(), quota));
    Ok(quotas.found.into_iter().filter_map(with_relative_path).collect())
}

struct Node {
    /// Relative to the root of its tree.
    path: String,
    /// `None` if the node cannot be read.
    content: Option<Content>,
}

/// Reads a tree, in the order of names. An unreadable root is an error; other unreadable nodes are
/// only reported.
fn tree_nodes(tree: TreeRoot<'_>, with_acl: bool) -> Result<impl Iterator<Item = Result<Node, Failure>>, Failure> {
    let TreeRoot { session, path: root } = tree;
    let add_context = move |failure: Failure| session.add_context(failure);
    let walk = walk_tree(&session.client, session, root).map_err(add_context)?;
    let skip_system_nodes = Reserved::in_tree(session, root).map_err(add_context)?.filter();
    let walk = walk.filter(skip_system_nodes);
    let to_node = move |walked: Walked<Content>| {
        let (position, content) = walked?;
        let content = match content {
            Ok(content) => Some(content),
            Err(failure) if position.depth == 0 => return Err(failure),
            Err(failure) => {
                session.failures.report(failure);
                None
            }
        };
        let path = relative_path(&position.path, root).unwrap_or(&position.path).to_string();
        Ok(Node { path, content })
    };
    let nodes = read_contents(session, walk, root, with_acl);
    Ok(nodes.map(move |walked| to_node(walked).map_err(add_context)))
}

/// A relative path, with the node of each tree.
struct NodePair {
    path: String,
    first: Option<Content>,
    second: Option<Content>,
}

/// Walks two trees in the same order at the same time.
struct ParallelWalk<A: Iterator, B: Iterator> {
    first: Peekable<A>,
    second: Peekable<B>,
}

impl<A, B> ParallelWalk<A, B>
where
    A: Iterator<Item = Result<Node, Failure>>,
    B: Iterator<Item = Result<Node, Failure>>,
{
    /// Returns the next path that exists in one of the trees, with the node of each.
    fn next(&mut self) -> Result<Option<NodePair>, Failure> {
        loop {
            // As in a merge, `Less` advances the first walk, `Greater` the second, and `Equal`
            // both.
            let order = match (self.first.peek(), self.second.peek()) {
                (None, None) => return Ok(None),
                (Some(Ok(first)), Some(Ok(second))) => walk_order(&first.path, &second.path),
                // Advance the walk that still has nodes, or whose next item is an error.
                (_, None) | (Some(Err(_)), _) => Ordering::Less,
                (None, _) | (_, Some(Err(_))) => Ordering::Greater,
            };
            let first = if order.is_le() { self.first.next().transpose()? } else { None };
            let second = if order.is_ge() { self.second.next().transpose()? } else { None };
            let Some(path) = first.as_ref().or(second.as_ref()).map(|node| node.path.clone()) else { return Ok(None) };
            let is_unreadable = |node: &Option<Node>| matches!(node, Some(Node { content: None, .. }));
            if is_unreadable(&first) || is_unreadable(&second) {
                skip_below(&mut self.first, &path)?;
                skip_below(&mut self.second, &path)?;
                continue;
            }
            let content = |node: Option<Node>| node.and_then(|node| node.content);
            return Ok(Some(NodePair { path, first: content(first), second: content(second) }));
        }
    }
}

fn skip_below(nodes: &mut Peekable<impl Iterator<Item = Result<Node, Failure>>>, path: &str) -> Result<(), Failure> {
    let is_below = |node: &Result<Node, Failure>| match node {
        Ok(node) => relative_path(&node.path, path).is_some(),
        Err(_) => false,
    };
    while let Some(node) = nodes.next_if(is_below) {
        node?;
    }
    Ok(())
}

/// Compares paths in the order of a walk: a node, then all nodes below it, then its next sibling.
fn walk_order(first: &str, second: &str) -> Ordering {
    // Compare name by name, after the leading slash. As plain strings, `/a!` would precede `/a/b`.
    first[1..].split('/').cmp(second[1..].split('/'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_are_compared_in_the_order_of_a_walk() {
        let walked = ["/", "/a", "/a/b", "/a/b/c", "/a!", "/a-b", "/b"];
        assert!(walked.is_sorted_by(|first, second| walk_order(first, second).is_lt()));
    }
}
