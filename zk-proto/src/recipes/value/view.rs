//! What a shared value shows at one moment.

use std::sync::Arc;

use super::CodecError;
use crate::{Zxid, recipes::support::revision::Revision};

/// A value at one moment.
#[derive(Debug)]
pub struct SharedView<T> {
    pub(in crate::recipes) value: Option<Arc<T>>,
    /// The `Stat` fields that identify this version of the data. `None` when there is no node.
    pub(in crate::recipes) revision: Option<Revision>,
    pub(in crate::recipes) rejected: Option<CodecError>,
    pub(in crate::recipes) is_stale: bool,
}

impl<T> Clone for SharedView<T> {
    fn clone(&self) -> Self {
        let Self { value, revision, rejected, is_stale } = self;
        Self { value: value.clone(), revision: *revision, rejected: rejected.clone(), is_stale: *is_stale }
    }
}

impl<T> SharedView<T> {
    /// The view before the first read.
    pub(in crate::recipes) fn unread() -> Self {
        Self { value: None, revision: None, rejected: None, is_stale: true }
    }

    /// Returns the value, or the last one that the codec could read. `None` when there is no node,
    /// or the codec could not read anything yet.
    pub fn value(&self) -> Option<&T> {
        self.value.as_deref()
    }

    /// Returns the value as a shared pointer.
    pub fn shared(&self) -> Option<Arc<T>> {
        self.value.clone()
    }

    /// Returns why the codec could not read the node's data. [`value`](Self::value) then returns
    /// the last readable value, if any.
    pub fn rejected(&self) -> Option<&CodecError> {
        self.rejected.as_ref()
    }

    /// Returns whether the value may be outdated: the client has no connection, or has not read the
    /// node again since it reconnected.
    pub fn is_stale(&self) -> bool {
        self.is_stale
    }

    /// Returns the zxid that last set the node's data. `None` when there is no node.
    pub fn set_by(&self) -> Option<Zxid> {
        self.revision.map(Revision::set_by)
    }

    /// Compares two views. The revision stands in for the value, which need not be `PartialEq`.
    pub(in crate::recipes) fn is_same_as(&self, other: &Self) -> bool {
        self.revision == other.revision && self.is_stale == other.is_stale && self.rejected == other.rejected
    }
}
