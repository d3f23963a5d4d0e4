//! Detects that the leader considers another server the owner of the session.
//!
//! That happens when an abandoned handshake reaches the leader late. The leader then refuses every
//! write on the current link, until a new handshake. Servers close the connection in that case,
//! except that servers before 3.6 keep it open if the write is a multi.

use super::error::DisconnectReason;
use crate::code::{ErrorCode, OpCode};

/// The size of one result in a failed multi: the type (4), the `done` flag (1) and the error (4) of
/// its header, and the error again as its body (4).
const FAILURE_BYTES: usize = 13;

/// Returns why to drop the link, if the reply to a multi says that the session has moved.
pub(super) fn in_multi(body: &[u8]) -> Option<DisconnectReason> {
    let failed = OpCode::Error.code().to_be_bytes();
    let moved = ErrorCode::SessionMoved.code().to_be_bytes();
    let (results, _) = body.as_chunks::<FAILURE_BYTES>();
    let mut failures = results.iter().take_while(|result| result.starts_with(&failed));
    let cause = || DisconnectReason::Transport("the leader takes another server for the session's owner".into());
    failures.any(|result| result.ends_with(&moved)).then(cause)
}
