//! Supplies the `NodeChildrenChanged` events that a persistent watch would lose before 3.9.
//!
//! Suppose that `/a` has a persistent and a recursive watch. A server before 3.9 keeps only the
//! recursive one (ZOOKEEPER-4466), which gets no `NodeChildrenChanged`. So the session derives that
//! event for `/a` from the creation or deletion of a child. But the server reports those only for
//! children that the session may read. To notice the others too, a [`ChildTracker`] keeps a
//! one-shot child watch on `/a`. For example:
//!
//! 1. `/a/b` is created. The server sends `NodeCreated /a/b`, and the session derives an event.
//! 2. The child watch fires for the same change. The tracker suppresses this duplicate.
//! 3. The unreadable `/a/c` is created. No watch reports that.
//! 4. The tracker sends `exists /a`. The `cversion` has risen by 2, but only 1 change was reported,
//!    so the tracker emits an event.
//! 5. It sets the child watch again, by a `setWatches` with the `pzxid` of the reply. If the child
//!    list has changed since that zxid, the server fires the watch at once: a catch-up event.
//!
//! ClickHouse Keeper and ZooKeeper since 3.9 keep both watches (`server_keeps_all_kinds`). But the
//! session recognizes 3.9 only by the first event with a zxid (`events_have_zxid`), so it may have
//! started trackers by then.

use alloc::sync::Arc;

use super::{PathKey, Registry, Stage, Watch, lists::List};
use crate::{
    Zxid,
    code::ErrorCode,
    record::Stat,
    request::WatchKind,
    session::{WatchedEvent, WatchedEventKind},
    wire::Text,
};

/// A `PathKey` can be reused, so `generation` identifies late replies for a removed tracker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::session) struct TrackerId {
    path: PathKey,
    generation: u32,
}

#[derive(Debug)]
pub(super) struct ChildTracker {
    generation: u32,
    baseline: Baseline,
    /// How many `NodeChildrenChanged` were delivered since `baseline`.
    reported_changes: i32,
    child_watch: ChildWatch,
}

/// The child list's last checked state. All earlier changes have been reported.
#[derive(Debug)]
enum Baseline {
    /// The list as of this zxid. Used while the `cversion` is not known.
    Zxid(Zxid),
    Cversion(i32),
}

/// The state of the one-shot child watch.
#[derive(Debug, PartialEq, Eq)]
enum ChildWatch {
    /// An `exists` is to be sent, or was not answered yet.
    AwaitingStat,
    /// The `setWatches` is in flight. An event that arrives now may be a catch-up event.
    Setting,
    /// The one-shot watch is set: it will report the next change.
    Set,
    /// The node does not exist. The recursive watch will report its creation.
    NoNode,
}

/// What to do with an event for the persistent watches on its path.
#[derive(PartialEq, Eq)]
pub(super) enum PersistentDelivery {
    Deliver,
    Suppress,
}

impl ChildTracker {
    fn has_missed_change(&self, stat: &Stat) -> bool {
        match self.baseline {
            Baseline::Zxid(zxid) => stat.pzxid > zxid,
            Baseline::Cversion(version) => stat.cversion.wrapping_sub(version) != self.reported_changes,
        }
    }

    /// The node was created or deleted, so its `cversion` restarts at 0.
    fn restart(&mut self) {
        self.baseline = Baseline::Cversion(0);
        self.reported_changes = 0;
    }
}

fn is_plain_persistent<W>(watch: &Watch<W>) -> bool {
    watch.kind == WatchKind::Persistent
}

impl<W: Clone> Registry<W> {
    /// Starts a tracker if a recursive watch may have replaced a persistent one on `path`. All
    /// changes up to `baseline` have been reported.
    pub(super) fn track_children_if_replaced(&mut self, path: PathKey, baseline: Zxid) {
        let is_replaced = !self.server_keeps_all_kinds && self.paths.get(path).on_server.contains(List::Recursive);
        let is_active_persistent = |watch: &Watch<W>| is_plain_persistent(watch) && watch.stage == Stage::Confirmed;
        if !is_replaced || self.child_trackers.contains_key(&path) || !self.has_watch(path, is_active_persistent) {
            return;
        }
        self.last_tracker_generation = self.last_tracker_generation.wrapping_add(1);
        let baseline = Baseline::Zxid(baseline);
        let generation = self.last_tracker_generation;
        self.child_trackers.insert(
            path,
            ChildTracker { generation, baseline, reported_changes: 0, child_watch: ChildWatch::AwaitingStat },
        );
        self.trackers_to_check.push(TrackerId { path, generation });
    }

    pub(super) fn stop_tracking_children_if_unused(&mut self, path: PathKey) {
        // Most sessions have no trackers, and skip the search.
        if !self.child_trackers.is_empty() && !self.has_watch(path, is_plain_persistent) {
            self.child_trackers.remove(&path);
        }
    }

    /// Removes and returns the next tracker that needs an `exists`, with the path of its node.
    pub(super) fn next_tracker_to_check(&mut self) -> Option<(TrackerId, Arc<str>)> {
        while let Some(id) = self.trackers_to_check.pop() {
            if self.child_trackers.get(&id.path).is_some_and(|tracker| tracker.generation == id.generation) {
                return Some((id, self.paths.text(id.path).into()));
            }
        }
        None
    }

    /// Handles the reply to the `exists`. Returns the path, and the zxid from which to set the
    /// child watch again. Returns `None` if there is no watch to set now.
    pub(super) fn handle_tracker_stat(
        &mut self,
        id: TrackerId,
        outcome: Result<Stat, ErrorCode>,
        last_zxid: Zxid,
        notify: impl FnMut(W, WatchedEvent),
    ) -> Option<(Arc<str>, Zxid)> {
        let tracker = self.child_trackers.get_mut(&id.path).filter(|tracker| tracker.generation == id.generation)?;
        let (watch_since, missed_change) = match outcome {
            Ok(stat) => {
                let missed_change = tracker.has_missed_change(&stat);
                tracker.baseline = Baseline::Cversion(stat.cversion);
                (stat.pzxid, missed_change)
            }
            Err(ErrorCode::NoNode) => {
                tracker.restart();
                tracker.child_watch = ChildWatch::NoNode;
                return None;
            }
            Err(ErrorCode::ThrottledOp) => {
                self.trackers_to_check.push(id);
                return None;
            }
            // Normally `NoAuth`. The session may not read the node, so it is not entitled to
            // events about its children. Skip the changes so far, and track from `last_zxid`.
            Err(_) => {
                tracker.baseline = Baseline::Zxid(last_zxid);
                (last_zxid, false)
            }
        };
        tracker.reported_changes = 0;
        tracker.child_watch = ChildWatch::Setting;
        self.deleted_while_setting.insert(id.path, false);
        self.paths.get_mut(id.path).on_server.insert(List::Child);
        let server_path: Arc<str> = self.paths.text(id.path).into();
        if missed_change {
            self.report_missed_change(id.path, &server_path, notify);
        }
        Some((server_path, watch_since))
    }

    /// Sends a `NodeChildrenChanged` to the persistent watches on `path`, which stay set.
    fn report_missed_change(&mut self, path: PathKey, server_path: &str, mut notify: impl FnMut(W, WatchedEvent)) {
        let text = Text::from(server_path);
        self.slots.fire(&mut self.paths.get_mut(path).watches, is_plain_persistent, |watch| {
            let kind = WatchedEventKind::NodeChildrenChanged;
            notify(watch.handle.clone(), WatchedEvent { kind, path: watch.strip_chroot(&text), zxid: None });
        });
    }

    /// Notes that the child watch is set, unless it has fired already.
    pub(in crate::session) fn confirm_tracker_watch(&mut self, id: TrackerId) {
        self.deleted_while_setting.remove(&id.path);
        let Some(tracker) = self.child_trackers.get_mut(&id.path) else { return };
        if tracker.generation == id.generation && tracker.child_watch == ChildWatch::Setting {
            tracker.child_watch = ChildWatch::Set;
        }
    }

    /// Judges a `NodeDeleted` without a zxid that precedes the reply to the tracker's `setWatches`.
    /// If the node was deleted after the `exists`, the server answers that request with a catch-up
    /// event. It is a duplicate if the watches on the path have got an earlier one.
    pub(super) fn repeats_deletion(&self, id: TrackerId, server_path: &str) -> bool {
        self.deleted_while_setting.get(&id.path) == Some(&true) && self.paths.find(server_path) == Some(id.path)
    }

    /// Updates the tracker of `path`, if any, for an event that the server has sent for that path.
    /// Returns whether the path's persistent watches get the event. One-shot watches always do.
    ///
    /// `follows_derived_event` means that the previous event caused a derived one for `path`.
    pub(super) fn track_and_deduplicate(
        &mut self,
        kind: WatchedEventKind,
        path: PathKey,
        zxid: Option<Zxid>,
        follows_derived_event: bool,
    ) -> PersistentDelivery {
        if matches!(kind, WatchedEventKind::NodeCreated | WatchedEventKind::NodeDeleted)
            && let Some(is_deleted) = self.deleted_while_setting.get_mut(&path)
        {
            *is_deleted = kind == WatchedEventKind::NodeDeleted;
        }
        if self.server_keeps_persistent_watch(path) {
            // The server reports child changes to the persistent watch itself, so a tracker is no
            // longer needed.
            self.child_trackers.remove(&path);
            return self.suppress_if_catch_up(kind, zxid);
        }
        match kind {
            WatchedEventKind::NodeChildrenChanged => return self.track_child_event(path, follows_derived_event),
            WatchedEventKind::NodeCreated => self.track_creation(path),
            WatchedEventKind::NodeDeleted => self.track_deletion(path),
            WatchedEventKind::NodeDataChanged => {}
        }
        PersistentDelivery::Deliver
    }

    /// Suppresses a catch-up event, which is meant for a one-shot watch. The persistent watch has
    /// already had an event for that change or, after a reconnect, a `Resync`.
    fn suppress_if_catch_up(&self, kind: WatchedEventKind, zxid: Option<Zxid>) -> PersistentDelivery {
        // Since 3.9, only catch-up events lack a zxid. ClickHouse Keeper never sends one, so a
        // missing zxid counts only if this server's other events have one.
        let is_catch_up = self.events_have_zxid && zxid.is_none();
        if kind == WatchedEventKind::NodeChildrenChanged && is_catch_up {
            PersistentDelivery::Suppress
        } else {
            PersistentDelivery::Deliver
        }
    }

    fn track_child_event(&mut self, path: PathKey, follows_derived_event: bool) -> PersistentDelivery {
        // Unless the child watch is `Set`, this may be a late or catch-up event for a change that
        // was already reported.
        let may_be_duplicate = follows_derived_event
            || self.child_trackers.get(&path).is_some_and(|tracker| tracker.child_watch != ChildWatch::Set);
        if may_be_duplicate {
            // Suppressing is safe: if the change is new, the `exists` reveals it.
            self.schedule_exists(path);
            return PersistentDelivery::Suppress;
        }
        self.track_reported_change(path);
        PersistentDelivery::Deliver
    }

    /// Counts a delivered `NodeChildrenChanged`, whether derived or sent by the server.
    pub(super) fn track_reported_change(&mut self, path: PathKey) {
        let Some(tracker) = self.child_trackers.get_mut(&path) else { return };
        tracker.reported_changes = tracker.reported_changes.wrapping_add(1);
        // The change has used up the child watch.
        self.schedule_exists(path);
    }

    fn track_creation(&mut self, path: PathKey) {
        let Some(tracker) = self.child_trackers.get_mut(&path) else { return };
        tracker.restart();
        self.schedule_exists(path);
    }

    fn track_deletion(&mut self, path: PathKey) {
        let Some(tracker) = self.child_trackers.get_mut(&path) else { return };
        tracker.restart();
        // If an `exists` is pending, its reply sets the next state.
        if tracker.child_watch != ChildWatch::AwaitingStat {
            tracker.child_watch = ChildWatch::NoNode;
        }
    }

    fn schedule_exists(&mut self, path: PathKey) {
        let Some(tracker) = self.child_trackers.get_mut(&path) else { return };
        if tracker.child_watch != ChildWatch::AwaitingStat {
            tracker.child_watch = ChildWatch::AwaitingStat;
            self.trackers_to_check.push(TrackerId { path, generation: tracker.generation });
        }
    }
}
