//! Recipes stay correct with *late writes*: a stalled server holds a request, the client reconnects
//! and continues, and only then is the request applied.
//!
//! For example, a holder's delete of `/l/n_0000000000` stalls. Suppose that the holder simply
//! resent it. The server would remove the empty container `/l`, and with it the sequence counter.
//! The next holder's node would get the same name, and the late delete would remove it. So a recipe
//! must make the late write fail, clean up after it, or wait until it can no longer arrive.
//!
//! The session timeout of `env.client` is 10 s. Counted from the lost write, a stall goes like
//! this:
//!
//! * At 0 s, the connection breaks. The client sends a new handshake to the stalled server, which
//!   holds that back too.
//! * At 2 s, the client abandons the handshake, and resumes its session on a new connection.
//! * At 10 s, [`with_late_write`] ends the stall. The old handshake moves the session back to the
//!   stalled server, so the leader accepts the write from there.
//! * At 12 s, calls stop waiting for the write. That is the default `late_write_wait`.

use super::restores::Restore;
use crate::prelude::*;

pub(crate) const STALL_MS: u64 = 10_000;

/// Runs `work`, whose first `op` request arrives 10 s late. Then allows a minute for cleanup.
pub(crate) async fn with_late_write<T>(env: &TestEnv, op: OpCode, work: impl Future<Output = T>) -> T {
    env.disconnect_at_next(op, Lost::RequestHeldByStall);
    let stall = async {
        env.sleep_ms(STALL_MS).await;
        let now = env.now();
        env.server().end_stall(now);
    };
    let (result, ()) = zip(work, stall).await;
    env.sleep_ms(60_000).await;
    result
}

/// Runs `work`, whose first create arrives 10 s late and adds an ephemeral node. Once the client
/// has deleted that node and no longer expects late writes, a restore brings it back.
pub(crate) async fn with_restored_late_create<T>(env: &TestEnv, work: impl Future<Output = T>) -> T {
    env.disconnect_at_next(OpCode::Create2, Lost::RequestHeldByStall);
    let (result, _) = zip(work, env.sleep_ms(STALL_MS)).await;
    let wanted_nodes = env.ephemerals();

    // Keep the late node until the backup has it.
    env.refuse_all(&[OpCode::Delete], ErrorCode::ThrottledOp);
    let now = env.now();
    env.server().end_stall(now);
    env.sleep_ms(1_000).await;
    assert_eq!(env.ephemerals().len(), wanted_nodes.len() + 1);
    let backup = env.backup();
    env.clear_fault_filter();
    env.sleep_ms(60_000).await;
    assert_eq!(env.ephemerals(), wanted_nodes);

    Restore { is_ensemble: true, keeps_sessions: true }.apply(env, backup).await;
    result
}

/// Returns a lock whose node names have no unique part, so that a name can be reused.
pub(crate) fn prefixed_lock(client: &Client) -> Lock {
    Lock::new(client, "/l").unwrap().node_prefix("n_").unwrap()
}
