//! Reads a node to decide whether a *lost attempt*, a write that got no reply, was applied.
//!
//! Suppose that a `set_data` expects version 4, and the connection breaks before the reply. The
//! client resends the write, and gets `BadVersion`. If the node now has the written data and
//! version 5, the lost attempt counts as applied. An equal write of another client looks the same,
//! so it counts too.
//!
//! `lost.last_zxid` is the last zxid that the client had seen before the call. No change up to that
//! zxid can come from the lost attempt.

use bytes::Bytes;

use super::retry::{LostAttempt, RetriedCall};
use crate::{
    SessionId,
    client::Error,
    code::ErrorCode,
    recipes::support::session::{exists_after_sync, retry_in_session, sync_then_read},
    record::Stat,
    request::{Create2, Version},
    wire::Payload,
};

/// What the node shows about a lost attempt.
pub(super) enum Finding<T> {
    /// The attempt was applied, with this result.
    Applied(T),
    /// The attempt was not applied, or nothing of it remains.
    NotApplied,
    Unknown,
}

impl RetriedCall<'_> {
    /// Checks a `set_data`. It was applied if the node has this data and the next version.
    pub(super) async fn check_set_data(
        self,
        lost: LostAttempt,
        version: Version,
        data: Payload<'_>,
    ) -> Result<Finding<Stat>, Error> {
        // Without an expected version, there is no next version to look for.
        let Version::Exactly(expected_version) = version else { return Ok(Finding::Unknown) };
        // If the node was deleted, nothing of the write remains, even if it was applied.
        let Some((found, stat)) = self.read_node(lost.session).await? else { return Ok(Finding::NotApplied) };
        if stat.mzxid <= lost.last_zxid {
            return Ok(Finding::NotApplied);
        }
        let writes_since = stat.version.wrapping_sub(expected_version);
        Ok(match writes_since {
            1 if is_same_data(&found, &data) => Finding::Applied(stat),
            // The first of these writes may have been this call's.
            2.. => Finding::Unknown,
            // The only write had other data, or the next version was not reached.
            _ => Finding::NotApplied,
        })
    }

    /// Checks a `create`. It was applied if the node is new, unchanged, and has this data and the
    /// right owner. `resend_error` is `None` if the resends got no reply either.
    pub(super) async fn check_create(
        self,
        lost: LostAttempt,
        resend_error: Option<ErrorCode>,
        create: Create2<'_>,
    ) -> Result<Finding<(String, Stat)>, Error> {
        let Some((found, stat)) = self.read_node(lost.session).await? else {
            // If the resend met a node that was deleted since, that node may have been this call's.
            let has_existed = resend_error == Some(ErrorCode::NodeExists);
            return Ok(if has_existed { Finding::Unknown } else { Finding::NotApplied });
        };
        let owner = if create.mode.is_ephemeral() { lost.session } else { SessionId(0) };
        let is_older_than_call = stat.czxid <= lost.last_zxid;
        if stat.ephemeral_owner != owner || is_older_than_call {
            return Ok(Finding::NotApplied);
        }
        if stat.version != 0 {
            // The data that the node was created with has been overwritten.
            return Ok(Finding::Unknown);
        }
        if !is_same_data(&found, &create.data) {
            return Ok(Finding::NotApplied);
        }
        Ok(Finding::Applied((self.path.into(), stat)))
    }

    /// Checks a `delete`. It counts as applied if the node is gone.
    pub(super) async fn check_delete(
        self,
        lost: LostAttempt,
        resend_error: Option<ErrorCode>,
    ) -> Result<Finding<()>, Error> {
        if resend_error == Some(ErrorCode::NoNode) {
            return Ok(Finding::Applied(()));
        }
        // `for_recipe` exempts the read from the client's request timeout.
        Ok(match exists_after_sync(&self.client.for_recipe(), lost.session, self.path).await? {
            None => Finding::Applied(()),
            // The node is older than this call, so it was never deleted.
            Some(stat) if stat.czxid <= lost.last_zxid => Finding::NotApplied,
            // Another client may have created the node again after the lost attempt deleted it.
            Some(_) => Finding::Unknown,
        })
    }

    /// Updates `resent`, the `Stat` that a resent `set_data` has returned. Call it after waiting
    /// for the lost attempt to arrive.
    ///
    /// Without an expected version, the write can be applied twice. Suppose that the resend creates
    /// version 5. A stalled server then delivers the lost attempt, which creates version 6. The
    /// caller must get 6, or its next conditional write would fail.
    pub(super) async fn refresh_stat(
        self,
        lost: LostAttempt,
        version: Version,
        data: Payload<'_>,
        resent: Stat,
    ) -> Stat {
        if version != Version::Any {
            return resent;
        }
        match self.read_node(lost.session).await {
            Ok(Some((found, stat))) if stat.czxid == resent.czxid && is_same_data(&found, &data) => stat,
            // Another client has written since, or the node cannot be read. The call has still
            // succeeded.
            Ok(_) | Err(_) => resent,
        }
    }

    /// Reads the node after a `sync`. Returns `None` if it does not exist.
    async fn read_node(self, session: SessionId) -> Result<Option<(Bytes, Stat)>, Error> {
        let client = &self.client.for_recipe();
        let read = || {
            sync_then_read(client.sync(self.path).in_session(session), client.get_data(self.path).in_session(session))
        };
        match retry_in_session(client, read).await {
            Err(Error::Server(ErrorCode::NoNode)) => Ok(None),
            read => read.map(Some),
        }
    }
}

/// Compares a node's data with that of a write. Null data counts as empty.
fn is_same_data(found: &Bytes, written: &Payload<'_>) -> bool {
    found == written.as_bytes().unwrap_or_default()
}
