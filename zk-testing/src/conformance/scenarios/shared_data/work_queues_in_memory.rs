//! The number of requests for long queues.

use zk_proto::{
    code::OpCode,
    recipes::{IdQueue, Put},
};

use crate::conformance::{TestContext, in_time};

pub async fn removing_by_id_does_not_list_a_long_queue_each_time(context: TestContext) {
    const ENTRIES: usize = 500;
    let server = context.test_server();
    let client = context.connect(&server.address().to_string()).await;
    let queue = IdQueue::new(&client, "/long").unwrap();
    for number in 0..ENTRIES {
        assert_eq!(in_time(queue.put(&number.to_string(), b"")).await.unwrap(), Put::Done);
    }
    // The first call finds that the queue is long, and the second one begins to keep the list.
    for id in ["1", "2"] {
        assert_eq!(in_time(queue.remove(id)).await.unwrap(), 1);
    }
    let lists = || {
        let requests = server.requests();
        [OpCode::GetChildren, OpCode::GetChildren2].iter().filter_map(|op| requests.get(op)).sum::<u64>()
    };
    let before = lists();

    for number in 3..40 {
        assert_eq!(in_time(queue.remove(&number.to_string())).await.unwrap(), 1);
    }

    assert_eq!(in_time(queue.remove("3")).await.unwrap(), 0, "it was removed");
    assert_eq!(lists(), before);
    // Another client's entries are in the list, too.
    let other = context.connect(&server.address().to_string()).await;
    assert_eq!(IdQueue::new(&other, "/long").unwrap().put("late", b"").await.unwrap(), Put::Done);
    assert_eq!(in_time(queue.remove("late")).await.unwrap(), 1);
    assert_eq!(queue.len().await.unwrap(), ENTRIES - 39);
}
