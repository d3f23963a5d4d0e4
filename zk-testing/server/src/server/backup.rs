//! Backups of the in-memory server, for tests of restores. Not part of the API.

use zk_proto::{Instant, Zxid};

use super::{Server, Sessions, Tree};

/// The nodes and sessions of a server at one moment.
#[doc(hidden)]
pub struct Backup {
    tree: Tree,
    sessions: Sessions,
    zxid: Zxid,
}

#[doc(hidden)]
impl Server {
    /// Copies the nodes and sessions.
    pub fn backup(&self) -> Backup {
        Backup { tree: self.tree.clone(), sessions: self.sessions.clone(), zxid: self.zxid }
    }

    /// Cuts all connections, and restarts with the state of a backup. Its sessions get their full
    /// timeout. As on a standalone server, the zxids after the backup are used again.
    pub(crate) fn restore_backup(&mut self, backup: Backup, now: Instant) {
        self.cut_all();
        self.tree = backup.tree;
        self.sessions.restore(backup.sessions);
        self.zxid = backup.zxid;
        // The backup may have empty containers, even if the last check was at the same zxid.
        self.zxid_at_last_reaping = Zxid(-1);
        if self.history.is_some() {
            self.keep_history();
        }
        self.restart(now);
    }
}
