//! The latest data of a node that outlives its session is stored, or its loss is reported.

use zk_proto::recipes::discovery::{Discovery, ServiceInstance, ServiceRegistration, ServiceType};

use crate::prelude::*;

const PATH: &str = "/a/db/us";

/// Sets the data of the node at [`PATH`] to a text. Dropping it drops the node's handle.
type SetText = Box<dyn Fn(&'static str)>;

async fn keep(client: &Client, mode: KeptMode) -> Kept {
    KeptNode::new(client, PATH).unwrap().mode(mode).data("running").keep().await.unwrap()
}

/// Runs a script for a persistent kept node and for a static instance. Both contain "running".
fn with_each_handle(script: impl AsyncFn(&TestEnv, SetText)) {
    run(async |env| {
        let kept = keep(&env.client, KeptMode::Persistent).await;
        script(&env, Box::new(move |text| kept.set_data(text))).await;
    });
    run(async |env| {
        let instance = ServiceInstance::new("db", "us").service_type(ServiceType::Static).address("running");
        let registration = Discovery::new(&env.client, "/a").unwrap().register(&instance).unwrap().await.unwrap();
        script(&env, Box::new(move |text| registration.update(|instance| instance.address = Some(text.into())))).await;
    });
}

/// Asserts what the node contains, and how many writes the client has abandoned.
#[track_caller]
fn assert_ends_with(env: &TestEnv, text: &str, abandoned_writes: u64) {
    let data = env.data(PATH).expect("the node must stay");
    assert!(String::from_utf8_lossy(&data).contains(text), "{data:?}");
    assert_eq!(env.client.metrics().abandoned_writes, abandoned_writes);
}

fn incomplete(abandoned_writes: u64, is_confirmed: bool) -> Result<(), Error> {
    Err(ErrorKind::CloseIncomplete { abandoned_writes, is_confirmed }.into())
}

#[test]
fn detach_stores_the_latest_data_and_then_leaves_the_node_alone() {
    for mode in [KeptMode::Persistent, KeptMode::Ephemeral] {
        run(async |env| {
            let kept = keep(&env.client, mode).await;
            kept.set_data("done");

            kept.detach().await.unwrap();
            assert_ends_with(&env, "done", 0);

            env.other_client.set_data(PATH, b"theirs").await.unwrap();
            env.wait_for_retries().await;
            assert_ends_with(&env, "theirs", 0);
            env.client.close().await.unwrap();
            assert_eq!(env.data(PATH).is_some(), mode == KeptMode::Persistent);
        });
    }
}

#[test]
fn detach_fails_if_the_data_is_refused() {
    run(async |env| {
        let kept = keep(&env.client, KeptMode::Persistent).await;
        env.forbid(PATH, Perms::WRITE).await;
        kept.set_data("done");

        assert_eq!(kept.detach().await.unwrap_err().code(), Some(ErrorCode::NoAuth));

        env.wait_for_retries().await;
        // The caller has got the error, so `close` need not repeat it.
        assert_ends_with(&env, "running", 0);
    });
}

#[test]
fn detach_times_out_in_an_outage_and_the_data_follows_in_the_same_session() {
    let script = async |env: TestEnv| {
        let kept = keep(&env.client, KeptMode::Persistent).await;

        let detach = async {
            kept.set_data("done");
            kept.detach().await.unwrap_err()
        };
        let error = env.while_disconnected(detach).await;
        env.wait_for_retries().await;

        assert_eq!(*error.kind(), ErrorKind::TimedOut { sent: Sent::Perhaps });
        assert_ends_with(&env, "done", 0);
    };
    run_with(|builder| builder.request_timeout(SECOND), script);
}

#[test]
fn pending_data_is_stored_after_a_drop() {
    with_each_handle(async |env, set_text| {
        env.limit_replies_per_second(10);
        set_text("stopping");
        // The second change comes while the first is in flight.
        env.sleep_ms(1).await;
        set_text("done");
        drop(set_text);
        env.wait_for_retries().await;

        assert_ends_with(env, "done", 0);
    });
}

#[test]
fn pending_data_is_stored_by_close_with_or_without_its_handle() {
    for is_dropped in [false, true] {
        with_each_handle(async |env, set_text| {
            set_text("done");
            let _handle = (!is_dropped).then_some(set_text);

            assert_eq!(env.client.close().await, Ok(()));
            assert_ends_with(env, "done", 0);
        });
    }
}

#[test]
fn a_node_that_was_not_created_yet_is_created_after_a_drop_and_by_close() {
    run(async |env| {
        drop(KeptNode::new(&env.client, PATH).unwrap().mode(KeptMode::Persistent).data("done").keep());

        assert_eq!(env.client.close().await, Ok(()));
        assert_ends_with(&env, "done", 0);
    });
}

/// In a later session, the write could overwrite the data of a successor.
#[test]
fn pending_data_outlasts_an_outage_but_not_its_session() {
    for (expires, stored, abandoned_writes) in [(false, "done", 0), (true, "running", 1)] {
        with_each_handle(async |env, set_text| {
            env.while_disconnected(async {
                set_text("done");
                drop(set_text);
                env.sleep_ms(1_000).await;
                if expires {
                    env.expire(&env.client);
                }
            })
            .await;
            env.sleep_ms(60_000).await;

            assert_ends_with(env, stored, abandoned_writes);
            assert_eq!(env.client.close().await, if expires { incomplete(1, true) } else { Ok(()) });
            assert_ends_with(env, stored, abandoned_writes);
        });
    }
}

#[test]
fn pending_data_that_is_refused_after_a_drop_is_one_abandoned_write() {
    with_each_handle(async |env, set_text| {
        env.forbid(PATH, Perms::WRITE).await;
        set_text("stopping");
        set_text("done");
        drop(set_text);
        env.wait_for_retries().await;
        env.allow_everything(PATH).await;
        env.sleep_ms(120_000).await;

        assert_ends_with(env, "running", 1);
    });
}

#[test]
fn close_fails_with_one_abandoned_write_if_pending_data_is_refused() {
    for is_dropped in [false, true] {
        with_each_handle(async |env, set_text| {
            env.forbid(PATH, Perms::WRITE).await;
            set_text("done");
            let _handle = (!is_dropped).then_some(set_text);

            assert_eq!(env.client.close().await, incomplete(1, true));
            env.wait_for_retries().await;
            assert_ends_with(env, "running", 1);
        });
    }
}

#[test]
fn close_fails_with_one_abandoned_write_if_an_outage_holds_back_pending_data() {
    for is_dropped in [false, true] {
        with_each_handle(async |env, set_text| {
            env.cut_network();
            env.sleep_ms(1).await;
            set_text("done");
            let _handle = (!is_dropped).then_some(set_text);

            assert_eq!(env.client.close().await, incomplete(1, false));
            env.wait_for_retries().await;
            assert_ends_with(env, "running", 1);
        });
    }
}

#[test]
fn close_fails_with_one_abandoned_write_if_the_write_of_pending_data_gets_no_reply() {
    with_each_handle(async |env, set_text| {
        env.set_fault_filter(|_, request| (request.op == OpCode::SetData).then_some(Fault::StopAnswering));
        set_text("done");

        assert_eq!(env.client.close().await, incomplete(1, false));
        env.wait_for_retries().await;
        assert_ends_with(env, "running", 1);
    });
}

#[test]
fn data_of_a_node_that_is_removed_or_ephemeral_is_no_abandoned_write() {
    run(async |env| {
        let removed = keep(&env.client, KeptMode::Persistent).await;
        removed.set_data("done");
        removed.remove().await.unwrap();
        let ephemeral = keep(&env.client, KeptMode::Ephemeral).await;
        ephemeral.set_data("done");

        assert_eq!(env.client.close().await, Ok(()));
        assert_eq!((env.data(PATH), env.client.metrics().abandoned_writes), (None, 0));
    });
}

#[test]
fn pending_data_does_not_undo_a_write_or_delete_that_follows_the_drop() {
    with_each_handle(async |env, set_text| {
        set_text("done");
        drop(set_text);
        env.client.set_data(PATH, "later").send().await.unwrap();
        env.wait_for_retries().await;

        assert_ends_with(env, "later", 1);
    });
    with_each_handle(async |env, set_text| {
        set_text("done");
        drop(set_text);
        env.client.delete(PATH).send().await.unwrap();
        env.wait_for_retries().await;

        assert_eq!((env.data(PATH), env.client.metrics().abandoned_writes), (None, 1));
    });
}

#[test]
fn pending_data_does_not_overwrite_a_successor_after_an_outage() {
    with_each_handle(async |env, set_text| {
        env.while_disconnected(async {
            set_text("done");
            drop(set_text);
            env.other_client.set_data(PATH, "successor").await.unwrap();
        })
        .await;
        env.wait_for_retries().await;

        assert_ends_with(env, "successor", 1);
    });
}

#[test]
fn pending_data_does_not_overwrite_a_write_from_before_the_drop_that_the_client_has_not_seen() {
    with_each_handle(async |env, set_text| {
        env.while_disconnected(async {
            env.other_client.set_data(PATH, "successor").await.unwrap();
            set_text("done");
            drop(set_text);
        })
        .await;
        env.wait_for_retries().await;

        assert_ends_with(env, "successor", 1);
    });
}

/// Returns a registration that has accepted the instance of its successor, and that successor.
async fn register_with_successor(env: &TestEnv) -> [ServiceRegistration; 2] {
    let register = async |client, address| {
        let instance = ServiceInstance::new("db", "us").service_type(ServiceType::Static).address(address);
        Discovery::new(client, "/a").unwrap().on_change(OnChange::Accept).register(&instance).unwrap().await.unwrap()
    };
    let registrations = [register(&env.client, "running").await, register(&env.other_client, "successor").await];
    env.wait_for_retries().await;
    registrations
}

#[test]
fn close_fails_instead_of_disabling_a_successor() {
    for (is_dropped, has_expired) in [(false, false), (false, true), (true, false), (true, true)] {
        run(async |env| {
            let [old, _successor] = register_with_successor(&env).await;
            if has_expired {
                env.expire(&env.client);
                env.wait_for_retries().await;
            }

            old.update(|instance| instance.enabled = false);
            let _handle = (!is_dropped).then_some(old);

            assert_eq!(env.client.close().await, incomplete(1, true));
            assert_ends_with(&env, r#""enabled":true"#, 1);
        });
    }
}

#[test]
fn a_drop_cancels_a_queued_write_that_would_disable_a_successor() {
    run(async |env| {
        let [old, _successor] = register_with_successor(&env).await;

        env.while_disconnected(async {
            old.update(|instance| instance.enabled = false);
            env.sleep_ms(100).await;
            drop(old);
            env.sleep_ms(100).await;
        })
        .await;
        env.wait_for_retries().await;

        assert_ends_with(&env, r#""enabled":true"#, 1);
    });
}

#[test]
fn a_handle_that_has_written_after_another_client_stores_its_last_data() {
    run(async |env| {
        let [old, _successor] = register_with_successor(&env).await;
        old.update(|instance| instance.enabled = false);
        old.registered().await.unwrap();

        old.update(|instance| instance.address = Some("done".into()));

        assert_eq!(env.client.close().await, Ok(()));
        assert_ends_with(&env, "done", 0);
    });
    // The handle restores its data.
    with_each_handle(async |env, set_text| {
        env.other_client.set_data(PATH, "theirs").await.unwrap();
        env.wait_for_retries().await;

        set_text("done");

        assert_eq!(env.client.close().await, Ok(()));
        assert_ends_with(env, "done", 0);
    });
}

#[test]
fn pending_data_is_stored_if_the_last_write_was_in_an_earlier_session_or_process() {
    with_each_handle(async |env, set_text| {
        env.expire(&env.client);
        env.wait_for_retries().await;

        set_text("done");

        assert_eq!(env.client.close().await, Ok(()));
        assert_ends_with(env, "done", 0);
    });
    run(async |env| {
        env.other_client.create(PATH, "running").parents().await.unwrap();
        let kept = keep(&env.client, KeptMode::Persistent).await;

        kept.set_data("done");

        assert_eq!(env.client.close().await, Ok(()));
        assert_ends_with(&env, "done", 0);
    });
}

#[test]
fn the_first_data_of_a_handle_replaces_a_write_from_before_its_drop() {
    run(async |env| {
        env.other_client.create(PATH, "earlier").parents().await.unwrap();
        drop(KeptNode::new(&env.client, PATH).unwrap().mode(KeptMode::Persistent).data("done").keep());
        env.wait_for_retries().await;

        assert_ends_with(&env, "done", 0);
    });
}

#[test]
fn the_pending_data_of_the_later_of_two_dropped_handles_is_stored() {
    run(async |env| {
        let first = keep(&env.client, KeptMode::Persistent).await;
        first.set_data("older");
        drop(first);
        drop(KeptNode::new(&env.client, PATH).unwrap().mode(KeptMode::Persistent).data("done").keep());
        env.wait_for_retries().await;

        assert_ends_with(&env, "done", 0);
    });
}

#[test]
fn pending_data_replaces_an_earlier_write_of_its_handle_whose_reply_was_lost() {
    with_each_handle(async |env, set_text| {
        env.disconnect_at_next(OpCode::SetData, Lost::Reply);
        set_text("stopping");
        while !env.has_lost_connection() {
            smol::future::yield_now().await;
        }
        set_text("done");
        drop(set_text);
        env.wait_for_retries().await;

        assert_ends_with(env, "done", 0);
    });
}

#[test]
fn a_handle_that_was_never_awaited_does_not_undo_a_delete_that_follows_its_drop() {
    run(async |env| {
        env.other_client.create(PATH, "earlier").parents().await.unwrap();
        drop(KeptNode::new(&env.client, PATH).unwrap().mode(KeptMode::Persistent).data("done").keep());
        env.client.delete(PATH).send().await.unwrap();
        env.wait_for_retries().await;

        assert_eq!((env.data(PATH), env.client.metrics().abandoned_writes), (None, 1));
    });
}

#[test]
fn close_reports_data_that_was_given_up_earlier_unless_the_caller_has_seen_its_error() {
    for (is_seen, expected) in [(false, incomplete(1, true)), (true, Ok(()))] {
        run(async |env| {
            let kept = keep(&env.client, KeptMode::Persistent).await;
            env.forbid(PATH, Perms::WRITE).await;
            kept.set_data("done");
            if is_seen {
                assert_eq!(kept.established().await.unwrap_err().code(), Some(ErrorCode::NoAuth));
            }
            drop(kept);
            env.wait_for_retries().await;

            assert_eq!(env.client.close().await, expected);
        });
    }
}

#[test]
fn data_for_which_detach_has_failed_does_not_fail_a_later_close() {
    run_with_short_session(async |env| {
        let kept = keep(&env.client, KeptMode::Persistent).await;
        env.while_disconnected(async {
            kept.set_data("done");
            assert!(kept.detach().await.is_err());
            env.sleep_ms(60_000).await;
        })
        .await;
        env.wait_for_retries().await;

        assert_eq!(env.client.close().await, Ok(()));
    });
}
