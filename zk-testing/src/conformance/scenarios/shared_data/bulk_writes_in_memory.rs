//! What many writes cost the server, and what happens when it refuses them.

use std::time::Duration;

use zk_proto::{
    AuthInfo,
    client::Error,
    code::{CreateMode, ErrorCode, OpCode},
    recipes::BulkWrites,
    record::{Acl, Id},
    request::{Create2, Op},
};

use super::bulk_writes::write;
use crate::{
    TestServer,
    conformance::{TestContext, in_time},
};

pub async fn failures_cost_only_their_own_transaction(context: TestContext) {
    const NODES: u64 = 2_000;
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
    assert_eq!(requests, 1 + 1_000 + 1, "the failed transaction, its operations, and the next one");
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

pub async fn a_transaction_fits_the_log_with_many_ids_long_ids_or_a_long_chroot(context: TestContext) {
    let server = context.test_server();
    let client = context.connect(&server.connect_string()).await;
    for id in 0..30 {
        client.add_auth(AuthInfo::digest(&format!("{id:0200}"), "password")).await.unwrap();
    }
    let long = "x".repeat(4_000);
    client.create(&format!("/{long}"), b"").await.unwrap();
    let long_id = Id { scheme: Some("digest".into()), id: Some(format!("{long}:hash").as_str().into()) };
    let long_acl = vec![Acl { id: long_id, ..Acl::open().remove(0) }];
    let kinds = [
        ("many-ids", client.clone(), Acl::creator_all()),
        ("long-id", client.clone(), long_acl),
        ("long-chroot", client.chroot(&format!("/{long}")).unwrap(), Acl::open()),
    ];

    for (kind, client, acl) in kinds {
        let create = |number| Op::Create(Create2::new(&format!("/{kind}-{number}"), b"").acl(&acl)).into_owned();
        let written = write(&client, (0..200).map(create).collect()).await;

        assert!(written.iter().all(|(_, result)| result.is_ok()), "{kind}");
        let bytes = server.peaks().transaction_bytes;
        assert!((100_000..=512 << 10).contains(&bytes), "{kind}: {bytes} bytes");
    }
}

pub async fn writes_go_singly_after_a_transaction_has_cost_the_connection(context: TestContext) {
    let server = TestServer::builder().jute_max_buffer(40_000).start().unwrap();
    let client = context.connect(&server.connect_string()).await;

    let written = write(&client, (0..2_000).map(|number| Op::create(format!("/{number}"), b"")).collect()).await;

    let (first, rest) = written.split_at(1_000);
    assert!(first.iter().all(|(_, result)| *result == Err(Error::Lost)));
    assert!(rest.iter().all(|(_, result)| result.is_ok()));
}

pub async fn throttled_writes_are_sent_again_in_their_order(context: TestContext) {
    let server = context.test_server();
    let client = context.connect(&server.connect_string()).await;
    server.throttle_request(OpCode::Multi);
    let written = write(&client, vec![Op::create("/a", b""), Op::create("/a/b", b"")]).await;
    assert!(written.iter().all(|(_, result)| result.is_ok()), "{written:?}");

    // An invalid path makes the client send the others singly, without a transaction before.
    (0..2).for_each(|_| server.throttle_request(OpCode::Multi));
    let ops = [("/a", "first"), ("/c", "other"), ("/a", "last"), ("invalid", "")];
    client.create("/c", b"").await.unwrap();
    let written = write(&client, ops.map(|(path, data)| Op::set_data(path, data, None)).into()).await;

    assert_eq!(written[0].1, Err(Error::Server(ErrorCode::ThrottledOp)), "it would undo a later write");
    assert!(written[1..3].iter().all(|(_, result)| result.is_ok()), "{written:?}");
    assert_eq!(client.get_data("/a").await.unwrap().0, "last");

    server.throttle_request(OpCode::Multi);
    let written = write(&client, ["/d", "/d/e", "invalid"].map(|path| Op::create(path, b"")).into()).await;
    assert!(written[..2].iter().all(|(_, result)| result.is_ok()), "the child follows its parent: {written:?}");
}

pub async fn the_paths_of_ephemeral_nodes_are_counted_as_the_server_will_list_them(context: TestContext) {
    let server = context.test_server();
    let root = context.connect(&server.connect_string()).await;
    root.create("/app", b"").await.unwrap();
    let client = root.chroot("/app").unwrap();
    let counted = || client.metrics().ephemeral_bytes;
    let listed = || server.sessions()[0].ephemerals.iter().map(|path| 4 + path.len()).sum::<usize>();
    let create = |number: usize| {
        let mode = [CreateMode::Ephemeral, CreateMode::EphemeralSequential, CreateMode::Persistent][number % 3];
        Op::Create(Create2::new(&format!("/{number}-"), b"").mode(mode)).into_owned()
    };

    write(&client, (0..30).chain(0..3).map(create).collect()).await;
    let (single, _) = client.create("/single-", b"").ephemeral().sequential().await.unwrap();
    assert_eq!(counted(), listed());

    let before = counted();
    client.delete(&single).await.unwrap();
    root.delete("/app/0-").await.unwrap();
    client.delete("/3-").version(7).await.unwrap_err();
    write(&client, vec![Op::delete("/6-", None), Op::delete("/2-", None)]).await;
    assert!(counted() == listed() && counted() < before, "{} and {}", counted(), listed());

    let session = client.session();
    server.expire_sessions();
    while client.session() == session {
        _ = in_time(client.exists("/")).await;
    }
    assert_eq!(counted(), 0);
}
