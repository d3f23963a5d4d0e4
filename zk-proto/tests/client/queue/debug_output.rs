//! `Debug` of a queue prints no items.

use crate::{
    prelude::*,
    support::debug_output::{SECRET, assert_prints_contents, assert_prints_only_path, leave_unread_reply},
};

#[test]
fn queues_print_no_items() {
    run(async |env| {
        let _unread = leave_unread_reply(&env).await;
        let queue = Queue::new(&env.client, "/a/queue").unwrap().keep_list_above(0);
        let work = WorkQueue::new(&env.client, "/a/work").unwrap().keep_list_above(0);
        for _ in 0..100 {
            queue.put(SECRET.as_bytes()).await.unwrap();
            work.put(SECRET.as_bytes()).await.unwrap();
        }
        // The second take caches the list of entries.
        _ = queue.take().await.unwrap();
        work.take().await.unwrap().ack().await.unwrap();
        let delivery = work.take().await.unwrap();

        assert_prints_contents(queue.take().await.unwrap());
        assert_prints_contents(delivery.item());
        assert_prints_only_path("/a/", &[&queue, &work, &delivery]);
    });
}
