//! The checks with which a [`Transaction`](crate::recipes::Transaction) fences off a former holder.

use core::fmt;
use std::sync::Arc;

use crate::{
    SessionId,
    client::{Client, for_recipes::Origin},
    request::{Op, Version},
};

/// A guard, lease, delivery or term that can [fence](crate::recipes::Transaction::fence) a
/// transaction. This trait is sealed.
pub trait Fence: Sealed {}

impl<T: Sealed> Fence for T {}

pub trait Sealed {
    fn fence_checks(&self) -> Vec<FenceCheck>;
}

/// A check that fails once a holder has lost its node.
#[derive(Clone)]
pub struct FenceCheck {
    pub(crate) origin: Origin,
    pub(crate) session: SessionId,
    pub(crate) path: Arc<str>,
    pub(crate) version: Version,
    /// Whether no other node can ever have this path.
    pub(crate) has_unique_name: bool,
    /// Returns whether the node may be gone, so that the check could pass for a later holder's.
    pub(crate) is_void: Arc<dyn Fn(&Client) -> bool + Send + Sync>,
}

impl FenceCheck {
    pub(crate) fn op(&self) -> Op<'_> {
        Op::Check { path: &self.path, version: self.version }
    }
}

impl fmt::Debug for FenceCheck {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FenceCheck").field("path", &self.path).finish_non_exhaustive()
    }
}
