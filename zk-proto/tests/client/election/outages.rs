//! Leadership during [outages](crate::support::outages) that the session survives.

use crate::{prelude::*, support::outages::run_until_idle};

async fn elect(env: &TestEnv) -> (Candidate, Term, Candidate) {
    let leader = LeaderLatch::new(&env.client, "/e").unwrap().campaign();
    let term = leader.gained().await.unwrap().clone();
    let standby = LeaderLatch::new(&env.other_client, "/e").unwrap().campaign();
    run_until_idle(env).await;
    (leader, term, standby)
}

#[test]
fn a_term_that_is_relinquished_while_disconnected_does_not_resume() {
    run_with_short_session(async |env| {
        let (leader, term, standby) = elect(&env).await;

        env.while_disconnected(async { leader.relinquish(&term) }).await;
        env.wait_for_retries().await;

        assert!(!leader.is_leading());
        assert!(standby.is_leading());
    });
}

/// A term normally resumes after a short disconnect. But dropping the future of `lead` must end the
/// term even then, or the leader would do no work and still block the standby.
#[test]
fn work_that_is_cancelled_during_an_interruption_gives_up_the_term() {
    run_with_short_session(async |env| {
        let (leader, _, standby) = elect(&env).await;
        let mut leading = Box::pin(leader.lead(|_| std::future::pending::<()>()));
        assert!(poll_once(&mut leading).await.is_none());

        env.while_disconnected(async { drop(leading) }).await;
        env.wait_for_retries().await;

        assert!(!leader.is_leading());
        assert!(standby.is_leading());
    });
}

#[test]
fn a_slow_caller_sees_an_interruption_after_the_term_has_resumed() {
    run_with_short_session(async |env| {
        let (leader, term, _standby) = elect(&env).await;
        let known = leader.leadership();
        env.drop_connection().await;
        env.wait_for_retries().await;

        // The state equals `known` again, but the caller must still see the loss and then the
        // resumption.
        let interruption = leader.changed(&known).await;
        let resumed = leader.changed(&interruption).await;

        assert_eq!(interruption, Leadership::Lost(term.fencing_token(), LeadershipLoss::Suspended));
        assert_eq!(resumed, known);
        assert_eq!(poll_once(leader.changed(&resumed)).await, None);
        // `lost` stays pending, because the term is active again.
        assert_eq!(poll_once(leader.lost(&term)).await, None);
        // `known` and its clones share a record that the interruption was reported. Without it, a
        // loop that keeps passing `known` would get `Lost` at once every time, and spin.
        assert_eq!(poll_once(leader.changed(&known)).await, None, "the interruption was reported twice");
        assert_eq!(poll_once(leader.changed(&known.clone())).await, None, "a clone reported the interruption again");
    });
}

/// `changed` reports a past interruption once for each value that `leadership()` has returned. If
/// it did so once per candidate, the second listener would miss the interruption.
#[test]
fn each_listener_with_a_value_of_its_own_learns_of_an_interruption() {
    run_with_short_session(async |env| {
        let (leader, term, _standby) = elect(&env).await;
        let listeners = [leader.leadership(), leader.leadership()];
        env.drop_connection().await;
        env.wait_for_retries().await;

        for known in &listeners {
            assert_eq!(leader.changed(known).await, Leadership::Lost(term.fencing_token(), LeadershipLoss::Suspended));
        }
    });
}
