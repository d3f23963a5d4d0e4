//! Creates with `.protected()`. As in Curator, the node's name contains a UUID, so that the client
//! can find it after a lost reply.

use crate::{
    prelude::*,
    support::fault_injection::{with_each_fault, with_each_write_applied_late},
};

fn create_slot(client: &Client) -> ProtectedCreate<'_> {
    client.create("/a/slot-", b"ours").ephemeral().sequential().protected().parents()
}

/// Returns `None` if an injected fault explains the call's error, and panics on any other error.
///
/// After a lost reply, the client searches for its node. If the server refuses that search, the
/// call may fail with `ErrorKind::Lost`. It must not if the search was only throttled, because the
/// client must retry such a search itself.
fn ok_unless_injected_or_unknown<T>(env: &TestEnv, result: Result<T, Error>) -> Option<T> {
    match (result, &env.faults()[..]) {
        (Err(error), [Fault::Disconnect(_), Fault::Refuse(code)])
            if *error.kind() == ErrorKind::Lost && *code != ErrorCode::ThrottledOp =>
        {
            None
        }
        (result, _) => env.ok_unless_injected(result),
    }
}

#[test]
fn the_caller_gets_one_node_and_keeps_it_after_any_fault() {
    with_each_fault(async |env| {
        // After releasing a lock below `/a`, the client checks on each reconnect for leftover lock
        // nodes there. That cleanup must spare the protected node.
        let lock = Lock::new(&env.client, "/a").unwrap();
        drop(env.retry_once(async || lock.acquire().await).await);

        let Some((path, stat)) = ok_unless_injected_or_unknown(&env, create_slot(&env.client).await) else { return };
        // Give any background cleanup ample time to delete the node by mistake. Then reconnect,
        // which triggers the check for leftover lock nodes.
        env.sleep_ms(60_000).await;
        env.drop_connection().await;
        env.wait_for_retries().await;

        if env.client.session() == Some(stat.ephemeral_owner) {
            assert_eq!(env.ephemerals(), [path.as_str()]);
            assert_eq!(env.other_client.get_data(&path).await, Ok(("ours".into(), stat)));
            // `with_each_fault` requires that no ephemeral node is left.
            env.other_client.delete(&path).await.unwrap();
        } else {
            // The node was deleted with its session. Only an injected fault may cause that.
            assert!(env.has_lost_session());
        }
    });
}

#[test]
fn a_call_continues_in_the_next_session_unless_it_is_bound_to_one() {
    for is_bound in [false, true] {
        run(async |env| {
            let first = env.client.session().unwrap();
            env.set_fault_filter(|request_index, _| {
                (request_index == 0).then_some(Fault::Disconnect(Lost::ReplyAndSession))
            });
            let call = env.client.create("/slot-", b"").ephemeral().sequential();

            let call = if is_bound { call.in_session(first) } else { call };
            let created = call.protected().await;

            let owner = created.map(|(_, stat)| stat.ephemeral_owner).ok();
            assert_ne!(owner, Some(first));
            if is_bound {
                assert_eq!(owner, None, "the call must fail");
                assert_eq!(env.ephemerals().len(), 0);
            } else {
                assert_eq!(owner, env.client.session(), "the node belongs to the new session");
                assert_eq!(env.ephemerals().len(), 1);
            }
        });
    }
}

#[test]
fn a_call_that_is_dropped_at_any_poll_leaves_no_node() {
    for polls in 1..6 {
        with_each_fault(async |env| {
            let mut call = create_slot(&env.client).into_future();
            let mut polls_left = polls;
            let node_unless_cancelled = std::future::poll_fn(|cx| match call.as_mut().poll(cx) {
                Poll::Ready(result) => Poll::Ready(ok_unless_injected_or_unknown(&env, result)),
                Poll::Pending => {
                    polls_left -= 1;
                    if polls_left == 0 { Poll::Ready(None) } else { Poll::Pending }
                }
            });

            // If the call completed, delete its node. `with_each_fault` checks that none is left.
            if let Some((path, _)) = node_unless_cancelled.await {
                env.other_client.delete(&path).await.unwrap();
            }
        });
    }
}

#[test]
fn the_time_limit_covers_an_outage_and_leaves_no_node() {
    run(async |env| {
        env.set_fault_filter(|request_index, _| (request_index == 0).then_some(Fault::Disconnect(Lost::Reply)));
        let call = env.client.create("/slot-", b"").ephemeral().sequential().timeout(SECOND).protected();
        let cut_off = async {
            // Let the create reach the server first. The outage then prevents the search.
            env.sleep_ms(1).await;
            env.cut_network();
        };

        let took = timed(&env, async {
            assert_eq!(
                zip(call.into_future(), cut_off).await.0,
                Err(ErrorKind::TimedOut { sent: Sent::Perhaps }.into())
            );
        });
        assert_eq!(took.await, SECOND);
        // The create was applied. The client deletes the node once it is connected again.
        assert_eq!(env.ephemerals().len(), 1);
        env.connect().await;
        env.wait_for_retries().await;

        assert_eq!(env.ephemerals(), [""; 0]);
    });
}

/// A stalled server holds back the first create, and the client resends it. The node is not
/// sequential, so both copies have the same path. If the first arrived after the delete below, it
/// would recreate the node. So the call must not return until the stall is over.
#[test]
fn a_late_create_does_not_recreate_a_deleted_non_sequential_node() {
    with_each_write_applied_late(async |env| {
        let (path, _) = env.client.create("/member", b"").ephemeral().protected().await.unwrap();

        // `with_each_write_applied_late` checks that no node is left.
        env.other_client.delete(&path).await.unwrap();
    });
}

#[test]
fn an_answered_call_costs_one_request_and_names_its_node_as_curator_does() {
    for (requested, name) in [("/slot-", "slot-0000000000"), ("/", "0000000000")] {
        run(async |env| {
            env.other_client.create("/app", b"").await.unwrap();
            let client = env.client.chroot("/app").unwrap();
            let acl = Acl::read_only();

            let (path, _) = client.create(requested, b"").ephemeral().sequential().acl(&acl).protected().await.unwrap();
            // Any background request would be sent during this wait, and counted below.
            env.wait_for_retries().await;

            let (uuid, rest) = path.strip_prefix("/_c_").unwrap().split_at(36);
            assert_eq!(Vec::from_iter(uuid.split('-').map(str::len)), [8, 4, 4, 4, 12]);
            assert_eq!(rest, format!("-{name}").as_str());
            assert_eq!(env.requests().len(), 1);
            assert_eq!(env.acls_by_path()[&format!("/app{path}")], acl);
        });
    }
}

#[test]
fn a_refused_call_does_not_search_for_its_node() {
    for code in [ErrorCode::NodeExists, ErrorCode::NoAuth, ErrorCode::QuotaExceeded] {
        run(async |env| {
            env.refuse_all(&[OpCode::Create2], code);

            let created = create_slot(&env.client).await;
            env.wait_for_retries().await;

            assert_eq!(created, Err(ErrorKind::Server(code).into()));
            assert_eq!(env.requests().len(), 1, "{code:?}");
        });
    }
}

#[test]
fn missing_nodes_are_reported_or_created_as_for_a_plain_create() {
    run(async |env| {
        let client = env.client.chroot("/app").unwrap();
        let create = |path| client.create(path, b"").ephemeral().sequential();
        let acl = [Acl::new(Perms::READ | Perms::CREATE, "world", "anyone")];
        // The first two fail because `/app` is missing. The other two are invalid paths.
        for path in ["/slot-", "/a/slot-", "slot-", "/a//slot-"] {
            assert_eq!(create(path).protected().await.unwrap_err(), create(path).await.unwrap_err());
        }

        create("/a/slot-").parents().parents_acl(&acl).protected().await.unwrap();

        assert_eq!(env.acls_by_path()["/app/a"], acl);
    });
}

/// If the session ended before the reply, a non-ephemeral node would stay, unknown to any client.
/// The error recommends an exact `Queue`, which can create persistent nodes exactly once.
#[test]
fn a_node_that_would_outlive_its_session_is_refused_before_anything_is_sent() {
    run(async |env| {
        let create = || env.client.create("/a/slot-", b"");

        for call in [create(), create().sequential(), create().container(), create().ttl(SECOND)] {
            let error = call.parents().protected().await.unwrap_err().to_string();
            assert!(error.contains("/a/slot-") && error.contains("`Queue` with `exact`"), "{error}");
        }

        assert_eq!(env.requests().len(), 0);
    });
}

/// After `MAX_DISCONNECTS` (4), the client assumes that the create itself is the cause, as it would
/// be with oversized data.
#[test]
fn a_create_fails_after_causing_four_disconnects() {
    run(async |env| {
        env.set_fault_filter(|_, request| (request.op == OpCode::Create2).then_some(Fault::Disconnect(Lost::Request)));

        assert_eq!(create_slot(&env.client).await, Err(ErrorKind::LostRepeatedly { connections: 4 }.into()));
        assert_eq!(env.faults().len(), 4);
    });
}

#[test]
fn a_call_that_times_out_while_disconnected_is_never_sent() {
    run(async |env| {
        let call = || env.client.create("/slot-", b"").ephemeral().sequential().timeout(SECOND).protected();

        let created = env.while_disconnected(call()).await;
        env.wait_for_retries().await;

        assert_eq!(created, Err(ErrorKind::TimedOut { sent: Sent::No }.into()));
        assert_eq!(env.requests().len(), 0);
    });
}

/// The search finds the node's name in a listing, and then fails to read its `Stat` with `exists`.
/// The cleanup after the failed call needs only the name, so it still deletes the node.
#[test]
fn a_lost_create_reports_lost_if_the_search_for_its_node_fails() {
    run(async |env| {
        env.set_fault_filter(|_, request| match request.op {
            OpCode::Create2 => Some(Fault::Disconnect(Lost::Reply)),
            OpCode::Exists => Some(Fault::Refuse(ErrorCode::NoAuth)),
            _ => None,
        });

        let created = env.client.create("/slot-", b"").ephemeral().sequential().protected().await;
        env.wait_for_retries().await;

        assert_eq!((created, env.ephemerals()), (Err(ErrorKind::Lost.into()), vec![]));
    });
}

#[test]
fn a_default_acl_is_chosen_by_the_path_without_the_prefix() {
    // The node's real name begins with `_c_<uuid>-`. The rule matches only the requested path.
    let rule = |path: &str| (path == "/a/slot-").then(Acl::read_only);
    run_with(
        |builder| builder.acl_rule(rule),
        async |env| {
            let (path, _) = create_slot(&env.client).await.unwrap();

            assert_eq!(env.acls_by_path()[&path], Acl::read_only());
            assert_eq!(env.acls_by_path()["/a"], Acl::open());
        },
    );
}
