//! `withdraw`, which ends a candidate through `&self`.

use std::future::pending;

use crate::{prelude::*, support::withdrawals::ENDED};

fn campaign(client: &Client) -> Arc<Candidate> {
    Arc::new(LeaderLatch::new(client, "/a").unwrap().campaign())
}

#[test]
fn only_dropping_the_candidate_ends_the_term_that_it_has_gained() {
    run(async |env| {
        let leader = campaign(&env.client);
        let gained = leader.gained().await.unwrap();
        let rival = campaign(&env.other_client);

        drop(gained);
        env.wait_for_retries().await;
        assert!(leader.is_leading() && !rival.is_leading());

        drop(leader);
        env.wait_for_retries().await;
        assert!(rival.is_leading());
    });
}

#[test]
fn a_withdrawn_leader_stops_its_work_and_never_leads_again() {
    run(async |env| {
        let leader = campaign(&env.client);
        _ = leader.gained().await.unwrap();
        let rival = campaign(&env.other_client);
        let shared = leader.clone();
        let work = env.spawn(async move { shared.lead(|_| pending::<()>()).await });
        env.sleep_ms(100).await;

        leader.withdraw();

        assert_eq!(leader.leadership(), Leadership::Over);
        assert_eq!(work.await, Ok(LeadOutcome::Lost(LeadershipLoss::GivenUp)));
        _ = rival.gained().await.unwrap();
        drop(rival);
        leader.withdraw();
        env.wait_for_retries().await;
        assert_eq!(env.children("/a"), [""; 0]);
        assert_eq!(leader.lead(async |_| ()).await, Err(ENDED.into()));
        assert_eq!(env.client.metrics().leaderships_lost, 0);
    });
}

#[test]
fn withdrawing_a_waiting_candidate_ends_its_calls_even_during_an_outage() {
    run(async |env| {
        let leader = campaign(&env.other_client);
        _ = leader.gained().await.unwrap();
        let waiter = campaign(&env.client);
        let shared = waiter.clone();
        let gained = env.spawn(async move { shared.gained().await.map(drop) });
        env.sleep_ms(100).await;
        env.cut_network();
        env.sleep_ms(100).await;

        waiter.withdraw();

        assert_eq!(gained.await, Err(ENDED.into()));
        env.heal_network();
        env.wait_for_retries().await;
        assert_eq!(env.children("/a").len(), 1);
    });
}

#[test]
fn the_term_of_a_withdrawn_leader_cannot_write_through_a_later_node_with_its_name() {
    run(async |env| {
        let leader = LeaderLatch::new(&env.client, "/a").unwrap().node_prefix("n_").unwrap().campaign();
        let term = leader.gained().await.unwrap();
        leader.withdraw();
        env.wait_for_retries().await;
        env.other_client.create(term.path(), b"").parents().await.unwrap();

        let written = leader.transaction(&term).create("/written", b"").await;

        assert_eq!(written.unwrap_err().code(), Some(ErrorCode::NoNode));
    });
}
