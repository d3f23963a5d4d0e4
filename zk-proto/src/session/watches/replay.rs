//! The requests that set all watches again on a new link.

use alloc::{boxed::Box, collections::VecDeque, vec::Vec};

use bytes::{BufMut, Bytes, BytesMut};

use super::{
    Registry,
    lists::{List, bit, can_carry},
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

/// One frame with watches to set again, without the header.
#[derive(Debug)]
pub(in super::super) struct Chunk {
    pub(in super::super) op: OpCode,
    pub(in super::super) body: Bytes,
}

/// The progress of a replay.
#[derive(Clone, Copy, Debug, Default)]
pub(in super::super) struct ReplayCursor {
    /// The record of the next path.
    path: usize,
    /// How many kinds of watches on that path are done. The path may be gone by now.
    kinds: usize,
    /// Whether the replay has reached the watches on lists of children beside recursive watches.
    is_second_round: bool,
    /// Whether the first round has left out such a watch.
    needs_second_round: bool,
}

impl<W: Clone> Registry<W> {
    /// Returns the next frame of watches to set again, or `None` when all have been returned.
    ///
    /// A frame with its header stays below `limit_bytes`, unless a single path is longer.
    ///
    /// A server before 3.9 sets the lists of a frame in order, and a recursive watch replaces one
    /// on the list of children. So the watches on lists of children beside recursive ones follow in
    /// frames of their own.
    pub(in super::super) fn next_chunk(
        &mut self,
        cursor: &mut ReplayCursor,
        relative: Zxid,
        limit_bytes: usize,
    ) -> Option<Chunk> {
        let chunk = self.next_of_round(cursor, relative, limit_bytes);
        if chunk.is_some() || cursor.is_second_round || !cursor.needs_second_round {
            return chunk;
        }
        *cursor = ReplayCursor { is_second_round: true, ..ReplayCursor::default() };
        self.next_of_round(cursor, relative, limit_bytes)
    }

    fn next_of_round(&mut self, cursor: &mut ReplayCursor, relative: Zxid, limit_bytes: usize) -> Option<Chunk> {
        // The length field (4), the header (8), the zxid (8) and five counts (20).
        let mut room = limit_bytes.saturating_sub(40);
        let mut lists: [(i32, BytesMut); 5] = Default::default();
        while let Some((path, next)) = self.paths.next(cursor.path) {
            let done = if next - 1 == cursor.path { cursor.kinds } else { 0 };
            let mut kinds = self.kinds_to_set(path);
            if kinds & bit(WatchKind::PersistentRecursive) != 0 {
                cursor.needs_second_round |= kinds & bit(WatchKind::Child) != 0;
                kinds &= if cursor.is_second_round { bit(WatchKind::Child) } else { !bit(WatchKind::Child) };
            } else if cursor.is_second_round {
                // The recursive watch may have been given up since the first round.
                let is_missing = self.paths.get(path).on_server & List::Child.bit() == 0;
                kinds &= if is_missing { bit(WatchKind::Child) } else { 0 };
            }
            let both = bit(WatchKind::PersistentRecursive) | bit(WatchKind::Persistent);
            let is_followed = kinds & both == both;
            let (cost, mut left) = (4 + self.paths.text(path).len(), None);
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
        let persistent = lists[3].0 + lists[4].0 > 0;
        let mut body = BytesMut::with_capacity(28 + lists.iter().map(|(_, list)| list.len()).sum::<usize>());
        body.put_i64(relative.0);
        for (count, list) in &lists[..if persistent { 5 } else { 3 }] {
            body.put_i32(*count);
            body.put_slice(list);
        }
        let op = if persistent { OpCode::SetWatches2 } else { OpCode::SetWatches };
        Some(Chunk { op, body: body.freeze() })
    }

    /// Returns the kinds of watches that a path needs on the server, and notes which of its watches
    /// others carry.
    fn kinds_to_set(&mut self, path: PathKey) -> u8 {
        let (mut kinds, mut needs_carrier) = (0, false);
        for watch in self.watches(path) {
            if watch.stage == Stage::Set {
                kinds |= bit(watch.kind);
            }
            needs_carrier |= watch.needs_carrier();
        }
        // The watch that would carry this one was lost with the link, and this one's own request
        // does not ask for a watch.
        if needs_carrier && !can_carry(kinds, WatchKind::Data) && !self.without_persistent {
            kinds |= bit(WatchKind::Persistent);
        }
        self.slots.for_each_mut(self.paths.get(path).watches, |watch| {
            if watch.stage == Stage::Set {
                watch.carried = can_carry(kinds, watch.kind);
            }
        });
        kinds
    }
}

/// Writes a [`OpCode::SetWatches`] record that sets one watch again.
pub(in super::super) fn set_one(path: &str, kind: WatchKind, relative: Zxid, out: &mut Encoder<'_>) {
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
pub(in crate::session) struct SetAgain {
    pub(in crate::session) op: OpCode,
    pub(in crate::session) internal: Internal,
    pub(in crate::session) frame: Box<[Bytes]>,
}

/// The watches that still have to be set again.
#[derive(Debug, Default)]
pub(in crate::session) struct Replay {
    /// Frames that a busy server has refused.
    pub(in crate::session) again: VecDeque<SetAgain>,
    /// The position in the replay of all watches, until that is complete.
    cursor: Option<ReplayCursor>,
}

impl Replay {
    pub(in crate::session) fn of_all() -> Self {
        Self { again: VecDeque::new(), cursor: Some(ReplayCursor::default()) }
    }

    /// Returns whether this sets all watches, and not only those that a busy server has refused.
    pub(in crate::session) fn is_of_all(&self) -> bool {
        self.cursor.is_some()
    }

    /// Returns the next frame. It has at most `limit_bytes`, unless a single path is longer.
    pub(in crate::session) fn next<W: Clone>(
        &mut self,
        watches: Option<&mut Registry<W>>,
        relative: Zxid,
        limit_bytes: usize,
    ) -> Option<SetAgain> {
        if let Some(again) = self.again.pop_front() {
            return Some(again);
        }
        let chunk = watches?.next_chunk(self.cursor.as_mut()?, relative, limit_bytes)?;
        let internal = Internal::SetWatches { persistent: chunk.op == OpCode::SetWatches2 };
        let head = frames::head(xid::SET_WATCHES, chunk.op, chunk.body.len());
        Some(SetAgain { op: chunk.op, internal, frame: Box::new([head, chunk.body]) })
    }
}

/// Frames that a busy server has refused, and when to send them again.
#[derive(Debug)]
pub(in crate::session) struct Throttled {
    pub(in crate::session) until: Instant,
    pub(in crate::session) frames: VecDeque<SetAgain>,
}
