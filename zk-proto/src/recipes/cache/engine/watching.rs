//! Sets the watches from which a cache learns of changes, and handles their events.
//!
//! The [`Engine`] uses either one recursive watch on the cache's root, or one-shot watches on each
//! node. It can switch between the two: see [`Watch`] and [`FallbackReason`]. A switch can miss
//! events, so it is followed by a resync, which checks every node against the server.
//!
//! The engine is the cache's background task, and `mirror` is its in-memory copy of the nodes.
//! `shared.change` wakes the cache's readers after a visible change; `shared.with` never does.

use core::time::Duration;

use super::Engine;
use crate::{
    client::{Error, ResponseFuture, Sleep, Watcher},
    code::{AddWatchMode, ErrorCode},
    recipes::{
        cache::{
            mirror::{WatchMode, reads::ReadKind},
            watches::Watches,
        },
        support::session::ErrorClass,
    },
    session::{WatchedEvent, WatchedEventKind},
};

/// How the engine learns of changes.
pub(super) enum Watch {
    /// One persistent recursive watch on the root. `add_watch_reply` is the `addWatch` request
    /// while it is in flight, and `watcher` is the watch once it is set.
    Recursive { watcher: Option<Watcher>, add_watch_reply: Option<ResponseFuture<Watcher>> },
    /// One-shot watches, each set by a read. Used by a `ChildrenCache` with few children, by a
    /// `TreeCache` with the option `watch_each_node`, and after a [`FallbackReason`].
    PerNode(Watches),
}

/// Why the engine has fallen back from the recursive watch to one-shot watches.
pub(super) enum FallbackReason {
    /// The server has no recursive watches (before 3.6).
    Unsupported,
    /// The client is not allowed to watch the root.
    Denied,
    /// The cache contains only a node's children, and the watch has reported too many changes to
    /// deeper nodes. The engine tries the recursive watch again when the timer expires.
    IrrelevantEvents(Sleep),
}

impl Engine {
    /// Sends `addWatch`, unless the watch is set or requested, or the engine uses one-shot watches.
    pub(super) fn add_recursive_watch_if_missing(&mut self) {
        if let Watch::Recursive { watcher: None, add_watch_reply: add_watch_reply @ None } = &mut self.watch {
            *add_watch_reply = Some(self.client.add_watch(&self.root, AddWatchMode::PersistentRecursive).send());
        }
    }

    /// Falls back to one-shot watches, or retries the failed `addWatch`.
    pub(super) fn handle_add_watch_error(&mut self, error: Error) {
        match error {
            Error::Server(ErrorCode::Unimplemented) => self.fall_back_to_per_node(FallbackReason::Unsupported),
            // Each node has its own ACL, so fall back to reads, which are checked per node.
            Error::Server(ErrorCode::NoAuth) => self.fall_back_to_per_node(FallbackReason::Denied),
            _ => match ErrorClass::of(&error) {
                // The connection or the session was lost. Retry at once if the client is connected
                // again. If not, `handle_connected` will set the watch.
                ErrorClass::InDoubt | ErrorClass::SessionOver if self.is_connected => {
                    self.add_recursive_watch_if_missing();
                }
                ErrorClass::InDoubt | ErrorClass::SessionOver => {}
                // Any other failure. Until a retry sets the watch, the cache misses changes.
                ErrorClass::Throttled | ErrorClass::Definite => {
                    self.shared.change(|state| state.mark_view_stale());
                    self.retry_later();
                }
            },
        }
    }

    /// Falls back to one-shot watches, and starts a resync whose reads set them. A caller that
    /// knows of missed events must mark the cache as stale first.
    pub(super) fn fall_back_to_per_node(&mut self, fallback_reason: FallbackReason) {
        self.fallback_reason = Some(fallback_reason);
        self.watch = Watch::PerNode(Watches::default());
        self.shared.change(|state| state.mirror.set_watch_mode(WatchMode::PerNode));
        self.start_resync();
    }

    /// Switches to a new recursive watch. This replaces one-shot watches, or a recursive watch that
    /// has ended. The cache is not marked as stale, but a resync starts once the watch is set. If
    /// the server does not support the watch, the engine falls back again.
    pub(super) fn start_new_recursive_watch(&mut self) {
        self.fallback_reason = None;
        self.watch = Watch::Recursive { watcher: None, add_watch_reply: None };
        self.shared.change(|state| {
            state.mirror.set_watch_mode(WatchMode::Recursive);
            state.mirror.require_resync();
        });
        self.add_recursive_watch_if_missing();
    }

    /// Queues the mirror's reads for the events of the recursive watch.
    pub(super) fn handle_events(&mut self, mut events: Vec<WatchedEvent>) {
        let fallback_duration = self.discard_irrelevant_events(&mut events);
        for event in events {
            let path: &str = &event.path;
            match event.kind {
                // The session has restored the watch after a reconnect, and events may be missing.
                WatchedEventKind::Resync => {
                    self.mark_stale_and_require_resync();
                    self.start_resync();
                }
                WatchedEventKind::NodeCreated | WatchedEventKind::NodeDataChanged => {
                    self.shared.with(|state| state.mirror.queue_read(path, ReadKind::Node));
                }
                WatchedEventKind::NodeDeleted => self.shared.with(|state| state.mirror.queue_deletion(path)),
                // A recursive watch never reports `NodeChildrenChanged`, and `Unsupported` ends it.
                WatchedEventKind::NodeChildrenChanged | WatchedEventKind::Unsupported => {}
            }
        }
        if let Some(duration) = fallback_duration {
            self.fall_back_to_per_node(FallbackReason::IrrelevantEvents(self.client.sleep(duration)));
        }
    }

    /// For a `ChildrenCache`, discards and counts the events of grandchildren and deeper nodes. If
    /// there are too many, returns for how long to use one-shot watches instead.
    fn discard_irrelevant_events(&mut self, events: &mut Vec<WatchedEvent>) -> Option<Duration> {
        if !self.is_children_cache() {
            return None;
        }
        let cached_nodes = self.shared.with(|state| state.mirror.len());
        let received = events.len();
        let root = &*self.root;
        events.retain(|event| &*event.path == root || crate::path::parent(&event.path) == Some(root));
        let discarded = received - events.len();
        self.noise.record_events(self.client.driver_time(), events.len(), discarded, cached_nodes)
    }

    pub(super) fn is_children_cache(&self) -> bool {
        self.shared.with(|state| state.mirror.scope.is_children_cache())
    }
}
