//! A candidate whose `lead` loop has ended leaves the election after a session timeout.

use std::future::pending;

use crate::prelude::*;

fn session_millis(env: &TestEnv) -> u64 {
    let State::Connected { timeout, .. } = env.client.state() else { panic!("the client is not connected") };
    timeout.as_millis().try_into().unwrap()
}

fn campaign(client: &Client, path: &str) -> Candidate {
    LeaderLatch::new(client, path).unwrap().campaign()
}

async fn lead_once(candidate: &Candidate) {
    assert_eq!(candidate.lead(async |_| ()).await, Ok(LeadOutcome::Done(())));
}

#[test]
fn an_idle_leader_makes_way_until_its_next_call() {
    for returns_by_lead in [true, false] {
        run(async |env| {
            let idle = campaign(&env.client, "/a");
            lead_once(&idle).await;
            env.sleep_ms(100).await;
            let rival = campaign(&env.other_client, "/a");

            env.sleep_ms(session_millis(&env) - 200).await;
            assert!(idle.is_leading());
            env.sleep_ms(200).await;
            assert!(rival.is_leading());
            drop(rival);
            env.sleep_ms(3 * session_millis(&env)).await;
            assert_eq!(env.ephemerals(), [""; 0]);

            if returns_by_lead {
                lead_once(&idle).await;
            } else {
                _ = idle.gained().await.unwrap();
            }
            env.sleep_ms(3 * session_millis(&env)).await;
            assert_eq!(idle.is_leading(), !returns_by_lead);
        });
    }
}

#[test]
fn a_candidate_whose_lead_was_cancelled_while_it_waited_makes_way_after_it_wins() {
    run(async |env| {
        let rival = campaign(&env.other_client, "/a");
        _ = rival.gained().await.unwrap();
        let candidate = campaign(&env.client, "/a");
        assert!(poll_once(candidate.lead(async |_| ())).await.is_none());
        env.sleep_ms(3 * session_millis(&env)).await;
        assert_eq!(env.ephemerals().len(), 2);

        drop(rival);
        env.sleep_ms(2 * session_millis(&env)).await;

        assert_eq!(env.ephemerals(), [""; 0]);
    });
}

#[test]
fn candidates_that_work_or_pause_briefly_keep_leading() {
    run(async |env| {
        let without_lead = campaign(&env.client, "/without-lead");
        let with_long_job = campaign(&env.client, "/long-job");
        let mut long_job = Box::pin(with_long_job.lead(|_| pending::<()>()));
        assert!(poll_once(&mut long_job).await.is_none());

        let with_pauses = campaign(&env.client, "/pauses");
        for _ in 0..6 {
            lead_once(&with_pauses).await;
            env.sleep_ms(session_millis(&env) - 1_000).await;
            assert!(with_pauses.is_leading());
        }

        assert!(without_lead.is_leading() && with_long_job.is_leading());
    });
}
