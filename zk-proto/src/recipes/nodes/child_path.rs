//! Builds the paths and names of children.

pub(crate) fn child(parent: &str, name: &str) -> String {
    // Tree traversals call this for every node. `concat` is ten times as fast as `format!`.
    if parent == "/" { ["/", name].concat() } else { [parent, "/", name].concat() }
}

/// Returns a name that a sequential node with this prefix could get.
pub(crate) fn with_dummy_sequence(prefix: &str) -> String {
    format!("{prefix}0000000000")
}
