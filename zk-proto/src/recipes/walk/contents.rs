//! The parts of each node that a [`TreeWalk`](super::TreeWalk) reads.

use crate::{
    record::{Acl, Stat},
    request::NodeData,
};

/// The parts of a node that were read.
#[derive(Debug, Default)]
pub(super) struct Contents {
    pub(super) data: Option<NodeData>,
    pub(super) stat: Option<Stat>,
    pub(super) acl: Vec<Acl>,
}

/// Which parts of each node to read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Parts {
    pub(super) data: bool,
    /// The `Stat` without the data.
    pub(super) stat: bool,
    pub(super) acl: bool,
}
