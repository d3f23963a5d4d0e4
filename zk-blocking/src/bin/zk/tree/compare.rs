//! Compares two trees, for `diff` and `mirror`.
//!
//! Both trees are read in the same order at the same time, so neither has to be kept in memory.
//! Ephemeral nodes belong to their sessions, and are ignored.

use std::{cmp::Ordering, iter::Peekable, slice};

use zk_blocking::Acl;

use super::{
    rebase::relative_path,
    walk::{Content, Walked, contents, except_reserved_node, walk_tree},
    writer::has_masked_users,
};
use crate::{
    failure::{Exit, Failure},
    session::{NonFatalFailures, Session},
};

/// The root of a tree, and its session.
#[derive(Clone, Copy)]
pub(crate) struct TreeRoot<'a> {
    pub(crate) session: &'a Session,
    pub(crate) path: &'a str,
}

/// A difference between two trees. Paths are relative to the roots of the trees.
pub(crate) enum Difference {
    /// The node does not exist in the second tree, or has other contents there.
    MissingOrChanged { path: String, first: Content, second: Option<Content> },
    /// The node exists only in the second tree. Parents come before their children.
    OnlyInSecond { path: String, second: Content },
}

/// Passes all differences to `on_difference`, parents first.
///
/// A node that cannot be read in one of the trees is reported. It and the nodes below it do not
/// count as differences.
pub(crate) fn compare(
    first: TreeRoot<'_>,
    second: Option<TreeRoot<'_>>,
    with_acl: bool,
    mut on_difference: impl FnMut(Difference) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let mut walk = ParallelWalk {
        failures: first.session.failures.clone(),
        first: tree_nodes(first, with_acl)?.peekable(),
        second: second.map(|root| tree_nodes(root, with_acl)).transpose()?.into_iter().flatten().peekable(),
    };
    while let Some(found) = walk.next()? {
        match found {
            (path, Some(first), second) if !first.is_ephemeral() => match second {
                Some(second) if second.is_ephemeral() => {
                    let what = "the node is ephemeral in the second tree, but not in the first";
                    walk.failures.report(Failure::new(Exit::Conflict, what).about(path));
                }
                Some(second) if !differs(&first, &second) => {}
                second => on_difference(Difference::MissingOrChanged { path, first, second })?,
            },
            (path, _, Some(second)) if !second.is_ephemeral() => {
                on_difference(Difference::OnlyInSecond { path, second })?
            }
            _ => {}
        }
    }
    Ok(())
}

fn differs(first: &Content, second: &Content) -> bool {
    // Some releases return null data as empty data.
    let data = |content: &Content| content.node.data.clone().unwrap_or_default();
    data(first) != data(second) || !acls_match(first.acl.as_deref(), second.acl.as_deref())
}

/// Compares the visible parts of two lists. Servers may hide the hashes of passwords in either.
fn acls_match(first: Option<&[Acl]>, second: Option<&[Acl]>) -> bool {
    let (Some(first), Some(second)) = (first, second) else { return true };
    let is_alike = |(first, second): (&Acl, &Acl)| {
        let is_hidden = has_masked_users(slice::from_ref(first)) || has_masked_users(slice::from_ref(second));
        first == second || is_hidden && first.perms == second.perms && user(first) == user(second)
    };
    first.len() == second.len() && first.iter().zip(second).all(is_alike)
}

/// Returns the scheme of an entry, and its user without the hash.
fn user(acl: &Acl) -> (Option<&str>, Option<&str>) {
    let user = acl.id.id.as_deref().map(|id| id.split_once(':').map_or(id, |(user, _)| user));
    (acl.id.scheme.as_deref(), user)
}

/// A node of one tree, with its relative path. `None` when it cannot be read.
type Node = (String, Option<Content>);

/// Reads a tree, in the order of names.
fn tree_nodes(
    tree: TreeRoot<'_>,
    with_acl: bool,
) -> Result<impl Iterator<Item = Result<Node, Failure>> + use<>, Failure> {
    let Session { client, failures, .. } = tree.session;
    let walk = walk_tree(client, tree.session, tree.path)?.filter(except_reserved_node(client));
    let (failures, root) = (failures.clone(), tree.path.to_string());
    Ok(contents(walk, tree.path, with_acl).map(move |walked: Walked<Content>| {
        let (position, content) = walked?;
        let content = match content {
            Err(failure) if position.depth > 0 => {
                failures.report(failure);
                None
            }
            content => Some(content?),
        };
        Ok((relative_path(&position.path, &root).unwrap_or(&position.path).to_string(), content))
    }))
}

/// A relative path, with the node of each tree.
type ComparedNode = (String, Option<Content>, Option<Content>);

/// Walks two trees in the same order at the same time.
struct ParallelWalk<A: Iterator, B: Iterator> {
    first: Peekable<A>,
    second: Peekable<B>,
    failures: NonFatalFailures,
}

impl<A, B> ParallelWalk<A, B>
where
    A: Iterator<Item = Result<Node, Failure>>,
    B: Iterator<Item = Result<Node, Failure>>,
{
    /// Returns the next path that exists in one of the trees, with the node of each.
    fn next(&mut self) -> Result<Option<ComparedNode>, Failure> {
        loop {
            let order = match (self.first.peek(), self.second.peek()) {
                (None, None) => return Ok(None),
                (Some(Ok((first, _))), Some(Ok((second, _)))) => walk_order(first, second),
                (_, None) | (Some(Err(_)), _) => Ordering::Less,
                (None, _) | (_, Some(Err(_))) => Ordering::Greater,
            };
            let first = if order.is_le() { self.first.next().transpose()? } else { None };
            let second = if order.is_ge() { self.second.next().transpose()? } else { None };
            let Some(path) = first.as_ref().or(second.as_ref()).map(|(path, _)| path.clone()) else { return Ok(None) };
            if matches!(first, Some((_, None))) || matches!(second, Some((_, None))) {
                skip_below(&mut self.first, &path)?;
                skip_below(&mut self.second, &path)?;
                continue;
            }
            let content = |node: Option<Node>| node.and_then(|(_, content)| content);
            return Ok(Some((path, content(first), content(second))));
        }
    }
}

fn skip_below(nodes: &mut Peekable<impl Iterator<Item = Result<Node, Failure>>>, path: &str) -> Result<(), Failure> {
    let is_below = |node: &Result<Node, Failure>| match node {
        Ok((other, _)) => relative_path(other, path).is_some(),
        Err(_) => false,
    };
    while let Some(node) = nodes.next_if(is_below) {
        node?;
    }
    Ok(())
}

/// Compares paths in the order of a walk: a node, then all nodes below it, then its next sibling.
fn walk_order(first: &str, second: &str) -> Ordering {
    first[1..].split('/').cmp(second[1..].split('/'))
}

#[cfg(test)]
mod tests {
    use zk_blocking::acl::Perms;

    use super::*;

    #[test]
    fn paths_are_compared_in_the_order_of_a_walk() {
        let walked = ["/", "/a", "/a/b", "/a/b/c", "/a!", "/a-b", "/b"];
        assert!(walked.is_sorted_by(|first, second| walk_order(first, second).is_lt()));
    }

    #[test]
    fn a_hidden_hash_equals_any_hash_of_the_same_user() {
        let list = |id: &str| [Acl::digest(Perms::READ, id)];
        for (first, second, expected) in
            [("bob:x", "bob:aGFzaA==", true), ("bob:x", "eve:x", false), ("bob:aGFzaA==", "bob:b3RoZXI=", false)]
        {
            assert_eq!(acls_match(Some(&list(first)), Some(&list(second))), expected, "{first} {second}");
        }
    }
}
