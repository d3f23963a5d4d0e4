//! The lists of watches that a server keeps, and how each kind of watch relates to them.
//!
//! Sets of lists and sets of watch kinds are both `u8` masks: see [`List::bit`] and [`bit`].

use crate::{code::WatcherType, request::WatchKind, session::WatchedEventKind};

/// The lists that a server keeps for a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum List {
    Data,
    Child,
    Persistent,
    Recursive,
}

impl List {
    pub(super) const ALL: [Self; 4] = [Self::Data, Self::Child, Self::Persistent, Self::Recursive];

    pub(super) fn of(kind: WatchKind) -> Self {
        match kind {
            WatchKind::Data | WatchKind::Exist => Self::Data,
            WatchKind::Child => Self::Child,
            WatchKind::Persistent => Self::Persistent,
            WatchKind::PersistentRecursive => Self::Recursive,
        }
    }

    pub(super) fn bit(self) -> u8 {
        1 << self as u8
    }

    pub(super) fn watcher_type(self) -> WatcherType {
        match self {
            Self::Data => WatcherType::Data,
            Self::Child => WatcherType::Children,
            Self::Persistent => WatcherType::Persistent,
            Self::Recursive => WatcherType::PersistentRecursive,
        }
    }
}

pub(super) const PERSISTENT_LISTS: u8 = 1 << List::Persistent as u8 | 1 << List::Recursive as u8;

/// Returns a kind as a bit in a set.
pub(super) fn bit(kind: WatchKind) -> u8 {
    1 << kind as u8
}

/// Converts a mask of lists to a mask of watch kinds, ignoring the one-shot lists.
pub(super) fn persistent_kinds(lists: u8) -> u8 {
    let kinds = [(List::Persistent, WatchKind::Persistent), (List::Recursive, WatchKind::PersistentRecursive)];
    kinds.into_iter().filter(|(list, _)| lists & list.bit() != 0).fold(0, |kinds, (_, kind)| kinds | bit(kind))
}

/// Returns whether the existing watches on a path (the mask `kinds`) can *carry* a further watch of
/// `kind`. They can if they get every event that it would get, so that it needs no entry of its own
/// on the server.
///
/// A recursive watch cannot carry a child watch, because their ACL checks differ. The recursive
/// watch reports a child only if the session may read that child, whereas the child watch needs
/// only the permission to read the parent.
pub(super) fn can_carry(kinds: u8, kind: WatchKind) -> bool {
    let persistent = kinds & bit(WatchKind::Persistent) != 0;
    let recursive = kinds & bit(WatchKind::PersistentRecursive) != 0;
    match kind {
        WatchKind::PersistentRecursive => false,
        WatchKind::Persistent => recursive,
        WatchKind::Data | WatchKind::Exist => recursive || persistent,
        // Before 3.9, a recursive watch may have replaced the persistent one.
        WatchKind::Child => persistent && !recursive,
    }
}

/// Returns the one-shot lists that an event of this kind uses up on the server.
pub(super) fn fired_lists(kind: WatchedEventKind) -> u8 {
    match kind {
        WatchedEventKind::NodeCreated | WatchedEventKind::NodeDataChanged => List::Data.bit(),
        WatchedEventKind::NodeDeleted => List::Data.bit() | List::Child.bit(),
        WatchedEventKind::NodeChildrenChanged => List::Child.bit(),
        WatchedEventKind::Resync | WatchedEventKind::Unsupported => 0,
    }
}

/// Returns whether a watch on the event's own path gets the event. Recursive watches are handled
/// separately.
pub(super) fn receives(watch: WatchKind, event: WatchedEventKind) -> bool {
    match event {
        WatchedEventKind::NodeCreated | WatchedEventKind::NodeDataChanged => {
            matches!(watch, WatchKind::Data | WatchKind::Exist | WatchKind::Persistent)
        }
        WatchedEventKind::NodeDeleted => watch != WatchKind::PersistentRecursive,
        WatchedEventKind::NodeChildrenChanged => matches!(watch, WatchKind::Child | WatchKind::Persistent),
        WatchedEventKind::Resync | WatchedEventKind::Unsupported => false,
    }
}
