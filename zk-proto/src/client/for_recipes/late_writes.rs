//! Asks the session whether a write can still be applied after its connection was lost.
//! `recipes::lost_write` explains late writes.

use crate::{
    Zxid,
    client::Client,
    session::{Stall, WriteMark},
};

impl Client {
    /// Marks the start of a write. If the reply is lost, pass the mark to
    /// [`stall_since`](Self::stall_since). Only the module `lost_write` may call either.
    pub(crate) fn write_mark(&self) -> WriteMark {
        self.session_ref.shared.lock().session.write_mark()
    }

    /// Returns the latest server stall that may have delayed a write made since `mark`. A stalled
    /// server can still apply the write after the client has disconnected from it.
    pub(crate) fn stall_since(&self, mark: WriteMark) -> Option<Stall> {
        self.session_ref.shared.lock().session.stall_since(mark)
    }

    /// Returns whether any caller got a successful reply to the create of this ephemeral node. If
    /// so, the node does not come from a lost write that a stalled server has delivered late.
    pub(crate) fn has_created(&self, path: &str, czxid: Zxid) -> bool {
        self.session_ref.shared.lock().session.has_created(&self.root.to_server(path), czxid)
    }
}
