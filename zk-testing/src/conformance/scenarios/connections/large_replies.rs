//! Replies that are larger than the client's limit, which servers do not know.

use std::time::Duration;

use zk_proto::{
    Limits,
    client::{Client, Error},
    recipes::{IdQueue, PriorityQueue, Queue, WorkQueue},
};

use crate::conformance::{TestContext, in_time};

const LIMIT_BYTES: usize = 10_000;

/// The limits of a client in these scenarios.
pub(crate) fn limits() -> Limits {
    let mut limits = Limits::default();
    limits.receive_frame_bytes = LIMIT_BYTES;
    limits
}

/// Creates a node with a list of children that is three times as long as the limit.
async fn create_children(client: &Client, path: &str) {
    client.create(path, b"").await.unwrap();
    let children: Vec<_> = (0..300).map(|number| format!("{path}/{number:0100}")).collect();
    let created: Vec<_> = children.iter().map(|path| client.create(path, b"").send()).collect();
    for created in created {
        in_time(created).await.unwrap();
    }
}

#[track_caller]
fn assert_too_large<T>(outcome: Result<T, Error>) {
    match outcome {
        Err(Error::ReplyTooLarge { bytes, limit: LIMIT_BYTES }) if bytes > 30_000 => {}
        Err(error) => panic!("{error:?}"),
        Ok(_) => panic!("a reply above the limit was taken"),
    }
}

/// Requests a reply above the limit, between other requests.
pub(crate) async fn fails_alone(client: &Client) {
    create_children(client, "/large").await;
    let session = client.session();

    for _ in 0..3 {
        let (before, list) = (client.get_data("/").send(), client.get_children("/large").send());
        let (watched, behind) = (client.get_children("/large").watch().send(), client.exists("/large").send());
        in_time(before).await.unwrap();
        assert_too_large(in_time(list).await);
        assert_too_large(in_time(watched).await);
        assert_eq!(in_time(behind).await.unwrap().unwrap().num_children, 300);
    }

    let metrics = client.metrics();
    assert_eq!((metrics.links_lost, metrics.watches, client.session()), (0, 0, session));
}

pub async fn a_reply_above_the_limit_fails_its_request_alone(context: TestContext) {
    let servers = context.servers();
    let client = in_time(context.builder(&servers).limits(limits()).connect()).await.unwrap();
    fails_alone(&client).await;
}

pub async fn recipes_report_a_list_that_is_too_large(context: TestContext) {
    let servers = context.servers();
    let client = in_time(context.builder(&servers).limits(limits()).connect()).await.unwrap();
    create_children(&client, "/queue").await;
    // A work queue has its entries there.
    create_children(&client, "/queue/entries").await;
    let limit = Duration::from_secs(3600);

    assert_too_large(in_time(WorkQueue::new(&client, "/queue").unwrap().take()).await);
    assert_too_large(in_time(WorkQueue::new(&client, "/queue").unwrap().take_timeout(limit)).await);
    assert_too_large(in_time(WorkQueue::new(&client, "/queue").unwrap().try_take()).await);
    assert_too_large(in_time(IdQueue::new(&client, "/queue").unwrap().take()).await);
    assert_too_large(in_time(Queue::new(&client, "/queue").unwrap().take()).await);
    assert_too_large(in_time(PriorityQueue::new(&client, "/queue").unwrap().take()).await);
    assert_eq!(client.metrics().links_lost, 0);
}
