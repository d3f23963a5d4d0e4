//! The four lists of watched paths that a server keeps for a connection, and which events each kind
//! of watch gets.

use core::marker::PhantomData;

use crate::{code::WatcherType, request::WatchKind, session::WatchedEventKind};

/// Five kinds of watch need only four lists, because `Data` and `Exist` watches share one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::session) enum List {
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

    pub(super) fn watcher_type(self) -> WatcherType {
        match self {
            Self::Data => WatcherType::Data,
            Self::Child => WatcherType::Children,
            Self::Persistent => WatcherType::Persistent,
            Self::Recursive => WatcherType::PersistentRecursive,
        }
    }
}

pub(in crate::session) type ListSet = Set<List>;
pub(super) type KindSet = Set<WatchKind>;

// Built from bits, because `Set::of` is not `const`.
pub(super) const PERSISTENT_LISTS: ListSet = Set(1 << List::Persistent as u8 | 1 << List::Recursive as u8, PhantomData);

/// Returns the kinds of the persistent and recursive watches on these lists.
pub(super) fn persistent_kinds(lists: ListSet) -> KindSet {
    let mut kinds = KindSet::EMPTY;
    for kind in [WatchKind::Persistent, WatchKind::PersistentRecursive] {
        if lists.contains(List::of(kind)) {
            kinds.insert(kind);
        }
    }
    kinds
}

/// Returns whether the existing watches on a path (`kinds`) can carry a further watch of `kind`.
pub(super) fn can_carry(kinds: KindSet, kind: WatchKind) -> bool {
    let persistent = kinds.contains(WatchKind::Persistent);
    let recursive = kinds.contains(WatchKind::PersistentRecursive);
    match kind {
        WatchKind::Data | WatchKind::Exist => recursive || persistent,
        // A recursive watch gets no events for children that the session may not read, so it cannot
        // carry a child watch. Nor can a persistent watch beside a recursive one: a server before
        // 3.9 keeps only one of the two (ZOOKEEPER-4466).
        WatchKind::Child => persistent && !recursive,
        // A server before 3.9 cannot keep both, so the recursive watch must carry this one. The
        // module `child_tracking` supplies the missing events for unreadable children.
        WatchKind::Persistent => recursive,
        WatchKind::PersistentRecursive => false,
    }
}

/// Returns the one-shot lists that an event of this kind uses up on the server.
pub(super) fn fired_lists(kind: WatchedEventKind) -> ListSet {
    match kind {
        WatchedEventKind::NodeCreated | WatchedEventKind::NodeDataChanged => ListSet::of(List::Data),
        WatchedEventKind::NodeDeleted => ListSet::of(List::Data).with(List::Child),
        WatchedEventKind::NodeChildrenChanged => ListSet::of(List::Child),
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
    }
}

/// A set of enum variants, in one byte.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::session) struct Set<T>(u8, PhantomData<T>);

pub(in crate::session) trait Member: Copy {
    fn bit(self) -> u8;
}

impl Member for List {
    #[inline]
    fn bit(self) -> u8 {
        1 << self as u8
    }
}

impl Member for WatchKind {
    #[inline]
    fn bit(self) -> u8 {
        1 << self as u8
    }
}

impl<T: Member> Set<T> {
    pub(super) const EMPTY: Self = Self(0, PhantomData);

    pub(super) fn of(member: T) -> Self {
        Self(member.bit(), PhantomData)
    }

    pub(super) fn len(self) -> u32 {
        self.0.count_ones()
    }

    pub(super) fn is_empty(self) -> bool {
        self.0 == 0
    }

    pub(super) fn contains(self, member: T) -> bool {
        self.overlaps(Self::of(member))
    }

    pub(super) fn overlaps(self, other: Self) -> bool {
        self.0 & other.0 != 0
    }

    pub(super) fn union(self, other: Self) -> Self {
        Self(self.0 | other.0, PhantomData)
    }

    pub(super) fn with(self, member: T) -> Self {
        self.union(Self::of(member))
    }

    pub(super) fn insert(&mut self, member: T) {
        self.0 |= member.bit();
    }

    pub(super) fn remove(&mut self, member: T) {
        self.remove_all(Self::of(member));
    }

    pub(super) fn remove_all(&mut self, other: Self) {
        self.0 &= !other.0;
    }
}
