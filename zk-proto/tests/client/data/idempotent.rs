//! Writes with `.idempotent()`, which the client resends after a disconnect.
//!
//! Suppose that a create of `/a` gets no reply, and is resent. Two things can go wrong:
//!
//! * The original was applied, so the resend fails with `NodeExists`. The client reads the node to
//!   find out whether that has happened. If it cannot tell, the call fails with `ErrorKind::Lost`.
//! * A stalled server applies the original after the resend. This *late copy* would bring `/a` back
//!   if the caller had deleted it meanwhile. So the call returns only when no copy can arrive.

use crate::{
    prelude::*,
    support::fault_injection::{with_each_fault, with_each_write_applied_late},
};

/// Injects `loss` at one request of `env.client`. Positions count from 0, and include the requests
/// with which that client has set up the test.
fn lose_at_position(env: &TestEnv, target: usize, loss: Lost) {
    env.set_fault_filter(move |position, _| (position == target).then_some(Fault::Disconnect(loss)));
}

/// Checks the result of a write that changes the data of `/a/b`. Returns whether it has succeeded.
async fn check_write<T>(
    env: &TestEnv,
    expected_data: Option<&str>,
    write: impl IntoFuture<Output = Result<T, Error>>,
) -> bool {
    let before = env.data("/a/b");
    let Err(error) = write.await else {
        assert_eq!(env.data("/a/b").as_deref(), expected_data.map(str::as_bytes));
        return true;
    };
    // Resending must hide plain disconnects, so a failure needs another cause.
    let was_refusal_injected = env.faults().iter().any(|fault| !matches!(fault, Fault::Disconnect(_)));
    assert!(was_refusal_injected || env.has_lost_session(), "{error}");
    if error.is_certainly_not_applied() {
        assert_eq!(env.data("/a/b"), before, "{error}");
    }
    false
}

/// Each write changes what the previous one left. If a call returned before its late copy arrived,
/// the copy could undo a later write: a late delete would remove the final "3". The 12 s of
/// `wait_for_retries` give such a copy time to arrive.
#[test]
fn each_write_succeeds_after_a_loss_and_no_late_copy_undoes_the_next() {
    with_each_fault(async |env| {
        let client = &env.client;
        let has_succeeded = check_write(&env, Some("0"), client.create("/a/b", b"0").parents().idempotent()).await
            && check_write(&env, Some("1"), client.set_data("/a/b", b"1").idempotent()).await
            && check_write(&env, Some("2"), client.set_data("/a/b", b"2").idempotent()).await
            && check_write(&env, None, client.delete("/a/b").idempotent()).await
            && check_write(&env, Some("3"), client.create("/a/b", b"3").idempotent()).await;
        env.wait_for_retries().await;

        if has_succeeded {
            assert_eq!(env.data("/a/b").unwrap(), "3");
        }
    });
}

#[test]
fn an_unconditional_set_returns_the_stat_after_its_late_copy() {
    with_each_write_applied_late(async |env| {
        env.other_client.create("/a", b"").await.unwrap();

        let stat = env.client.set_data("/a", b"1").idempotent().await.unwrap();

        assert_eq!(Some(stat), env.other_client.exists("/a").await.unwrap());
        // Without an expected version, the server applies both the resend and the late copy.
        assert_eq!(stat.version, if env.has_late_write() { 2 } else { 1 });
    });
}

#[test]
fn an_outage_during_the_wait_for_a_late_copy_does_not_fail_a_confirmed_write() {
    // * 0 s: the connection is lost. A stalled server holds back the write and the next handshake.
    // * A few seconds later, the stalled handshake times out (the session timeout is 10 s). The
    //   client reconnects, and the resend succeeds.
    // * 11 s: the outage begins.
    // * 12 s: the wait for a late copy ends (`late_write_wait`). Such a copy would have changed the
    //   `Stat`, so the call tries to read the node again.
    // * 13 s: the call gives up that read (`REFRESH_WAIT`), and returns the resend's `Stat`.
    //
    // A call with a timeout of 12.5 s gives up the read at that time, and must succeed too.
    for (limit, whole_seconds) in [(Duration::MAX, 13), (Duration::from_millis(12_500), 12)] {
        run_with_short_session(async |env| {
            lose_at_position(&env, 0, Lost::RequestHeldByStall);
            let write = env.client.set_data("/", b"1").timeout(limit).idempotent().into_future();
            let outage = async {
                env.sleep_ms(11_000).await;
                env.cut_network();
            };

            let write_during_outage = async {
                let (written, ()) = zip(write, outage).await;
                // The stall never ends, so only the resend was applied.
                assert_eq!(written.unwrap().version, 1);
            };
            let took = timed(&env, write_during_outage).await;

            assert_eq!(took.as_secs(), whole_seconds);
        });
    }
}

/// If the call returned too early, a late copy of its create would bring the deleted node back.
#[test]
fn a_node_that_another_client_has_created_first_stays_deleted() {
    for theirs in ["same", "other"] {
        with_each_write_applied_late(async |env| {
            env.other_client.create("/a", theirs).await.unwrap();

            let created = env.client.create("/a", "same").idempotent().await;
            env.other_client.delete("/a").await.unwrap();
            env.wait_for_retries().await;

            // Only a resent create accepts an existing node, and only one with the same data.
            let was_resent = env.has_late_write();
            if was_resent && theirs == "same" {
                assert_eq!(created.err(), None);
            } else {
                assert_eq!(created.err(), Some(ErrorKind::Server(ErrorCode::NodeExists).into()));
            }
            assert_eq!(env.data("/a"), None);
        });
    }
}

#[test]
fn an_answered_write_is_sent_once_and_a_sequential_create_is_never_sent() {
    run(async |env| {
        let missing = env.client.delete("/a").idempotent().await.unwrap_err();
        // Each resend would create another node, so the client rejects this call without sending
        // it. The error suggests alternatives, such as the `KeptNode` recipe.
        let sequential = env.client.create("/a", b"").sequential().parents().idempotent().await.unwrap_err();

        assert_eq!(missing.to_string().as_str(), "delete \"/a\": no such node");
        assert_eq!(env.requests().len(), 1);
        assert!(sequential.to_string().contains("`KeptNode`") && !sequential.is_transient(), "{sequential}");
    });
}

/// Two clients that raise a counter from 5 to 6 would both win after a lost reply.
#[test]
fn a_write_with_a_version_is_never_sent() {
    run(async |env| {
        let set = env.client.set_data("/", b"").version(0).idempotent().await.unwrap_err();
        let delete = env.client.delete("/a").version(0).idempotent().await.unwrap_err();

        for error in [set, delete] {
            assert_eq!(
                *error.kind(),
                ErrorKind::Invalid(Box::new(zk_proto::request::InvalidRequest::VersionNotIdempotent))
            );
        }
        assert_eq!(env.requests().len(), 0);
    });
}

#[test]
fn a_lost_delete_leaves_a_node_that_another_client_has_created_again() {
    run(async |env| {
        env.client.create("/a", b"first").await.unwrap();
        lose_at_position(&env, 1, Lost::Reply);

        // `zip` starts the delete first. The create is applied between the original and the resend.
        let delete = env.client.delete("/a").idempotent().into_future();
        let (deleted, created) = zip(delete, env.other_client.create("/a", b"second").into_future()).await;

        assert_eq!((deleted, created.err()), (Err(ErrorKind::Lost.into()), None));
        assert_eq!(env.data("/a").unwrap(), "second");
    });
}

/// The client has seen this node's creation before the call. The same node still exists, which
/// proves that the original delete failed too.
#[test]
fn a_lost_delete_of_a_known_node_with_children_is_refused() {
    run(async |env| {
        env.client.multi().create("/a", b"").create("/a/child", b"").await.unwrap();
        lose_at_position(&env, 1, Lost::Reply);

        assert_eq!(env.client.delete("/a").idempotent().await, Err(ErrorKind::Server(ErrorCode::NotEmpty).into()));
    });
}

#[test]
fn an_equal_ephemeral_node_of_another_session_is_a_conflict() {
    run(async |env| {
        env.other_client.create("/a", b"").ephemeral().await.unwrap();
        lose_at_position(&env, 0, Lost::Reply);

        let created = env.client.create("/a", b"").ephemeral().idempotent().await;

        assert_eq!(created, Err(ErrorKind::Server(ErrorCode::NodeExists).into()));
    });
}

#[test]
fn retries_stop_at_the_timeout_at_expiry_or_after_four_disconnects() {
    #[derive(Debug)]
    struct Case {
        loss: Lost,
        expected: Error,
        writes: usize,
        is_transient: bool,
    }
    let cases = [
        // The stalled server also holds back the next handshake, so the call times out before it
        // can resend.
        Case {
            loss: Lost::RequestHeldByStall,
            expected: ErrorKind::TimedOut { sent: Sent::Perhaps }.into(),
            writes: 1,
            is_transient: true,
        },
        // The client does not resend a write in a new session.
        Case {
            loss: Lost::RequestAndSession,
            expected: ErrorKind::Ended { end: End::Expired, sent: Sent::Perhaps }.into(),
            writes: 1,
            is_transient: true,
        },
        // After four disconnects, the write itself is the likely cause, so a retry would not help.
        Case {
            loss: Lost::Request,
            expected: ErrorKind::LostRepeatedly { connections: 4 }.into(),
            writes: 4,
            is_transient: false,
        },
    ];
    for case in cases {
        println!("{case:?}");
        let Case { loss, expected, writes, is_transient } = case;
        run_with(
            // Keeps the client in its handshake with the stalled server beyond the call's 5 s.
            |builder| builder.link_timeout(20 * SECOND),
            async |env| {
                env.set_fault_filter(move |_, request| {
                    (request.op == OpCode::SetData).then_some(Fault::Disconnect(loss))
                });
                let write = env.client.set_data("/", b"").timeout(5 * SECOND).idempotent();

                let took = timed(&env, async { assert_eq!(write.await.as_ref(), Err(&expected)) }).await;
                // Leave time for a stray resend. Every `setData` triggers one fault, so the number
                // of faults is the number of writes.
                env.sleep_ms(30_000).await;

                assert!(took <= 5 * SECOND);
                assert_eq!(env.faults().len(), writes);
                assert_eq!(expected.is_transient(), is_transient);
            },
        );
    }
}

#[test]
fn a_burst_on_a_slow_server_outlives_many_connections() {
    run(async |env| {
        let paths = Vec::from_iter((0..4_000).map(|number| format!("/t/{number}")));
        env.other_client.multi().create("/t", b"").ops(paths.iter().map(|path| Op::create(path, b""))).await.unwrap();
        // A delete is resent only for a node whose creation the client has seen.
        env.client.sync("/t").await.unwrap();
        env.limit_replies_per_second(250);
        // A write gives up after four disconnects. With a disconnect every 700 requests, the last
        // deletes wait through more than four. They must still succeed, because a request in the
        // send queue cannot have caused any of them.
        // The offset of 10 just puts the first disconnect early in the burst.
        env.set_fault_filter(|position, _| (position % 700 == 10).then_some(Fault::Disconnect(Lost::Reply)));

        let deletes = Vec::from_iter(paths.into_iter().map(|path| {
            let client = env.client.clone();
            env.spawn(async move { client.delete(&path).idempotent().await })
        }));

        for delete in deletes {
            assert_eq!(delete.await, Ok(()));
        }
        assert!(env.faults().len() > 4 && env.children("/t").is_empty(), "{:?}", env.faults());
        // Each delete needs about ten requests. If every disconnect failed the queued resends, the
        // total would grow with the square of the burst's size.
        assert!(env.requests().len() < 12 * 4_000, "{}", env.requests().len());
    });
}

/// Only the `setData` may be blamed for the four disconnects.
#[test]
fn a_write_that_always_disconnects_does_not_fail_the_next_write() {
    run(async |env| {
        env.set_fault_filter(|_, request| (request.op == OpCode::SetData).then_some(Fault::Disconnect(Lost::Request)));

        let set = env.client.set_data("/", b"").idempotent().into_future();
        let (set, created) = zip(set, env.client.create("/a", b"").idempotent().into_future()).await;

        assert_eq!(set.err(), Some(ErrorKind::LostRepeatedly { connections: 4 }.into()));
        assert_eq!(created.err(), None);
    });
}

#[test]
fn an_equal_write_from_before_the_call_is_a_conflict() {
    run(async |env| {
        env.other_client.create("/a", b"").await.unwrap();
        // A resend normally accepts equal data as its own. But this `sync` shows the client the
        // zxid of the write above, so it knows that the node is older than its call.
        env.client.sync("/").await.unwrap();
        env.disconnect_at_next(OpCode::Create2, Lost::Reply);

        let created = env.client.create("/a", b"").idempotent().await;

        assert_eq!(created, Err(ErrorKind::Server(ErrorCode::NodeExists).into()));
    });
}

/// If the connection breaks again after a resend, one of the resent writes may be the cause. To
/// find it, the client marks writes as *suspects*, and eventually sends each suspect alone. That
/// costs a round trip per suspect, so the client marks only the likeliest causes: the 32 oldest
/// resent writes, and the largest one.
#[test]
fn repeated_disconnects_make_only_a_few_writes_of_a_burst_suspects() {
    run(async |env| {
        // Each of the first three connections breaks at the first request that the server reads.
        env.set_fault_filter(|position, _| (position < 3).then_some(Fault::Disconnect(Lost::Request)));
        let write = |client: Client| env.spawn(async move { client.set_data("/", b"").idempotent().await });

        for write in Vec::from_iter((0..300).map(|_| write(env.client.clone()))) {
            write.await.unwrap();
        }

        // Before it resends a suspect, the client sends a `sync` to check that the server works.
        // So the syncs count the suspects. The first of the three disconnects makes no suspects,
        // because nothing has been resent yet.
        let max_suspects = 32 + 1;
        let disconnects_after_a_resend = 2;
        let syncs = env.sent_count(OpCode::Sync);
        assert!(syncs <= disconnects_after_a_resend * max_suspects, "{syncs}");
    });
}
