//! The `Stat` in the result of an update that creates its node.

use zk_proto::Limits;

use crate::prelude::*;

type Updated = Result<Option<Stat>, Error>;

async fn create(client: &Client) -> Updated {
    update(client, "/a", |_| Change::set("new")).await
}

fn stat_on_server(env: &TestEnv, path: &str) -> Stat {
    env.server().node(path).unwrap().stat
}

/// Injects a fault into the read that follows the first transaction.
fn inject_at_read(env: &TestEnv, fault: Fault) {
    let mut follows_transaction = false;
    let mut fault = Some(fault);
    env.set_fault_filter(move |_, request| {
        follows_transaction |= request.op == OpCode::Multi;
        fault.take_if(|_| follows_transaction && request.op == OpCode::Exists)
    });
}

/// Runs `create`, and lets the other client act between the create and its read. Returns the
/// result, and the node's `Stat` before the other client has acted.
fn create_while(meanwhile: impl AsyncFnOnce(&Client)) -> (Updated, Stat) {
    // With these limits, the read waits for the reply to the create, which takes a second.
    let mut limits = Limits::default();
    limits.in_flight_requests = 1;
    run_with(
        |builder| builder.limits(limits),
        async |env| {
            env.limit_replies_per_second(1);
            let (_, watcher) = env.other_client.exists("/a").watch().await.unwrap();
            let act = async {
                watcher.changed().await.unwrap();
                let created = stat_on_server(&env, "/a");
                env.sleep_ms(100).await;
                meanwhile(&env.other_client).await;
                assert_eq!(env.requests().last().unwrap().op, OpCode::Multi, "the read was sent too early");
                created
            };
            zip(create(&env.client), act).await
        },
    )
}

#[test]
fn each_call_that_creates_a_node_returns_its_stat_on_every_server() {
    for version in [Version::V3_4, Version::V3_8, Version::V3_9, Version::Keeper26] {
        run_unconnected(
            version,
            |builder| builder,
            async |env| {
                env.connect().await;
                // Makes the creation time differ from 0.
                env.sleep_ms(5).await;
                let client = &env.client;
                let text = "new".to_owned();
                let exact = Update::new(client, "/exact").unwrap().effect(Effect::ExactlyOnce);
                let value = |path| SharedValue::new(client, path, Utf8).unwrap();
                let map = SharedMap::new(client, "/map", Utf8).unwrap();

                let results = [
                    ("/a", create(client).await),
                    ("/exact", exact.run(|_| Change::set("new")).await),
                    ("/set", value("/set").set(&text).await),
                    ("/updated", value("/updated").update(|_| Some(text.clone())).await),
                    ("/map/set", map.set("set", &text).await),
                ];

                for (path, result) in results {
                    let stat = stat_on_server(&env, path);
                    assert_ne!(stat.ctime, 0);
                    assert_eq!(result, Ok(Some(stat)), "{path} on {version:?}");
                }
            },
        );
    }
}

#[test]
fn the_read_is_sent_without_waiting_for_the_reply_to_the_create() {
    run(async |env| {
        env.limit_replies_per_second(1);
        let _creating = env.spawn({
            let client = env.client.clone();
            async move { create(&client).await }
        });

        while env.sent_count(OpCode::Multi) == 0 {
            env.sleep_ms(100).await;
        }

        assert_eq!(env.requests().last().unwrap().op, OpCode::Exists);
    });
}

#[test]
fn a_later_write_by_another_client_does_not_show_in_the_stat() {
    let (result, created) = create_while(async |other| _ = other.set_data("/a", b"longer").await.unwrap());

    assert_eq!(result, Ok(Some(created)));
}

#[test]
fn the_stat_of_a_replacement_is_not_returned() {
    let (result, _) =
        create_while(async |other| _ = other.multi().delete("/a", None).create("/a", b"new").await.unwrap());

    assert_eq!(result, Ok(None));
}

#[test]
fn a_refused_read_leaves_the_create_applied() {
    for code in [ErrorCode::NoAuth, ErrorCode::ThrottledOp] {
        run(async |env| {
            inject_at_read(&env, Fault::Refuse(code));

            assert_eq!(create(&env.client).await, Ok(None));
        });
    }
}

#[test]
fn the_result_does_not_wait_for_a_reconnect() {
    run(async |env| {
        inject_at_read(&env, Fault::StopAnswering);
        let outage = async {
            env.sleep_ms(100).await;
            env.cut_network();
        };

        let (result, ()) = zip(create(&env.client), outage).await;

        assert_eq!(result, Ok(None));
        assert_matches!(env.client.state(), State::Suspended { .. });
    });
}

#[test]
fn a_time_limit_that_passes_during_the_read_leaves_the_create_applied() {
    run_with(
        |builder| builder.request_timeout(SECOND),
        async |env| {
            inject_at_read(&env, Fault::StopAnswering);

            assert_eq!(create(&env.client).await, Ok(None));
            assert!(env.client.state().is_connected());
        },
    );
}

#[test]
fn a_number_does_not_read_the_stat_that_it_discards() {
    run(async |env| {
        AtomicNumber::new(&env.client, "/a").unwrap().add(1).await.unwrap();

        assert_eq!(env.requests().last().unwrap().op, OpCode::Multi);
    });
}
