//! Waits for the next input of a cache's background task, the [`Engine`].
//!
//! Several inputs can be ready at once, such as a watch event for `/a` and the reply to a read of
//! `/a`. This file decides which comes first. The engine applies them in that order to the
//! *mirror*, its in-memory copy of the nodes.

use core::{
    pin::{Pin, pin},
    task::{Context, Poll, ready},
};
use std::{future::Future, sync::Arc};

use futures_core::Stream;

use super::{
    Engine,
    reads::Reply,
    watching::{FallbackReason, Watch},
};
use crate::{
    client::{Error, WatchEnd, Watcher},
    recipes::cache::{mirror::reads::ReadKind, periodic_check::CheckResult},
    session::{State, WatchedEvent},
};

/// The task yields after this many polls for input, so that a busy cache cannot starve other tasks.
const POLLS_BEFORE_YIELD: u32 = 256;

pub(super) enum Input {
    SessionState(State),
    /// The recursive watch has reported these events.
    Events(Vec<WatchedEvent>),
    WatchEnded(WatchEnd),
    /// A one-shot watch has fired. Contains the path and kind of the read that set the watch.
    WatchFired(Arc<str>, ReadKind),
    /// The `addWatch` request for the recursive watch has completed.
    WatchAdded(Result<Watcher, Error>),
    Replies(Vec<Reply>),
    /// The back-off after a refused request is over.
    BackoffOver,
    /// Reads that failed with `NoAuth` should be retried now, because a caller is waiting for them
    /// or the client has new credentials.
    EarlyRetryRequested,
    /// The engine may read again, after the server has throttled a read.
    ThrottlePauseOver,
    /// The recursive watch can be tried again. The engine had given it up for a while, because it
    /// reported too many irrelevant events ([`FallbackReason::IrrelevantEvents`]).
    RetryRecursiveWatch,
    /// The mirror has delayed removing deleted nodes for too long. It delays removals while new
    /// nodes are being read, so that a node does not vanish before its replacement appears.
    RemovalTimeout,
    /// The periodic `exists` that looks for missed events has completed.
    NodeChecked(CheckResult),
}

impl Engine {
    /// Waits for the next input. Returns `None` when the task should end.
    pub(super) fn poll_input(&mut self, cx: &mut Context<'_>) -> Poll<Option<Input>> {
        if self.shared.poll_unsubscribed(cx).is_ready() {
            // The cache's last handle was dropped.
            return Poll::Ready(None);
        }
        self.poll_count += 1;
        if self.poll_count % POLLS_BEFORE_YIELD == 0 {
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        // This timer comes first, so that a steady stream of events or replies cannot postpone it.
        if self.removal_timer.take_if(|timer| is_ready(&mut timer.sleep, cx)).is_some() {
            return Poll::Ready(Some(Input::RemovalTimeout));
        }
        // The server sends a watch event before any reply that shows the change, and the mirror
        // must get them in the same order. So after collecting replies, the loop polls the watches
        // once more, and returns the replies only when no event is left.
        loop {
            // `None` means that the client is closing.
            if let Poll::Ready(session_state) = pin!(self.states.next_while_open()).poll(cx) {
                return Poll::Ready(session_state.map(Input::SessionState));
            }
            if let Poll::Ready(event) = self.poll_watch(cx) {
                return Poll::Ready(Some(event));
            }
            if !self.replies.is_empty() {
                return Poll::Ready(Some(Input::Replies(std::mem::take(&mut self.replies))));
            }
            self.collect_replies(cx);
            if self.replies.is_empty() {
                break;
            }
        }
        self.poll_timers(cx).map(Some)
    }

    /// Polls the remaining timers, once no event or reply is waiting. Clears an expired timer.
    fn poll_timers(&mut self, cx: &mut Context<'_>) -> Poll<Input> {
        if clear_if_ready(&mut self.retry_timer, cx) {
            return Poll::Ready(Input::BackoffOver);
        }
        if clear_if_ready(&mut self.early_retry, cx) {
            return Poll::Ready(Input::EarlyRetryRequested);
        }
        if clear_if_ready(&mut self.throttle_pause, cx) {
            return Poll::Ready(Input::ThrottlePauseOver);
        }
        let has_expired = |reason: &mut FallbackReason| match reason {
            FallbackReason::IrrelevantEvents(timer) => is_ready(timer, cx),
            FallbackReason::Unsupported | FallbackReason::Denied => false,
        };
        if self.fallback_reason.take_if(has_expired).is_some() {
            return Poll::Ready(Input::RetryRecursiveWatch);
        }
        // This needs no clearing, because `handle_input` replaces it with the next check.
        self.periodic_check.as_mut().poll(cx).map(Input::NodeChecked)
    }

    /// Polls for watch events, and for the reply to the `addWatch` request.
    fn poll_watch(&mut self, cx: &mut Context<'_>) -> Poll<Input> {
        match &mut self.watch {
            Watch::Recursive { watcher, add_watch_reply } => {
                if let Some(events) = watcher.as_mut().and_then(|watcher| take_events(watcher, cx)) {
                    return Poll::Ready(events);
                }
                let Some(reply) = add_watch_reply else { return Poll::Pending };
                let added = ready!(Pin::new(reply).poll(cx));
                *add_watch_reply = None;
                Poll::Ready(Input::WatchAdded(added))
            }
            Watch::PerNode(watches) => {
                watches.poll_next(cx).map(|(path, read_kind)| Input::WatchFired(path, read_kind))
            }
        }
    }
}

fn is_ready(future: &mut (impl Future + Unpin), cx: &mut Context<'_>) -> bool {
    Pin::new(future).poll(cx).is_ready()
}

fn clear_if_ready(slot: &mut Option<impl Future + Unpin>, cx: &mut Context<'_>) -> bool {
    slot.take_if(|future| is_ready(future, cx)).is_some()
}

/// Drains the recursive watch's queue, which has no size limit. Returns `None` if it was empty.
fn take_events(watcher: &mut Watcher, cx: &mut Context<'_>) -> Option<Input> {
    let mut events = Vec::new();
    while let Poll::Ready(Some(next)) = Pin::new(&mut *watcher).poll_next(cx) {
        match next {
            Ok(event) => events.push(event),
            // The events collected so far are not needed: when the watch ends, the engine checks
            // every node again.
            Err(end) => return Some(Input::WatchEnded(end)),
        }
    }
    (!events.is_empty()).then_some(Input::Events(events))
}
