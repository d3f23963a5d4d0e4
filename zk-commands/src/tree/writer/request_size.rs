//! Computes the size of each write's request, and checks it against the limits.

use zk_blocking::Wait;
use zk_proto::{Limits, client::ErrorKind, record::Acl, request::Op};

use super::{
    failure_at,
    plan::{NodeWrite, WritePlan},
    trial,
};
use crate::failure::{Exit, Failure, ReadError};

/// The size of a `multi` with one `setData`, without path and data: the request header (8), the
/// operation header (9), two lengths and the version (12), and the terminating header (9). It also
/// applies to a create, which has its mode in place of the version.
const MULTI_OVERHEAD_BYTES: usize = 38;

impl WritePlan<'_> {
    /// Refuses a node that does not fit into a request, by the client's limit or by the server's.
    pub(super) fn check_sizes(&self) -> Result<(), Failure> {
        let Some(largest) = self.writes.iter().max_by_key(|write| request_bytes(write)) else { return Ok(()) };
        let bytes = request_bytes(largest);
        let limit = self.max_request_bytes;
        if bytes > limit {
            let message = format!("the request would have {bytes} bytes, and the limit is {limit} (--max-size)");
            return Err(self.refusal(&largest.path, Exit::Other, message));
        }
        // A server with the default `jute.maxbuffer` accepts this size, so skip the probe.
        if bytes <= Limits::default().send_frame_bytes {
            return Ok(());
        }
        self.probe_server_size_limit(largest, bytes)
    }

    /// Fails if the server rejects a request of `bytes`, the size that `largest` needs.
    fn probe_server_size_limit(&self, largest: &NodeWrite, bytes: usize) -> Result<(), Failure> {
        // A server does not publish its limit, but disconnects after a larger request. So send a
        // request of this size. Its version, `i32::MIN`, matches no node, so it changes nothing.
        let unused_path = trial::child_of("/");
        let op = Op::set_data(&*unused_path, vec![0; bytes - MULTI_OVERHEAD_BYTES - unused_path.len()], i32::MIN);
        match self.session.without_chroot.multi().op(op).timeout(self.session.request_timeout).wait() {
            Ok(_) => Ok(()),
            Err(error) if matches!(error.kind(), ErrorKind::Multi(_)) => Ok(()),
            Err(error) if *error.kind() == ErrorKind::Lost => {
                let message = format!("the server takes no request of {bytes} bytes: see its jute.maxbuffer");
                Err(self.refusal(&largest.path, Exit::Other, message))
            }
            Err(error) => Err(failure_at(self.session, &largest.path, ReadError(error))),
        }
    }
}

/// Returns the size of a request that writes only this node.
pub(super) fn request_bytes(write: &NodeWrite) -> usize {
    let acl = write.acl.as_deref();
    match write.existing {
        None => create_bytes(&write.path, write.size(), acl),
        // An existing node gets its data and its ACL in separate requests. The larger one counts.
        Some(_) => MULTI_OVERHEAD_BYTES + write.path.len() + write.size().max(acl.map_or(0, acl_bytes)),
    }
}

/// Returns the size of a request that creates only this node.
pub(crate) fn create_bytes(path: &str, data_bytes: usize, acl: Option<&[Acl]>) -> usize {
    MULTI_OVERHEAD_BYTES + path.len() + data_bytes + acl.map_or_else(|| acl_bytes(&Acl::open()), acl_bytes)
}

/// Returns the encoded size of an ACL: the count (4), and for each entry the permissions and two
/// lengths (12), the scheme and the id.
fn acl_bytes(acl: &[Acl]) -> usize {
    let entry =
        |Acl { id, .. }: &Acl| 12 + id.scheme.as_deref().map_or(0, str::len) + id.id.as_deref().map_or(0, str::len);
    4 + acl.iter().map(entry).sum::<usize>()
}
