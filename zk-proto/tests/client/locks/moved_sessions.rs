//! Locks stay held when their session moves between servers older than ZooKeeper 3.6.

use zk_proto::{
    client::ErrorKind,
    code::{ErrorCode, OpCode},
    recipes::{Lock, LockStatus, Maximum, Semaphore},
};
use zk_testing::server::Version;

use crate::support::test_env::{Fault, run, run_unconnected};

/// A server answers `SessionMoved` if the session now belongs to another server. A newer server
/// then closes the connection. The injected error leaves it open, as an older server does, so the
/// client has to close it.
#[test]
fn session_moved_inside_a_multi_causes_a_reconnect() {
    // The client must notice the error at any position. A guard's transaction begins with a check
    // of the lock's node (index 0), which the `set_data` follows (index 1).
    for failing_op_index in [0, 1] {
        run(async |env| {
            let guard = Lock::new(&env.client, "/lock").unwrap().acquire().await.unwrap();
            let moved = Fault::RefuseEntry(failing_op_index, ErrorCode::SessionMoved);
            env.set_fault_filter(move |_, request| (request.op == OpCode::Multi).then_some(moved));

            let written = guard.transaction().set_data("/lock", b"", None).await;
            env.wait_for_retries().await;

            // `Lost`, rather than `SessionMoved`, shows that the client has dropped the connection.
            // `Held` shows that it has reconnected.
            assert_eq!((written, guard.status()), (Err(ErrorKind::Lost.into()), LockStatus::Held));
        });
    }
}

/// A 3.5 server closes the connection on `getEphemerals`, so merely holding locks must not make the
/// client send it.
///
/// After each reconnect, the client searches for lock nodes that it has *released*, in case a
/// restored backup has brought them back. It normally lists their parents, and recognizes its nodes
/// by a unique tag in their names. It needs `getEphemerals` only if the released nodes had more
/// than two parents, or one of them had no tag. Nodes that are still held must not count.
#[test]
fn a_holder_sends_no_unsupported_request_to_an_old_server() {
    run_unconnected(
        Version::V3_5,
        |default_settings| default_settings,
        async |env| {
            env.connect().await;
            let lock = Lock::new(&env.client, "/lock").unwrap();
            // The only released node. Listing `/lock` is enough to look for it.
            lock.acquire().await.unwrap().release().await.unwrap();
            let guard = lock.acquire().await.unwrap();
            // These two stay held. If they counted as released, the client would use
            // `getEphemerals`: there would be three parents, and a node named `job_…` has no tag.
            let _lease = Semaphore::new(&env.client, "/leases", Maximum::Fixed(2)).unwrap().acquire().await.unwrap();
            let _named =
                Lock::new(&env.client, "/named").unwrap().node_prefix("job_").unwrap().acquire().await.unwrap();

            env.drop_connection().await;
            env.wait_for_retries().await;

            assert_eq!(guard.status(), LockStatus::Held);
            assert!(env.requests().iter().all(|request| request.op != OpCode::GetEphemerals));
        },
    );
}
