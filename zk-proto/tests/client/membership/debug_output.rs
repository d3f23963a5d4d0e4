//! `Debug` of groups, kept nodes and service discovery prints no node data.

use zk_proto::recipes::discovery::*;

use crate::{
    prelude::*,
    support::debug_output::{SECRET, assert_prints_contents, assert_prints_only_path, leave_unread_reply},
};

#[test]
fn groups_and_kept_nodes_print_no_payloads() {
    run(async |env| {
        let _unread = leave_unread_reply(&env).await;
        let builder = KeptNode::new(&env.client, "/group/kept").unwrap().data(SECRET);
        let kept = builder.clone().keep();
        let group = Group::new(&env.client, "/group").unwrap();
        let membership = group.join("ann", SECRET).unwrap();
        let members = group.members().unwrap();
        env.wait_for_retries().await;
        let mut events = members.events();

        assert_prints_contents(events.next().await);
        assert_prints_contents(members.snapshot().unwrap());
        assert_prints_only_path("/group", &[&builder, &kept, &group, &membership, &members, &events]);
    });
}

#[test]
fn service_discovery_prints_no_instances() {
    run(async |env| {
        let _unread = leave_unread_reply(&env).await;
        let discovery = Discovery::new(&env.client, "/services").unwrap();
        let registration = discovery.register(&ServiceInstance::new("db", "one").address(SECRET)).unwrap();
        let directory = discovery.directory("db").unwrap();
        let provider = directory.provider(Strategy::Random);
        env.wait_for_retries().await;
        let mut events = directory.events();

        assert_prints_contents(events.next().await);
        assert_prints_contents(provider.pick().unwrap());
        assert_prints_contents(directory.snapshot().unwrap());
        assert_prints_only_path("/services", &[&discovery, &registration, &directory, &provider, &events]);
    });
}
