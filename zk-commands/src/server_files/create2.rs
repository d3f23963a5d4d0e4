//! Finds transactions that older servers apply only in part.
//!
//! Leaders since 3.7.2, 3.8.2 and 3.9.0 log a `create2` inside a multi with that opcode
//! (ZOOKEEPER-4026). An older server silently skips it, and the rest of its transaction.

use zk_proto::{
    Zxid,
    code::OpCode,
    storage::{LogRecord, Txn, TxnHeader},
};

use crate::{note::note, text::utc};

/// A successful multi that was logged with a `create2`.
#[derive(Clone, Copy)]
pub(super) struct Create2InMulti(TxnHeader);

impl Create2InMulti {
    pub(super) fn find_in(record: &LogRecord) -> Option<Self> {
        let Txn::Multi(parts) = &record.txn else { return None };
        let is_affected = record.error().is_none() && parts.iter().any(|part| part.op == OpCode::Create2);
        is_affected.then_some(Self(record.header))
    }

    /// Warns of the last such transaction of a backup. `snapshot` is where a server's replay begins.
    pub(super) fn warn(self, snapshot: Zxid) {
        let TxnHeader { zxid, client_id, time, .. } = self.0;
        let consequence = if zxid <= snapshot {
            // The files do not show which release has written the snapshot.
            "the snapshot is newer. If one of those servers wrote it, it already lacks data, so keep these logs"
        } else {
            "the snapshot is older, so do not start one of those servers from this copy"
        };
        note(format_args!(
            "zk: warning: servers before 3.7.2, and 3.8.0 and 3.8.1, lose data if they apply these logs, which have \
             a create2 inside a multi. The last is {zxid} by session {client_id}, at {}; {consequence}",
            utc(time)
        ));
    }
}
