//! Keeps `NodeChildrenChanged` events coming for a persistent watch that shares its path with a
//! recursive one. The session then *follows* the node's child list.
//!
//! Before 3.9, a server keeps one mode for each path, and a recursive watch replaces a persistent
//! one (ZOOKEEPER-4466). That can lose events. The recursive watch reports a created or deleted
//! child only if the session may read that *child*. The persistent watch would have reported it if
//! the session may read the *parent*.
//!
//! So the session keeps a one-shot child watch on the parent. Each time that watch fires, it:
//!
//! * sends an `exists` for the parent;
//! * compares the `cversion` in the reply, which counts the changes of the child list, with the
//!   number of changes that it has reported, and emits an event if one was missed;
//! * sets the child watch again, starting from the `pzxid` in the reply.
//!
//! None of this is needed if the server is known to keep several modes per path (`modes_apart`).

use alloc::sync::Arc;

use super::{
    Registry,
    lists::List,
    slots::PathKey,
    slots::{Stage, Watch},
};
use crate::{
    Zxid,
    code::ErrorCode,
    record::Stat,
    request::WatchKind,
    session::{WatchedEvent, WatchedEventKind},
    wire::Text,
};

/// The id of a followed list. A `PathKey` can be reused, so `generation` identifies late replies
/// for a list that is no longer followed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::session) struct ListId {
    path: PathKey,
    generation: u32,
}

/// The state of one followed child list.
#[derive(Debug)]
pub(super) struct Followed {
    generation: u32,
    known: Coverage,
    /// The number of changes that the watches got events for since `known`.
    reported: i32,
    /// How far the session is with setting the one-shot child watch again.
    step: ChildWatch,
}

/// The last state of the child list that the persistent watches are known to have been told of.
#[derive(Debug)]
enum Coverage {
    /// The list as of this zxid. Used while the `cversion` is not known.
    Transaction(Zxid),
    /// The `cversion` of the parent.
    Version(i32),
}

/// The state of the one-shot child watch.
#[derive(Debug, PartialEq, Eq)]
enum ChildWatch {
    /// An `exists` is to be sent, or was not answered yet.
    Reading,
    /// The one-shot watch is being set. An event that arrives now may be for an earlier change.
    Setting,
    /// The one-shot watch is set: it will report the next change.
    Set,
    /// The node does not exist. The recursive watch will report its creation.
    Missing,
}

impl Followed {
    /// The node was created or deleted, so its list starts from the beginning.
    fn restart(&mut self) {
        self.known = Coverage::Version(0);
        self.reported = 0;
    }
}

impl<W: Clone> Registry<W> {
    /// Follows the list of a path, if a persistent watch needs that. The watches got events for all
    /// changes up to `known`.
    pub(super) fn follow_if_replaced(&mut self, path: PathKey, known: Zxid) {
        let is_replaced = !self.modes_apart && self.paths.get(path).on_server & List::Recursive.bit() != 0;
        let is_active_persistent = |watch: &Watch<W>| watch.kind == WatchKind::Persistent && watch.stage == Stage::Set;
        if !is_replaced || self.followed.contains_key(&path) || !self.groups(path).any(is_active_persistent) {
            return;
        }
        self.last_list_generation = self.last_list_generation.wrapping_add(1);
        let known = Coverage::Transaction(known);
        // `Set` is only a placeholder: `schedule_exists` changes it to `Reading`.
        let followed = Followed { generation: self.last_list_generation, known, reported: 0, step: ChildWatch::Set };
        self.followed.insert(path, followed);
        self.schedule_exists(path);
    }

    /// Removes and returns the next list that needs an `exists`, with the path of its node.
    pub(in crate::session) fn next_list_to_read(&mut self) -> Option<(ListId, Arc<str>)> {
        while let Some(id) = self.lists_to_read.pop() {
            if self.followed.get(&id.path).is_some_and(|followed| followed.generation == id.generation) {
                return Some((id, self.paths.text(id.path).into()));
            }
        }
        None
    }

    /// Handles the reply to the `exists`. Returns the path, and the transaction from which to watch
    /// its list again.
    pub(in crate::session) fn list_was_read(
        &mut self,
        id: ListId,
        outcome: Result<Stat, ErrorCode>,
        last_zxid: Zxid,
        notify: impl FnMut(W, WatchedEvent),
    ) -> Option<(Arc<str>, Zxid)> {
        let followed = self.followed.get_mut(&id.path).filter(|followed| followed.generation == id.generation)?;
        let (since, is_missed) = match outcome {
            Ok(stat) => {
                let is_missed = match followed.known {
                    Coverage::Transaction(known) => stat.pzxid > known,
                    Coverage::Version(version) => stat.cversion.wrapping_sub(version) != followed.reported,
                };
                followed.known = Coverage::Version(stat.cversion);
                (stat.pzxid, is_missed)
            }
            Err(ErrorCode::NoNode) => {
                followed.restart();
                followed.step = ChildWatch::Missing;
                return None;
            }
            // The server is too busy: ask again.
            Err(ErrorCode::ThrottledOp) => {
                self.lists_to_read.push(id);
                return None;
            }
            // A session that may not read the parent gets no events for its list until an ACL
            // allows it.
            Err(_) => {
                followed.known = Coverage::Transaction(last_zxid);
                (last_zxid, false)
            }
        };
        followed.reported = 0;
        followed.step = ChildWatch::Setting;
        let record = self.paths.get_mut(id.path);
        record.on_server |= List::Child.bit();
        let server_path: Arc<str> = self.paths.text(id.path).into();
        if is_missed {
            self.report_missed_change(id.path, &server_path, notify);
        }
        Some((server_path, since))
    }

    /// Emits a `NodeChildrenChanged` to the persistent watches on a path.
    fn report_missed_change(&mut self, path: PathKey, server_path: &str, mut notify: impl FnMut(W, WatchedEvent)) {
        let text = Text::from(server_path);
        let is_persistent = |watch: &Watch<W>| watch.kind == WatchKind::Persistent;
        self.slots.fire(&mut self.paths.get_mut(path).watches, is_persistent, |watch| {
            let kind = WatchedEventKind::NodeChildrenChanged;
            notify(watch.handle.clone(), WatchedEvent { kind, path: watch.path_of(&text), zxid: None });
        });
    }

    /// Notes that the watch on the list is set, unless it has fired already.
    pub(in crate::session) fn list_was_set(&mut self, id: ListId) {
        let Some(followed) = self.followed.get_mut(&id.path) else { return };
        if followed.generation == id.generation && followed.step == ChildWatch::Setting {
            followed.step = ChildWatch::Set;
        }
    }

    /// Updates the followed list of `path`, if any, for an event on that path. Returns whether the
    /// persistent watches on the path get the event.
    ///
    /// `list_notified` says that the session has just derived a `NodeChildrenChanged` for this path
    /// from an event of a child. The same event from the server is then a duplicate.
    pub(super) fn notifies_followers(
        &mut self,
        kind: WatchedEventKind,
        path: PathKey,
        zxid: Option<Zxid>,
        list_notified: bool,
    ) -> bool {
        let is_children_changed = kind == WatchedEventKind::NodeChildrenChanged;
        let was_notified = list_notified && is_children_changed;
        // The server has kept the persistent watch, so there is no need to follow the list.
        if self.modes_apart && self.paths.get(path).on_server & List::Persistent.bit() != 0 {
            self.followed.remove(&path);
            // If this server normally sends a zxid, an event without one comes from setting the
            // one-shot watch, and reports a past change. The persistent watch has already got that.
            let is_past_change = is_children_changed && zxid.is_none() && self.events_have_zxid;
            return !is_past_change;
        }
        let Some(followed) = self.followed.get_mut(&path) else { return !was_notified };
        match kind {
            WatchedEventKind::NodeChildrenChanged => {
                // Pass the event on only if the one-shot watch was `Set`. In the other states, the
                // reply to the next `exists` shows whether a change went unreported.
                let is_unreported = followed.step == ChildWatch::Set && !was_notified;
                if is_unreported {
                    followed.reported = followed.reported.wrapping_add(1);
                }
                self.schedule_exists(path);
                is_unreported
            }
            WatchedEventKind::NodeCreated => {
                followed.restart();
                self.schedule_exists(path);
                true
            }
            WatchedEventKind::NodeDeleted => {
                followed.restart();
                if followed.step != ChildWatch::Reading {
                    followed.step = ChildWatch::Missing;
                }
                true
            }
            WatchedEventKind::NodeDataChanged | WatchedEventKind::Resync | WatchedEventKind::Unsupported => true,
        }
    }

    /// Notes that persistent watches got an event for the list, derived from a recursive watch's
    /// event.
    pub(super) fn note_list_notified(&mut self, path: PathKey) {
        self.list_notified = Some(path);
        if let Some(followed) = self.followed.get_mut(&path) {
            followed.reported = followed.reported.wrapping_add(1);
            // The same change uses up the one-shot watch on the list.
            self.schedule_exists(path);
        }
    }

    fn schedule_exists(&mut self, path: PathKey) {
        let Some(followed) = self.followed.get_mut(&path) else { return };
        if followed.step != ChildWatch::Reading {
            followed.step = ChildWatch::Reading;
            self.lists_to_read.push(ListId { path, generation: followed.generation });
        }
    }
}
