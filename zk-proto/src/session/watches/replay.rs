//! Restores the session's watches after a reconnect.
//!
//! A server forgets a connection's watches when it closes. So the session sends them to the next
//! server in `setWatches` frames, which is called the *replay*. Each frame names the last
//! transaction whose events were all delivered (`since`), and a change since then fires at once.
//!
//! Before 3.9, a server keeps one watch mode per path, so a new watch can replace a persistent one
//! (ZOOKEEPER-4466). So the order of frames matters. For the same reason, a queued request may omit
//! its watch flag, and rely on a persistent watch of its path to *carry* its events.

use alloc::{
    boxed::Box,
    collections::{BTreeMap, VecDeque},
    vec::Vec,
};

use bytes::{BufMut, Bytes, BytesMut};

use super::{
    Registry, WireMode,
    lists::{KindSet, List, PERSISTENT_LISTS, can_carry, persistent_kinds},
    slots::{PathKey, Stage},
};
use crate::{
    Instant, Zxid,
    code::OpCode,
    record::SetWatches,
    request::WatchKind,
    session::{
        frames::{self, xid},
        requests::{entry::Internal, send_queue::SendQueue},
    },
    wire::{Encoder, Text},
};

/// The size of a frame's length field and request header.
const HEAD_BYTES: usize = 4 + 8;
/// The size of a `setWatches2` record without paths: a zxid and five counts.
const EMPTY_BODY_BYTES: usize = 8 + 5 * 4;
/// The number of path lists in `setWatches`. `setWatches2` appends two for persistent watches.
const ONE_SHOT_LIST_COUNT: usize = 3;

/// A frame that sets watches again, and the owner of its reply.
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
    /// The position in the replay of all watches, until that is complete.
    cursor: Option<ReplayCursor>,
    /// The position in an extra replay of the paths that a persistent watch shares with another
    /// kind. It runs after throttled frames were resent. Resending changes the order of frames,
    /// which can break a shared path in two ways:
    ///
    /// * The resent frame replaces a persistent watch (ZOOKEEPER-4466).
    /// * A one-shot watch has relied on a persistent one that was not set yet.
    shared: Option<ReplayCursor>,
}

impl Replay {
    /// Starts a replay of all watches.
    pub(in crate::session) fn of_all() -> Self {
        Self { to_resend: VecDeque::new(), cursor: Some(ReplayCursor::default()), shared: None }
    }

    /// Adds frames that a busy server has throttled.
    pub(in crate::session) fn add_throttled(&mut self, mut throttled: Throttled) {
        if throttled.has_replay_frame() {
            self.shared = Some(ReplayCursor { only_shared: true, ..ReplayCursor::default() });
        }
        self.to_resend.append(&mut throttled.frames);
    }

    /// Returns whether this sets all watches, and not only those that a busy server has throttled.
    pub(in crate::session) fn covers_all_watches(&self) -> bool {
        self.cursor.is_some()
    }

    /// Returns whether this builds new frames from the registry, besides resending throttled ones.
    pub(super) fn scans_registry(&self) -> bool {
        self.cursor.is_some() || self.shared.is_some()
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
        let mut cursors = [&mut self.cursor, &mut self.shared].into_iter().flatten();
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

/// The progress of a replay.
#[derive(Clone, Copy, Debug, Default)]
struct ReplayCursor {
    /// The index in `Registry::paths` at which to continue.
    path: usize,
    /// How many entries of `WatchKind::ALL` are done for that path. Not 0 only if the previous
    /// frame became full in the middle of the path.
    kinds: usize,
    /// Whether this is the second round over the paths. It sets the child watches that share a path
    /// with a recursive watch: see `next_replay_frame`.
    is_second_round: bool,
    /// Whether the first round has left out such a watch.
    needs_second_round: bool,
    /// Whether to replay only *shared* paths, which have a persistent watch and another kind.
    only_shared: bool,
}

impl<W: Clone> Registry<W> {
    /// Returns the next frame of watches to set again, or `None` when all have been returned.
    ///
    /// The replay takes up to two rounds over the paths. A server before 3.9 sets a frame's child
    /// watches before its recursive ones, and a recursive watch replaces a child watch on the same
    /// path. So the first round skips such child watches, and the second sends them in later
    /// frames.
    fn next_replay_frame(&mut self, cursor: &mut ReplayCursor, since: Zxid, limit_bytes: usize) -> Option<ReplayFrame> {
        let frame = self.next_of_round(cursor, since, limit_bytes);
        if frame.is_some() || cursor.is_second_round || !cursor.needs_second_round {
            return frame;
        }
        *cursor = ReplayCursor { is_second_round: true, only_shared: cursor.only_shared, ..ReplayCursor::default() };
        self.next_of_round(cursor, since, limit_bytes)
    }

    /// Fills one frame with watches of the current round, and advances `cursor` past them. Returns
    /// `None` at the end of the round.
    fn next_of_round(&mut self, cursor: &mut ReplayCursor, since: Zxid, limit_bytes: usize) -> Option<ReplayFrame> {
        let mut room = limit_bytes.saturating_sub(HEAD_BYTES + EMPTY_BODY_BYTES);
        let mut lists: [PathList; WatchKind::ALL.len()] = Default::default();
        while let Some((path, next_index)) = self.paths.next(cursor.path) {
            let index = next_index - 1;
            // If the path at the cursor was removed, `cursor.kinds` does not apply to this one.
            let kinds_done = if index == cursor.path { cursor.kinds } else { 0 };
            let kinds = self.kinds_for_round(path, cursor);
            let path_bytes = size_of::<i32>() + self.paths.text(path).len();
            for kind in WatchKind::ALL.into_iter().skip(kinds_done).filter(|kind| kinds.contains(*kind)) {
                let is_frame_full = path_bytes > room && has_paths(&lists);
                if is_frame_full {
                    *cursor = ReplayCursor { path: index, kinds: kind as usize, ..*cursor };
                    return Some(encode_frame(since, &lists));
                }
                room = room.saturating_sub(path_bytes);
                let list = &mut lists[kind as usize];
                list.count += 1;
                Encoder::new(&mut list.encoded).text(self.paths.text(path));
                self.paths.get_mut(path).on_server.insert(List::of(kind));
            }
            *cursor = ReplayCursor { path: next_index, kinds: 0, ..*cursor };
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
        if cursor.only_shared && !self.is_shared(path) {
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

    /// Returns the kinds of watches that a path needs on the server. Also updates
    /// the `carried` flags of the path's watches to match.
    fn kinds_to_set(&mut self, path: PathKey) -> KindSet {
        let mut kinds = KindSet::EMPTY;
        let mut needs_carrier = false;
        for watch in self.distinct_watches(path) {
            if watch.stage == Stage::Confirmed {
                kinds.insert(watch.kind);
            }
            needs_carrier |= watch.needs_carrier();
        }
        // A queued request has no watch flag, because it relies on a carrier. If no carrier is
        // left, set a persistent watch for that purpose.
        if needs_carrier && !can_carry(kinds, WatchKind::Data) && !self.persistent_unsupported {
            kinds.insert(WatchKind::Persistent);
        }
        self.slots.set_carried(&mut self.paths.get_mut(path).watches, |kind| Some(can_carry(kinds, kind)));
        kinds
    }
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

impl<W: Clone> Registry<W> {
    /// Changes the queued requests that would replace a watch. Call it when all watches were set
    /// again, and no request was sent yet.
    ///
    /// A request is encoded when it is submitted, for the watches and the server of that moment.
    /// After a reconnect, a recursive watch may be gone, or the server may be older than 3.9. The
    /// request could then replace a persistent watch, so it is changed to one that the persistent
    /// watch carries.
    #[cold]
    pub(in crate::session) fn rewrite_queued_requests<T>(&mut self, send_queue: &mut SendQueue<T>) {
        // The persistent kinds that earlier requests of the queue set.
        let mut queued_kinds = BTreeMap::new();
        send_queue.change_last_bytes(|entry| {
            let id = entry.watch()?;
            let watch = self.slots.get(id)?;
            let path = watch.path;
            let kind = watch.kind;
            let queued = queued_kinds.get(&path).copied().unwrap_or(KindSet::EMPTY);
            let existing = persistent_kinds(self.paths.get(path).on_server).union(queued);
            let last_byte =
                if watch.carried { None } else { last_byte_for(self.wire_mode_beside(existing, kind), entry.op) };
            if last_byte.is_some() {
                self.change(id, path, |watch| watch.carried = true);
            }
            if kind.is_persistent() {
                queued_kinds.insert(path, queued.with(self.slots.get(id)?.requested_kind()));
            }
            last_byte
        });
    }
}

/// Returns the last byte that changes a request to `wire_mode`. A read ends with its watch flag,
/// and an `addWatch` with the lowest byte of its mode.
fn last_byte_for(wire_mode: WireMode, op: OpCode) -> Option<u8> {
    const NO_WATCH: u8 = 0;
    const MODE_RECURSIVE: u8 = 1;
    match (wire_mode, op) {
        (WireMode::WithoutFlag, OpCode::Exists | OpCode::GetData | OpCode::GetChildren | OpCode::GetChildren2) => {
            Some(NO_WATCH)
        }
        (WireMode::Recursive, OpCode::AddWatch) => Some(MODE_RECURSIVE),
        _ => None,
    }
}
