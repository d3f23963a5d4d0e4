//! Candidates with `node_prefix`.

use crate::prelude::*;

#[test]
fn a_candidate_whose_layout_follows_its_prefix_waits_for_a_leader_with_the_prefix() {
    for layout in [ElectionLayout::Curator, ElectionLayout::CuratorSelector, ElectionLayout::Kazoo] {
        run(async |env| {
            let leader = LeaderLatch::new(&env.other_client, "/a").unwrap().node_prefix("V_").unwrap().campaign();
            _ = leader.gained().await.unwrap();

            let latch = LeaderLatch::new(&env.client, "/a").unwrap().node_prefix("V_").unwrap().layout(layout);
            let candidate = latch.campaign();
            env.wait_for_retries().await;

            assert!(!candidate.is_leading(), "there are two leaders");
            drop(leader);
            assert!(candidate.gained().await.unwrap().path().starts_with("/a/V_"));
        });
    }
}
