//! The warning and the gauge for a candidate that leads although its `lead` loop has ended.

use std::future::pending;

use super::{Recorder, SESSION_MILLIS, record_recipes};
use crate::prelude::*;

fn warnings(recorder: &Recorder) -> Vec<String> {
    recorder.take_matching("leads outside")
}

async fn lead_once(candidate: &Candidate) {
    assert_eq!(candidate.lead(async |_| ()).await, Ok(LeadOutcome::Done(())));
}

#[test]
fn a_candidate_that_leads_outside_lead_for_a_session_timeout_warns_once() {
    record_recipes(async |env, recorder| {
        let candidate = LeaderLatch::new(&env.client, "/a").unwrap().campaign();
        lead_once(&candidate).await;
        let term = candidate.gained().await.unwrap();

        env.sleep_ms(SESSION_MILLIS - 1).await;
        assert_eq!(warnings(recorder), [""; 0]);
        env.sleep_ms(2).await;
        let advice = "call `lead` again, or `withdraw`";
        let path = term.path();
        assert_eq!(
            warnings(recorder),
            [format!(
                "WARN candidate leads outside `lead`, and keeps the others waiting; {advice} path=\"/app{path}\""
            )]
        );

        // The cause lasts through the next term too.
        env.sleep_ms(3 * SESSION_MILLIS).await;
        env.expire(&env.client);
        env.sleep_ms(3 * SESSION_MILLIS).await;
        assert!(candidate.is_leading());
        assert_eq!(warnings(recorder), [""; 0]);

        // Another loop that ends is a new cause.
        lead_once(&candidate).await;
        env.sleep_ms(2 * SESSION_MILLIS).await;
        assert_eq!(warnings(recorder).len(), 1);
    });
}

#[test]
fn a_candidate_whose_lead_was_cancelled_while_it_waited_warns_after_it_wins() {
    record_recipes(async |env, recorder| {
        let rival = LeaderLatch::new(&env.other_client, "/app/a").unwrap().campaign();
        _ = rival.gained().await.unwrap();
        let candidate = LeaderLatch::new(&env.client, "/a").unwrap().campaign();
        assert!(poll_once(candidate.lead(async |_| ())).await.is_none());
        env.sleep_ms(3 * SESSION_MILLIS).await;
        assert_eq!(warnings(recorder), [""; 0]);

        drop(rival);
        env.sleep_ms(2 * SESSION_MILLIS).await;

        assert_eq!(warnings(recorder).len(), 1);
    });
}

#[test]
fn candidates_that_are_used_correctly_do_not_warn() {
    record_recipes(async |env, recorder| {
        let campaign = |path| LeaderLatch::new(&env.client, path).unwrap().campaign();
        let without_lead = campaign("/without-lead");
        let withdrawn = campaign("/withdrawn");
        lead_once(&withdrawn).await;
        _ = withdrawn.gained().await.unwrap();
        withdrawn.withdraw();
        let with_long_job = campaign("/long-job");
        let mut long_job = Box::pin(with_long_job.lead(|_| pending::<()>()));
        assert!(poll_once(&mut long_job).await.is_none());

        let with_pauses = campaign("/pauses");
        for _ in 0..6 {
            lead_once(&with_pauses).await;
            env.sleep_ms(SESSION_MILLIS - 1_000).await;
            assert_eq!(env.client.metrics().idle_leaders, 0);
        }

        assert!(without_lead.is_leading() && with_long_job.is_leading());
        assert_eq!(warnings(recorder), [""; 0]);
    });
}

#[test]
fn an_idle_leader_is_counted_in_each_term_until_it_works_or_leaves() {
    run(async |env| {
        let idle_leaders = || env.client.metrics().idle_leaders;
        let candidate = LeaderLatch::new(&env.client, "/a").unwrap().campaign();
        lead_once(&candidate).await;
        _ = candidate.gained().await.unwrap();

        env.sleep_ms(SESSION_MILLIS - 1).await;
        assert_eq!(idle_leaders(), 0);
        env.sleep_ms(2).await;
        assert!(env.client.metrics().to_prometheus().contains("\nzk_idle_leaders 1\n"));

        env.drop_connection().await;
        env.sleep_ms(1_000).await;
        assert_eq!(idle_leaders(), 1, "a reconnect must not restart the alert");

        env.expire(&env.client);
        env.wait_for_retries().await;
        assert_eq!(idle_leaders(), 0);
        env.sleep_ms(SESSION_MILLIS).await;
        assert_eq!(idle_leaders(), 1);

        let job = async |_| {
            env.sleep_ms(1).await;
            idle_leaders()
        };
        assert_eq!(candidate.lead(job).await, Ok(LeadOutcome::Done(0)));
        env.sleep_ms(2 * SESSION_MILLIS).await;
        assert_eq!(idle_leaders(), 1);

        candidate.withdraw();
        env.sleep_ms(1).await;
        assert_eq!(idle_leaders(), 0);
    });
}
