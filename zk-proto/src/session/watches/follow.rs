//! Keeps `NodeChildrenChanged` events coming for a persistent watch that shares its path with a
//! recursive one. The session then *follows* the node's child list.
//!
//! Before 3.9, a server keeps one mode for each path, and a recursive watch replaces a persistent
//! one (ZOOKEEPER-4466). It reports the node itself and its children, but a child only to sessions
//! that may read that child. A persistent watch gets every change of the list if the session may
//! read the parent. So the session sets a one-shot watch on the list, and sets it again whenever it
//! has fired.
//!
//! While that watch is not set, the server does not report hidden children. An `exists` closes the
//! gap: `cversion` counts the changes of the list, and is compared with the number of changes that
//! were reported. `pzxid` is the transaction from which to watch the list again.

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

/// The id of a followed list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::session) struct ListId {
    path: PathKey,
    generation: u32,
}

#[derive(Debug)]
pub(super) struct Followed {
    generation: u32,
    known: Coverage,
    /// The number of changes that the watches got events for since `known`.
    reported: i32,
    step: Step,
}

/// The point up to which the watches got events for all changes.
#[derive(Debug)]
enum Coverage {
    Transaction(Zxid),
    /// The `cversion` of the parent.
    Version(i32),
}

#[derive(Debug, PartialEq, Eq)]
enum Step {
    /// An `exists` is to be sent, or was not answered yet.
    Reading,
    /// The one-shot watch is being set. An event may be older than it.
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
        let is_wanted = |watch: &Watch<W>| (watch.kind, watch.stage) == (WatchKind::Persistent, Stage::Set);
        if !is_replaced || self.followed.contains_key(&path) || !self.groups(path).any(is_wanted) {
            return;
        }
        self.last_list_generation = self.last_list_generation.wrapping_add(1);
        let known = Coverage::Transaction(known);
        let followed = Followed { generation: self.last_list_generation, known, reported: 0, step: Step::Set };
        self.followed.insert(path, followed);
        self.read_list(path);
    }

    /// Returns a followed list, if its parent has to be read by `exists`.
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
        mut notify: impl FnMut(W, WatchedEvent),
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
                followed.step = Step::Missing;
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
        followed.step = Step::Setting;
        let record = self.paths.get_mut(id.path);
        record.on_server |= List::Child.bit();
        let server_path: Arc<str> = self.paths.text(id.path).into();
        if is_missed {
            let text = Text::from(&*server_path);
            let is_persistent = |watch: &Watch<W>| watch.kind == WatchKind::Persistent;
            self.slots.fire(&mut self.paths.get_mut(id.path).watches, is_persistent, |watch| {
                let kind = WatchedEventKind::NodeChildrenChanged;
                notify(watch.handle.clone(), WatchedEvent { kind, path: watch.path_of(&text), zxid: None });
            });
        }
        Some((server_path, since))
    }

    /// Notes that the watch on the list is set, unless it has fired already.
    pub(in crate::session) fn list_was_set(&mut self, id: ListId) {
        let followed = self.followed.get_mut(&id.path).filter(|followed| followed.generation == id.generation);
        if let Some(followed) = followed.filter(|followed| followed.step == Step::Setting) {
            followed.step = Step::Set;
        }
    }

    /// Handles an event of a node with a list that may be followed. Returns whether persistent
    /// watches on the node get the event too.
    ///
    /// `list_notified` says that the previous event was about a child, and that the watches then
    /// got an event for the list.
    pub(super) fn notifies_followers(
        &mut self,
        kind: WatchedEventKind,
        path: PathKey,
        zxid: Option<Zxid>,
        list_notified: bool,
    ) -> bool {
        let is_of_list = kind == WatchedEventKind::NodeChildrenChanged;
        let was_notified = list_notified && is_of_list;
        if self.modes_apart && self.paths.get(path).on_server & List::Persistent.bit() != 0 {
            self.followed.remove(&path);
            // An event without a transaction id is older than a one-shot watch that was just set.
            // The persistent watch got it at the time.
            return !is_of_list || zxid.is_some() || !self.events_have_zxid;
        }
        let Some(followed) = self.followed.get_mut(&path) else { return !was_notified };
        match kind {
            WatchedEventKind::NodeChildrenChanged => {
                // Otherwise, the reply to `exists` shows whether the watches have missed an event.
                let is_unreported = followed.step == Step::Set && !was_notified;
                followed.reported = followed.reported.wrapping_add(i32::from(is_unreported));
                self.read_list(path);
                is_unreported
            }
            WatchedEventKind::NodeCreated => {
                followed.restart();
                self.read_list(path);
                true
            }
            WatchedEventKind::NodeDeleted => {
                followed.restart();
                if followed.step != Step::Reading {
                    followed.step = Step::Missing;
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
            self.read_list(path);
        }
    }

    fn read_list(&mut self, path: PathKey) {
        if let Some(followed) = self.followed.get_mut(&path).filter(|followed| followed.step != Step::Reading) {
            followed.step = Step::Reading;
            self.lists_to_read.push(ListId { path, generation: followed.generation });
        }
    }
}
