//! Elections across the end of a sequence counter.

use crate::{
    prelude::*,
    support::aged_paths::{assert_too_high, create_with_numbers_left, most_holders, run_on_keeper},
};

#[test]
fn an_election_has_one_leader() {
    for layout in [ElectionLayout::Curator, ElectionLayout::CuratorSelector, ElectionLayout::Kazoo] {
        let lead = async |client: &Client| {
            let candidate = LeaderLatch::new(client, "/a").unwrap().layout(layout).campaign();
            _ = candidate.gained().await.unwrap();
            candidate
        };
        assert_eq!(most_holders(&["/a"], lead), 1, "{layout:?}");
    }
}

#[test]
fn a_leader_stays_and_a_new_candidate_is_refused_until_the_counter_restarts() {
    run_on_keeper(async |env| {
        create_with_numbers_left(&env, "/a", 0).await;
        let leader = LeaderLatch::new(&env.other_client, "/a").unwrap().campaign();
        _ = leader.gained().await.unwrap();

        let candidate = LeaderLatch::new(&env.client, "/a").unwrap().campaign();

        assert_too_high(&candidate.gained().await.unwrap_err(), "/a");
        assert!(leader.is_leading());
        drop(leader);
        env.wait_for_retries().await;
        env.other_client.delete("/a").await.unwrap();
        env.wait_for_retries().await;
        assert!(candidate.is_leading());
    });
}
