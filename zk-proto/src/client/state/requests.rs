//! The table of requests, from their submission to the moment when the caller takes the outcome.
//!
//! A request's tag is the key of its slot, so a reply finds its caller without a search. The
//! session returns each tag exactly once. When a caller gives up a request that was sent, the slot
//! stays, as `Orphaned`, until the session returns its tag.
//!
//! All methods run under the client's mutex, so `wakes` collects the wakers to call after
//! unlocking. `by` says whether the user or a background task makes a request: while the client is
//! closing, `admit` refuses the user's requests first.

use core::task::Waker;

use super::{
    ClientState, Session,
    deferred_wakes::DeferredWakes,
    shared::RefKind,
    slots::{Key, Slots},
    watchers::EventBuffer,
};
use crate::{
    AuthInfo,
    request::{Request, Watched},
    session::{Reply, RequestError, RequestId, SubmitError, SubmitErrorKind, SubmitOptions, WatchId},
};

/// The slot that a reply belongs to.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Tag(Key);

/// The watcher that an event belongs to.
#[derive(Clone, Copy, Debug)]
pub(crate) struct WatchTag(pub(crate) Key);

/// How a request is submitted to the session: with a watch or without.
#[derive(Debug)]
pub(crate) enum Submission<R> {
    /// The request sets no watch.
    Plain,
    /// The request sets a watch. Both functions need `R: Watched`. Storing them as pointers lets
    /// `ClientState::submit` work without that bound.
    Watched { submit: SubmitWatched<R>, events: fn(&R) -> EventBuffer },
}

type SubmitWatched<R> =
    fn(&mut Session, &R, Tag, WatchTag, SubmitOptions) -> Result<(RequestId, WatchId), SubmitError<Tag>>;

impl<R: Watched> Submission<R> {
    pub(crate) fn watched() -> Self {
        Self::Watched { submit: Session::submit_watched::<R>, events: EventBuffer::for_request::<R> }
    }
}

impl<R> Clone for Submission<R> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<R> Copy for Submission<R> {}

/// The result of a request, and its watcher if the request sets a watch.
#[derive(Debug)]
pub(crate) struct Outcome {
    pub(crate) result: Result<Reply, RequestError>,
    pub(crate) watcher: Option<Key>,
}

#[derive(Debug)]
struct Slot {
    /// `None` for `add_auth` and `confirm`, which cannot be withdrawn.
    request: Option<RequestId>,
    watcher: Option<Key>,
    progress: Progress,
}

impl Slot {
    fn waiting(request: Option<RequestId>, watcher: Option<Key>) -> Self {
        Self { request, watcher, progress: Progress::Waiting(None) }
    }
}

#[derive(Debug)]
enum Progress {
    /// The reply is missing. Holds the waker of the caller once it has polled.
    Waiting(Option<Waker>),
    /// The reply has arrived.
    Over(Result<Reply, RequestError>),
    /// The caller gave up. The reply frees the slot.
    Orphaned,
}

/// Requests that have no outcome yet, or one that the caller has not taken.
#[derive(Debug, Default)]
pub(crate) struct Requests(Slots<Slot>);

impl Requests {
    /// Returns the number of these requests.
    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }
}

impl ClientState {
    /// Queues a request. `max_node_bytes` is the limit from `Client::with_small_nodes`, which
    /// allows the session to batch reads.
    #[inline(always)]
    pub(crate) fn submit<R: Request>(
        &mut self,
        by: RefKind,
        request: &R,
        submission: Submission<R>,
        max_node_bytes: Option<usize>,
        options: SubmitOptions,
        wakes: &mut DeferredWakes,
    ) -> Result<Key, SubmitErrorKind> {
        self.admit(by)?;
        // Fill the slots only after the session has accepted the request: it may refuse it, and a
        // caller's own `Request` may panic.
        let Self { session, requests, watchers, .. } = self;
        let tag = Tag(requests.0.next_key());
        let (request_id, watcher) = match submission {
            Submission::Plain => {
                let max_bytes = max_node_bytes.unwrap_or(usize::MAX);
                let request_id =
                    session.submit_small(request, max_bytes, tag, options).map_err(|refused| refused.reason)?;
                (request_id, None)
            }
            Submission::Watched { submit, events } => {
                let events = events(request);
                let watch_tag = WatchTag(watchers.next_key());
                let (request_id, watch_id) =
                    submit(session, request, tag, watch_tag, options).map_err(|refused| refused.reason)?;
                (request_id, Some(watchers.insert(events, watch_id)))
            }
        };
        let key = requests.0.insert(Slot::waiting(Some(request_id), watcher));
        self.wake_driver(wakes);
        Ok(key)
    }

    /// Queues credentials.
    pub(crate) fn add_auth(
        &mut self,
        by: RefKind,
        auth: AuthInfo,
        wakes: &mut DeferredWakes,
    ) -> Result<Key, SubmitErrorKind> {
        self.admit(by)?;
        let tag = Tag(self.requests.0.next_key());
        self.session.add_auth(auth, tag).map_err(|refused| refused.reason)?;
        #[cfg(feature = "recipes")]
        {
            // Recipes that wait for new credentials watch this count, and are woken via `states`.
            self.refusals.credentials = self.refusals.credentials.wrapping_add(1);
            self.states.wake_all(wakes);
        }
        let key = self.requests.0.insert(Slot::waiting(None, None));
        self.wake_driver(wakes);
        Ok(key)
    }

    /// Queues a check that the server accepts the session's requests. A server that requires
    /// authentication accepts every handshake, and refuses only the first request.
    pub(crate) fn confirm(&mut self, by: RefKind, wakes: &mut DeferredWakes) -> Result<Key, SubmitErrorKind> {
        self.admit(by)?;
        let tag = Tag(self.requests.0.next_key());
        self.session.confirm(tag).map_err(|refused| refused.reason)?;
        let key = self.requests.0.insert(Slot::waiting(None, None));
        self.wake_driver(wakes);
        Ok(key)
    }

    /// Takes the outcome of a request. If there is none yet, returns `Err` with the slot in which
    /// `Shared::poll` stores the caller's waker.
    #[inline(always)]
    pub(crate) fn collect(&mut self, key: Key) -> Result<Outcome, &mut Option<Waker>> {
        const KEPT: &str = "a request keeps its slot until its outcome is taken";
        let slots = &mut self.requests.0;
        let slot = slots.get_mut(key).expect(KEPT);
        if let Progress::Over(result) = &mut slot.progress {
            // `Lost` is only a placeholder, which is discarded with the slot.
            let result = core::mem::replace(result, Err(RequestError::Lost));
            let outcome = Outcome { result, watcher: slot.watcher };
            slots.discard(key);
            return Ok(outcome);
        }
        match &mut slots.get_mut(key).expect(KEPT).progress {
            Progress::Waiting(waker) => Err(waker),
            Progress::Over(_) | Progress::Orphaned => unreachable!("the caller still waits for this request"),
        }
    }

    /// Gives up a request: withdraws it if it was not sent yet, and removes its watch in any case.
    pub(crate) fn give_up(&mut self, key: Key, wakes: &mut DeferredWakes) {
        let Some(slot) = self.requests.0.get_mut(key) else { return };
        let watcher = slot.watcher.take();
        let request = slot.request;
        match core::mem::replace(&mut slot.progress, Progress::Orphaned) {
            Progress::Waiting(waker) => {
                wakes.discard(waker);
                let is_withdrawn = request.and_then(|request| self.session.withdraw(request)).is_some();
                if is_withdrawn {
                    self.requests.0.remove(key);
                    // The send queue has room again for a caller that waits to submit.
                    self.wait_queue.wake_first(wakes);
                }
            }
            Progress::Over(_) | Progress::Orphaned => self.requests.0.discard(key),
        }
        if let Some(watcher) = watcher {
            self.unwatch(watcher, wakes);
        }
    }

    /// Lets a request go on without a caller that waits for its outcome.
    pub(crate) fn detach(&mut self, key: Key, wakes: &mut DeferredWakes) {
        let Some(slot) = self.requests.0.get_mut(key) else { return };
        let watcher = slot.watcher.take();
        if let Some(request) = slot.request {
            self.session.stop_resending(request);
        }
        match core::mem::replace(&mut slot.progress, Progress::Orphaned) {
            Progress::Waiting(waker) => wakes.discard(waker),
            Progress::Over(_) | Progress::Orphaned => self.requests.0.discard(key),
        }
        if let Some(watcher) = watcher {
            self.unwatch(watcher, wakes);
        }
    }

    /// Stores an outcome and wakes the caller that waits for it.
    pub(crate) fn complete_request(
        &mut self,
        Tag(key): Tag,
        result: Result<Reply, RequestError>,
        wakes: &mut DeferredWakes,
    ) {
        let Some(slot) = self.requests.0.get_mut(key) else { return };
        match core::mem::replace(&mut slot.progress, Progress::Over(result)) {
            Progress::Waiting(waker) => wakes.wake(waker),
            Progress::Over(_) | Progress::Orphaned => self.requests.0.discard(key),
        }
    }
}
