//! Restores the session's watches after a reconnect.
//!
//! A server forgets a connection's watches when it closes. So the session sends them to the next
//! server in `setWatches` frames, which is called the *replay*. Each frame names the last
//! transaction whose events were all delivered (`since`), and a change since then fires at once.
//!
//! Usually one round over the watched paths is enough. The exception is a *shared* path, which has
//! a persistent or recursive watch and also another kind. A server before 3.9 keeps only the watch
//! mode that was set last (ZOOKEEPER-4466), so the order matters in two cases:
//!
//! * Within a frame, the server sets child watches before recursive ones, which replace them. So if
//!   a path has both, the session sends the child watch in a *second round*.
//! * A frame that the server has throttled is resent out of order. It may then replace a persistent
//!   watch, or set one too late for a one-shot watch that relies on it. So the session replays the
//!   shared paths once more afterwards.

use alloc::{boxed::Box, collections::VecDeque, vec::Vec};

use bytes::{BufMut, Bytes, BytesMut};

use super::{
    Registry,
    lists::{KindSet, List, PERSISTENT_LISTS, can_carry},
    slots::{PathKey, Stage},
};
use crate::{
    Instant, Zxid,
    code::OpCode,
    record::SetWatches,
    request::WatchKind,
    session::{
        frames::{self, xid},
        requests::entry::Internal,
    },
    wire::{Encoder, Text},
};

/// The size of a frame's length field and request header.
const HEAD_BYTES: usize = 4 + 8;
/// The size of a `setWatches2` record without paths: a zxid and five counts.
const EMPTY_BODY_BYTES: usize = 8 + 5 * 4;
/// The number of path lists in `setWatches`. `setWatches2` appends two for persistent watches.
const ONE_SHOT_LIST_COUNT: usize = 3;

/// An encoded `setWatches` request. `internal` tells the session how to handle the reply.
#[derive(Debug)]
pub(in crate::session) struct ReplayFrame {
    pub(in crate::session) op: OpCode,
    pub(in crate::session) internal: Internal,
    pub(in crate::session) frame: Box<[Bytes]>,
}

/// The watches that still have to be set again.
#[derive(Debug, Default)]
pub(in crate::session) struct Replay {
    /// Frames that a busy server has throttled.
    pub(super) to_resend: VecDeque<ReplayFrame>,
    /// The position in the replay that follows a reconnect.
    all_paths: Option<ReplayCursor>,
    /// The position in the extra replay that follows throttled frames.
    shared_paths: Option<ReplayCursor>,
}

impl Replay {
    /// Starts a replay of all watches.
    pub(in crate::session) fn of_all() -> Self {
        Self { to_resend: VecDeque::new(), all_paths: Some(ReplayCursor::default()), shared_paths: None }
    }

    pub(in crate::session) fn add_throttled(&mut self, mut throttled: Throttled) {
        if throttled.has_replay_frame() {
            self.shared_paths = Some(ReplayCursor { only_shared_paths: true, ..ReplayCursor::default() });
        }
        self.to_resend.append(&mut throttled.frames);
    }

    /// Returns whether this sets all watches, and not only those that a busy server has throttled.
    pub(in crate::session) fn covers_all_watches(&self) -> bool {
        self.all_paths.is_some()
    }

    /// Returns whether this builds new frames from the registry, besides resending throttled ones.
    pub(super) fn scans_registry(&self) -> bool {
        self.all_paths.is_some() || self.shared_paths.is_some()
    }

    /// Returns the next frame. It has at most `limit_bytes`, unless a single path is longer.
    pub(in crate::session) fn next<W: Clone>(
        &mut self,
        watches: Option<&mut Registry<W>>,
        since: Zxid,
        limit_bytes: usize,
    ) -> Option<ReplayFrame> {
        if let Some(frame) = self.to_resend.pop_front() {
            return Some(frame);
        }
        let watches = watches?;
        let mut cursors = [&mut self.all_paths, &mut self.shared_paths].into_iter().flatten();
        cursors.find_map(|cursor| watches.next_replay_frame(cursor, since, limit_bytes))
    }
}

/// Frames that a busy server has throttled, and when to resend them.
#[derive(Debug)]
pub(in crate::session) struct Throttled {
    pub(in crate::session) until: Instant,
    pub(in crate::session) frames: VecDeque<ReplayFrame>,
}

impl Throttled {
    /// Returns whether a frame belongs to the replay after a reconnect.
    pub(in crate::session) fn has_replay_frame(&self) -> bool {
        self.frames.iter().any(|frame| matches!(frame.internal, Internal::SetWatches { .. }))
    }
}

#[derive(Clone, Copy, Debug, Default)]
struct ReplayCursor {
    /// The index in `Registry::paths` at which to continue.
    path_index: usize,
    /// How many entries of `WatchKind::ALL` are done for that path. Not 0 only if the previous
    /// frame became full in the middle of the path.
    kinds_done: usize,
    is_second_round: bool,
    /// Whether the first round has left a child watch for the second.
    needs_second_round: bool,
    only_shared_paths: bool,
}

impl<W: Clone> Registry<W> {
    /// Returns the next frame of watches to set again, or `None` when all have been returned.
    fn next_replay_frame(&mut self, cursor: &mut ReplayCursor, since: Zxid, limit_bytes: usize) -> Option<ReplayFrame> {
        let frame = self.fill_frame(cursor, since, limit_bytes);
        if frame.is_some() || cursor.is_second_round || !cursor.needs_second_round {
            return frame;
        }
        *cursor = ReplayCursor {
            is_second_round: true,
            only_shared_paths: cursor.only_shared_paths,
            ..ReplayCursor::default()
        };
        self.fill_frame(cursor, since, limit_bytes)
    }

    /// Fills one frame with watches of the current round, and advances `cursor` past them. Returns
    /// `None` at the end of the round.
    fn fill_frame(&mut self, cursor: &mut ReplayCursor, since: Zxid, limit_bytes: usize) -> Option<ReplayFrame> {
        let mut room = limit_bytes.saturating_sub(HEAD_BYTES + EMPTY_BODY_BYTES);
        let mut lists: [PathList; WatchKind::ALL.len()] = Default::default();
        while let Some((path, next_index)) = self.paths.next(cursor.path_index) {
            let index = next_index - 1;
            // The indices differ if the path at the cursor was removed since the previous frame.
            let kinds_done = if index == cursor.path_index { cursor.kinds_done } else { 0 };
            let kinds = self.kinds_for_round(path, cursor);
            let path_bytes = size_of::<i32>() + self.paths.text(path).len();
            for kind in WatchKind::ALL.into_iter().skip(kinds_done).filter(|kind| kinds.contains(*kind)) {
                let is_frame_full = path_bytes > room && has_paths(&lists);
                if is_frame_full {
                    *cursor = ReplayCursor { path_index: index, kinds_done: kind as usize, ..*cursor };
                    return Some(encode_frame(since, &lists));
                }
                room = room.saturating_sub(path_bytes);
                let list = &mut lists[kind as usize];
                list.count += 1;
                Encoder::new(&mut list.encoded).text(self.paths.text(path));
                self.paths.get_mut(path).on_server.insert(List::of(kind));
            }
            *cursor = ReplayCursor { path_index: next_index, kinds_done: 0, ..*cursor };
            // Before 3.9, the recursive watch replaces the persistent one. The session then has to
            // watch the child list itself, on behalf of the persistent watch.
            if kinds.contains(WatchKind::PersistentRecursive) && kinds.contains(WatchKind::Persistent) {
                self.track_children_if_replaced(path, since);
            }
        }
        has_paths(&lists).then(|| encode_frame(since, &lists))
    }

    /// Returns the kinds of watches to set on `path` in the current round. Notes in
    /// `cursor` if a child watch has to wait for the second round.
    fn kinds_for_round(&mut self, path: PathKey, cursor: &mut ReplayCursor) -> KindSet {
        if cursor.only_shared_paths && !self.is_shared(path) {
            return KindSet::EMPTY;
        }
        let mut kinds = self.kinds_to_set(path);
        let has_recursive = kinds.contains(WatchKind::PersistentRecursive);
        if cursor.is_second_round {
            // The first round may also have skipped the child watch because of a recursive watch
            // that the caller has dropped since.
            let is_child_watch_missing = !self.paths.get(path).on_server.contains(List::Child);
            let was_skipped = kinds.contains(WatchKind::Child) && (has_recursive || is_child_watch_missing);
            return if was_skipped { KindSet::of(WatchKind::Child) } else { KindSet::EMPTY };
        }
        if has_recursive && kinds.contains(WatchKind::Child) {
            cursor.needs_second_round = true;
            kinds.remove(WatchKind::Child);
        }
        kinds
    }

    /// Returns whether a persistent watch shares a path with a watch of another kind.
    fn is_shared(&self, path: PathKey) -> bool {
        let on_server = self.paths.get(path).on_server;
        let lists = self.distinct_watches(path).fold(on_server, |lists, watch| lists.with(List::of(watch.kind)));
        lists.overlaps(PERSISTENT_LISTS) && lists.len() > 1
    }

    /// Returns the kinds of watches that a path needs on the server. Also records which watches are
    /// now *carried*: they get their events through a persistent watch of the same path.
    fn kinds_to_set(&mut self, path: PathKey) -> KindSet {
        let mut kinds = KindSet::EMPTY;
        let mut needs_carrier = false;
        for watch in self.distinct_watches(path) {
            if watch.stage == Stage::Confirmed {
                kinds.insert(watch.kind);
            }
            needs_carrier |= watch.needs_carrier();
        }
        // A queued read may have omitted its watch flag because a persistent watch would carry it.
        // If that watch was dropped since, set one anyway, or the read would get no event.
        if needs_carrier && !can_carry(kinds, WatchKind::Data) && !self.persistent_unsupported {
            kinds.insert(WatchKind::Persistent);
        }
        self.slots.set_carried(&mut self.paths.get_mut(path).watches, |kind| Some(can_carry(kinds, kind)));
        kinds
    }
}

/// The encoded paths of one frame, for one `WatchKind`.
#[derive(Default)]
struct PathList {
    count: i32,
    encoded: BytesMut,
}

fn has_paths(lists: &[PathList]) -> bool {
    lists.iter().any(|list| list.count > 0)
}

fn encode_frame(since: Zxid, lists: &[PathList]) -> ReplayFrame {
    let (one_shot_lists, persistent_lists) = lists.split_at(ONE_SHOT_LIST_COUNT);
    let persistent = has_paths(persistent_lists);
    let (op, lists) = if persistent { (OpCode::SetWatches2, lists) } else { (OpCode::SetWatches, one_shot_lists) };
    let path_bytes: usize = lists.iter().map(|list| list.encoded.len()).sum();
    let mut body = BytesMut::with_capacity(EMPTY_BODY_BYTES + path_bytes);
    body.put_i64(since.0);
    for list in lists {
        body.put_i32(list.count);
        body.put_slice(&list.encoded);
    }
    let head = frames::head(xid::SET_WATCHES, op, body.len());
    ReplayFrame { op, internal: Internal::SetWatches { persistent }, frame: Box::new([head, body.freeze()]) }
}

/// Writes a [`OpCode::SetWatches`] record that sets one watch again.
pub(in crate::session) fn encode_single_watch(path: &str, kind: WatchKind, since: Zxid, out: &mut Encoder<'_>) {
    let list = |of| Some(if of == kind { alloc::vec![Some(Text::from(path))] } else { Vec::new() });
    out.put(&SetWatches {
        relative_zxid: since,
        data_watches: list(WatchKind::Data),
        exist_watches: list(WatchKind::Exist),
        child_watches: list(WatchKind::Child),
    });
}
