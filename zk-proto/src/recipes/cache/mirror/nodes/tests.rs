//! Tests `Nodes`, which stores the nodes of a cache in a map that is sorted by path.
//!
//! `-` sorts before `/`, and `0` directly after it. So `/a-b` and `/a0` lie on either side of the
//! descendants of `/a`, and catch a range that is too wide.

use super::*;

fn nodes(paths: &[&str]) -> Nodes {
    let node = Arc::new(CachedNode { data: Bytes::new(), stat: Stat::default() });
    let stored = || StoredNode { is_visible: true, ..StoredNode::hidden(node.clone()) };
    Nodes { nodes: paths.iter().map(|path| ((*path).into(), stored())).collect(), recent_parent: None }
}

fn paths<'a>(paths: impl Iterator<Item = &'a Arc<str>>) -> Vec<&'a str> {
    paths.map(|path| &**path).collect()
}

#[test]
fn children_skips_deeper_descendants() {
    // `/a/d/e/f` must be skipped too, although its parent is not stored.
    let nodes = nodes(&["/", "/a", "/a-b", "/a/b", "/a/b/c", "/a/b0", "/a/d", "/a/d/e/f", "/a0"]);
    for (path, expected) in [
        ("/", &["/a", "/a-b", "/a0"][..]),
        ("/a", &["/a/b", "/a/b0", "/a/d"]),
        ("/a/b", &["/a/b/c"]),
        ("/a-b", &[]),
        ("/missing", &[]),
    ] {
        assert_eq!(paths(nodes.children(path)), expected, "{path}");
    }
}

#[test]
fn remove_tree_removes_the_deepest_nodes_first_and_keeps_siblings() {
    let mut nodes = nodes(&["/", "/a", "/a-b", "/a/b", "/a/b/c", "/a0"]);
    // Caches `/a` in `recent_parent`, which the removal must clear.
    assert!(nodes.has_parent("/a/x"));

    let removed = nodes.remove_tree("/a");

    assert_eq!(paths(removed.iter().map(|(path, _)| path)), ["/a/b/c", "/a/b", "/a"]);
    assert_eq!(paths(nodes.iter().map(|(path, _)| path)), ["/", "/a-b", "/a0"]);
    assert!(!nodes.has_parent("/a/x") && nodes.has_parent("/x"));
    assert!(nodes.remove_tree("/a").is_empty());
}
