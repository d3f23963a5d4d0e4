//! Updates the subscribers' view after the background task ([`Follower`]) has read a release.
//!
//! A *release* is a version of a configuration, and the *pointer* is the node that names the
//! current one. Suppose that the pointer changes from release 7 to 8, and 8 cannot be decoded. The
//! view then keeps showing 7, and has the error in its field `rejected`.

use std::sync::Arc;

use super::{Follower, ReadOutcome};
use crate::{
    client::Error,
    code::ErrorCode,
    recipes::{
        cache::NodeView,
        release::{codec::ReleaseCodec, view::NamedRelease},
        support::report::Report,
        value::{CodecError, Published},
    },
};

enum ViewChange<T> {
    Show(NamedRelease<T>),
    /// Keep the last release, and report why the current one is unusable.
    Reject(CodecError),
    /// As `Reject`, after `NoAuth`. Also makes `FollowedRelease::ready` fail.
    Forbidden(CodecError),
    /// There is no pointer, so show no release.
    Clear,
    /// Nothing was read, so keep the release.
    Keep,
    /// The pointer has changed during the read. Its new release will be published in a moment.
    PointerChanged,
}

impl<T> ViewChange<T> {
    /// Returns whether `FollowedRelease::ready`, which waits for the first result, may now succeed.
    fn initializes_view(&self, pointer: &NodeView) -> bool {
        let is_result = match self {
            Self::Show(_) | Self::Reject(_) | Self::Clear => true,
            Self::Forbidden(_) | Self::Keep | Self::PointerChanged => false,
        };
        // Before its first read, the pointer looks missing. That `Clear` is not a result.
        is_result && pointer.is_initialized()
    }

    fn apply(self, published: &mut Published<NamedRelease<T>>) {
        let view = &mut published.observed;
        match self {
            Self::Show(release) => {
                view.value = Some(Arc::new(release));
                view.rejected = None;
            }
            Self::Reject(why) | Self::Forbidden(why) => view.rejected = Some(why),
            Self::Clear => {
                view.value = None;
                view.rejected = None;
            }
            Self::Keep | Self::PointerChanged => {}
        }
    }
}

impl<C: ReleaseCodec> Follower<C> {
    /// Publishes the result of reading the release that `pointer` names.
    ///
    /// `latest_pointer` is the pointer's state after that read. It tells whether the view is stale
    /// by now, and has the error (`trouble`) if the pointer itself has become unreadable.
    pub(super) fn publish(&self, pointer: &NodeView, latest_pointer: &NodeView, outcome: ReadOutcome) {
        // Decode before `update`, so that the codec does not run under the publisher's mutex.
        let change = self.decode(pointer, outcome);
        let is_forbidden = matches!(change, ViewChange::Forbidden(_));
        let is_rejected = matches!(change, ViewChange::Reject(_) | ViewChange::Forbidden(_));
        // Retries can reject the same release many times. Report it only once per write of the
        // pointer (`revision`).
        if is_rejected && self.publisher.view().revision != pointer.revision() {
            Report::ValueRejected.emit(&self.client, &self.paths.current);
        }
        // `observed` is the subscribers' view. The closure returns true to wake them.
        self.publisher.update(|published| {
            // A client without permission to read the current release cannot keep its view up to
            // date.
            published.observed.is_stale = latest_pointer.is_stale || is_forbidden;
            if matches!(change, ViewChange::PointerChanged) {
                // Publish only the staleness. The task reads the new release next.
                return true;
            }
            published.is_initialized |= change.initializes_view(pointer);
            change.apply(published);
            published.observed.revision = pointer.revision();
            if is_forbidden {
                published.read_error = Some(Error::Server(ErrorCode::NoAuth));
            } else {
                published.read_error.clone_from(&latest_pointer.trouble);
            }
            true
        });
    }

    pub(super) fn publish_staleness(&self, is_stale: bool) {
        self.publisher.update(|published| {
            let has_changed = published.observed.is_stale != is_stale;
            published.observed.is_stale = is_stale;
            has_changed
        });
    }

    fn decode(&self, pointer: &NodeView, outcome: ReadOutcome) -> ViewChange<C::Value> {
        match outcome {
            ReadOutcome::Release(name, settings) => match self.codec.read(&settings) {
                Ok(value) => ViewChange::Show(NamedRelease { name, value: Arc::new(value) }),
                Err(why) => ViewChange::Reject(why),
            },
            ReadOutcome::Unusable(why) | ReadOutcome::Damaged(why) => ViewChange::Reject(why),
            ReadOutcome::Refused(code @ ErrorCode::NoAuth) => ViewChange::Forbidden(CodecError::new(code)),
            ReadOutcome::Refused(code) => ViewChange::Reject(CodecError::new(code)),
            ReadOutcome::PointerChanged => ViewChange::PointerChanged,
            // The task skips the read if the pointer is missing or unchanged.
            ReadOutcome::Skipped if pointer.revision().is_none() => ViewChange::Clear,
            ReadOutcome::Skipped => ViewChange::Keep,
        }
    }
}
