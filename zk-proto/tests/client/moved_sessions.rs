//! Locks stay held when their session moves between servers older than ZooKeeper 3.6.

use zk_proto::{
    client::Error,
    code::{ErrorCode, OpCode},
    recipes::{Lock, LockStatus, Maximum, Semaphore},
};
use zk_testing::server::Version;

use crate::test_env::{Fault, run, run_unconnected};

/// Newer servers close the connection after this error. Old ones leave that to the client.
#[test]
fn session_moved_inside_a_multi_causes_a_reconnect() {
    // A guard's transaction begins with a check of the lock's node, so the `set_data` has index 1.
    for failing_op_index in [0, 1] {
        run(async |env| {
            let guard = Lock::new(&env.client, "/lock").unwrap().acquire().await.unwrap();
            let moved = Fault::RefuseEntry(failing_op_index, ErrorCode::SessionMoved);
            env.set_fault_filter(move |_, request| (request.op == OpCode::Multi).then_some(moved));

            let written = guard.transaction().set_data("/lock", b"", None).await;
            env.wait_for_retries().await;

            // `Lost`, rather than `SessionMoved`, shows that the client has dropped the connection.
            // `Held` shows that it has reconnected.
            assert_eq!((written, guard.status()), (Err(Error::Lost), LockStatus::Held));
        });
    }
}

/// A restore from a backup can bring back the node of a released lock, so the client looks for it
/// after each reconnect. It must not use `getEphemerals` here, because an old server would close
/// the connection.
#[test]
fn a_holder_sends_no_unsupported_request_to_an_old_server() {
    run_unconnected(
        Version::V3_5,
        |builder| builder,
        async |env| {
            env.connect().await;
            let lock = Lock::new(&env.client, "/lock").unwrap();
            lock.acquire().await.unwrap().release().await.unwrap();
            let guard = lock.acquire().await.unwrap();
            // The client would need `getEphemerals` for released nodes below more than two parents,
            // or without a unique name. These two are still held, so they must not count.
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
