//! A subscriber's snapshot of the current release.

use std::{fmt, sync::Arc};

use super::{codec::Settings, store::ExpectedPointer};
use crate::{
    Zxid,
    client::Error,
    recipes::data::value::{CodecError, SharedView},
};

/// The state of [`ConfigReleases`](super::ConfigReleases) at one moment.
///
/// That type's docs explain releases, and the pointer that names the current one.
#[derive(Debug)]
pub struct ReleaseView<T>(pub(super) SharedView<NamedRelease<T>>);

/// A decoded release.
pub(super) struct NamedRelease<T> {
    pub(super) name: Arc<str>,
    pub(super) value: Arc<T>,
    /// What the value was decoded from.
    pub(super) settings: Settings,
}

/// Omits the settings, which may have secrets that the value's `Debug` hides.
impl<T: fmt::Debug> fmt::Debug for NamedRelease<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NamedRelease").field("name", &self.name).field("value", &self.value).finish_non_exhaustive()
    }
}

impl<T> Clone for ReleaseView<T> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<T> ReleaseView<T> {
    /// Returns the value of the current release, or of the last one that could be read. `None` if
    /// no release was current.
    pub fn value(&self) -> Option<&T> {
        self.0.value().map(|release| &*release.value)
    }

    /// Returns the value for shared ownership.
    pub fn shared(&self) -> Option<Arc<T>> {
        self.0.value().map(|release| release.value.clone())
    }

    /// Returns the name of the release that the value belongs to.
    pub fn name(&self) -> Option<&str> {
        self.0.value().map(|release| &*release.name)
    }

    /// Returns why the current release could not be read: it does not exist, is not complete, or
    /// was rejected by the codec. The value is then an older one. The client retries when the
    /// pointer is set, and after a reconnect. It also retries a damaged release after a back-off.
    pub fn rejected(&self) -> Option<&CodecError> {
        self.0.rejected()
    }

    /// Returns whether the view may be out of date, for one of these reasons:
    ///
    /// * There is no connection, or the client has not caught up since it reconnected.
    /// * An ACL or a failed request keeps the client from reading the pointer or its release.
    /// * A newer release was [deleted](super::ConfigReleases::keep) before the client could read
    ///   it.
    pub fn is_stale(&self) -> bool {
        self.0.is_stale()
    }

    /// Returns the zxid that last set the pointer, or `None` if there is no pointer.
    pub fn set_by(&self) -> Option<Zxid> {
        self.0.set_by()
    }

    pub(super) fn settings(&self) -> Option<&Settings> {
        self.0.value().map(|release| &release.settings)
    }

    /// Returns the condition for a write that is based on this view.
    pub(super) fn expected_pointer(&self) -> Result<ExpectedPointer, Error> {
        self.0.ensure_accepted()?;
        Ok(ExpectedPointer::Exactly(self.0.revision))
    }
}
