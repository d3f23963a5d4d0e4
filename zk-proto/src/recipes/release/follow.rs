//! The background task of a [`FollowedRelease`](super::FollowedRelease).
//!
//! It watches the *pointer*, the node that names the current release (see [`layout`]). Whenever the
//! pointer changes, the task reads that release, decodes it, and publishes a new view.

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
            futures::first, observable::Publisher, report::Report, retry::pause::Backoff, revision::Revision,
            session::retry_in_any_session,
        },
        value::{CodecError, Published},
    },
};

/// The background task. It owns the cache, which keeps the session open, so the task ends when the
/// last handle is dropped.
pub(super) struct Follower<C: ReleaseCodec> {
    pub(super) client: Background,
    /// The cache of the pointer.
    pub(super) cache: NodeCache,
    pub(super) paths: Arc<Paths>,
    pub(super) codec: Arc<C>,
    /// The writing end of the subscribers' view, like the sender of a watch channel.
    pub(super) publisher: Publisher<Published<NamedRelease<C::Value>>>,
}

/// The result of reading the release that the pointer names.
enum ReadOutcome {
    Release(Arc<str>, Settings),
    /// The pointer is invalid, or a node is too large to read. The task schedules no retry.
    Broken(CodecError),
    /// Nodes of the release are missing or wrong. The task retries, because a tool that copies the
    /// tree may still be writing them.
    Damaged(CodecError),
    /// The server refuses to show the release, perhaps only for now.
    Refused(ErrorCode),
    /// The pointer names another release now.
    MovedOn,
}

/// How the subscribers' view changes after a look at the pointer.
enum ViewChange<T> {
    /// Show this release.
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

/// The delays before a release is read again, after `Refused` and after `Damaged`.
struct Backoffs {
    refused: Backoff,
    damaged: Backoff,
}

impl Backoffs {
    const FIRST: Self = Self { refused: Backoff::TASK, damaged: Backoff::TREE };
}

impl<C: ReleaseCodec> Follower<C> {
    /// Runs until all handles are dropped or the client has ended.
    pub(super) async fn run(self) {
        first! {
            () = self.publisher.unwanted() => {},
            () = self.watch_pointer() => {},
        }
    }

    async fn watch_pointer(&self) {
        let mut pointer_view = self.cache.current();
        let mut backoffs = Backoffs::FIRST;
        loop {
            let Ok((newest, retry)) = self.read_and_publish(&pointer_view, &mut backoffs).await else { return };
            if retry.is_none() {
                backoffs = Backoffs::FIRST;
            }
            // The pointer's state has changed during the read, so handle the new state at once.
            if newest.revision() != pointer_view.revision() || newest.is_stale != pointer_view.is_stale {
                pointer_view = newest;
                continue;
            }
            let changed = self.cache.changed(&newest);
            let newer = if let Some(retry) = retry {
                first! {
                    newer = changed => newer,
                    waited = retry => waited.map(|()| newest.clone()),
                    // A caller of `ready` asks for a retry, or the client has new credentials.
                    () = self.cache.demand().next_attempt(&self.client) => Ok(newest.clone()),
                }
            } else {
                changed.await
            };
            let Ok(newer) = newer else { return };
            pointer_view = newer;
        }
    }

    /// Reads and publishes the release named by `pointer_view`, a snapshot of the pointer.
    ///
    /// Returns the newest snapshot of the pointer, and a timer if the read must be retried. The
    /// timer is needed because no watch reports that a release has become readable.
    async fn read_and_publish(
        &self,
        pointer_view: &NodeView,
        backoffs: &mut Backoffs,
    ) -> Result<(NodeView, Option<Sleep>), Error> {
        // Read if the pointer was set since the last publish. Also read a rejected release again,
        // but not while the pointer's snapshot is stale.
        let known = self.publisher.view();
        let has_pointer_changed = known.revision != pointer_view.revision();
        let retries_rejected = known.rejected.is_some() && !pointer_view.is_stale;
        let pointer_to_read = if has_pointer_changed || retries_rejected { pointer_view.data() } else { None };
        let Some(pointer) = pointer_to_read else {
            self.publish(pointer_view, pointer_view, None);
            return Ok((pointer_view.clone(), None));
        };
        let mut reading = pin!(self.read(pointer_view, pointer));
        let mut newest = pointer_view.clone();
        loop {
            // If the pointer keeps changing, still finish each read that was started, so that
            // subscribers see a release.
            first! {
                outcome = &mut reading => {
                    let retry = match outcome {
                        Ok(ReadOutcome::Refused(_)) => Some(backoffs.refused.wait(&self.client)),
                        Ok(ReadOutcome::Damaged(_)) => Some(backoffs.damaged.wait(&self.client)),
                        _ => None,
                    };
                    self.publish(pointer_view, &newest, Some(outcome?));
                    if retry.is_some() {
                        // Wake the callers of `ready` that wait for the result of this read.
                        self.cache.demand().note_failure();
                    }
                    return Ok((newest, retry));
                },
                newer = self.cache.changed(&newest) => {
                    newest = newer?;
                    self.publish_staleness(newest.is_stale);
                },
            }
        }
    }

    /// Reads the release that a pointer names.
    async fn read(&self, pointer_view: &NodeView, pointer: &[u8]) -> Result<ReadOutcome, Error> {
        let name = match layout::pointed(pointer) {
            Ok(name) => name,
            Err(why) => return Ok(ReadOutcome::Broken(why)),
        };
        match retry_in_any_session(&self.client, || self.read_once(pointer_view, name)).await {
            Err(Error::Server(code)) => Ok(ReadOutcome::Refused(code)),
            Err(error @ Error::ReplyTooLarge { .. }) => Ok(ReadOutcome::Broken(CodecError::new(error))),
            outcome => outcome,
        }
    }

    async fn read_once(&self, pointer_view: &NodeView, name: &str) -> Result<ReadOutcome, Error> {
        let why = match read::read(&self.client, &self.paths.release(name)).await? {
            Ok(settings) => return Ok(ReadOutcome::Release(name.into(), settings)),
            Err(why) => why,
        };
        // The pointer may have changed since, and the release may have been deleted.
        match self.client.exists(&self.paths.current).resend().await {
            Ok(Some(stat)) if Some(Revision::of(&stat)) == pointer_view.revision() => Ok(ReadOutcome::Damaged(why)),
            Ok(_) | Err(Error::Server(ErrorCode::NoNode)) => Ok(ReadOutcome::MovedOn),
            Err(error) => Err(error),
        }
    }

    /// Decodes the release, if one was read, and returns how the subscribers' view changes.
    fn decode(&self, pointer_view: &NodeView, outcome: Option<ReadOutcome>) -> ViewChange<C::Value> {
        match outcome {
            Some(ReadOutcome::Release(name, settings)) => match self.codec.read(&settings) {
                Ok(value) => ViewChange::Show(NamedRelease { name, value: Arc::new(value) }),
                Err(why) => ViewChange::Reject(why),
            },
            Some(ReadOutcome::Broken(why) | ReadOutcome::Damaged(why)) => ViewChange::Reject(why),
            Some(ReadOutcome::Refused(code)) => ViewChange::Reject(CodecError::new(code)),
            Some(ReadOutcome::MovedOn) => ViewChange::Superseded,
            None if pointer_view.revision().is_none() => ViewChange::Clear,
            None => ViewChange::Keep,
        }
    }

    fn publish_staleness(&self, is_stale: bool) {
        self.publisher.update(|published| {
            let has_changed = published.observed.is_stale != is_stale;
            published.observed.is_stale = is_stale;
            has_changed
        });
    }

    /// Updates the subscribers' view. `pointer_view` and `newest` are the snapshots from before
    /// and after the read. `outcome` is `None` if no read was needed: the pointer is missing or
    /// unchanged.
    fn publish(&self, pointer_view: &NodeView, newest: &NodeView, outcome: Option<ReadOutcome>) {
        let is_forbidden = matches!(outcome, Some(ReadOutcome::Refused(ErrorCode::NoAuth)));
        let is_read = outcome.is_some() || pointer_view.revision().is_none();
        // Decode before `update`, so that the codec does not run under the publisher's mutex.
        let change = self.decode(pointer_view, outcome);
        // A damaged release is retried, so report it only once for each state of the pointer.
        if matches!(change, ViewChange::Reject(_)) && self.publisher.view().revision != pointer_view.revision() {
            Report::ValueRejected.emit(&self.client, &self.paths.current);
        }
        self.publisher.update(|published| {
            let observed = &mut published.observed;
            observed.is_stale = newest.is_stale || is_forbidden;
            match change {
                ViewChange::Superseded => return true,
                ViewChange::Show(release) => {
                    observed.value = Some(Arc::new(release));
                    observed.rejected = None;
                }
                ViewChange::Reject(why) => observed.rejected = Some(why),
                ViewChange::Clear => {
                    observed.value = None;
                    observed.rejected = None;
                }
                ViewChange::Keep => {}
            }
            observed.revision = pointer_view.revision();
            // `ready` waits for this flag. Any result of the first read sets it, except `NoAuth`.
            published.is_initialized |= pointer_view.is_initialized() && is_read && !is_forbidden;
            published.read_error =
                if is_forbidden { Some(Error::Server(ErrorCode::NoAuth)) } else { newest.trouble.clone() };
            true
        });
    }
}
