//! The events of a cache, for one reader.

use core::{
    pin::Pin,
    task::{Context, Poll},
};
use std::future::poll_fn;

use futures_core::Stream;

use super::shared::{CacheState, Shared, events::CacheEvent};
use crate::recipes::support::wakers::Wait;

/// The events of a cache, as a stream: first all current nodes, as [`Added`](CacheEvent::Added),
/// then all changes.
///
/// Each reader has a stream of its own. A slow reader gets only the latest state of each node, not
/// every change. Events come in passes over the nodes that have changed, removals first. However
/// busy other nodes are, the next pass reports a change, and ends with
/// [`Synced`](CacheEvent::Synced) or [`Stale`](CacheEvent::Stale) if that is news. A node that comes
/// and goes between two passes has no event, and takes no memory. One that is deleted during a pass
/// is removed in the next. Between two events of a pass, a reader may lack both an old node and its
/// successor: use a view where that matters.
///
/// The stream ends after the last event when the client has ended or the cache was dropped.
#[derive(Debug)]
#[must_use = "streams do nothing unless polled"]
pub struct CacheEvents {
    shared: Shared,
    reader: u64,
    wait: Wait,
}

impl CacheEvents {
    pub(super) fn new(shared: &Shared) -> Self {
        let reader = shared.with(CacheState::add_reader);
        Self { shared: shared.clone(), reader, wait: shared.wait() }
    }

    /// Waits for the next event. `None` when no more follow. The future may be dropped at any
    /// moment.
    pub async fn next(&mut self) -> Option<CacheEvent> {
        poll_fn(|cx| Pin::new(&mut *self).poll_next(cx)).await
    }
}

impl Stream for CacheEvents {
    type Item = CacheEvent;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<CacheEvent>> {
        let Self { shared, reader, wait } = self.get_mut();
        shared.poll_find_or_end(wait, cx, |known| known.next_event(*reader))
    }
}

impl Drop for CacheEvents {
    fn drop(&mut self) {
        let reader = self.shared.with(|known| known.remove_reader(self.reader));
        drop(reader);
    }
}
