//! Locks and barriers while the server [keeps refusing requests](crate::support::refusals).

use std::{assert_matches, mem};

use crate::{
    prelude::*,
    support::refusals::{MINUTE_MS, run_without_session},
};

/// The longest back-off between two checks of a lock holder's node.
const MAX_HOLDER_BACKOFF_MS: u64 = 5_000;

#[test]
fn a_dropped_guard_whose_delete_is_throttled_releases_the_lock() {
    run(async |env| {
        let held = Lock::new(&env.client, "/a").unwrap().acquire().await.unwrap();
        let mut is_first = true;
        env.set_fault_filter(move |_, request| {
            (request.op == OpCode::Delete && mem::take(&mut is_first)).then_some(Fault::Refuse(ErrorCode::ThrottledOp))
        });

        drop(held);

        let next =
            Lock::new(&env.other_client, "/a").unwrap().acquire_within(Duration::from_millis(100)).or_none().await;
        assert!(next.unwrap().is_some());
        assert_eq!(env.faults().len(), 1);
    });
}

/// A holder reads its own node to set a watch on it. Until that succeeds, it would not notice a
/// deletion, so it reports the lock as *in doubt*.
#[test]
fn a_holder_is_in_doubt_while_the_server_throttles_its_reads() {
    run(async |env| {
        env.refuse_all(&[OpCode::GetData], ErrorCode::ThrottledOp);
        let held = Lock::new(&env.client, "/a").unwrap().acquire().await.unwrap();
        env.sleep_ms(50).await;
        assert_matches!(held.status(), LockStatus::InDoubt { .. });
        assert!(env.requests_in(10 * MINUTE_MS).await < 250);
        assert_matches!(held.status(), LockStatus::InDoubt { .. });

        env.clear_fault_filter();
        env.sleep_ms(MAX_HOLDER_BACKOFF_MS).await;

        assert_eq!(held.status(), LockStatus::Held);
    });
}

#[test]
fn a_holder_without_read_permission_keeps_the_lock_and_notices_a_deletion() {
    run(async |env| {
        env.other_client.create("/a", b"").await.unwrap();
        let unreadable = [Acl::new(Perms::WRITE, "world", "anyone")];
        let held = Lock::new(&env.client, "/a").unwrap().acl(&unreadable).acquire().await.unwrap();
        env.sleep_ms(MINUTE_MS).await;
        assert_eq!(held.status(), LockStatus::Held);

        env.other_client.delete(held.path()).await.unwrap();
        // Without read permission the holder gets no watch event. Instead, it polls the list of its
        // session's ephemeral nodes, which needs no permission.
        env.sleep_ms(MAX_HOLDER_BACKOFF_MS + 1).await;

        assert_eq!(held.status(), LockStatus::Lost(Loss::Removed));
    });
}

#[test]
fn a_client_with_many_undeleted_nodes_retries_twenty_a_second_at_most() {
    run(async |env| {
        let mut guards = Vec::new();
        for number in 0..300 {
            guards.push(Lock::new(&env.client, &format!("/{number}")).unwrap().acquire().await.unwrap());
        }
        env.refuse_all(&[OpCode::Delete, OpCode::Multi], ErrorCode::NotReadOnly);
        drop(guards);
        env.sleep_ms(MINUTE_MS).await;

        assert_eq!(env.client.metrics().undeleted_nodes, 300);
        assert!(env.requests_in(MINUTE_MS).await <= 20 * 60);
    });
}

/// The lock's node is ephemeral, so the server deletes it with the session.
#[test]
fn an_undeleted_node_does_not_delay_the_end_of_its_client() {
    run(async |env| {
        let held = Lock::new(&env.client, "/a").unwrap().acquire().await.unwrap();
        env.forbid("/a", Perms::DELETE).await;
        drop(held);
        env.sleep_ms(MINUTE_MS).await;

        assert_eq!(env.timeout_ms(1, env.client.close()).await, Some(Ok(())));
        assert_eq!(env.client.metrics().undeleted_nodes, 0);
        assert_eq!(env.ephemerals().len(), 0);
    });
}

#[test]
fn setting_an_existing_barrier_needs_no_create_permission() {
    run(async |env| {
        ensure_path(&env.other_client, "/a/barrier", None).await.unwrap();
        env.forbid("/a", Perms::CREATE).await;

        assert_eq!(Barrier::new(&env.client, "/a/barrier").unwrap().set().await, Ok(()));
    });
}

/// The barrier's node `/a` is missing, which normally ends the wait at once. But a read-only server
/// is cut off from the ensemble, where the barrier may have been set since.
#[test]
fn a_barrier_waiter_does_not_trust_a_read_only_server() {
    run_without_session(async |env| {
        env.lose_quorum().await;
        let barrier = Barrier::new(&env.client, "/a").unwrap();
        let mut wait = Box::pin(barrier.wait());
        assert!(env.timeout_ms(10_000, &mut wait).await.is_none());
        assert_eq!(env.requests().len(), 2, "one sync and one read");

        env.regain_quorum();

        assert_eq!(wait.await, Ok(()));
    });
}
