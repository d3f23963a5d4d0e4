//! Identifies one state of a node's data, to detect changes.

use crate::{Zxid, record::Stat};

/// The fields of a `Stat` that only creating a node or setting its data changes.
///
/// Revisions have no order, because servers that were restored from a backup show older states
/// again. Zxids can even repeat, after all servers were emptied or a standalone server was
/// restored. That is why a revision includes `ctime` and `mtime`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Revision {
    czxid: Zxid,
    mzxid: Zxid,
    ctime: i64,
    mtime: i64,
    version: i32,
    data_length: i32,
}

impl Revision {
    pub(crate) fn of(stat: &Stat) -> Self {
        let Stat { czxid, mzxid, ctime, mtime, version, data_length, .. } = *stat;
        Self { czxid, mzxid, ctime, mtime, version, data_length }
    }

    /// Returns the zxid that last set the data.
    pub(crate) fn set_by(self) -> Zxid {
        self.mzxid
    }
}
