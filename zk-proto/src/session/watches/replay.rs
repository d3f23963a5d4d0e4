//! Restores the session's watches after a reconnect.
//!
//! A server forgets a connection's watches when it closes. So the session sends them to the next
//! server in `setWatches` frames, which is called the *replay*. Each frame names the last
//! transaction whose events were all delivered (`relative`), and a change since then fires at once.
//! Frames that a busy server refuses wait in [`Throttled`], and are resent.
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

/// One frame with watches to set again, without the header.
#[derive(Debug)]
pub(in crate::session) struct Chunk {
    pub(in crate::session) op: OpCode,
    pub(in crate::session) body: Bytes,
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
        // The length field (4), the header (8), the zxid (8) and five counts (20).
        let mut room = limit_bytes.saturating_sub(40);
        // For each `WatchKind`, the number of paths and their encoding.
        let mut lists: [(i32, BytesMut); 5] = Default::default();
        while let Some((path, next)) = self.paths.next(cursor.path) {
            // `next - 1` is the index of `path`. It differs from the cursor if the path there was
            // removed, and then `cursor.kinds` does not apply.
            let done = if next - 1 == cursor.path { cursor.kinds } else { 0 };
            // Choose the kinds to set in this round, as a bit mask.
            let is_left_out = cursor.only_shared && !self.is_shared(path);
            let mut kinds = if is_left_out { 0 } else { self.kinds_to_set(path) };
            if kinds & bit(WatchKind::PersistentRecursive) != 0 {
                cursor.needs_second_round |= kinds & bit(WatchKind::Child) != 0;
                kinds &= if cursor.is_second_round { bit(WatchKind::Child) } else { !bit(WatchKind::Child) };
            } else if cursor.is_second_round {
                // The first round may have skipped the child watch because of a recursive watch
                // that the caller has dropped since.
                let is_missing = self.paths.get(path).on_server & List::Child.bit() == 0;
                kinds &= if is_missing { bit(WatchKind::Child) } else { 0 };
            }
            // Before 3.9, the recursive watch replaces the persistent one. The session then has to
            // *follow* the child list: it watches the list itself, for the persistent watch.
            let both = bit(WatchKind::PersistentRecursive) | bit(WatchKind::Persistent);
            let is_followed = kinds & both == both;
            // Add the path (a 4-byte length and the text) to the list of each kind. If the frame
            // becomes full, `left` is the index of the first kind that is left for the next frame.
            let cost = 4 + self.paths.text(path).len();
            let mut left = None;
            for kind in WatchKind::ALL.into_iter().skip(done).filter(|kind| kinds & bit(*kind) != 0) {
                if cost > room && lists.iter().any(|(count, _)| *count > 0) {
                    left = Some(kind as usize);
                    break;
                }
                room = room.saturating_sub(cost);
                let (count, list) = &mut lists[kind as usize];
                *count += 1;
                Encoder::new(list).text(self.paths.text(path));
                self.paths.get_mut(path).on_server |= List::of(kind).bit();
            }
            match left {
                Some(kinds) => {
                    *cursor = ReplayCursor { path: next - 1, kinds, ..*cursor };
                    break;
                }
                None => {
                    *cursor = ReplayCursor { path: next, kinds: 0, ..*cursor };
                    if is_followed {
                        self.follow_if_replaced(path, relative);
                    }
                }
            }
        }
        if lists.iter().all(|(count, _)| *count == 0) {
            return None;
        }
        // The last two lists have the persistent watches, and exist only in `setWatches2`.
        let persistent = lists[3].0 + lists[4].0 > 0;
        // The zxid (8) and five counts (20), plus the paths.
        let mut body = BytesMut::with_capacity(28 + lists.iter().map(|(_, list)| list.len()).sum::<usize>());
        body.put_i64(relative.0);
        for (count, list) in &lists[..if persistent { 5 } else { 3 }] {
            body.put_i32(*count);
            body.put_slice(list);
        }
        let op = if persistent { OpCode::SetWatches2 } else { OpCode::SetWatches };
        Some(Chunk { op, body: body.freeze() })
    }

    /// Returns whether a persistent watch shares a path with a watch of another kind.
    fn is_shared(&self, path: PathKey) -> bool {
        let on_server = self.paths.get(path).on_server;
        let lists = self.groups(path).fold(on_server, |lists, watch| lists | List::of(watch.kind).bit());
        lists & PERSISTENT_LISTS != 0 && lists.count_ones() > 1
    }

    /// Returns the kinds of watches that a path needs on the server, as a bit mask. Also updates
    /// the `carried` flags of the path's watches to match.
    fn kinds_to_set(&mut self, path: PathKey) -> u8 {
        let mut kinds = 0;
        let mut needs_carrier = false;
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
    /// Frames that a busy server has refused.
    pub(super) again: VecDeque<ReplayFrame>,
    /// The position in the replay of all watches, until that is complete.
    cursor: Option<ReplayCursor>,
    /// The position in an extra replay of the shared paths, which runs after refused frames were
    /// resent. Resending changes the order of frames, which can break a shared path in two ways:
    ///
    /// * The resent frame replaces a persistent watch (ZOOKEEPER-4466).
    /// * A one-shot watch has relied on a persistent one that was not set yet.
    shared: Option<ReplayCursor>,
}

impl Replay {
    /// Starts a replay of all watches.
    pub(in crate::session) fn of_all() -> Self {
        Self { again: VecDeque::new(), cursor: Some(ReplayCursor::default()), shared: None }
    }

    /// Adds frames that a busy server has refused.
    pub(in crate::session) fn add_throttled(&mut self, mut refused: Throttled) {
        if refused.has_replay() {
            self.shared = Some(ReplayCursor { only_shared: true, ..ReplayCursor::default() });
        }
        self.again.append(&mut refused.frames);
    }

    /// Returns whether this sets all watches, and not only those that a busy server has refused.
    pub(in crate::session) fn covers_all_watches(&self) -> bool {
        self.cursor.is_some()
    }

    /// Returns whether this builds new frames from the registry, besides resending refused ones.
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
        if let Some(again) = self.again.pop_front() {
            return Some(again);
        }
        let watches = watches?;
        let mut cursors = [&mut self.cursor, &mut self.shared].into_iter().flatten();
        let chunk = cursors.find_map(|cursor| watches.next_chunk(cursor, relative, limit_bytes))?;
        let internal = Internal::SetWatches { persistent: chunk.op == OpCode::SetWatches2 };
        let head = frames::head(xid::SET_WATCHES, chunk.op, chunk.body.len());
        Some(ReplayFrame { op: chunk.op, internal, frame: Box::new([head, chunk.body]) })
    }
}

/// Frames that a busy server has refused, and when to send them again.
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
            // These requests end with their watch flag, or with the lowest byte of their mode.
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
