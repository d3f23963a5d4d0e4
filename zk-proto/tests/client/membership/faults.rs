//! Kept nodes, groups, partitioners and service discovery recover from a fault at any request.

use crate::{
    prelude::*,
    support::fault_injection::{with_each_fault, with_each_refusal_or_write_fault},
};

#[test]
fn a_partitioner_regains_a_lost_partition() {
    with_each_refusal_or_write_fault(async |env| {
        let ours = Partitioner::new(&env.client, "/a", ["p"]).unwrap().join("us").unwrap();
        let next = async || {
            let next = ours.next().await;
            if next.is_err() {
                env.wait_for_retries().await;
            }
            next
        };
        let partition = env.retry_once(&next).await;
        env.delete_holder_node(partition.held().path()).await;
        assert_eq!(partition.ended().await, PartitionEnd::Lost(Loss::Removed));
        drop(partition);

        assert_eq!(env.retry_once(&next).await.name(), "p");
    });
}

/// Waits 12 s, so that the recipe gets past its fault. Then checks that the kept node has `data`
/// and is the only node below `/a`. Returns the node's path.
async fn wait_and_check_node(env: &TestEnv, kept: &Kept, data: &str) -> String {
    env.wait_for_retries().await;
    let presence = kept.presence().unwrap_or_else(|| panic!("{:?}", kept.state()));
    assert!(presence.is_current, "the node lacks the latest data");
    assert_eq!(env.children("/a").len(), 1);
    assert_eq!(env.data(&presence.path).unwrap(), data);
    presence.path.to_string()
}

#[test]
fn a_kept_node_can_accept_another_clients_data() {
    with_each_refusal_or_write_fault(async |env| {
        let node = KeptNode::new(&env.client, "/a/node").unwrap().mode(KeptMode::Persistent);
        let kept = node.on_change(OnChange::Accept).data("first").keep();
        let path = wait_and_check_node(&env, &kept, "first").await;
        env.other_client.set_data(&path, b"foreign").await.unwrap();
        wait_and_check_node(&env, &kept, "foreign").await;
        if env.ok_unless_injected(kept.remove().await).is_some() {
            assert_eq!(env.data(&path), None);
        }
    });
}

#[test]
fn a_kept_node_is_refreshed_before_its_ttl_ends() {
    with_each_refusal_or_write_fault(async |env| {
        let kept = KeptNode::new(&env.client, "/a/node").unwrap().ttl(Duration::from_secs(10)).data("first").keep();
        wait_and_check_node(&env, &kept, "first").await;
        let created = kept.presence().unwrap().created;
        // This waits 12 s, longer than the TTL, so the client must have refreshed the node.
        wait_and_check_node(&env, &kept, "first").await;
        assert_eq!(kept.presence().unwrap().created, created, "the node expired and was recreated");
        if env.ok_unless_injected(kept.remove().await).is_some() {
            assert_eq!(env.data("/a/node"), None);
        }
    });
}

#[test]
fn a_member_of_a_kazoo_party_has_exactly_one_node() {
    with_each_fault(async |env| {
        for layout in [GroupLayout::KazooParty, GroupLayout::KazooShallowParty] {
            let member = Group::new(&env.client, "/a").unwrap().layout(layout).join("us", b"").unwrap();
            // If `leave` has failed in the previous iteration, the old node may still exist. Wait
            // until the client has deleted it, so that only the new member's node is left.
            env.wait_for_retries().await;
            assert_eq!(env.children("/a"), [member.name()]);
            env.ok_unless_injected(member.leave().await);
        }
    });
}

#[test]
fn discovery_lists_the_services() {
    with_each_fault(async |env| {
        ensure_path(&env.other_client, "/a/search", None).await.unwrap();
        let discovery = discovery::Discovery::new(&env.client, "/a").unwrap();
        assert_eq!(env.retry_once(async || discovery.services().await).await, ["search"]);
    });
}
