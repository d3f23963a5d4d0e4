//! Creates with `.protected()`. As in Curator, the node's name contains a UUID, so that the client
//! can find it after a lost reply.
//!
//! `scene.client` is under test, and `scene.other` is a second client that no fault affects.
//! `settle` lets 12 s of virtual time pass.
//!
//! `with_each_fault` reruns a script once for each request and each fault, such as a lost reply. In
//! `with_each_stall`, a stalled server applies a write late. A *fault filter* chooses the fault for
//! each request, and gets its position, counted from 0.

use super::each_request::{with_each_fault, with_each_stall};
use crate::prelude::*;

fn create_slot(client: &Client) -> ProtectedCreate<'_> {
    client.create("/a/slot-", b"ours").ephemeral().sequential().protected().parents()
}

/// As [`Scene::ok_or_injected`], but also accepts `Error::Lost` if the create's reply was lost and
/// the server then refused the search for the node.
fn ok_or_injected<T>(scene: &Scene, result: Result<T, Error>) -> Option<T> {
    match (result, &scene.faults()[..]) {
        (Err(Error::Lost), [Fault::Lose(_), Fault::Refuse(code)]) if *code != ErrorCode::ThrottledOp => None,
        (result, _) => scene.ok_or_injected(result),
    }
}

#[test]
fn the_caller_gets_one_node_and_keeps_it_after_any_fault() {
    with_each_fault(async |scene| {
        // After releasing a lock below `/a`, the client checks on each reconnect for leftover lock
        // nodes there. That cleanup must spare the protected node.
        let lock = Lock::new(&scene.client, "/a").unwrap();
        drop(scene.retry_once(async || lock.acquire().await).await);

        let Some((path, stat)) = ok_or_injected(&scene, create_slot(&scene.client).await) else { return };
        scene.sleep_ms(60_000).await;
        scene.drop_connection().await;
        scene.settle().await;

        if scene.client.session() == Some(stat.ephemeral_owner) {
            assert_eq!(scene.ephemerals(), [path.as_str()]);
            assert_eq!(scene.other.get_data(&path).await, Ok(("ours".into(), stat)));
            scene.other.delete(&path).await.unwrap();
        } else {
            assert!(scene.has_expired());
        }
    });
}

#[test]
fn a_call_continues_in_the_next_session_unless_it_is_bound_to_one() {
    for is_bound in [false, true] {
        run(async |scene| {
            let first = scene.client.session().unwrap();
            scene.set_fault_filter(|position, _| (position == 0).then_some(Fault::Lose(Lost::ReplyAndSession)));
            let call = scene.client.create("/slot-", b"").ephemeral().sequential();

            let call = if is_bound { call.in_session(first) } else { call };
            let created = call.protected().await;

            let owner = created.map(|(_, stat)| stat.ephemeral_owner).ok();
            assert_ne!(owner, Some(first));
            if is_bound {
                assert_eq!(owner, None, "the call fails");
                assert_eq!(scene.ephemerals().len(), 0);
            } else {
                assert_eq!(owner, scene.client.session(), "the node belongs to the new session");
                assert_eq!(scene.ephemerals().len(), 1);
            }
        });
    }
}

#[test]
fn a_call_that_is_dropped_at_any_poll_leaves_no_node() {
    for polls in 1..6 {
        with_each_fault(async |scene| {
            let mut call = create_slot(&scene.client).into_future();
            let mut left = polls;
            let cancelled = std::future::poll_fn(|cx| match call.as_mut().poll(cx) {
                Poll::Ready(result) => Poll::Ready(ok_or_injected(&scene, result)),
                Poll::Pending => {
                    left -= 1;
                    if left == 0 { Poll::Ready(None) } else { Poll::Pending }
                }
            });

            // If the call completed, delete its node. `with_each_fault` checks that none is left.
            if let Some((path, _)) = cancelled.await {
                scene.other.delete(&path).await.unwrap();
            }
        });
    }
}

#[test]
fn the_time_limit_covers_an_outage_and_leaves_no_node() {
    run(async |scene| {
        scene.set_fault_filter(|position, _| (position == 0).then_some(Fault::Lose(Lost::Reply)));
        let call = scene.client.create("/slot-", b"").ephemeral().sequential().timeout(SECOND).protected();
        let cut_off = async {
            scene.sleep_ms(1).await;
            scene.set_cut_off(true);
        };

        let took = timed(&scene, async {
            assert_eq!(zip(call.into_future(), cut_off).await.0, Err(Error::TimedOut { sent: Sent::Perhaps }));
        });
        assert_eq!(took.await, SECOND);
        assert_eq!(scene.ephemerals().len(), 1);
        scene.connect().await;
        scene.settle().await;

        assert_eq!(scene.ephemerals(), [""; 0]);
    });
}

#[test]
fn a_late_create_does_not_bring_back_a_node_without_a_number() {
    with_each_stall(async |scene| {
        let (path, _) = scene.client.create("/member", b"").ephemeral().protected().await.unwrap();

        // `with_each_stall` checks that no node is left.
        scene.other.delete(&path).await.unwrap();
    });
}

#[test]
fn an_answered_call_costs_one_request_and_names_its_node_as_curator_does() {
    for (requested, name) in [("/slot-", "slot-0000000000"), ("/", "0000000000")] {
        run(async |scene| {
            scene.other.create("/app", b"").await.unwrap();
            let client = scene.client.chroot("/app").unwrap();
            let acl = Acl::read_only();

            let (path, _) = client.create(requested, b"").ephemeral().sequential().acl(&acl).protected().await.unwrap();
            scene.settle().await;

            let (uuid, rest) = path.strip_prefix("/_c_").unwrap().split_at(36);
            assert_eq!(Vec::from_iter(uuid.split('-').map(str::len)), [8, 4, 4, 4, 12]);
            assert_eq!(rest, format!("-{name}").as_str());
            assert_eq!(scene.requests().len(), 1);
            assert_eq!(scene.acls()[&format!("/app{path}")], acl);
        });
    }
}

#[test]
fn missing_nodes_are_reported_or_created_as_for_a_plain_create() {
    run(async |scene| {
        let client = scene.client.chroot("/app").unwrap();
        let create = |path| client.create(path, b"").ephemeral().sequential();
        let acl = [Acl::new(Perms::READ | Perms::CREATE, "world", "anyone")];
        for path in ["/slot-", "/a/slot-", "slot-", "/a//slot-"] {
            assert_eq!(create(path).protected().await.unwrap_err(), create(path).await.unwrap_err());
        }

        create("/a/slot-").parents().parents_acl(&acl).protected().await.unwrap();

        assert_eq!(scene.acls()["/app/a"], acl);
    });
}

#[test]
fn a_node_that_would_outlive_its_session_is_refused_before_anything_is_sent() {
    run(async |scene| {
        let create = || scene.client.create("/a/slot-", b"");

        for call in [create(), create().sequential(), create().container(), create().ttl(SECOND)] {
            let error = call.parents().protected().detailed().await.unwrap_err().to_string();
            assert!(error.contains("/a/slot-") && error.contains("`Queue` with `exact`"), "{error}");
        }

        assert_eq!(scene.requests().len(), 0);
    });
}

#[test]
fn a_create_fails_after_causing_four_disconnects() {
    run(async |scene| {
        scene.set_fault_filter(|_, request| (request.op == OpCode::Create2).then_some(Fault::Lose(Lost::Request)));

        assert_eq!(create_slot(&scene.client).await, Err(Error::LostRepeatedly { connections: 4 }));
        assert_eq!(scene.faults().len(), 4);
    });
}

#[test]
fn a_call_that_times_out_unsent_says_so_and_costs_no_request() {
    run(async |scene| {
        let call = || scene.client.create("/slot-", b"").ephemeral().sequential().timeout(SECOND).protected();

        let created = scene.offline(call()).await;
        scene.settle().await;

        assert_eq!(created, Err(Error::TimedOut { sent: Sent::No }));
        assert_eq!(scene.requests().len(), 0);
    });
}

#[test]
fn a_lost_create_reports_lost_if_the_search_for_its_node_fails() {
    run(async |scene| {
        scene.set_fault_filter(|_, request| match request.op {
            OpCode::Create2 => Some(Fault::Lose(Lost::Reply)),
            OpCode::Exists => Some(Fault::Refuse(ErrorCode::NoAuth)),
            _ => None,
        });

        let created = scene.client.create("/slot-", b"").ephemeral().sequential().protected().await;
        scene.settle().await;

        assert_eq!((created, scene.ephemerals()), (Err(Error::Lost), vec![]));
    });
}

#[test]
fn a_default_acl_is_chosen_by_the_path_without_the_prefix() {
    let rule = |path: &str| (path == "/a/slot-").then(Acl::read_only);
    run_with(
        |builder| builder.default_acl_by_path(rule),
        async |scene| {
            let (path, _) = create_slot(&scene.client).await.unwrap();

            assert_eq!([&scene.acls()[&path], &scene.acls()["/a"]], [&Acl::read_only(), &Acl::open()]);
        },
    );
}
