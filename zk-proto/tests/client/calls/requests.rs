//! The life of a request: ordering, error messages, cancellation, resending, timeouts, and a full
//! send queue.
//!
//! Awaiting a call submits its request at the first poll, even if the send queue is full. In
//! contrast, `.send()` submits at once, and fails with `Full` if there is no room.
//!
//! Dropping a future withdraws its request, unless that is already in flight. So the tests keep
//! even unused futures until they end.

use zk_proto::{record::SetDataResponse, request::GetChildren2};

use crate::prelude::*;

#[test]
fn requests_are_sent_in_call_order_unless_they_are_dropped() {
    let (mut server, client) = ScriptedServer::connected();
    server.driver_wakes.take_count();

    let first = client.get_data("/1").send();
    let _second = ManualTask::pending(client.get_data("/2"));
    drop(client.set_data("/3", b"x").send());
    // These two are withdrawn before the driver runs, and `/4` is never submitted.
    drop((client.get_data("/dropped").send(), ManualTask::pending(client.get_data("/polled"))));
    let not_polled = client.get_data("/4");
    let fifth = client.exists("/5").send();
    assert_eq!(server.driver_wakes.take_count(), 1, "the driver is woken once while it sleeps");
    server.run_until_idle();

    assert_eq!(server.pending_paths(), ["/1", "/2", "/3", "/5"]);
    drop((first, not_polled, fifth));
}

#[test]
fn a_malformed_reply_fails_only_its_own_request() {
    let (mut server, client) = ScriptedServer::connected();
    let mut bad = ManualTask::pending(client.set_data("/a", b""));
    let mut good = server.start(client.set_data("/b", b""));

    // The first reply lacks the `Stat` that `setData` must return.
    server.answer(&EmptyRecord);
    server.answer(&SetDataResponse { stat: Stat::default() });

    let error = bad.result().unwrap_err();
    assert!(matches!(error.kind(), ErrorKind::Malformed(_)) && !error.is_certainly_not_applied());
    assert!(good.result().is_ok());
}

fn message<T>(result: Result<T, Error>) -> String {
    format!("{:?}", result.err().expect("the call fails"))
}

#[test]
fn an_error_names_the_operation_the_path_and_the_chroot() {
    run(async |env| {
        let client = &env.client;
        let chrooted = env.client.chroot("/app").unwrap();
        assert_eq!(client.create("/app", b"").acl(&Acl::read_only()).await.unwrap().0, "/app");

        let error = client.get_data("/a").watch().await.unwrap_err();
        assert_eq!((error.operation(), error.path()), (Some("getData"), Some("/a")));
        assert_eq!(*error.kind(), ErrorKind::Server(ErrorCode::NoNode));
        assert_eq!(message(client.delete("/a").await), r#"delete "/a": no such node"#);
        assert_eq!(
            message(client.create("/a/b", b"").await),
            r#"create "/a/b": no such node; its parent is missing, which a create with `.parents()` adds"#
        );
        assert_eq!(
            message(client.set_data("/app", b"").await),
            r#"setData "/app": permission missing; check the ACL and the password"#
        );
        assert_eq!(
            message(chrooted.create("/a/b", b"").parents().await),
            r#"create "/a/b" below the chroot "/app": create "/app/a": permission missing; check the ACL and the password"#
        );
        assert!(message(client.exists("/a\n").await).starts_with(r#"exists "/a\n": "#));
    });
}

#[test]
fn the_error_of_a_multi_names_the_operation_that_failed() {
    run(async |env| {
        let multi = || env.client.multi().create("/a", b"").op(Op::delete("/b", None));
        assert_eq!(
            message(multi().await),
            r#"delete "/b": operation 1 of the multi failed: no such node; none was applied"#
        );

        env.client.close().await.unwrap();
        assert_eq!(message(multi().await), "multi: session closed; the request was not sent");
    });
}

#[test]
fn a_wait_that_ends_with_the_client_names_no_request() {
    run(async |env| {
        let cache = NodeCache::new(&env.client, "/a").unwrap();
        env.client.close().await.unwrap();

        assert_eq!(env.client.ended().await.to_string(), "session closed");
        assert_eq!(message(cache.synced().await), r#"NodeCache::synced "/a": session closed"#);
    });
}

#[test]
fn each_pipelined_request_names_its_own_path() {
    run(async |env| {
        let chrooted = env.client.chroot("/app").unwrap();
        // The paths are temporaries, and fill several of the buffers that hold their copies.
        let path = |number: usize| format!("/{}{number}", "x".repeat(number * 7));
        let reads = Vec::from_iter((0..300).map(|number| chrooted.get_data(&path(number)).send()));

        for (number, read) in reads.into_iter().enumerate().rev() {
            let expected = format!(r#"getData {:?} below the chroot "/app": no such node"#, path(number));
            assert_eq!(message(read.await), expected);
        }
    });
}

#[test]
fn a_sent_multi_names_the_operation_that_failed() {
    run(async |env| {
        let multi = env.client.multi().create("/a", b"").set_data("/missing", b"", None).delete("/a", None);

        let error = multi.send().await.unwrap_err();

        assert_eq!((error.operation(), error.path()), (Some("setData"), Some("/missing")));
        assert_eq!(error.code(), Some(ErrorCode::NoNode));
    });
}

#[test]
fn a_sent_write_that_is_lost_names_its_operation() {
    let (mut server, client) = ScriptedServer::connected();
    let mut single = ManualTask::pending(client.set_data("/a", b"").send());
    let mut multi = server.start(client.multi().delete("/b", None).send());

    server.reconnect();

    let lost = ErrorKind::Lost;
    assert_eq!(message(single.result()), format!(r#"setData "/a": {lost}"#));
    assert_eq!(message(multi.result()), format!("multi: {lost}"));
}

#[test]
fn a_request_that_send_refuses_names_its_operation_and_path() {
    let (_server, client, _blocking_reads) = with_full_send_queue();

    let refused = expect_ready(client.delete("/a").send());

    assert_eq!(message(refused), r#"delete "/a": the send queue is full; the request was not sent"#);
}

#[test]
fn dropping_a_request_in_flight_does_not_affect_the_others() {
    let (mut server, client) = ScriptedServer::connected();
    let dropped = ManualTask::pending(client.get_data("/dropped"));
    let mut kept = server.start(client.get_data("/kept"));

    drop(dropped);
    server.answer(&data_reply("dropped"));
    server.answer(&data_reply("kept"));

    assert_eq!(kept.result().unwrap().0, "kept");
}

#[test]
fn reads_are_resent_with_or_without_a_watch() {
    let (mut server, client) = ScriptedServer::connected();
    let mut read = ManualTask::pending(client.get_data("/read"));
    let mut watched = ManualTask::pending(client.get_data("/watched").watch());
    let _raw = ManualTask::pending(client.request(GetChildren2::new("/raw")));
    let _synced = server.start(client.sync("/sync"));

    server.reconnect();

    assert_eq!(server.pending_paths(), ["/read", "/watched", "/raw", "/sync"]);
    server.answer(&data_reply("x"));
    server.answer(&data_reply("y"));
    assert_eq!(read.result().unwrap().0, "x");
    assert_eq!(watched.result().unwrap().0, "y");
}

#[test]
fn a_read_that_is_sent_again_keeps_its_time_limit() {
    let (mut server, client) = ScriptedServer::connected();
    let mut read = server.start(client.get_data("/read").timeout(Duration::from_secs(2)));
    server.advance(Duration::from_secs(1));

    server.reconnect();
    assert!(read.is_pending());
    server.advance(Duration::from_secs(1));

    assert_eq!(read.result(), Err(ErrorKind::TimedOut { sent: Sent::Perhaps }.into()));
}

#[test]
fn a_pinned_request_fails_under_another_session() {
    let (mut server, client) = ScriptedServer::connected();

    let right = client.get_data("/right").in_session(SESSION).send();
    let wrong = expect_ready(client.get_data("/wrong").in_session(SessionId(1)).send());
    server.run_until_idle();

    assert_eq!(server.pending_paths(), ["/right"]);
    assert_eq!(wrong, Err(ErrorKind::SessionChanged.into()));
    drop(right);
}

/// Returns a client whose send queue is full, and the futures of the two reads that block it: `/0`
/// is in flight, and `/x` is queued. Answering `/0` sends `/x`, which frees the one place.
fn with_full_send_queue() -> (ScriptedServer, Client, [ResponseFuture<(Bytes, Stat)>; 2]) {
    let mut config = config();
    config.limits.backlog_requests = 1;
    config.limits.in_flight_requests = 1;
    let (mut server, client) = ScriptedServer::connected_with(Builder::from_config(config));
    let in_flight = client.get_data("/0").send();
    server.run_until_idle();
    let queued = client.get_data("/x").send();
    (server, client, [in_flight, queued])
}

#[test]
fn calls_beyond_the_limit_are_sent_in_order_without_another_poll() {
    let (mut server, client, blocking_reads) = with_full_send_queue();
    let waiting: Vec<_> =
        ["/1", "/2", "/3"].into_iter().map(|path| ManualTask::pending(client.get_data(path))).collect();

    let mut order = Vec::new();
    // Answers one request per round: first `/0` and `/x`, then the waiting three.
    while order.len() < blocking_reads.len() + waiting.len() {
        order.push(server.requests[0].path.clone());
        server.answer(&data_reply(""));
        // Each reply brings one more call within the limit.
        let places_freed = order.len();
        if places_freed < waiting.len() {
            assert_eq!(expect_ready(client.get_data("/newcomer").send()), Err(ErrorKind::Full.into()));
        }
        server.run_until_idle();
    }

    assert_eq!(order, ["/0", "/x", "/1", "/2", "/3"]);
    drop(blocking_reads);
}

#[test]
fn a_cancelled_call_beyond_the_limit_is_not_sent() {
    let (mut server, client, blocking_reads) = with_full_send_queue();
    let first = ManualTask::pending(client.get_data("/1"));
    let _second = ManualTask::pending(client.get_data("/2"));
    server.answer(&data_reply("0"));

    drop(first);

    server.answer(&data_reply("x"));
    assert_eq!(server.pending_paths(), ["/2"]);
    drop(blocking_reads);
}

#[test]
fn closing_fails_the_calls_beyond_the_limit() {
    let (mut server, client, blocking_reads) = with_full_send_queue();
    let mut waiting = ManualTask::pending(client.get_data("/waiting"));

    drop(client.close());

    assert_eq!(waiting.result(), Err(ErrorKind::Ended { end: End::Closed, sent: Sent::No }.into()));
    server.answer(&data_reply("0"));
    assert_eq!(server.pending_paths(), ["/x"]);
    drop(blocking_reads);
}

#[test]
fn the_time_limit_counts_the_time_beyond_the_queues_limit() {
    let (mut server, client, blocking_reads) = with_full_send_queue();
    let mut early = ManualTask::pending(client.get_data("/early").timeout(Duration::from_secs(1)));
    let mut late = server.start(client.get_data("/late").timeout(Duration::from_secs(2)));

    server.advance(Duration::from_secs(1));
    assert_eq!(early.result(), Err(ErrorKind::TimedOut { sent: Sent::No }.into()));
    drop(early);

    server.answer(&data_reply("0"));
    // `late` is within the limit after 1 s, and has only the other second left.
    server.run_until_idle();
    server.advance(Duration::from_millis(999));
    assert!(late.is_pending());
    server.advance(Duration::from_millis(1));
    // `/x` is still in flight, so `late` has never left the send queue.
    assert_eq!(late.result(), Err(ErrorKind::TimedOut { sent: Sent::No }.into()));
    drop(blocking_reads);
}

#[test]
fn a_call_beyond_the_limit_fails_when_the_session_ends() {
    let (mut server, client, blocking_reads) = with_full_send_queue();
    let mut waiting = ManualTask::pending(client.get_data("/waiting"));

    server.expire();

    // `waiting` has not been polled since the expiry, but must not block a new request.
    let next = client.get_data("/next").send();
    assert_eq!(waiting.result(), Err(ErrorKind::Ended { end: End::Expired, sent: Sent::No }.into()));
    drop(blocking_reads);
    // The client replaces the expired session. Any new id would do.
    server.connect(SessionId(0x99));
    assert_eq!(server.pending_ops(), [OpCode::Sync]);
    server.answer(&zk_proto::record::SyncResponse { path: Some("/".into()) });
    assert_eq!(server.pending_paths(), ["/next"]);
    drop(next);
}

#[test]
fn a_lost_write_fails_the_writes_beyond_the_limit() {
    let mut config = config();
    config.limits.backlog_requests = 1;
    config.limits.in_flight_requests = 1;
    let (mut server, client) = ScriptedServer::connected_with(Builder::from_config(config));
    let writes = ["/part-1", "/part-2", "/part-3", "/ready"].map(|path| server.start(client.set_data(path, b"")));

    server.reconnect();

    for mut write in writes {
        assert_eq!(write.result(), Err(ErrorKind::Lost.into()));
    }
    assert_eq!(server.pending_paths(), [""; 0]);
}

#[test]
fn metrics_count_the_calls_beyond_the_limit_as_waiting() {
    let (_server, client, _blocking_reads) = with_full_send_queue();

    let _waiting = ["/1", "/2"].map(|path| ManualTask::pending(client.get_data(path)));

    let metrics = client.metrics();
    assert_eq!((metrics.in_flight, metrics.queued, metrics.waiting), (1, 1, 2));
}

#[test]
fn closing_fails_the_calls_beyond_the_limit_on_bytes() {
    let mut config = config();
    config.limits.backlog_bytes = 1_500;
    let (mut server, client) = ScriptedServer::connected_with(Builder::from_config(config));
    // The second write fills the queue.
    let [_first, _second, mut third] =
        ["/1", "/2", "/3"].map(|path| ManualTask::pending(client.set_data(path, &[0; 1_000])));

    drop(client.close());
    server.run_until_idle();

    assert_eq!(third.result(), Err(ErrorKind::Ended { end: End::Closed, sent: Sent::No }.into()));
    assert_eq!(server.pending_ops(), [OpCode::SetData, OpCode::SetData, OpCode::CloseSession]);
}

#[test]
fn closing_sends_the_accepted_writes_that_a_resent_read_has_pushed_beyond_the_limit() {
    let mut config = config();
    config.limits.backlog_requests = 1;
    let (mut server, client) = ScriptedServer::connected_with(Builder::from_config(config));
    let _read = server.start(client.get_data("/read"));
    let _write = client.set_data("/write", b"").send();
    server.disconnect();

    drop(client.close());
    server.connect(SESSION);

    assert!(server.pending_paths().contains(&"/write"), "{:?}", server.pending_paths());
}

#[test]
fn an_error_names_what_an_unsupported_operation_needs() {
    for version in [Version::V3_4, Version::Keeper] {
        run_unconnected(version, std::convert::identity, async |env| {
            env.connect().await;
            let client = &env.client;
            let watch = client.add_watch("/", AddWatchMode::PersistentRecursive);

            for (error, remedy) in [
                (client.who_am_i().await.unwrap_err(), "ZooKeeper 3.7"),
                (client.get_ephemerals("/").await.unwrap_err(), "ZooKeeper 3.6"),
                (watch.await.unwrap_err(), "the wrong path"),
                (client.create("/a", b"").container().await.unwrap_err(), "containers need"),
                (client.create("/a", b"").ttl(SECOND).await.unwrap_err(), "TTL nodes need"),
            ] {
                let message = error.to_string();
                assert_eq!(*error.kind(), ErrorKind::Server(ErrorCode::Unimplemented));
                assert!(message.contains(remedy), "{message}");
                assert_eq!(message.contains("extendedTypes"), remedy.starts_with("TTL"), "{message}");
            }
        });
    }
}
