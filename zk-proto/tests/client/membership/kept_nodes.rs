//! How the life of a kept node ends: by a removal, or with its client.

use zk_proto::recipes::discovery::{Discovery, ServiceInstance};

use crate::prelude::*;

/// The modes whose nodes have no owner.
const PERSISTENT_MODES: [KeptMode; 2] = [KeptMode::Persistent, KeptMode::Ttl(Duration::from_mins(50))];

async fn keep(client: &Client, mode: KeptMode) -> Kept {
    let kept = KeptNode::new(client, "/node").unwrap().mode(mode).data("ours").keep();
    kept.established().await.unwrap();
    kept
}

async fn replace_node(env: &TestEnv) {
    delete_recursive(&env.other_client, "/node").await.unwrap();
    env.other_client.create("/node", b"theirs").await.unwrap();
}

#[test]
fn a_removal_that_has_timed_out_deletes_its_node_later_but_spares_a_successor() {
    for mode in PERSISTENT_MODES {
        for is_replaced in [false, true] {
            let script = async |env: TestEnv| {
                let kept = keep(&env.client, mode).await;

                env.while_disconnected(async {
                    assert_matches!(kept.remove().await.unwrap_err().kind(), ErrorKind::TimedOut { .. });
                    env.expire(&env.client);
                    if is_replaced {
                        replace_node(&env).await;
                    }
                })
                .await;
                env.sleep_ms(60_000).await;

                assert_eq!(env.data("/node"), is_replaced.then(|| "theirs".into()), "{mode:?}");
            };
            run_with(|builder| builder.request_timeout(SECOND), script);
        }
    }
}

#[test]
fn a_removal_that_has_timed_out_spares_a_successor_that_overwrote_the_node() {
    for mode in PERSISTENT_MODES {
        let script = async |env: TestEnv| {
            let kept = keep(&env.client, mode).await;

            env.while_disconnected(async {
                assert_matches!(kept.remove().await.unwrap_err().kind(), ErrorKind::TimedOut { .. });
                env.other_client.set_data("/node", b"theirs").await.unwrap();
            })
            .await;
            env.sleep_ms(60_000).await;

            assert_eq!(env.data("/node").unwrap(), "theirs", "{mode:?}");
        };
        run_with(|builder| builder.request_timeout(SECOND), script);
    }
}

#[test]
fn a_removal_that_has_timed_out_deletes_a_node_that_its_own_lost_write_has_changed() {
    let script = async |env: TestEnv| {
        let kept = keep(&env.client, KeptMode::Persistent).await;
        let network = env.clone();
        env.set_fault_filter(move |_, request| {
            (request.op == OpCode::SetData).then(|| {
                network.cut_network();
                Fault::Disconnect(Lost::Reply)
            })
        });
        kept.set_data("ours too");
        env.sleep_ms(100).await;
        env.clear_fault_filter();
        assert_eq!(env.data("/node").unwrap(), "ours too");

        assert_matches!(kept.remove().await.unwrap_err().kind(), ErrorKind::TimedOut { .. });
        env.heal_network();
        env.sleep_ms(60_000).await;

        assert_eq!(env.data("/node"), None);
    };
    run_with(|builder| builder.request_timeout(SECOND), script);
}

#[test]
fn a_removal_that_is_still_awaited_deletes_the_node_that_it_finds() {
    run(async |env| {
        let kept = keep(&env.client, KeptMode::Persistent).await;

        env.while_disconnected(replace_node(&env)).await;
        kept.remove().await.unwrap();

        assert_eq!(env.data("/node"), None);
    });
}

#[test]
fn kept_nodes_members_and_instances_report_refused_credentials() {
    let script = async |env: TestEnv| {
        env.refuse_all(&[OpCode::Auth], ErrorCode::AuthFailed);
        let kept = KeptNode::new(&env.client, "/node").unwrap().keep();
        let member = Group::new(&env.client, "/group").unwrap().join("us", b"").unwrap();
        let discovery = Discovery::new(&env.client, "/services").unwrap();
        let registration = discovery.register(&ServiceInstance::new("db", "us")).unwrap();
        env.heal_network();

        let errors = [
            kept.established().await.unwrap_err(),
            member.joined().await.unwrap_err(),
            registration.registered().await.unwrap_err(),
            kept.remove().await.unwrap_err(),
            member.leave().await.unwrap_err(),
            registration.unregister().await.unwrap_err(),
        ];

        for error in errors {
            assert_eq!(error, ErrorKind::Ended { end: End::AuthFailed, sent: Sent::No }.into());
        }
    };
    run_unconnected(Version::default(), |builder| builder.auth(AuthInfo::digest("user", "word")), script);
}

/// A program that retries transient errors would otherwise retry for ever.
#[test]
fn a_final_expiry_is_no_transient_error() {
    let script = async |env: TestEnv| {
        let kept = keep(&env.client, KeptMode::Ephemeral).await;

        env.expire(&env.client);
        env.wait_for_retries().await;

        assert!(!kept.established().await.unwrap_err().is_transient());
    };
    run_with(|builder| builder.on_expiry(OnExpiry::End), script);
}

#[test]
fn data_that_was_awaited_survives_the_close_of_its_client() {
    run(async |env| {
        let kept = keep(&env.client, KeptMode::Persistent).await;

        kept.set_data("last");
        kept.established().await.unwrap();
        env.client.close().await.unwrap();

        assert_eq!(env.data("/node").unwrap(), "last");
    });
}
