//! What the views of groups and services show right after a change.

use zk_proto::recipes::discovery::{Discovery, ServiceInstance, Strategy};

use crate::{prelude::*, support::views::create_children};

/// One transaction deletes members 1 and 2, and recreates 1. A group that applied each deletion at
/// once would wrongly report that member 1 has left.
#[test]
fn a_member_that_one_transaction_replaces_never_leaves_a_group_of_any_size() {
    // Up to 100 members are watched one by one, and more with one recursive watch.
    for size in [20, 150] {
        run(async |env| {
            create_children(&env, size, 1).await;
            let mut events = Group::new(&env.client, "/t").unwrap().members().unwrap().events();
            while events.next().await != Some(GroupEvent::Synced) {}
            // Replies arrive one at a time, so that an intermediate state would show.
            env.limit_replies_per_second(100);

            env.other_client
                .multi()
                .ops([Op::delete("/t/1", None), Op::delete("/t/2", None)])
                .create("/t/1", b"")
                .await
                .unwrap();
            let seen = [events.next().await.unwrap(), events.next().await.unwrap()];

            assert!(
                seen.iter().any(|event| matches!(event, GroupEvent::Rejoined(member) if member.id == "1")),
                "{seen:?}"
            );
            assert!(seen.iter().any(|event| matches!(event, GroupEvent::Left(member) if member.id == "2")), "{seen:?}");
        });
    }
}

#[test]
fn a_snapshot_shows_the_payload_of_an_own_member_before_the_server_has_it() {
    run(async |env| {
        let group = Group::new(&env.client, "/t").unwrap();
        let members = group.members().unwrap();
        members.synced().await.unwrap();

        let _membership = group.join("ann", b"host:80").unwrap();

        let view = members.snapshot().unwrap();
        let ann = view.by_id("ann").next().unwrap();
        assert_eq!((&ann.payload().unwrap()[..], ann.joined), (&b"host:80"[..], None));
    });
}

#[test]
fn a_provider_that_has_caught_up_picks_an_instance_that_has_just_registered() {
    run(async |env| {
        let discovery = Discovery::new(&env.client, "/services").unwrap();
        let provider = discovery.directory("db").unwrap().provider(Strategy::RoundRobin);
        provider.synced().await.unwrap();
        env.limit_replies_per_second(100);
        let instance = ServiceInstance::new("db", "one").to_json();
        env.other_client.create("/services/db/one", instance).parents().await.unwrap();

        assert_eq!(provider.caught_up().await.unwrap().len(), 1);

        assert_eq!(provider.pick().unwrap().id, "one");
    });
}
