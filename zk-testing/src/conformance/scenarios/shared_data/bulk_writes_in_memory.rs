//! The number of requests for many writes, and their time limit.

use std::time::Duration;

use zk_proto::{
    client::Error,
    code::{ErrorCode, OpCode},
    recipes::BulkWrites,
    request::Op,
};

use super::bulk_writes::write;
use crate::conformance::{TestContext, in_time};

pub async fn a_few_failures_cost_a_few_requests(context: TestContext) {
    const NODES: u64 = 1_000;
    let server = context.test_server();
    let client = context.connect(&server.address().to_string()).await;
    client.create("/few", b"").await.unwrap();
    for number in [0, 300, 999] {
        client.create(&format!("/few/{number}"), b"old").await.unwrap();
    }
    let before = server.requests().get(&OpCode::Multi).copied().unwrap_or_default();

    let ops = (0..NODES).map(|number| Op::create(format!("/few/{number}"), b"new")).collect();
    let written = write(&client, ops).await;

    let failed: Vec<_> = written.iter().filter(|(_, result)| result.is_err()).collect();
    let expected =
        ["/few/0", "/few/300", "/few/999"].map(|path| (path.to_owned(), Err(Error::Server(ErrorCode::NodeExists))));
    assert_eq!(failed, expected.iter().collect::<Vec<_>>());
    assert_eq!(client.get_children("/few").await.unwrap().0.len() as u64, NODES);
    let requests = server.requests()[&OpCode::Multi] - before;
    assert!(requests < 10, "{requests} requests");
}

pub async fn a_time_limit_ends_a_request_and_the_rest_follows(context: TestContext) {
    const LIMIT: Duration = Duration::from_millis(500);
    let server = context.test_server();
    let client = context.connect(&server.address().to_string()).await;
    server.delay_replies(LIMIT * 5 / 4);

    let ops = (0..1_500).map(|number| Op::create(format!("/{number}"), b""));
    let mut writes = BulkWrites::new(&client, ops).request_timeout(LIMIT);
    let mut results = Vec::new();
    while let Some(written) = in_time(writes.next()).await {
        server.delay_replies(Duration::ZERO);
        results.push(written.result);
    }

    let timed_out = |result: &Result<_, Error>| matches!(result, Err(Error::TimedOut { .. }));
    assert_eq!(results.iter().filter(|result| timed_out(result)).count(), 1_000);
    assert!(results[1_000..].iter().all(Result::is_ok));
}
