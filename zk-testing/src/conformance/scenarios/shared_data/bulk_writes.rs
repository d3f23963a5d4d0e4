//! Conformance scenarios for [`BulkWrites`], which batches writes into transactions of up to 1,000
//! operations.
//!
//! One transaction is in flight at a time. If one of its operations fails, the client resends each
//! operation in a `multi` of its own, all pipelined, so that each gets its own result.

use std::assert_matches;

use zk_proto::{
    AuthInfo,
    client::{Client, Error, ErrorKind},
    code::{CreateMode, ErrorCode, OpCode},
    recipes::BulkWrites,
    record::{Acl, Id},
    request::{Create2, Op, OpResult},
};

use crate::{
    TestServer,
    conformance::{SHORT_TIMEOUT, TestContext, with_timeout},
};

/// A version that no node in these scenarios reaches.
const WRONG_VERSION: i32 = 7;

/// An invalid path. A transaction that contains it fails before it is sent, so the client falls
/// back to one `multi` per write.
const FORCES_SINGLE_WRITES: &str = "invalid";

async fn write_all(client: &Client, ops: Vec<Op<'static>>) -> Vec<(String, Result<OpResult, Error>)> {
    let mut writes = BulkWrites::new(client, ops);
    let mut written = Vec::new();
    while let Some(one) = with_timeout(writes.next()).await {
        written.push((one.op.path().to_owned(), one.result));
    }
    written
}

pub async fn many_writes_are_applied_in_order(context: TestContext) {
    const NODES: usize = 2_500;
    let client = context.client().await;
    let paths: Vec<_> = (0..NODES).map(|number| format!("/many/{number}")).collect();

    let mut ops = vec![Op::create("/many", b"")];
    ops.extend(paths.iter().map(|path| Op::create(path.as_str(), b"1")));
    ops.extend(["2", "3"].map(|data| Op::set_data("/many/0", data, None)));
    let written = write_all(&client, ops).await;

    // The children, their parent, and the two `set_data`.
    assert_eq!(written.len(), NODES + 3);
    for ((path, result), expected) in written.iter().skip(1).zip(&paths) {
        let Ok(OpResult::Created { path: created, .. }) = result else { panic!("{path}: {result:?}") };
        assert_eq!(path, expected);
        assert_eq!(created, expected);
    }
    let (data, stat) = client.get_data("/many/0").await.unwrap();
    assert_eq!(&data[..], &b"3"[..]);
    assert_eq!(stat.version, 2);

    // These writes total 4 MB, and a request is limited to 1 MiB. They succeed only if the client
    // splits them into several transactions.
    let large = vec![b'x'; 200_000];
    let ops = paths.iter().take(20).map(|path| Op::set_data(path.as_str(), &large[..], None)).collect();
    assert!(write_all(&client, ops).await.iter().all(|(_, result)| matches!(result, Ok(OpResult::DataSet(_)))));

    let ops = paths.iter().map(String::as_str).chain(["/many"]).map(|path| Op::delete(path, None)).collect();
    assert!(write_all(&client, ops).await.iter().all(|(_, result)| *result == Ok(OpResult::Deleted)));
    assert!(client.exists("/many").await.unwrap().is_none());
}

pub async fn an_operation_that_fails_fails_alone(context: TestContext) {
    let client = context.client().await;
    // Twice the default limit of 1 MiB.
    let too_large = vec![0; 2 << 20];
    let ops = vec![
        Op::create("/a", b"1"),
        Op::create("/a", b"2"),
        Op::create("/missing/b", b""),
        Op::create("/large", &too_large[..]),
        Op::create("no path", b""),
        Op::set_data("/a", b"3", WRONG_VERSION),
        Op::create("/a/b", b""),
        Op::delete("/a", None),
    ];

    let results: Vec<_> = write_all(&client, ops).await.into_iter().map(|(_, result)| result.map(|_| ())).collect();

    let [first, duplicate, no_parent, large, invalid, bad_version, child, not_empty] = &results[..] else { panic!() };
    assert_eq!(first, &Ok(()));
    assert_eq!(child, &Ok(()));
    assert_eq!(duplicate, &Err(ErrorKind::Server(ErrorCode::NodeExists).into()));
    assert_eq!(no_parent, &Err(ErrorKind::Server(ErrorCode::NoNode).into()));
    assert_matches!(large.as_ref().unwrap_err().kind(), ErrorKind::TooLarge { .. }, "{large:?}");
    assert_matches!(invalid.as_ref().unwrap_err().kind(), ErrorKind::Invalid(_), "{invalid:?}");
    assert_eq!(bad_version, &Err(ErrorKind::Server(ErrorCode::BadVersion).into()));
    assert_eq!(not_empty, &Err(ErrorKind::Server(ErrorCode::NotEmpty).into()));
    assert_eq!(client.get_data("/a").await.unwrap().0, "1");
}

pub async fn failures_cost_only_their_own_transaction(context: TestContext) {
    const NODES: u64 = 2_000;
    let (server, client) = context.test_server_and_client().await;
    client.create("/few", b"").await.unwrap();
    for number in [0, 300, 999] {
        client.create(&format!("/few/{number}"), b"old").await.unwrap();
    }
    let before = server.requests().get(&OpCode::Multi).copied().unwrap_or_default();

    let ops = (0..NODES).map(|number| Op::create(format!("/few/{number}"), b"new")).collect();
    let written = write_all(&client, ops).await;

    let failed: Vec<_> = written.iter().filter(|(_, result)| result.is_err()).collect();
    let expected = ["/few/0", "/few/300", "/few/999"]
        .map(|path| (path.to_owned(), Err(ErrorKind::Server(ErrorCode::NodeExists).into())));
    assert_eq!(failed, expected.iter().collect::<Vec<_>>());
    assert_eq!(client.get_children("/few").await.unwrap().0.len() as u64, NODES);
    // All three failures are in the first transaction. Each retried operation is a multi of its
    // own.
    let requests = server.requests()[&OpCode::Multi] - before;
    assert_eq!(requests, 1 + 1_000 + 1, "the failed transaction, its operations, and the next one");
}

/// When one transaction times out, the later ones are still sent.
pub async fn a_time_limit_ends_a_request_and_the_rest_follows(context: TestContext) {
    let (server, client) = context.test_server_and_client().await;
    // The server resumes once the first transaction has timed out, and then answers both.
    server.pause();

    let ops = (0..1_500).map(|number| Op::create(format!("/{number}"), b""));
    let mut writes = BulkWrites::new(&client, ops).request_timeout(SHORT_TIMEOUT);
    let mut results = Vec::new();
    while let Some(written) = with_timeout(writes.next()).await {
        if results.is_empty() {
            server.resume();
        }
        results.push(written.result);
    }

    let errors = results.iter().filter_map(|result| result.as_ref().err());
    assert_eq!(errors.filter(|error| matches!(error.kind(), ErrorKind::TimedOut { .. })).count(), 1_000);
    assert!(results[1_000..].iter().all(Result::is_ok));
}

/// A transaction can be much larger in the server's log than its operations suggest. The client
/// must keep each log entry within 512 KiB, which is half of what a ZooKeeper 3.4 follower accepts.
///
/// Here, an ACL or a chroot adds at least 4 kB to each of 200 creates. That makes 800 kB, so the
/// client must split them.
pub async fn a_transaction_fits_the_log_with_many_ids_long_ids_or_a_long_chroot(context: TestContext) {
    let (server, client) = context.test_server_and_client().await;
    // The server expands `creator_all` to one ACL entry for each of these 30 long identities.
    for id in 0..30 {
        client.add_auth(AuthInfo::digest(&format!("{id:0200}"), "password")).await.unwrap();
    }
    let long = "x".repeat(4_000);
    client.create(&format!("/{long}"), b"").await.unwrap();
    let long_id = Id { scheme: Some("digest".into()), id: Some(format!("{long}:hash").as_str().into()) };
    let long_acl = vec![Acl { id: long_id, ..Acl::open().remove(0) }];
    struct Case {
        kind: &'static str,
        client: Client,
        acl: Vec<Acl>,
    }
    let cases = [
        Case { kind: "many-ids", client: client.clone(), acl: Acl::creator_all() },
        Case { kind: "long-id", client: client.clone(), acl: long_acl },
        Case { kind: "long-chroot", client: client.chroot(&format!("/{long}")).unwrap(), acl: Acl::open() },
    ];

    for Case { kind, client, acl } in cases {
        let create = |number| Op::Create(Create2::new(&format!("/{kind}-{number}"), b"").acl(&acl)).into_owned();
        let written = write_all(&client, (0..200).map(create).collect()).await;

        assert!(written.iter().all(|(_, result)| result.is_ok()), "{kind}");
        // This is the peak of all cases so far. The lower bound shows that writes are batched.
        let bytes = server.peaks().transaction_bytes;
        assert!((100_000..=512 * 1024).contains(&bytes), "{kind}: {bytes} bytes");
    }
}

/// After a transaction was too large and caused a disconnect, the remaining writes are sent one by
/// one.
pub async fn writes_go_singly_after_a_transaction_has_cost_the_connection(context: TestContext) {
    // A transaction of 1,000 creates exceeds this limit, which the client does not know.
    let server = TestServer::builder().jute_max_buffer(40_000).start().unwrap();
    let client = context.connect(&server.connect_string()).await;

    let written = write_all(&client, (0..2_000).map(|number| Op::create(format!("/{number}"), b"")).collect()).await;

    // The client cannot know whether the lost transaction was applied, so it does not resend it.
    let (first, rest) = written.split_at(1_000);
    assert!(first.iter().all(|(_, result)| *result == Err(ErrorKind::Lost.into())));
    // As one transaction, the other 1,000 would have exceeded the limit too.
    assert!(rest.iter().all(|(_, result)| result.is_ok()));
}

pub async fn throttled_writes_are_sent_again_in_their_order(context: TestContext) {
    let (server, client) = context.test_server_and_client().await;
    // Each call makes the server refuse one more `multi` with `ThrottledOp`.
    server.throttle_request(OpCode::Multi);
    let written = write_all(&client, vec![Op::create("/a", b""), Op::create("/a/b", b"")]).await;
    assert!(written.iter().all(|(_, result)| result.is_ok()), "{written:?}");

    // Above, a whole batch was throttled. The next two cases add `FORCES_SINGLE_WRITES` to the
    // batch, so each throttled `multi` holds only one write.
    assert_retry_undoes_no_later_write(&server, &client).await;
    assert_child_is_retried_after_throttled_parent(&server, &client).await;
}

/// The three valid writes are in flight together. The server throttles the first two, and sets `/a`
/// to "last". Retrying "first" would now overwrite that, so only the write to `/c` is retried.
///
/// `/a` must exist.
async fn assert_retry_undoes_no_later_write(server: &TestServer, client: &Client) {
    // These affect only `multi` requests, and so not the create of `/c`.
    server.throttle_request(OpCode::Multi);
    server.throttle_request(OpCode::Multi);

    let ops = [("/a", "first"), ("/c", "other"), ("/a", "last"), (FORCES_SINGLE_WRITES, "")];
    client.create("/c", b"").await.unwrap();
    let written = write_all(client, ops.map(|(path, data)| Op::set_data(path, data, None)).into()).await;

    assert_eq!(
        written[0].1,
        Err(ErrorKind::Server(ErrorCode::ThrottledOp).into()),
        "the first write must not be retried"
    );
    assert!(written[1..3].iter().all(|(_, result)| result.is_ok()), "{written:?}");
    assert_eq!(client.get_data("/a").await.unwrap().0, "last");
}

/// The create of `/d` is throttled, so that of `/d/e`, which is already in flight, gets `NoNode`.
/// The client must retry both, in their order.
async fn assert_child_is_retried_after_throttled_parent(server: &TestServer, client: &Client) {
    server.throttle_request(OpCode::Multi);
    let written =
        write_all(client, ["/d", "/d/e", FORCES_SINGLE_WRITES].map(|path| Op::create(path, b"")).into()).await;
    assert!(written[..2].iter().all(|(_, result)| result.is_ok()), "the child follows its parent: {written:?}");
}

/// The metric `ephemeral_bytes` equals the encoded size of the session's ephemeral paths on the
/// server.
pub async fn the_paths_of_ephemeral_nodes_are_counted_as_the_server_will_list_them(context: TestContext) {
    let (server, root) = context.test_server_and_client().await;
    root.create("/app", b"").await.unwrap();
    let client = root.chroot("/app").unwrap();
    let bytes_in_metric = || client.metrics().ephemeral_bytes;
    // Each path is encoded with a four-byte length.
    let bytes_on_server = || server.sessions()[0].ephemerals.iter().map(|path| 4 + path.len()).sum::<usize>();
    let create = |number: usize| {
        let mode = [CreateMode::Ephemeral, CreateMode::EphemeralSequential, CreateMode::Persistent][number % 3];
        Op::Create(Create2::new(&format!("/{number}-"), b"").mode(mode)).into_owned()
    };

    // Creates 30 nodes, and then repeats the first three creates. `/1-` is sequential, so it adds a
    // node. `/0-` and `/2-` fail with `NodeExists`, and must not raise the metric.
    write_all(&client, (0..30).chain(0..3).map(create).collect()).await;
    let (single, _) = client.create("/single-", b"").ephemeral().sequential().await.unwrap();
    assert_eq!(bytes_in_metric(), bytes_on_server());

    // `/0-`, `/3-` and `/6-` are ephemeral, and `/2-` is persistent. Only the successful deletes of
    // ephemeral nodes lower the metric, whichever way they are sent.
    let before = bytes_in_metric();
    client.delete(&single).await.unwrap();
    root.delete("/app/0-").await.unwrap();
    client.delete("/3-").version(WRONG_VERSION).await.unwrap_err();
    write_all(&client, vec![Op::delete("/6-", None), Op::delete("/2-", None)]).await;
    assert!(
        bytes_in_metric() == bytes_on_server() && bytes_in_metric() < before,
        "the metric has {} bytes and the server {}; they must be equal, and below {before}",
        bytes_in_metric(),
        bytes_on_server()
    );

    let session = client.session();
    server.expire_sessions();
    // Send requests until the client notices the expiry.
    while client.session() == session {
        _ = with_timeout(client.exists("/")).await;
    }
    assert_eq!(bytes_in_metric(), 0);
}
