//! Flags a release (one version of a configuration) for deletion.
//!
//! A *pointer* node names the current release. Deleting an old release takes several requests, and
//! meanwhile another client could set the pointer back to it. To forbid that, a transaction first
//! sets the release's state to `Leaving`. That transaction fails if the release or the pointer has
//! changed since it was read, or if a client is still writing the release.

use super::{layout::ReleaseState, store::Store};
use crate::{
    client::Error,
    code::{CreateMode, ErrorCode},
    recipes::{
        support::{parents::ensure_container, session::sync_then_read},
        update::Found,
    },
    request::{Delete, Op, SetData, Version},
};

/// The index of the operation that creates `marker`, in the transaction of `try_set_leaving`.
const CREATE_MARKER_INDEX: usize = 2;

#[derive(PartialEq, Eq)]
enum TxnResult {
    Applied,
    /// The pointer or the release has changed, or the release's writer is alive.
    Conflict,
    MarkerParentMissing,
    MarkerOverQuota,
}

impl Store {
    /// Returns whether the flag was set. `node` (the release) and `pointer` are earlier reads.
    pub(super) async fn try_set_leaving(&self, name: &str, node: &Found, pointer: &Found) -> Result<bool, Error> {
        let is_draft = matches!(ReleaseState::decode(&node.data), Some(ReleaseState::Writing));
        let release = self.paths.release(name);
        let marker = self.paths.marker(name);
        let exactly = |found: &Found| Version::Exactly(found.stat.version);
        let leaving = SetData { path: &release, data: ReleaseState::Leaving.encode().into(), version: exactly(node) };
        let mut ops = vec![Op::Check { path: &self.paths.current, version: exactly(pointer) }, Op::SetData(leaving)];
        if is_draft {
            // The release is incomplete. A live writer has an ephemeral node at `marker`. A multi
            // cannot check that a node is absent, so create that node and delete it again.
            ops.push(self.create_op(&marker, bytes::Bytes::new(), CreateMode::Ephemeral));
            ops.push(Op::Delete(Delete { path: &marker, version: Version::Any }));
        }
        let mut result = self.send_transaction(&ops).await?;
        if result == TxnResult::MarkerParentMissing {
            // The parent is a container, which the server deletes when it is empty.
            result = match ensure_container(&self.client, &self.paths.writing, self.acl.as_deref()).await {
                Ok(()) => self.send_transaction(&ops).await?,
                Err(error) if error.code() == Some(ErrorCode::QuotaExceeded) => TxnResult::MarkerOverQuota,
                Err(error) => return Err(error),
            };
        }
        if result == TxnResult::MarkerOverQuota {
            // The release may have filled the quota, so look for the marker with a read instead.
            // There is no race: a writer creates its marker only once, together with the release.
            let is_writer_alive =
                sync_then_read(self.client.sync(&marker), self.client.exists(&marker)).await?.is_some();
            if is_writer_alive {
                return Ok(false);
            }
            let without_marker = &ops[..CREATE_MARKER_INDEX];
            result = self.send_transaction(without_marker).await?;
        }
        Ok(result == TxnResult::Applied)
    }

    async fn send_transaction(&self, ops: &[Op<'_>]) -> Result<TxnResult, Error> {
        let failure = match self.client.multi().ops(ops.iter().cloned()).retry_throttled().await {
            Ok(_) => return Ok(TxnResult::Applied),
            Err(Error::Multi(failure)) => failure,
            Err(error) => return Err(error),
        };
        match (failure.error, failure.index) {
            (ErrorCode::NoNode, CREATE_MARKER_INDEX) => Ok(TxnResult::MarkerParentMissing),
            (ErrorCode::QuotaExceeded, CREATE_MARKER_INDEX) => Ok(TxnResult::MarkerOverQuota),
            (ErrorCode::BadVersion | ErrorCode::NoNode | ErrorCode::NodeExists, _) => Ok(TxnResult::Conflict),
            (code, _) => Err(Error::Server(code)),
        }
    }
}
