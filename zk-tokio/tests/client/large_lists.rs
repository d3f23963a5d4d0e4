//! Lists that are longer than any request, with default settings.

use std::time::Duration;

use zk_tokio::{
    Client,
    recipes::{Put, Settled, WorkQueue},
};

/// Puts this many items into a queue, as many in a request as fit.
async fn fill(queue: &WorkQueue, items: usize) {
    let batch = [&b"x"[..]; 2000];
    for _ in 0..items / batch.len() {
        assert_eq!(queue.put_all(&batch).await.unwrap(), Put::Done);
    }
}

async fn connected() -> (zk_testing::TestServer, Client) {
    let server = zk_testing::TestServer::start().unwrap();
    let client = zk_tokio::connect(&server.connect_string()).await.unwrap();
    (server, client)
}

#[tokio::test]
async fn work_is_taken_from_a_queue_of_two_hundred_thousand_items() {
    let (_server, client) = connected().await;
    let queue = WorkQueue::new(&client, "/jobs").unwrap();
    fill(&queue, 200_000).await;

    for _ in 0..2 {
        let delivery = queue.take_timeout(Duration::from_secs(60)).await.unwrap().expect("there is work");
        assert_eq!(delivery.ack().await.unwrap(), Settled::Done);
    }

    assert_eq!(queue.len().await.unwrap(), 199_998);
    assert_eq!(client.get_children("/jobs/entries").await.unwrap().0.len(), 199_998);
    assert_eq!(client.metrics().links_lost, 0);
}
