//! Chooses the watches for each `setWatches` frame after a reconnect.
//!
//! Usually one round over the watched paths is enough. But suppose that `/a` has a child watch and
//! a recursive watch. Both are needed, because the recursive watch omits children that the session
//! may not read.
//!
//! Before 3.9, a server has two watch tables, data and child, with one watch per path in each
//! (ZOOKEEPER-4466). It sets the recursive watches of a frame last and in both tables, which would
//! replace the child watch. So the child watch is postponed to a second round. The recursive watch
//! survives that, because it needs only its entry in the data table.
//!
//! A *carried* watch gets its events through a persistent or recursive one, its *carrier*.
//!
//! A path's `on_server` records which watches the server should have, each as a [`List`]: data,
//! child, persistent or recursive. A *shared* path has several, including one of the last two.

use super::{ReplayFrame, frame::FrameBuilder};
use crate::{
    Zxid,
    request::WatchKind,
    session::watches::{
        PathKey, Registry, Stage,
        lists::{KindSet, List, PERSISTENT_LISTS, can_carry},
    },
};

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ReplayCursor {
    /// The index in `Registry::paths` at which to continue.
    path_index: usize,
    /// How many entries of `WatchKind::ALL` are done for that path. Not 0 only if the previous
    /// frame became full in the middle of the path.
    kinds_done: usize,
    round: Round,
    only_shared_paths: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Round {
    #[default]
    First,
    /// The first round, once it has postponed a child watch.
    FirstOfTwo,
    Second,
}

impl ReplayCursor {
    /// Starts an extra replay of the shared paths. A frame that the server has throttled is resent
    /// late, so its watches may replace others there. This replay restores the order.
    pub(super) fn over_shared_paths() -> Self {
        Self { only_shared_paths: true, ..Self::default() }
    }

    fn move_to(&mut self, path_index: usize) {
        self.path_index = path_index;
        self.kinds_done = 0;
    }

    /// Returns the kinds that remain for the first round.
    fn postpone_conflicting_child_watch(&mut self, mut kinds: KindSet) -> KindSet {
        if kinds.contains(WatchKind::PersistentRecursive) && kinds.contains(WatchKind::Child) {
            self.round = Round::FirstOfTwo;
            kinds.remove(WatchKind::Child);
        }
        kinds
    }
}

impl<W: Clone> Registry<W> {
    /// Returns the next frame, if any. The server will fire its watches for changes after `since`.
    pub(super) fn next_replay_frame(
        &mut self,
        cursor: &mut ReplayCursor,
        since: Zxid,
        limit_bytes: usize,
    ) -> Option<ReplayFrame> {
        let frame = self.fill_frame(cursor, since, limit_bytes);
        if frame.is_some() || cursor.round != Round::FirstOfTwo {
            return frame;
        }
        cursor.round = Round::Second;
        cursor.move_to(0);
        self.fill_frame(cursor, since, limit_bytes)
    }

    /// Returns `None` at the end of the round.
    fn fill_frame(&mut self, cursor: &mut ReplayCursor, since: Zxid, limit_bytes: usize) -> Option<ReplayFrame> {
        let mut frame = FrameBuilder::new(limit_bytes);
        while let Some((path, next_index)) = self.paths.next(cursor.path_index) {
            let found_index = next_index - 1;
            let has_skipped_free_slots = found_index != cursor.path_index;
            if has_skipped_free_slots {
                cursor.move_to(found_index);
            }
            let kinds = self.prepare_path(path, cursor);
            for kind in WatchKind::ALL.into_iter().skip(cursor.kinds_done).filter(|kind| kinds.contains(*kind)) {
                if !frame.try_add(kind, self.paths.text(path)) {
                    // A kind's discriminant is its index in `ALL`.
                    cursor.kinds_done = kind as usize;
                    return frame.finish(since);
                }
                self.paths.get_mut(path).on_server.insert(List::of(kind));
            }
            cursor.move_to(next_index);
            // If the server is older than 3.9, the recursive watch replaces the persistent one, but
            // does not report `NodeChildrenChanged`. The session then tracks the child list itself.
            if kinds.contains(WatchKind::PersistentRecursive) && kinds.contains(WatchKind::Persistent) {
                self.track_children_if_replaced(path, since);
            }
        }
        frame.finish(since)
    }

    /// Returns the kinds to send in this round.
    fn prepare_path(&mut self, path: PathKey, cursor: &mut ReplayCursor) -> KindSet {
        if cursor.only_shared_paths && !self.is_shared(path) {
            return KindSet::EMPTY;
        }
        let needed = self.needed_kinds(path);
        // The server will have the `needed` kinds, so these decide which watches are carried.
        self.slots.recompute_carried(&mut self.paths.get_mut(path).watches, |watch| can_carry(needed, watch.kind));
        match cursor.round {
            Round::First | Round::FirstOfTwo => cursor.postpone_conflicting_child_watch(needed),
            Round::Second => self.second_round_kinds(path, needed),
        }
    }

    /// Returns only the child watch, if the path needs one and the server may lack it.
    fn second_round_kinds(&self, path: PathKey, needed: KindSet) -> KindSet {
        // If the recursive watch was dropped between the rounds, `may_be_replaced` is false, but
        // the postponed child watch must still be sent.
        let is_missing = !self.paths.get(path).on_server.contains(List::Child);
        let may_be_replaced = needed.contains(WatchKind::PersistentRecursive);
        let should_send = needed.contains(WatchKind::Child) && (is_missing || may_be_replaced);
        if should_send { KindSet::of(WatchKind::Child) } else { KindSet::EMPTY }
    }

    fn is_shared(&self, path: PathKey) -> bool {
        let watches = self.one_watch_per_kind_and_state(path);
        let lists = watches.fold(self.paths.get(path).on_server, |lists, watch| lists.with(List::of(watch.kind)));
        lists.overlaps(PERSISTENT_LISTS) && lists.len() > 1
    }

    fn needed_kinds(&self, path: PathKey) -> KindSet {
        let mut kinds = KindSet::EMPTY;
        let mut needs_carrier = false;
        for watch in self.one_watch_per_kind_and_state(path) {
            // Skip an unconfirmed watch, because its own request is still to set it.
            if watch.stage == Stage::Confirmed {
                kinds.insert(watch.kind);
            }
            needs_carrier |= watch.needs_carrier();
        }
        // A queued read that relies on a carrier was encoded without its watch flag. If the caller
        // has dropped the carrier since, set a persistent watch anyway, or the read gets no event.
        let has_carrier = kinds.contains(WatchKind::Persistent) || kinds.contains(WatchKind::PersistentRecursive);
        if needs_carrier && !has_carrier && !self.persistent_unsupported {
            kinds.insert(WatchKind::Persistent);
        }
        kinds
    }
}
