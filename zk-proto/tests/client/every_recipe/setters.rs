//! The order in which a program calls the setters of a recipe changes nothing, except where the
//! docs say so.
//!
//! The client and the server are deterministic. So two handles with the same settings send the same
//! requests and create the same nodes, also after a lost reply and an expiry.

use super::{PrintOnPanic, options::Configurable};
use crate::prelude::*;

/// The pairs of setters whose order is documented. The tests below cover them.
const ORDERED_PAIRS: [[&str; 2]; 1] = [["layout", "node_prefix"]];

/// One write in so many loses its reply, so that most recipes recover from a few losses.
const LOSS_INTERVAL: usize = 5;

pub(super) fn check(recipe: &Configurable) {
    for (index, &first) in recipe.setters.iter().enumerate() {
        for &second in &recipe.setters[index + 1..] {
            if ORDERED_PAIRS.contains(&[first, second]) {
                continue;
            }
            let _label = PrintOnPanic(format!("the order of {first} and {second}"));
            assert_eq!(trace(recipe, vec![first, second]), trace(recipe, vec![second, first]));
        }
    }
}

/// Returns what a recipe with these setters does: its requests, and the nodes that it creates.
fn trace(recipe: &Configurable, setters: Vec<&'static str>) -> Vec<String> {
    run(async |env| {
        env.server().record_created_nodes();
        // Some settings matter only after a lost reply.
        let mut writes = 0;
        env.set_fault_filter(move |_, request| {
            writes += usize::from(request.op.is_write());
            (request.op.is_write() && writes % LOSS_INTERVAL == 0).then_some(Fault::Disconnect(Lost::Reply))
        });

        let _running = (recipe.run)(env.client.clone(), setters).await.unwrap();
        env.expire(&env.client);
        env.wait_for_retries().await;

        let requests = env.requests().into_iter().map(|request| format!("{request:?}"));
        let nodes = env.server().created_nodes().into_iter().map(|node| format!("{node:?}"));
        requests.chain(nodes).collect()
    })
}

/// Older releases of a program use the layout's names with this order of setters, and would not
/// wait for a node with the prefix. So the names must stay.
#[test]
fn a_lock_whose_layout_follows_its_prefix_has_the_layouts_names_and_waits_for_both() {
    for layout in [LockLayout::Curator, LockLayout::Kazoo, LockLayout::GoZookeeper] {
        run(async |env| {
            let prefix_last = Lock::new(&env.other_client, "/a").unwrap().layout(layout).node_prefix("V_").unwrap();
            let layout_last = Lock::new(&env.client, "/a").unwrap().node_prefix("V_").unwrap().layout(layout);

            let first = prefix_last.acquire().await.unwrap();
            assert!(first.path().starts_with("/a/V_"), "{}", first.path());
            assert!(layout_last.try_acquire().await.unwrap().is_none(), "there are two holders");
            assert!(layout_last.acquire_timeout(SECOND).await.unwrap().is_none(), "there are two holders");
            first.release().await.unwrap();

            let second = layout_last.acquire().await.unwrap();
            assert!(second.path().contains("lock"), "{}", second.path());
            assert!(prefix_last.try_acquire().await.unwrap().is_none(), "there are two holders");
        });
    }
}

#[test]
fn a_candidate_whose_layout_follows_its_prefix_waits_for_a_leader_with_the_prefix() {
    for layout in [ElectionLayout::Curator, ElectionLayout::CuratorSelector, ElectionLayout::Kazoo] {
        run(async |env| {
            let leader = LeaderLatch::new(&env.other_client, "/a").unwrap().node_prefix("V_").unwrap().campaign();
            leader.gained().await.unwrap();

            let latch = LeaderLatch::new(&env.client, "/a").unwrap().node_prefix("V_").unwrap().layout(layout);
            let candidate = latch.campaign();
            env.wait_for_retries().await;

            assert!(!candidate.is_leading(), "there are two leaders");
            drop(leader);
            assert!(!candidate.gained().await.unwrap().path().starts_with("/a/V_"));
        });
    }
}

#[test]
fn a_later_layout_replaces_a_parent_of_claims_that_was_the_default_so_far() {
    run(async |env| {
        let new_queue = || WorkQueue::new(&env.client, "/a").unwrap();
        let claims_last = new_queue().layout(WorkLayout::Curator).claims_below("/a/taken").unwrap();
        let layout_last = new_queue().claims_below("/a/taken").unwrap().layout(WorkLayout::Curator);

        for (queue, parent) in [(claims_last, "/a/taken/"), (layout_last, "/a-claims/")] {
            _ = queue.put(b"item").await.unwrap();
            let delivery = queue.take().await.unwrap();

            assert!(delivery.claim().starts_with(parent), "{}", delivery.claim());
            assert_eq!(delivery.ack().await, Ok(Settled::Done));
        }
    });
}
