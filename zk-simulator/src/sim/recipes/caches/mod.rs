//! Workloads of the caches of nodes, children and trees.
//!
//! Clients change nodes by random `edits`, and caches follow them. Begin with `node`. `replay`
//! makes a tree of the events of a cache, and compares it with the committed history.

mod children;
pub(super) mod edits;
mod node;
mod replay;
mod tree;

pub use children::ChildrenCaching;
pub use node::NodeCaching;
pub use tree::TreeCaching;
