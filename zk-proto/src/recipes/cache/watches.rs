//! A set of one-shot watches. Polling it polls only the watches that were woken.
//!
//! As in `FuturesUnordered`, each watch has its own waker, which queues that watch for a poll.

use core::task::{Context, Poll, Waker, ready};
use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    task::Wake,
};

use super::mirror::reads::ReadKind;
use crate::client::OneShotWatcher;

/// The node and kind of a watch.
type WatchKey = (Arc<str>, ReadKind);

#[derive(Debug, Default)]
pub(super) struct Watches {
    watchers: BTreeMap<WatchKey, OneShotWatcher>,
    ready: Arc<ReadyQueue>,
}

/// The watches to poll, and the waker of the cache's task.
#[derive(Debug, Default)]
struct ReadyQueue(Mutex<Ready>);

#[derive(Debug, Default)]
struct Ready {
    keys: Vec<WatchKey>,
    waker: Option<Waker>,
}

struct WatchWaker {
    key: WatchKey,
    ready: Arc<ReadyQueue>,
}

impl ReadyQueue {
    fn lock(&self) -> MutexGuard<'_, Ready> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn poll_pop(&self, cx: &Context<'_>) -> Poll<WatchKey> {
        let mut queue = self.lock();
        if let Some(key) = queue.keys.pop() {
            return Poll::Ready(key);
        }
        queue.waker = Some(cx.waker().clone());
        Poll::Pending
    }

    fn push(&self, key: WatchKey) {
        let waker = {
            let mut queue = self.lock();
            queue.keys.push(key);
            queue.waker.take()
        };
        if let Some(waker) = waker {
            waker.wake();
        }
    }
}

impl Wake for WatchWaker {
    fn wake(self: Arc<Self>) {
        self.ready.push(self.key.clone());
    }
}

impl Watches {
    /// Adds a watch, in place of an earlier one.
    pub(super) fn insert(&mut self, path: Arc<str>, read_kind: ReadKind, watcher: OneShotWatcher) {
        self.watchers.insert((path.clone(), read_kind), watcher);
        // The first poll registers the waker.
        self.ready.push((path, read_kind));
    }

    /// Removes the data and child watches of a node. An `exists` watch (`ReadKind::Presence`)
    /// stays, because it has to report when the cache's missing root is created.
    pub(super) fn remove(&mut self, path: &Arc<str>) {
        for read_kind in [ReadKind::Node, ReadKind::Children] {
            self.watchers.remove(&(path.clone(), read_kind));
        }
    }

    pub(super) fn clear(&mut self) {
        self.watchers.clear();
    }

    /// Waits until a watch fires, and removes it.
    pub(super) fn poll_next(&mut self, cx: &Context<'_>) -> Poll<WatchKey> {
        loop {
            let key = ready!(self.ready.poll_pop(cx));
            // The watch may have been removed since it was queued.
            let Some(watcher) = self.watchers.get_mut(&key) else { continue };
            let waker = Waker::from(Arc::new(WatchWaker { key: key.clone(), ready: self.ready.clone() }));
            let Poll::Ready(event) = watcher.poll_event(&mut Context::from_waker(&waker)) else { continue };
            self.watchers.remove(&key);
            // A watch that has ended with its session needs no reaction: the next session begins
            // with a read of all nodes.
            if event.is_ok() {
                return Poll::Ready(key);
            }
        }
    }
}
