//! How recipes name their nodes, create the parents, and delete the nodes again.
//!
//! | subject | modules |
//! |---|---|
//! | names and numbers | [`child_path`], [`guid`], [`sequence_number`], [`sequence_limit`] |
//! | states of a node | [`revision`], [`open_node`] |
//! | parents | [`parents`], [`parent_acl`], [`new_containers`], [`unused_container`] |
//! | deletion | [`own_node`], [`cleanup`], [`node_to_delete`], [`orphans`] |
//!
//! # When something is dropped
//!
//! A destructor cannot wait. [`OwnNode`](own_node::OwnNode) deletes its node in the background,
//! and [`remove_in_background`](cleanup::remove_in_background) does the same for other nodes. Both
//! retry when the server refuses.

pub(super) mod child_path;
pub(super) mod cleanup;
pub(super) mod guid;
pub(super) mod new_containers;
pub(super) mod node_to_delete;
pub(super) mod open_node;
pub(super) mod orphans;
pub(super) mod own_node;
mod parent_acl;
pub(super) mod parents;
pub(super) mod revision;
pub(super) mod sequence_limit;
pub(super) mod sequence_number;
pub(super) mod unused_container;
