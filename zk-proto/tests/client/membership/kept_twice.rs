//! A client keeps a path once, through a kept node, a membership or a registration.

use zk_proto::recipes::discovery::{Discovery, ServiceInstance};

use crate::prelude::*;

const PATH: &str = "/a/db/us";
const MODES: [KeptMode; 3] = [KeptMode::Ephemeral, KeptMode::Persistent, KeptMode::Ttl(Duration::from_mins(50))];
const NODE_EXISTS: ErrorKind = ErrorKind::Server(ErrorCode::NodeExists);

fn keep(client: &Client, mode: KeptMode, data: &str) -> Kept {
    KeptNode::new(client, PATH).unwrap().mode(mode).data(data).keep()
}

#[test]
fn a_second_handle_fails_and_neither_writes_nor_deletes_the_node() {
    for mode in MODES {
        run(async |env| {
            let _first = keep(&env.client, mode, "first").await.unwrap();
            let before = env.other_client.get_data(PATH).await.unwrap();

            assert_eq!(keep(&env.client, mode, "dropped").await.unwrap_err(), NODE_EXISTS.into());
            let second = keep(&env.client, mode, "second");
            assert_eq!(second.established().await, Err(NODE_EXISTS.into()));
            second.set_data("again");
            assert_eq!(second.established().await, Err(NODE_EXISTS.into()));
            let removed = second.remove().await;
            env.wait_for_retries().await;

            assert_eq!(removed, if mode == KeptMode::Ephemeral { Ok(()) } else { Err(NODE_EXISTS.into()) });
            assert_eq!(env.other_client.get_data(PATH).await.unwrap(), before, "{mode:?}");
            assert_eq!(env.client.metrics().kept_node_failures, 2);
        });
    }
}

#[test]
fn a_second_handle_takes_over_when_the_first_is_dropped() {
    for mode in MODES {
        for has_failed in [false, true] {
            run(async |env| {
                let first = keep(&env.client, mode, "first").await.unwrap();
                let second = keep(&env.client, mode, "second");
                if has_failed {
                    env.wait_for_retries().await;
                }

                drop(first);
                second.established().await.unwrap();
                env.wait_for_retries().await;

                assert_eq!(env.data(PATH).unwrap(), "second", "{mode:?}");
                assert_eq!(env.client.metrics().kept_node_failures, u64::from(has_failed));
            });
        }
    }
}

#[test]
fn close_reports_the_data_of_a_second_handle_as_abandoned() {
    run(async |env| {
        let _first = keep(&env.client, KeptMode::Persistent, "first").await.unwrap();
        let _second = keep(&env.client, KeptMode::Persistent, "second");

        let closed = env.client.close().await;

        assert_eq!(closed, Err(ErrorKind::CloseIncomplete { abandoned_writes: 1, is_confirmed: true }.into()));
        assert_eq!(env.data(PATH).unwrap(), "first");
    });
}

#[test]
fn the_rule_spans_recipes_and_chroots() {
    run(async |env| {
        let client = &env.client;
        let _member = Group::new(client, "/a/db").unwrap().join("us", "first").unwrap().await.unwrap();
        let _share = Partitioner::new(client, "/b", ["p"]).unwrap().join("us").unwrap();
        let registration = Discovery::new(client, "/a").unwrap().register(&ServiceInstance::new("db", "us")).unwrap();

        let errors = [
            registration.await.unwrap_err(),
            KeptNode::new(&client.chroot("/a").unwrap(), "/db/us").unwrap().keep().await.unwrap_err(),
            Group::new(client, "/a/db").unwrap().join("us", "second").unwrap_err(),
            Partitioner::new(client, "/b", ["p"]).unwrap().join("us").unwrap_err(),
        ];
        env.wait_for_retries().await;

        for error in errors {
            assert_eq!(error, NODE_EXISTS.into());
            assert!(error.to_string().contains("another handle of this client"), "{error}");
        }
        assert_eq!(env.data(PATH).unwrap(), "first");
    });
}

#[test]
fn sequential_and_protected_nodes_share_a_prefix() {
    run(async |env| {
        let node = KeptNode::new(&env.client, PATH).unwrap();
        let nodes = [node.clone().mode(KeptMode::EphemeralSequential), node.protected()];

        let mut handles = Vec::new();
        for node in nodes.iter().chain(&nodes) {
            handles.push(node.clone().keep().await.unwrap());
        }

        assert_eq!(env.ephemerals().len(), handles.len());
    });
}
