//! The order of a work queue's `layout` and `claims_below`.

use crate::prelude::*;

#[test]
fn workers_exclude_each_other_whether_claims_below_precedes_or_follows_layout() {
    run(async |env| {
        // This parent of the claims is the default of the native layout, but not of Curator's.
        let first = WorkQueue::new(&env.client, "/q").unwrap().claims_below("/q/taken").unwrap();
        let first = first.layout(WorkLayout::Curator);
        let second = WorkQueue::new(&env.other_client, "/q").unwrap().layout(WorkLayout::Curator);
        let second = second.claims_below("/q/taken").unwrap();
        first.put(b"job").await.unwrap();

        let _delivery = first.take().await.unwrap();

        assert!(second.try_take().await.unwrap().is_none());
    });
}
