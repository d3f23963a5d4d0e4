//! The background task of a [`FollowedRelease`](super::FollowedRelease).
//!
//! It watches the *pointer*, the node that names the current release (see [`layout`]). Whenever the
//! pointer changes, the task reads that release, decodes it, and publishes it to the subscribers.
//! If the new release is unusable, they keep the previous one, and see the reason in `rejected`.

use std::{pin::pin, sync::Arc};

use super::{
    codec::{ReleaseCodec, Settings},
    layout::{self, Paths},
    read,
    view::NamedRelease,
};
use crate::{
    client::{Background, Error, Sleep},
    code::ErrorCode,
    recipes::{
        cache::{NodeCache, NodeView},
        support::{
            futures::first, observable::Publisher, report::Report, retry::backoff::Backoff, revision::Revision,
            session::retry_in_any_session,
        },
        value::{CodecError, Published},
    },
};

/// The background task. It owns the cache, which keeps the session open, so the task ends when the
/// last handle is dropped.
pub(super) struct Follower<C: ReleaseCodec> {
    pub(super) client: Background,
    /// Watches the pointer.
    pub(super) cache: NodeCache,
    pub(super) paths: Arc<Paths>,
    pub(super) codec: Arc<C>,
    /// The writing end of the subscribers' view, like the sender of a watch channel.
    pub(super) publisher: Publisher<Published<NamedRelease<C::Value>>>,
}

enum ReadOutcome {
    Release(Arc<str>, Settings),
    /// The pointer is invalid, or a node is too large to read. The task schedules no retry.
    Unreadable(CodecError),
    /// Nodes of the release are missing or wrong. The task retries, because a tool that copies the
    /// tree may still be writing them.
    Damaged(CodecError),
    /// The server refuses to show the release, perhaps only for now.
    Refused(ErrorCode),
    PointerChanged,
    /// The pointer is missing or unchanged.
    Skipped,
}

enum ViewChange<T> {
    Show(NamedRelease<T>),
    /// Keep the last release, and report why the current one is unusable.
    Reject(CodecError),
    /// There is no pointer, so show no release.
    Clear,
    /// Nothing was read, so keep the release.
    Keep,
    /// The pointer has changed during the read. Its new release will be published in a moment.
    Superseded,
}

impl<T> ViewChange<T> {
    fn apply(self, published: &mut Published<NamedRelease<T>>) {
        let view = &mut published.observed;
        match self {
            Self::Show(release) => {
                view.value = Some(Arc::new(release));
                view.rejected = None;
            }
            Self::Reject(why) => view.rejected = Some(why),
            Self::Clear => {
                view.value = None;
                view.rejected = None;
            }
            Self::Keep | Self::Superseded => {}
        }
    }
}

struct Backoffs {
    refused: Backoff,
    damaged: Backoff,
}

impl Backoffs {
    // A damaged release is read again in full, so it gets the longer back-off.
    const FIRST: Self = Self { refused: Backoff::TASK, damaged: Backoff::TREE };

    /// Retries need a timer, because no watch reports that a release has become readable.
    fn retry_timer(&mut self, client: &Background, outcome: &ReadOutcome) -> Option<Sleep> {
        match outcome {
            ReadOutcome::Refused(_) => Some(self.refused.wait(client)),
            ReadOutcome::Damaged(_) => Some(self.damaged.wait(client)),
            _ => {
                *self = Self::FIRST;
                None
            }
        }
    }
}

impl<C: ReleaseCodec> Follower<C> {
    pub(super) async fn run(self) {
        first! {
            () = self.publisher.unsubscribed() => {},
            _ = self.watch_pointer() => {},
        }
    }

    async fn watch_pointer(&self) -> Result<(), Error> {
        let mut pointer = self.cache.current();
        let mut backoffs = Backoffs::FIRST;
        loop {
            let (outcome, latest_pointer) = match self.pointer_to_read(&pointer) {
                Some(data) => self.read_while_watching(&pointer, data).await?,
                None => (ReadOutcome::Skipped, pointer.clone()),
            };
            let retry_timer = backoffs.retry_timer(&self.client, &outcome);
            self.publish(&pointer, &latest_pointer, outcome);
            if retry_timer.is_some() {
                // Wake the callers of `ready` that wait for the result of this read.
                self.cache.retry_trigger().report_failed_read();
            }
            let changed_during_read =
                latest_pointer.revision() != pointer.revision() || latest_pointer.is_stale != pointer.is_stale;
            pointer = if changed_during_read {
                latest_pointer
            } else {
                self.next_change_or_retry(&latest_pointer, retry_timer).await?
            };
        }
    }

    async fn next_change_or_retry(&self, known: &NodeView, retry_timer: Option<Sleep>) -> Result<NodeView, Error> {
        let changed = self.cache.changed(known);
        let Some(retry_timer) = retry_timer else { return changed.await };
        first! {
            newer = changed => newer,
            waited = retry_timer => waited.map(|()| known.clone()),
            // A caller of `ready` asks for a retry, or the client has new credentials.
            () = self.cache.retry_trigger().triggered(&self.client) => Ok(known.clone()),
        }
    }

    /// Returns the pointer's data, if the release that it names must be read.
    fn pointer_to_read<'a>(&self, pointer: &'a NodeView) -> Option<&'a [u8]> {
        let shown = self.publisher.view();
        let has_pointer_changed = shown.revision != pointer.revision();
        let retries_rejected = shown.rejected.is_some() && !pointer.is_stale;
        let data: &[u8] = pointer.data()?;
        (has_pointer_changed || retries_rejected).then_some(data)
    }

    /// Reads the release, and also returns the pointer's latest state. A change does not cancel
    /// the read, so that subscribers see a release even if the pointer keeps changing.
    async fn read_while_watching(&self, pointer: &NodeView, data: &[u8]) -> Result<(ReadOutcome, NodeView), Error> {
        let mut reading = pin!(self.read(pointer, data));
        let mut latest_pointer = pointer.clone();
        loop {
            first! {
                outcome = &mut reading => return Ok((outcome?, latest_pointer)),
                newer = self.cache.changed(&latest_pointer) => latest_pointer = newer?,
            }
            self.publish_staleness(latest_pointer.is_stale);
        }
    }

    async fn read(&self, pointer: &NodeView, data: &[u8]) -> Result<ReadOutcome, Error> {
        let name = match layout::parse_pointer(data) {
            Ok(name) => name,
            Err(why) => return Ok(ReadOutcome::Unreadable(why)),
        };
        match retry_in_any_session(&self.client, || self.read_once(pointer, name)).await {
            Err(Error::Server(code)) => Ok(ReadOutcome::Refused(code)),
            Err(error @ Error::ReplyTooLarge { .. }) => Ok(ReadOutcome::Unreadable(CodecError::new(error))),
            outcome => outcome,
        }
    }

    async fn read_once(&self, pointer: &NodeView, name: &str) -> Result<ReadOutcome, Error> {
        let why = match read::read_settings(&self.client, &self.paths.release(name)).await? {
            Ok(settings) => return Ok(ReadOutcome::Release(name.into(), settings)),
            Err(why) => why,
        };
        // The pointer may have changed since, and the release may have been deleted.
        match self.client.exists(&self.paths.current).resend().await {
            Ok(Some(stat)) if Some(Revision::of(&stat)) == pointer.revision() => Ok(ReadOutcome::Damaged(why)),
            Ok(_) | Err(Error::Server(ErrorCode::NoNode)) => Ok(ReadOutcome::PointerChanged),
            Err(error) => Err(error),
        }
    }

    fn decode(&self, pointer: &NodeView, outcome: ReadOutcome) -> ViewChange<C::Value> {
        match outcome {
            ReadOutcome::Release(name, settings) => match self.codec.read(&settings) {
                Ok(value) => ViewChange::Show(NamedRelease { name, value: Arc::new(value) }),
                Err(why) => ViewChange::Reject(why),
            },
            ReadOutcome::Unreadable(why) | ReadOutcome::Damaged(why) => ViewChange::Reject(why),
            ReadOutcome::Refused(code) => ViewChange::Reject(CodecError::new(code)),
            ReadOutcome::PointerChanged => ViewChange::Superseded,
            ReadOutcome::Skipped if pointer.revision().is_none() => ViewChange::Clear,
            ReadOutcome::Skipped => ViewChange::Keep,
        }
    }

    fn publish_staleness(&self, is_stale: bool) {
        self.publisher.update(|published| {
            let has_changed = published.observed.is_stale != is_stale;
            published.observed.is_stale = is_stale;
            has_changed
        });
    }

    /// Publishes the result of a read. The pointer's states are from before and after that read.
    fn publish(&self, pointer: &NodeView, latest_pointer: &NodeView, outcome: ReadOutcome) {
        let is_forbidden = matches!(outcome, ReadOutcome::Refused(ErrorCode::NoAuth));
        // Decode before `update`, so that the codec does not run under the publisher's mutex.
        let change = self.decode(pointer, outcome);
        // A damaged release is retried, so report it only once for each state of the pointer.
        if matches!(change, ViewChange::Reject(_)) && self.publisher.view().revision != pointer.revision() {
            Report::ValueRejected.emit(&self.client, &self.paths.current);
        }
        self.publisher.update(|published| {
            published.observed.is_stale = latest_pointer.is_stale || is_forbidden;
            if matches!(change, ViewChange::Superseded) {
                return true;
            }
            let has_result = !matches!(change, ViewChange::Keep);
            change.apply(published);
            published.observed.revision = pointer.revision();

            // `ready` waits for `is_initialized`. Any result sets it, except `NoAuth`.
            if is_forbidden {
                published.read_error = Some(Error::Server(ErrorCode::NoAuth));
            } else {
                published.is_initialized |= pointer.is_initialized() && has_result;
                published.read_error.clone_from(&latest_pointer.trouble);
            }
            true
        });
    }
}
