//! The paths of requests that were [sent](crate::client::Call::send), for their errors.
//!
//! An awaited call still has its request when it fails. The future of a sent call borrows nothing,
//! so the client copies the path. The copies stand in a table beside the requests' slots, and a
//! short path needs no allocation.

use super::slots::{KEPT_SLOTS, Key};
use crate::{client::error::RequestPaths, code::OpCode, request::Request};

/// With this, an entry of the table has 64 bytes.
const SHORT_PATH_BYTES: usize = 47;

#[derive(Debug)]
pub(crate) struct KeptPaths {
    op: OpCode,
    /// The length of the path in `short`. No request with an empty path is ever queued.
    len: u8,
    short: [u8; SHORT_PATH_BYTES],
    /// Replaces `short` for a long path, and for a `multi`.
    long: Option<Box<RequestPaths>>,
}

impl KeptPaths {
    const EMPTY: Self = Self { op: OpCode::Multi, len: 0, short: [0; SHORT_PATH_BYTES], long: None };

    pub(crate) fn into_paths(self) -> RequestPaths {
        if let Some(paths) = self.long {
            return *paths;
        }
        let path = (self.len > 0).then(|| String::from_utf8_lossy(&self.short[..self.len.into()]).into());
        RequestPaths::Single(self.op, path)
    }
}

/// Has an entry for each slot that a sent request has used. Only that request reads it.
#[derive(Debug, Default)]
pub(super) struct PathTable(Vec<KeptPaths>);

impl PathTable {
    #[inline(always)]
    pub(super) fn insert(&mut self, key: Key, request: &impl Request) {
        if self.0.len() <= key.index() {
            self.grow_to(key);
        }
        let kept = &mut self.0[key.index()];
        kept.op = request.op();
        kept.len = 0;
        let mut is_long = kept.op == OpCode::Multi;
        if !is_long {
            request.named_nodes(&mut |_, path| match kept.short.get_mut(..path.len()) {
                Some(short) => {
                    short.copy_from_slice(path.as_bytes());
                    kept.len = path.len() as u8;
                }
                None => is_long = true,
            });
        }
        kept.long = is_long.then(|| Box::new(RequestPaths::of(request)));
    }

    fn grow_to(&mut self, key: Key) {
        self.0.resize_with(key.index() + 1, || KeptPaths::EMPTY);
    }

    /// Takes the paths if an error may need them. A `multi` can fail inside a successful reply.
    #[inline(always)]
    pub(super) fn take(&mut self, key: Key, has_failed: bool) -> Option<KeptPaths> {
        let kept = self.0.get_mut(key.index())?;
        (has_failed || kept.long.is_some()).then(|| core::mem::replace(kept, KeptPaths::EMPTY))
    }

    /// Releases the memory of a large table. Call it only while no request has a slot.
    #[inline]
    pub(super) fn shrink(&mut self) {
        if self.0.len() > KEPT_SLOTS {
            self.0 = Vec::new();
        }
    }
}
