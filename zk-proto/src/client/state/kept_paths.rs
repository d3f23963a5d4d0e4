//! Stores the paths of requests from [`send`](crate::client::Call::send), for error messages.
//!
//! An awaited call still has its request when it fails. The future of a sent call borrows nothing,
//! so the client copies the path. The copies are in a table beside the requests' slots, and a
//! short path needs no allocation.

use super::slots::{KEPT_SLOTS, Key};
use crate::{client::error::RequestPaths, code::OpCode, request::Request};

/// With this, an entry of the table has 64 bytes.
const SHORT_PATH_BYTES: usize = 47;

/// Where the paths of a request are. Its future remembers this, so that a successful reply needs no
/// look at the table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum KeptPaths {
    /// The caller still has the request.
    No,
    Short,
    /// A long path, or those of a `multi`, which can fail inside a successful reply.
    Boxed,
}

#[derive(Debug)]
struct Entry {
    op: OpCode,
    /// The length of the path in `short`. No request with an empty path is ever queued.
    len: u8,
    short: [u8; SHORT_PATH_BYTES],
    boxed: Option<Box<RequestPaths>>,
}

/// Has an entry for each slot that a sent request has used. Only that request reads it.
#[derive(Debug, Default)]
pub(super) struct PathTable(Vec<Entry>);

impl PathTable {
    #[inline(always)]
    pub(super) fn insert(&mut self, key: Key, request: &impl Request) -> KeptPaths {
        if self.0.len() <= key.index() {
            self.grow_to(key);
        }
        let entry = &mut self.0[key.index()];
        entry.op = request.op();
        entry.len = 0;
        let mut is_short = entry.op != OpCode::Multi;
        if is_short {
            request.named_nodes(&mut |_, path| match entry.short.get_mut(..path.len()) {
                Some(short) => {
                    short.copy_from_slice(path.as_bytes());
                    entry.len = path.len() as u8;
                }
                None => is_short = false,
            });
        }
        if is_short {
            return KeptPaths::Short;
        }
        entry.boxed = Some(Box::new(RequestPaths::of(request)));
        KeptPaths::Boxed
    }

    #[cold]
    fn grow_to(&mut self, key: Key) {
        let empty = || Entry { op: OpCode::Multi, len: 0, short: [0; SHORT_PATH_BYTES], boxed: None };
        self.0.resize_with(key.index() + 1, empty);
    }

    #[cold]
    pub(super) fn take(&mut self, key: Key, kept: KeptPaths) -> Option<Box<RequestPaths>> {
        let Entry { op, len, short, boxed } = self.0.get_mut(key.index())?;
        match kept {
            KeptPaths::No => None,
            KeptPaths::Short => {
                let path = (*len > 0).then(|| String::from_utf8_lossy(&short[..(*len).into()]).into());
                Some(Box::new(RequestPaths::Single(*op, path)))
            }
            KeptPaths::Boxed => boxed.take(),
        }
    }

    /// Releases the memory of a large table. Call it only while no request has a slot.
    #[inline]
    pub(super) fn shrink(&mut self) {
        if self.0.len() > KEPT_SLOTS {
            self.0 = Vec::new();
        }
    }
}
