//! Restores the session's watches after a reconnect.
//!
//! A server forgets a connection's watches when it closes. So the session sends them to the next
//! server in `setWatches` frames, which is called the *replay*. Each frame names the last
//! transaction whose events were all delivered (`relative`), and a change since then fires at once.
//! Frames that a busy server throttles wait in [`Throttled`], and are resent.
//!
//! Before 3.9, a server keeps one watch mode per path, so a new watch can replace a persistent one
//! (ZOOKEEPER-4466). To avoid that, the session does not ask the server for a watch whose events a
//! persistent watch on the same path gets anyway. The persistent watch *carries* the other one.
//!
//! That choice is made when a request is submitted, so a reconnect can outdate it in two ways:
//!
//! * A queued request relies on a carrier that is gone. The replay then sets a persistent watch to
//!   carry it (`kinds_to_set`).
//! * A queued request would replace a persistent watch on the new server. The session then changes
//!   its watch flag or mode (`rewrite_queued_requests`).

use alloc::{
    boxed::Box,
    collections::{BTreeMap, VecDeque},
    vec::Vec,
};

use bytes::{BufMut, Bytes, BytesMut};

use super::{
    Registry, WireMode,
    lists::{List, PERSISTENT_LISTS, bit, can_carry, persistent_kinds},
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

/// One frame with watches to set again, without the header.
#[derive(Debug)]
pub(in crate::session) struct Chunk {
    pub(in crate::session) op: OpCode,
    pub(in crate::session) body: Bytes,
}

impl Chunk {
    /// `lists` has the number of paths and their encoding for each `WatchKind`.
    fn encode(relative: Zxid, lists: &[(i32, BytesMut)]) -> Self {
        let (one_shot, persistent) = lists.split_at(ONE_SHOT_LIST_COUNT);
        let (op, lists) =
            if has_paths(persistent) { (OpCode::SetWatches2, lists) } else { (OpCode::SetWatches, one_shot) };
        let path_bytes: usize = lists.iter().map(|(_, list)| list.len()).sum();
        let mut body = BytesMut::with_capacity(EMPTY_BODY_BYTES + path_bytes);
        body.put_i64(relative.0);
        for (count, list) in lists {
            body.put_i32(*count);
            body.put_slice(list);
        }
        Self { op, body: body.freeze() }
    }
}

fn has_paths(lists: &[(i32, BytesMut)]) -> bool {
    lists.iter().any(|(count, _)| *count > 0)
}

fn has_kind(mask: u8, kind: WatchKind) -> bool {
    mask & bit(kind) != 0
}

/// The progress of a replay.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::session) struct ReplayCursor {
    /// The index in `Registry::paths` at which to continue.
    path: usize,
    /// How many entries of `WatchKind::ALL` are done for that path. Not 0 only if the previous
    /// frame became full in the middle of the path.
    kinds: usize,
    /// Whether this is the second round over the paths. It sets the child watches that share a path
    /// with a recursive watch: see `next_chunk`.
    is_second_round: bool,
    /// Whether the first round has left out such a watch.
    needs_second_round: bool,
    /// Whether to replay only *shared* paths, which have a persistent watch and another kind.
    only_shared: bool,
}

impl<W: Clone> Registry<W> {
    /// Returns the next frame of watches to set again, or `None` when all have been returned.
    ///
    /// A frame with its header stays below `limit_bytes`, unless a single path is longer.
    ///
    /// The replay takes up to two rounds over the paths. A server before 3.9 sets a frame's child
    /// watches before its recursive ones, and a recursive watch replaces a child watch on the same
    /// path. So the first round skips such child watches, and the second sends them in later
    /// frames.
    pub(in crate::session) fn next_chunk(
        &mut self,
        cursor: &mut ReplayCursor,
        relative: Zxid,
        limit_bytes: usize,
    ) -> Option<Chunk> {
        let chunk = self.next_of_round(cursor, relative, limit_bytes);
        if chunk.is_some() || cursor.is_second_round || !cursor.needs_second_round {
            return chunk;
        }
        *cursor = ReplayCursor { is_second_round: true, only_shared: cursor.only_shared, ..ReplayCursor::default() };
        self.next_of_round(cursor, relative, limit_bytes)
    }

    /// Fills one frame with watches of the current round, and advances `cursor` past them. Returns
    /// `None` at the end of the round.
    fn next_of_round(&mut self, cursor: &mut ReplayCursor, relative: Zxid, limit_bytes: usize) -> Option<Chunk> {
        let mut room = limit_bytes.saturating_sub(HEAD_BYTES + EMPTY_BODY_BYTES);
        // For each `WatchKind`, the number of paths and their encoding.
        let mut lists: [(i32, BytesMut); 5] = Default::default();
        while let Some((path, next_index)) = self.paths.next(cursor.path) {
            let index = next_index - 1;
            // If the path at the cursor was removed, `cursor.kinds` does not apply to this one.
            let kinds_done = if index == cursor.path { cursor.kinds } else { 0 };
            let kinds = self.kinds_for_round(path, cursor);
            let path_bytes = size_of::<i32>() + self.paths.text(path).len();
            for kind in WatchKind::ALL.into_iter().skip(kinds_done).filter(|kind| has_kind(kinds, *kind)) {
                let is_frame_full = path_bytes > room && has_paths(&lists);
                if is_frame_full {
                    *cursor = ReplayCursor { path: index, kinds: kind as usize, ..*cursor };
                    return Some(Chunk::encode(relative, &lists));
                }
                room = room.saturating_sub(path_bytes);
                let (count, list) = &mut lists[kind as usize];
                *count += 1;
                Encoder::new(list).text(self.paths.text(path));
                // Record that the server's watch list for this kind will have the path.
                self.paths.get_mut(path).on_server |= List::of(kind).bit();
            }
            *cursor = ReplayCursor { path: next_index, kinds: 0, ..*cursor };
            // Before 3.9, the recursive watch replaces the persistent one. The session then has to
            // watch the child list itself, on behalf of the persistent watch.
            if has_kind(kinds, WatchKind::PersistentRecursive) && has_kind(kinds, WatchKind::Persistent) {
                self.follow_if_replaced(path, relative);
            }
        }
        has_paths(&lists).then(|| Chunk::encode(relative, &lists))
    }

    /// Returns the kinds of watches to set on `path` in the current round, as a bit mask. Notes in
    /// `cursor` if a child watch has to wait for the second round.
    fn kinds_for_round(&mut self, path: PathKey, cursor: &mut ReplayCursor) -> u8 {
        if cursor.only_shared && !self.is_shared(path) {
            return 0;
        }
        let kinds = self.kinds_to_set(path);
        let has_recursive = has_kind(kinds, WatchKind::PersistentRecursive);
        if cursor.is_second_round {
            // The first round may also have skipped the child watch because of a recursive watch
            // that the caller has dropped since.
            let is_child_watch_missing = self.paths.get(path).on_server & List::Child.bit() == 0;
            return if has_recursive || is_child_watch_missing { kinds & bit(WatchKind::Child) } else { 0 };
        }
        if has_recursive && has_kind(kinds, WatchKind::Child) {
            cursor.needs_second_round = true;
            return kinds & !bit(WatchKind::Child);
        }
        kinds
    }

    /// Returns whether a persistent watch shares a path with a watch of another kind.
    fn is_shared(&self, path: PathKey) -> bool {
        // One bit for each of the server's watch lists (data, child, persistent, recursive) that
        // has this path, or that a watch of this path needs.
        let on_server = self.paths.get(path).on_server;
        let lists = self.groups(path).fold(on_server, |lists, watch| lists | List::of(watch.kind).bit());
        lists & PERSISTENT_LISTS != 0 && lists.count_ones() > 1
    }

    /// Returns the kinds of watches that a path needs on the server, as a bit mask. Also updates
    /// the `carried` flags of the path's watches to match.
    fn kinds_to_set(&mut self, path: PathKey) -> u8 {
        let mut kinds = 0;
        let mut needs_carrier = false;
        // `groups` skips duplicates: it yields one watch per kind, stage and `carried` flag.
        for watch in self.groups(path) {
            if watch.stage == Stage::Set {
                kinds |= bit(watch.kind);
            }
            needs_carrier |= watch.needs_carrier();
        }
        // A queued request has no watch flag, because it relies on a carrier. If no carrier is
        // left, set a persistent watch for that purpose.
        if needs_carrier && !can_carry(kinds, WatchKind::Data) && !self.without_persistent {
            kinds |= bit(WatchKind::Persistent);
        }
        self.slots.set_carried(&mut self.paths.get_mut(path).watches, |kind| Some(can_carry(kinds, kind)));
        kinds
    }
}

/// Writes a [`OpCode::SetWatches`] record that sets one watch again.
pub(in crate::session) fn set_one(path: &str, kind: WatchKind, relative: Zxid, out: &mut Encoder<'_>) {
    let list = |of| Some(if of == kind { alloc::vec![Some(Text::from(path))] } else { Vec::new() });
    out.put(&SetWatches {
        relative_zxid: relative,
        data_watches: list(WatchKind::Data),
        exist_watches: list(WatchKind::Exist),
        child_watches: list(WatchKind::Child),
    });
}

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
    /// The position in an extra replay of the shared paths, which runs after throttled frames were
    /// resent. Resending changes the order of frames, which can break a shared path in two ways:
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
        if throttled.has_replay() {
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
        relative: Zxid,
        limit_bytes: usize,
    ) -> Option<ReplayFrame> {
        if let Some(frame) = self.to_resend.pop_front() {
            return Some(frame);
        }
        let watches = watches?;
        let mut cursors = [&mut self.cursor, &mut self.shared].into_iter().flatten();
        let chunk = cursors.find_map(|cursor| watches.next_chunk(cursor, relative, limit_bytes))?;
        let internal = Internal::SetWatches { persistent: chunk.op == OpCode::SetWatches2 };
        let head = frames::head(xid::SET_WATCHES, chunk.op, chunk.body.len());
        Some(ReplayFrame { op: chunk.op, internal, frame: Box::new([head, chunk.body]) })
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
    pub(in crate::session) fn has_replay(&self) -> bool {
        self.frames.iter().any(|frame| matches!(frame.internal, Internal::SetWatches { .. }))
    }
}

/// The watch flag of a read that sets none.
const NO_WATCH: u8 = 0;
/// The lowest byte of the mode of a recursive `addWatch`.
const MODE_RECURSIVE: u8 = 1;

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
            let kinds = persistent_kinds(self.paths.get(path).on_server) | queued_kinds.get(&path).unwrap_or(&0);
            // `wire_mode_beside` says how to request `kind` without replacing any of `kinds`. One
            // byte is enough to change that: these requests end with their watch flag, or with the
            // lowest byte of their mode.
            let last_byte = match (self.wire_mode_beside(kinds, kind), entry.op) {
                _ if watch.carried => None,
                (
                    WireMode::WithoutFlag,
                    OpCode::Exists | OpCode::GetData | OpCode::GetChildren | OpCode::GetChildren2,
                ) => Some(NO_WATCH),
                (WireMode::Recursive, OpCode::AddWatch) => Some(MODE_RECURSIVE),
                _ => None,
            };
            if last_byte.is_some() {
                self.change(id, path, |watch| watch.carried = true);
            }
            if kind.is_persistent() {
                *queued_kinds.entry(path).or_default() |= bit(self.slots.get(id)?.requested_kind());
            }
            last_byte
        });
    }
}
