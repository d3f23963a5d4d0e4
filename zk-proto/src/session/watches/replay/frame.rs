//! Encodes `setWatches` requests.

use alloc::{boxed::Box, vec::Vec};

use bytes::{BufMut, BytesMut};

use super::ReplayFrame;
use crate::{
    Zxid,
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

pub(super) struct FrameBuilder {
    /// Indexed by `WatchKind`, whose variants are in wire order.
    lists: [PathList; WatchKind::ALL.len()],
    free_bytes: usize,
}

impl FrameBuilder {
    pub(super) fn new(limit_bytes: usize) -> Self {
        Self { lists: Default::default(), free_bytes: limit_bytes.saturating_sub(HEAD_BYTES + EMPTY_BODY_BYTES) }
    }

    /// Returns `false` if the frame is full. The first path is added even if it is too long.
    pub(super) fn try_add(&mut self, kind: WatchKind, path: &str) -> bool {
        let bytes = size_of::<i32>() + path.len();
        if bytes > self.free_bytes && has_paths(&self.lists) {
            return false;
        }
        self.free_bytes = self.free_bytes.saturating_sub(bytes);
        let list = &mut self.lists[kind as usize];
        list.count += 1;
        Encoder::new(&mut list.encoded).text(path);
        true
    }

    /// The server will fire the watches whose nodes have changed after `since`.
    pub(super) fn finish(self, since: Zxid) -> Option<ReplayFrame> {
        has_paths(&self.lists).then(|| encode_frame(since, &self.lists))
    }
}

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
    ReplayFrame { op, purpose: Internal::SetWatches { persistent }, frame: Box::new([head, body.freeze()]) }
}

/// Writes a [`OpCode::SetWatches`] record that sets one watch again.
pub(in crate::session::watches) fn encode_single_watch(
    path: &str,
    kind: WatchKind,
    since: Zxid,
    out: &mut Encoder<'_>,
) {
    let list = |list_kind| Some(if list_kind == kind { alloc::vec![Some(Text::from(path))] } else { Vec::new() });
    out.put(&SetWatches {
        relative_zxid: since,
        data_watches: list(WatchKind::Data),
        exist_watches: list(WatchKind::Exist),
        child_watches: list(WatchKind::Child),
    });
}
