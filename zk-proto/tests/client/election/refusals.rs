//! A leader while the server [keeps refusing requests](crate::support::refusals).

use std::assert_matches;

use crate::{
    prelude::*,
    support::{recipes::wait_for_term, refusals::MINUTE_MS},
};

#[test]
fn a_leader_stops_leading_when_its_reads_stay_throttled() {
    run(async |env| {
        let latch = LeaderLatch::new(&env.client, "/a").unwrap().on_suspend(OnSuspend::UntilPresumedLost);
        let candidate = latch.campaign();
        let first = wait_for_term(&candidate).await;
        env.refuse_all(&[OpCode::GetData], ErrorCode::ThrottledOp);
        // Makes the leader reread its node: `revoke` writes to the node, which fires the leader's
        // watch. `revoke` only asks a leader to step down, and does not end the term.
        revoke(&env.other_client, first.path()).await.unwrap();
        // The session timeout is 60 s. The first check is well within it, the second beyond it.
        env.sleep_ms(10_000).await;
        assert!(candidate.is_leading());
        env.sleep_ms(MINUTE_MS).await;
        assert!(!candidate.is_leading());

        env.clear_fault_filter();

        // The node was never deleted, so the same term continues.
        assert_eq!(wait_for_term(&candidate).await, first);
    });
}

#[test]
fn a_waiting_candidate_reports_the_failed_login_that_has_ended_its_client() {
    run_with(with_open_nodes, async |env| {
        let leader = LeaderLatch::new(&env.other_client, "/a").unwrap().campaign();
        _ = leader.gained().await.unwrap();
        let candidate = LeaderLatch::new(&env.client, "/a").unwrap().campaign();
        env.wait_for_retries().await;

        env.client.add_auth(AuthInfo::new("unknown", &b"secret"[..])).await.unwrap_err();

        let error = candidate.gained().await.unwrap_err();
        assert_matches!(
            error.kind(),
            ErrorKind::AuthFailed(_) | ErrorKind::Ended { end: End::AuthFailed, .. },
            "{error:?}"
        );
    });
}
