//! Tests which nodes a cache contains, given its root, depth limit and filters.

use super::*;

fn scope(root: &str, depth: usize) -> Scope {
    Scope { depth, ..Scope::whole_tree(root.into()) }
}

#[test]
fn a_depth_counts_from_the_root() {
    struct Case<'a> {
        root: &'a str,
        depth: usize,
        path: &'a str,
        is_included: bool,
    }
    let cases = [
        Case { root: "/a", depth: 0, path: "/a", is_included: true },
        Case { root: "/a", depth: 0, path: "/a/b", is_included: false },
        Case { root: "/a", depth: 1, path: "/a/b", is_included: true },
        Case { root: "/a", depth: 1, path: "/a/b/c", is_included: false },
        Case { root: "/a", depth: 9, path: "/ab", is_included: false },
        Case { root: "/a", depth: 9, path: "/", is_included: false },
        Case { root: "/", depth: 0, path: "/", is_included: true },
        Case { root: "/", depth: 1, path: "/a", is_included: true },
        Case { root: "/", depth: 1, path: "/a/b", is_included: false },
        Case { root: "/", depth: 2, path: "/a/b", is_included: true },
    ];
    for Case { root, depth, path, is_included } in cases {
        assert_eq!(scope(root, depth).includes(path), is_included, "{path}, root {root}, depth {depth}");
    }
}

#[test]
fn a_node_that_is_not_accepted_still_leads_to_its_children() {
    struct Case<'a> {
        path: &'a str,
        /// Whether callers may see the node, by the `accept` filter.
        shows: bool,
        /// Whether the cache reads the node, to show it or to reach its children.
        includes: bool,
    }
    let accept: Filter = Arc::new(|path| !path.ends_with("hidden"));
    let descend: Filter = Arc::new(|path| !path.ends_with("closed"));
    let scope = Scope { accept: Some(accept), descend: Some(descend), ..scope("/a", 9) };
    let cases = [
        Case { path: "/a/hidden", shows: false, includes: true },
        Case { path: "/a/hidden/b", shows: true, includes: true },
        Case { path: "/a/closed", shows: true, includes: true },
        // `shows` ignores ancestors, so only `includes` notices the closed one.
        Case { path: "/a/closed/b", shows: true, includes: false },
        Case { path: "/a/closed/b/c", shows: true, includes: false },
    ];
    for Case { path, shows, includes } in cases {
        assert_eq!((scope.shows(path), scope.includes(path)), (shows, includes), "{path}");
    }
    // At depth 1 the node's children are out of scope too, so there is no reason to read it.
    assert!(!Scope { depth: 1, ..scope }.includes("/a/hidden"), "a hidden leaf must be excluded");
}
