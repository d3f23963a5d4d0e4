//! Translates paths when a tree is copied.
//!
//! A relative path begins with a slash too: `/app/db` relative to `/app` is `/db`.

/// Returns the absolute path of a node, from its path relative to `root`.
pub(crate) fn join_path(root: &str, relative: &str) -> String {
    match (root, relative) {
        (root, "/") => root.to_string(),
        ("/", relative) => relative.to_string(),
        (root, relative) => format!("{root}{relative}"),
    }
}

/// Returns the path of a node relative to `root`. Returns `/` for `root` itself, and `None` for a
/// node outside that tree.
pub(crate) fn relative_path<'a>(path: &'a str, root: &str) -> Option<&'a str> {
    match (path.strip_prefix(root)?, root) {
        (_, "/") => Some(path),
        ("", _) => Some("/"),
        (below, _) => below.starts_with('/').then_some(below),
    }
}

/// Returns the new path of a node when the tree at `from` is copied to `to`. A path outside `from`
/// is appended to `to` in full.
pub(crate) fn rebase(path: &str, from: &str, to: &str) -> String {
    join_path(to, relative_path(path, from).unwrap_or(path))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_are_translated_to_the_new_root() {
        assert_eq!(rebase("/a", "/a", "/b"), "/b");
        assert_eq!(rebase("/a/x/y", "/a", "/b"), "/b/x/y");
        assert_eq!(rebase("/a/x", "/a", "/"), "/x");
        assert_eq!(rebase("/a", "/a", "/"), "/");
        assert_eq!(rebase("/", "/", "/b"), "/b");
        assert_eq!(rebase("/x", "/", "/b/c"), "/b/c/x");
        assert_eq!(rebase("/x", "/", "/"), "/x");
    }

    #[test]
    fn a_sibling_with_the_same_prefix_is_not_below() {
        assert_eq!(relative_path("/apple", "/app"), None);
        assert_eq!(relative_path("/b", "/app"), None);
        assert_eq!(relative_path("/app/x", "/app"), Some("/x"));
    }
}
