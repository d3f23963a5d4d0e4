//! The order of a work queue's `layout` and `claims_below`.

use crate::prelude::*;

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
