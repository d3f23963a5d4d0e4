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
    pub(super) cache: NodeCache,
    pub(super) paths: Arc<Paths>,
    pub(super) codec: Arc<C>,
    pub(super) publisher: Publisher<Published<NamedRelease<C::Value>>>,
}

/// The result of following the pointer.
enum Followed {
    Release(Arc<str>, Settings),
    /// The pointer is invalid, or a node is too large to read. The task starts no back-off.
    Broken(CodecError),
    /// Nodes of the release are missing or wrong. A copy of the tree may still be writing them.
    Damaged(CodecError),
    /// The server refuses to show the release, perhaps only for now.
    Refused(ErrorCode),
    /// The pointer names another release now.
    MovedOn,
}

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
            () = self.follow() => {},
        }
    }

    async fn follow(&self) {
        let mut view = self.cache.current();
        let mut backoffs = Backoffs::FIRST;
        loop {
            let Ok((newest, retry)) = self.publish_pointed(&view, &mut backoffs).await else { return };
            if retry.is_none() {
                backoffs = Backoffs::FIRST;
            }
            if newest.revision() != view.revision() || newest.is_stale != view.is_stale {
                view = newest;
                continue;
            }
            let changed = self.cache.changed(&newest);
            let newer = if let Some(retry) = retry {
                first! {
                    newer = changed => newer,
                    waited = retry => waited.map(|()| newest.clone()),
                    () = self.cache.demand().next_attempt(&self.client) => Ok(newest.clone()),
                }
            } else {
                changed.await
            };
            let Ok(newer) = newer else { return };
            view = newer;
        }
    }

    /// Publishes the release that a pointer names. Returns the newest pointer, and when to read
    /// again: no watch reports that a release has become readable.
    async fn publish_pointed(
        &self,
        view: &NodeView,
        backoffs: &mut Backoffs,
    ) -> Result<(NodeView, Option<Sleep>), Error> {
        let known = self.publisher.view();
        let is_known = known.revision == view.revision() && (known.rejected.is_none() || view.is_stale);
        let Some(pointer) = view.data().filter(|_| !is_known) else {
            self.publish(view, view, None);
            return Ok((view.clone(), None));
        };
        let mut following = pin!(self.read(view, pointer));
        let mut newest = view.clone();
        loop {
            // If the pointer keeps changing, still finish each read that was started, so that
            // subscribers see a release.
            first! {
                            followed = &mut following => {
                                let retry = match followed {
                                    Ok(Followed::Refused(_)) => Some(backoffs.refused.wait(&self.client)),
                                    Ok(Followed::Damaged(_)) => Some(backoffs.damaged.wait(&self.client)),
                                    _ => None,
                                };
                                self.publish(view, &newest, Some(followed?));
            if retry.is_some() { self.cache.demand().note_failure(); }
                                return Ok((newest, retry));
                            },
                            newer = self.cache.changed(&newest) => {
                                newest = newer?;
                                self.publisher.update(|published| {
                                    let was_stale = std::mem::replace(&mut published.observed.is_stale, newest.is_stale);
                                    was_stale != newest.is_stale
                                });
                            },
                        }
        }
    }

    /// Reads the release that a pointer names.
    async fn read(&self, view: &NodeView, pointer: &[u8]) -> Result<Followed, Error> {
        let name = match layout::pointed(pointer) {
            Ok(name) => name,
            Err(why) => return Ok(Followed::Broken(why)),
        };
        match retry_in_any_session(&self.client, || self.read_once(view, name)).await {
            Err(Error::Server(code)) => Ok(Followed::Refused(code)),
            Err(error @ Error::ReplyTooLarge { .. }) => Ok(Followed::Broken(CodecError::new(error))),
            followed => followed,
        }
    }

    async fn read_once(&self, view: &NodeView, name: &str) -> Result<Followed, Error> {
        let why = match read::read(&self.client, &self.paths.release(name)).await? {
            Ok(settings) => return Ok(Followed::Release(name.into(), settings)),
            Err(why) => why,
        };
        // The pointer may have changed since, and the release may have been deleted.
        match self.client.exists(&self.paths.current).resend().await {
            Ok(Some(stat)) if Some(Revision::of(&stat)) == view.revision() => Ok(Followed::Damaged(why)),
            Ok(_) | Err(Error::Server(ErrorCode::NoNode)) => Ok(Followed::MovedOn),
            Err(error) => Err(error),
        }
    }

    /// Publishes what was found at a pointer. `followed` is `None` if it is known already.
    fn publish(&self, view: &NodeView, newest: &NodeView, followed: Option<Followed>) {
        let is_forbidden = matches!(followed, Some(Followed::Refused(ErrorCode::NoAuth)));
        let is_read = followed.is_some() || view.revision().is_none();
        // Decode outside the lock. `Some(None)` means that the pointer has moved on.
        let read = followed.map(|followed| match followed {
            Followed::Release(name, settings) => {
                Some(self.codec.read(&settings).map(|value| NamedRelease { name, value: Arc::new(value) }))
            }
            Followed::Broken(why) | Followed::Damaged(why) => Some(Err(why)),
            Followed::Refused(code) => Some(Err(CodecError::new(code))),
            Followed::MovedOn => None,
        });
        // A damaged release is retried, so report it only once for each state of the pointer.
        if matches!(read, Some(Some(Err(_)))) && self.publisher.view().revision != view.revision() {
            Report::ValueRejected.emit(&self.client, &self.paths.current);
        }
        self.publisher.update(|published| {
            let observed = &mut published.observed;
            observed.is_stale = newest.is_stale || is_forbidden;
            match read {
                // The next pointer will be published in a moment.
                Some(None) => return true,
                Some(Some(Ok(release))) => {
                    observed.value = Some(Arc::new(release));
                    observed.rejected = None;
                }
                Some(Some(Err(why))) => observed.rejected = Some(why),
                None if view.revision().is_none() => {
                    observed.value = None;
                    observed.rejected = None;
                }
                None => {}
            }
            observed.revision = view.revision();
            published.is_initialized |= view.is_initialized() && is_read && !is_forbidden;
            published.read_error = is_forbidden.then_some(Error::Server(ErrorCode::NoAuth)).or(newest.trouble.clone());
            true
        });
    }
}
