//! Recipes that track which clients are alive.

pub mod groups;
pub mod kept_nodes;
pub mod partitions;
pub mod services;
