//! A very long queue still works.

use std::time::Duration;

use zk_proto::recipes::WorkQueue;
use zk_testing::{size::sized, tokio::Cluster};

/// In a full test run, the queue's child list is larger than the size limit of a request.
#[tokio::test(start_paused = true)]
async fn work_is_taken_from_a_queue_of_up_to_two_hundred_thousand_items() {
    let client = Cluster::new().connect().await.unwrap();
    let queue = WorkQueue::new(&client, "/jobs").unwrap();
    let batches = sized(3, 100);
    for _ in 0..batches {
        assert_eq!(queue.put_all(&[&b"x"[..]; 2000]).await, Ok(()));
    }

    for _ in 0..2 {
        let delivery = queue.take_timeout(Duration::from_secs(60)).await.unwrap().expect("there is work");
        delivery.ack().await.unwrap();
    }

    assert_eq!(queue.len().await.unwrap(), batches * 2000 - 2);
    assert_eq!(client.get_children("/jobs/entries").await.unwrap().0.len(), batches * 2000 - 2);
    // A reply that the client rejected as too large would have caused a disconnect.
    assert_eq!(client.metrics().links_lost, 0);
}
