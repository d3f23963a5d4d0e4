//! The transactions that a member sends while it tries to enter a double barrier.
//!
//! The barrier is open while its child `ready` exists. A member first reads the `version` of the
//! barrier's node and the `names` of its children. Both can change before the member writes.
//!
//! For example, member `a` times out just as member `b` opens the barrier. Opening writes empty
//! data to the barrier's node, to raise its version. `a` tries to delete its own node, in a
//! transaction that checks the old version. That fails, so `a` enters after all.

use super::{DoubleBarrier, state::members};
use crate::{
    SessionId, Zxid,
    client::Error,
    recipes::support::{cleanup::child, protected::OwnNode},
    request::{Children, Create2},
};

impl DoubleBarrier {
    /// Opens the barrier, if the first `min_members` members still exist. Any others may have left.
    pub(super) async fn open(&self, session: SessionId, names: &Children, version: i32) -> Result<(), Error> {
        let checked: Vec<String> =
            members(names.iter()).take(self.min_members).map(|name| child(&self.path, name)).collect();
        let mut multi = self.client.multi().set_data(&self.path, b"", version);
        for path in &checked {
            multi = multi.check(path, None);
        }
        let create_ready = Create2 { acl: self.acl.as_deref(), ..Create2::new(&self.ready_path, b"") };
        multi.create_with(create_ready).in_session(session).await.map(|_| ())
    }

    /// Closes a barrier that is still open from its previous use (*round*): all those members have
    /// gone without deleting `ready`.
    pub(super) async fn close_abandoned_round(&self, session: SessionId, version: i32) -> Result<(), Error> {
        let multi = self.client.multi().set_data(&self.path, b"", version).delete(&self.ready_path, None);
        multi.in_session(session).await.map(|_| ())
    }

    /// Deletes the member's own node after a timeout. Fails if the barrier has opened since it was
    /// last read, because the member is then inside.
    pub(super) async fn withdraw(&self, session: SessionId, own: &OwnNode, version: i32) -> Result<(), Error> {
        let multi = self.client.multi().check(&self.path, version);
        multi.delete(own.path(), None).in_session(session).await.map(|_| ())
    }

    /// Returns the path of a member that is inside: it came before the barrier opened, or has
    /// [entered late](Self::enter_late).
    pub(super) async fn find_member_inside(
        &self,
        session: SessionId,
        names: &Children,
        opened_at: Zxid,
    ) -> Result<Option<String>, Error> {
        for name in members(names.iter()) {
            let path = child(&self.path, name);
            let stat = self.client.exists(&path).in_session(session).resend().retry_throttled().await?;
            // `enter_late` marks a node by setting its data, which raises its version above 0.
            if stat.is_some_and(|stat| stat.czxid < opened_at || stat.version > 0) {
                return Ok(Some(path));
            }
        }
        Ok(None)
    }

    /// Enters a barrier that is already open, provided that `member` is still inside.
    ///
    /// Marks the node `own` as inside by setting its data. Also raises the version of the barrier's
    /// node, so that a concurrent attempt to close the barrier fails.
    pub(super) async fn enter_late(&self, own: &OwnNode, member: &str) -> Result<(), Error> {
        let multi =
            self.client.multi().check(member, None).check(&self.ready_path, None).set_data(&self.path, b"", None);
        multi.set_data(own.path(), &*self.data, None).in_session(own.session()).await.map(|_| ())
    }
}
