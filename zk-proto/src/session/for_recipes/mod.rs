//! What the session does for recipes. A session without recipes needs none of it.
//!
//! On a reply, the rest of the session calls `handle_receipt_reply` of [`receipts`]. Recipes reach
//! this module through `client::for_recipes`.

mod receipts;

use super::{
    Session,
    link::{auth::Auth, phase::Phase},
    requests::window,
};
use crate::{Zxid, hash::HashKey};

pub(crate) const RECENT_BYTES: usize = window::RECENT_BYTES;

impl<T, W: Clone> Session<T, W> {
    pub(crate) fn hash_key(&self) -> HashKey {
        self.watches.hash_key
    }

    /// Returns whether the session got the reply to the create of this ephemeral node. `path`
    /// includes the chroot, and `created` is the node's `czxid`.
    pub(crate) fn has_created(&self, path: &str, created: Zxid) -> bool {
        self.ephemerals.has_created(path, created, self.watches.hash_key)
    }

    /// Returns whether the session is connected to a server that may be ClickHouse Keeper.
    pub(crate) fn may_be_on_keeper(&self) -> bool {
        matches!(&self.phase, Phase::Ready(ready) if ready.is_keeper_like)
    }

    /// Returns `(max_request_bytes, id_bytes)`. `id_bytes` estimates how much an ACL grows when the
    /// server replaces an `auth` entry with the identities of this session.
    pub(crate) fn write_sizes(&self) -> (usize, usize) {
        let id_bytes = self.auths.iter().map(Auth::id_bytes).sum();
        (self.config.limits.send_frame_bytes, id_bytes)
    }
}
