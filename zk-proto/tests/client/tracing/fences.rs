//! What fenced transactions log.

use std::cell::Cell;

use super::record_recipes;
use crate::prelude::*;

#[test]
fn conflicts_behind_a_fence_log_no_warning() {
    record_recipes(async |env, recorder| {
        let shard = Lock::new(&env.client, "/shard").unwrap().acquire().await.unwrap();
        let (queue, counter) =
            (WorkQueue::new(&env.client, "/jobs").unwrap(), AtomicNumber::new(&env.client, "/n").unwrap());
        queue.put(b"").await.unwrap();
        let runs = Cell::new(0);
        let count = async |nodes: &mut Transaction| {
            nodes.fence(&shard)?;
            let count = counter.get_in(nodes).await?;
            // Two of three runs conflict.
            if runs.replace(runs.get() + 1) % 3 < 2 {
                counter.add(10).await?;
            }
            counter.set_in(nodes, count + 1)
        };

        queue.take().await.unwrap().ack_with(&count).await.unwrap();
        transact(&env.client, RetryPolicy::default(), &count).await.unwrap();

        assert_eq!(counter.get().await, Ok(42));
        env.wait_for_retries().await;
        assert_eq!(recorder.take_matching("WARN"), [""; 0]);
    });
}
