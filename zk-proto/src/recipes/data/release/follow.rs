//! The background task of a [`FollowedRelease`](super::FollowedRelease).
//!
//! The task watches the pointer. If that changes from release 7 to 8, the task reads and decodes
//! the nodes of 8, and shows the value to the subscribers.
//!
//! If it cannot read or decode 8, they keep 7 and see the error as `rejected`. The task retries
//! after a reconnect. For a damaged or refused release, it also retries on a timer, and when a
//! caller of `FollowedRelease::synced` asks for it or credentials are added. The cache's
//! `RetryTrigger` reports those two events.
//!
//! A read that fails in another way may itself cause disconnects. After such a read, the task backs
//! off for a long time. Meanwhile it reads nothing, not even after a reconnect.

use std::{pin::pin, sync::Arc};

use super::{
    codec::{ReleaseCodec, Settings},
    layout::{self, Paths},
    read,
    view::NamedRelease,
};
use crate::{
    client::{Background, Error, ErrorKind, Sleep},
    code::ErrorCode,
    recipes::{
        cache::{NodeCache, NodeView},
        data::value::{CodecError, Published, reject_on_panic},
        nodes::revision::Revision,
        reporting::report::Report,
        requests::{backoff::Backoff, session::retry_in_any_session},
        tasks::{futures::first, observable::Publisher},
    },
};

/// The task's state. Its cache keeps the session open, so the task must end when the last
/// subscriber is dropped.
pub(super) struct Follower<C: ReleaseCodec> {
    pub(super) client: Background,
    /// Watches the pointer. A `NodeView` is a snapshot of it, with a `revision` that changes with
    /// each write. It is stale during a disconnect, for example.
    pub(super) cache: NodeCache,
    pub(super) paths: Arc<Paths>,
    pub(super) codec: Arc<C>,
    /// The writing end of the subscribers' view, like the sender of a watch channel.
    pub(super) publisher: Publisher<Published<NamedRelease<C::Value>>>,
}

impl<C: ReleaseCodec> Follower<C> {
    pub(super) async fn run(self) {
        first! {
            () = self.publisher.unsubscribed() => {},
            _ = self.watch_pointer() => {},
        }
    }

    /// Reads and publishes a release whenever the pointer changes or a retry is due.
    async fn watch_pointer(&self) -> Result<(), Error> {
        let mut pointer = self.cache.latest();
        let mut backoffs = Backoffs::INITIAL;
        let mut failures = FailureBackoff::INITIAL;
        loop {
            let catch_up = self.publisher.pending_catch_up();
            if catch_up.is_some() {
                pointer = self.cache.latest();
            }
            let mut later = LaterPointer::of(&pointer);
            let outcome = match self.pointer_to_read(&pointer) {
                Some(data) => self.read_while_watching(&pointer, data, &mut later).await?,
                None => ReadOutcome::Skipped,
            };
            let is_refused_or_damaged = matches!(outcome, ReadOutcome::Refused(_) | ReadOutcome::Damaged(_));
            let has_failed = matches!(outcome, ReadOutcome::Failed(_));
            let retry_timer = backoffs.retry_timer(&self.client, &outcome);
            let has_read_in_vain = matches!(outcome, ReadOutcome::PointerChanged);
            self.publish(&pointer, &later, outcome);
            if let Some(id) = catch_up.filter(|_| !has_read_in_vain) {
                self.publisher.confirm_catch_up(id);
            }
            if is_refused_or_damaged {
                // Wakes the callers of `FollowedRelease::synced` that wait for this read.
                self.cache.retry_trigger().report_failed_read();
            }
            let latest_pointer = later.latest;
            let changed_during_read =
                latest_pointer.revision() != pointer.revision() || latest_pointer.is_stale != pointer.is_stale;
            pointer = if has_failed {
                self.back_off(&pointer, &mut failures).await?
            } else if changed_during_read {
                // Do not wait: `next_change_or_retry` reports only later changes.
                latest_pointer
            } else {
                self.next_change_or_retry(&latest_pointer, retry_timer).await?
            };
        }
    }

    /// Waits after the release that `failed` names could not be read. Returns the pointer's state
    /// at the end of the back-off.
    async fn back_off(&self, failed: &NodeView, failures: &mut FailureBackoff) -> Result<NodeView, Error> {
        let may_end_early = failures.may_end_early;
        failures.may_end_early = true;
        let is_replaced = |pointer: &NodeView| (may_end_early && pointer.revision() != failed.revision()).then_some(());
        first! {
            waited = failures.backoff.wait(&self.client) => waited?,
            replaced = self.cache.when(is_replaced) => {
                replaced?;
                failures.may_end_early = false;
            },
            () = self.confirm_catch_ups_at_once() => {},
        }
        Ok(self.cache.latest())
    }

    /// During that back-off, callers of `caught_up` get the published error. Never completes.
    async fn confirm_catch_ups_at_once(&self) {
        loop {
            self.publisher.confirm_catch_up(self.publisher.catch_up_requested().await);
        }
    }

    async fn next_change_or_retry(&self, known: &NodeView, retry_timer: Option<Sleep>) -> Result<NodeView, Error> {
        let changed = async {
            first! {
                newer = self.cache.changed(known) => newer,
                _ = self.publisher.catch_up_requested() => Ok(known.clone()),
            }
        };
        let Some(retry_timer) = retry_timer else { return changed.await };
        first! {
            newer = changed => newer,
            waited = retry_timer => waited.map(|()| known.clone()),
            () = self.cache.retry_trigger().triggered(&self.client) => Ok(known.clone()),
        }
    }

    /// Returns the pointer's data, if the release that it names must be read.
    fn pointer_to_read<'a>(&self, pointer: &'a NodeView) -> Option<&'a [u8]> {
        let shown = self.publisher.view();
        let has_pointer_changed = shown.revision != pointer.revision();
        // A stale pointer may name an outdated release, so the retry waits.
        let should_retry = shown.rejected.is_some() && !pointer.is_stale;
        let data: &[u8] = pointer.data()?;
        (has_pointer_changed || should_retry).then_some(data)
    }

    /// Reads the release, and notes the pointer's changes in `later`. A change does not cancel the
    /// read, so that subscribers see a release even if the pointer keeps changing.
    async fn read_while_watching(
        &self,
        pointer: &NodeView,
        data: &[u8],
        later: &mut LaterPointer,
    ) -> Result<ReadOutcome, Error> {
        let mut reading = pin!(self.read(pointer, data));
        loop {
            // Even a new pointer may be stale already. Its read then waits for the whole outage.
            if later.latest.is_stale {
                later.was_stale = true;
                self.mark_stale();
            }
            first! {
                outcome = &mut reading => return outcome,
                newer = self.cache.changed(&later.latest) => later.latest = newer?,
            }
        }
    }

    async fn read(&self, pointer: &NodeView, data: &[u8]) -> Result<ReadOutcome, Error> {
        let name = match layout::parse_pointer(data) {
            Ok(name) => name,
            Err(why) => return Ok(ReadOutcome::Unusable(why)),
        };
        match retry_in_any_session(&self.client, || self.read_once(pointer, name)).await {
            Ok(outcome) => Ok(outcome),
            Err(error) => match error.kind() {
                ErrorKind::Server(_) => Ok(ReadOutcome::Refused(error)),
                ErrorKind::ReplyTooLarge { .. } => Ok(ReadOutcome::Unusable(CodecError::new(error))),
                // The client has ended, or is closing.
                ErrorKind::Ended { .. } | ErrorKind::AuthFailed(_) => Err(error),
                _ => Ok(ReadOutcome::Failed(error)),
            },
        }
    }

    async fn read_once(&self, pointer: &NodeView, name: &str) -> Result<ReadOutcome, Error> {
        // The outer error is a failed request. The inner one means missing or invalid nodes.
        let why = match read::read_settings(&self.client, &self.paths.release(name)).await? {
            Ok(settings) => return Ok(ReadOutcome::Release(name.into(), settings)),
            Err(why) => why,
        };
        // If the pointer has changed, a client may be deleting this release as outdated. So report
        // damage only if the pointer is unchanged.
        match self.client.exists(&self.paths.current).await {
            Ok(Some(stat)) if Some(Revision::of(&stat)) == pointer.revision() => Ok(ReadOutcome::Damaged(why)),
            Ok(_) => Ok(ReadOutcome::PointerChanged),
            Err(error) if error.is_server_code(ErrorCode::NoNode) => Ok(ReadOutcome::PointerChanged),
            Err(error) => Err(error),
        }
    }

    /// Publishes the result of reading the release that `pointer` names.
    ///
    /// `later` tells whether the view is stale by now, and has the error (`trouble`) if the pointer
    /// itself has become unreadable.
    fn publish(&self, pointer: &NodeView, later: &LaterPointer, outcome: ReadOutcome) {
        // Decode before `update`, so that the codec does not run under the publisher's mutex.
        let change = self.decode(pointer, outcome);
        let read_error = if let ViewChange::Unreadable(_, error) = &change { Some(error.clone()) } else { None };
        // Retries can reject the same release many times. Report it only once per write of the
        // pointer (`revision`).
        if let ViewChange::Reject(why) | ViewChange::Unreadable(why, _) = &change
            && self.publisher.view().revision != pointer.revision()
        {
            Report::ValueRejected(why.reason_for_log()).emit(&self.client, &self.paths.current);
        }
        // `observed` is the subscribers' view. The closure returns true to wake them.
        self.publisher.update(|published| {
            // Without a new read, the last one's error still holds.
            let is_still_unreadable = matches!(change, ViewChange::Keep) && published.fails_synced;
            let read_error = if is_still_unreadable { published.read_error.clone() } else { read_error };
            if matches!(change, ViewChange::PointerChanged) {
                // The release was deleted before it was read, and so may the next one be.
                published.observed.is_stale = true;
                return true;
            }
            // A client that cannot read the current release cannot keep its view up to date.
            published.observed.is_stale = later.outdates(pointer) || read_error.is_some();
            published.is_loaded |= change.loads_view(pointer);
            change.apply(published);
            published.observed.revision = pointer.revision();
            published.fails_synced = read_error.is_some();
            published.read_error = read_error.or_else(|| later.latest.trouble.clone());
            true
        });
    }

    /// Marks the view as stale, until the read's result is published.
    fn mark_stale(&self) {
        self.publisher.update(|published| {
            let was_fresh = !published.observed.is_stale;
            published.observed.is_stale = true;
            was_fresh
        });
    }

    fn decode(&self, pointer: &NodeView, outcome: ReadOutcome) -> ViewChange<C::Value> {
        match outcome {
            ReadOutcome::Release(name, settings) => match reject_on_panic(|| self.codec.read(&settings)) {
                Ok(value) => ViewChange::Show(NamedRelease { name, value: Arc::new(value), settings }),
                Err(why) => ViewChange::Reject(why),
            },
            ReadOutcome::Unusable(why) | ReadOutcome::Damaged(why) => ViewChange::Reject(why),
            ReadOutcome::Refused(error) if !error.is_server_code(ErrorCode::NoAuth) => {
                ViewChange::Reject(CodecError::new(error))
            }
            ReadOutcome::Refused(error) | ReadOutcome::Failed(error) => {
                ViewChange::Unreadable(CodecError::new(&error), error)
            }
            ReadOutcome::PointerChanged => ViewChange::PointerChanged,
            // The task skips the read if the pointer is missing or unchanged.
            ReadOutcome::Skipped if pointer.revision().is_none() => ViewChange::Clear,
            ReadOutcome::Skipped => ViewChange::Keep,
        }
    }
}

/// What has happened to the pointer during the read of its release.
struct LaterPointer {
    latest: NodeView,
    was_stale: bool,
}

impl LaterPointer {
    fn of(pointer: &NodeView) -> Self {
        Self { latest: pointer.clone(), was_stale: pointer.is_stale }
    }

    /// Returns whether the release that `read` names is stale. A newer pointer alone does not make
    /// it so, or a view would never be fresh while releases are published.
    fn outdates(&self, read: &NodeView) -> bool {
        let has_missed_release = self.was_stale && self.latest.revision() != read.revision();
        self.latest.is_stale || has_missed_release
    }
}

enum ReadOutcome {
    Release(Arc<str>, Settings),
    /// The pointer is invalid, or a node is too large to read.
    Unusable(CodecError),
    /// Nodes of the release are missing or wrong. The task retries, because a tool that copies the
    /// tree may still be writing them.
    Damaged(CodecError),
    /// The server refuses to show the release, perhaps only for now.
    Refused(Error),
    /// Any other error, such as a read that keeps causing disconnects.
    Failed(Error),
    /// The release looks damaged, but the pointer has changed since, so this is no error.
    PointerChanged,
    /// The pointer is missing or unchanged.
    Skipped,
}

/// The back-off after reads that may have caused disconnects.
struct FailureBackoff {
    backoff: Backoff,
    /// Whether another release, such as a rollback, ends the next back-off. That never happens
    /// twice in a row, or a series of large releases would cause one disconnect after another.
    may_end_early: bool,
}

impl FailureBackoff {
    const INITIAL: Self = Self { backoff: Backoff::DISCONNECTING_READ, may_end_early: true };
}

struct Backoffs {
    refused: Backoff,
    damaged: Backoff,
}

impl Backoffs {
    // A damaged release is read again in full, so it gets the longer back-off.
    const INITIAL: Self = Self { refused: Backoff::SHORT, damaged: Backoff::LONG };

    /// Retries need a timer, because no watch reports that a release has become readable.
    fn retry_timer(&mut self, client: &Background, outcome: &ReadOutcome) -> Option<Sleep> {
        match outcome {
            ReadOutcome::Refused(_) => Some(self.refused.wait(client)),
            ReadOutcome::Damaged(_) => Some(self.damaged.wait(client)),
            _ => {
                *self = Self::INITIAL;
                None
            }
        }
    }
}

enum ViewChange<T> {
    Show(NamedRelease<T>),
    /// Keep the last release, and report why the current one is unusable.
    Reject(CodecError),
    /// As `Reject`, after `NoAuth` or a failed read. Also makes `FollowedRelease::synced` fail.
    Unreadable(CodecError, Error),
    /// There is no pointer, so show no release.
    Clear,
    /// Nothing was read, so keep the release.
    Keep,
    /// The pointer has changed during the read. The task reads its new release next.
    PointerChanged,
}

impl<T> ViewChange<T> {
    /// Returns whether `FollowedRelease::current`, which needs a first result, may now succeed.
    fn loads_view(&self, pointer: &NodeView) -> bool {
        let is_result = match self {
            Self::Show(_) | Self::Clear => true,
            Self::Reject(_) | Self::Unreadable(..) | Self::Keep | Self::PointerChanged => false,
        };
        // Before its first read, the pointer looks missing. That `Clear` is not a result.
        is_result && pointer.is_loaded
    }

    fn apply(self, published: &mut Published<NamedRelease<T>>) {
        let view = &mut published.observed;
        match self {
            Self::Show(release) => {
                view.value = Some(Arc::new(release));
                view.rejected = None;
            }
            Self::Reject(why) | Self::Unreadable(why, _) => view.rejected = Some(why),
            Self::Clear => {
                view.value = None;
                view.rejected = None;
            }
            Self::Keep | Self::PointerChanged => {}
        }
    }
}
