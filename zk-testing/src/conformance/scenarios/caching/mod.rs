//! Recipes that read nodes and trees, once or continuously.

pub mod children_caches;
pub mod node_caches;
pub mod tree_caches;
pub mod tree_caches_in_memory;
pub mod tree_walks;
pub mod tree_walks_in_memory;
