//! After members have joined and left quickly, both sides see exactly those that stay.

use std::thread;

use zk_blocking::recipes::{
    Group, GroupLayout,
    discovery::{Discovery, ServiceInstance},
};
use zk_tests::program::wait_until;

use super::{paced_rounds, with_each_side_distant};
use crate::peers::prelude::*;

/// Lets short-lived members of both sides come and go. Each function gets a member's id.
fn churn(ours: impl Fn(&str), theirs: impl Fn(&str) + Sync) {
    thread::scope(|scope| {
        scope.spawn(|| paced_rounds().for_each(|round| theirs(&format!("theirs{round}"))));
        paced_rounds().for_each(|round| ours(&format!("ours{round}")));
    });
}

fn are_final_members<'a>(ids: impl Iterator<Item = &'a str>) -> bool {
    let mut ids: Vec<_> = ids.collect();
    ids.sort_unstable();
    ids == ["ours", "theirs"]
}

/// Returns the ids of a peer's answer, whose words are `ID` or `ID=DATA`.
fn ids_in(answer: &str) -> impl Iterator<Item = &str> {
    answer.split(' ').filter_map(|member| member.split('=').next())
}

#[test]
#[ignore = "runs in real time: .ci/nightly distant-peers"]
fn both_sides_see_the_final_members_of_a_group() {
    for (library, layout, recipe, data, list) in [
        (Library::Curator, GroupLayout::Curator, "group", "data", "group members /g 2"),
        (Library::Kazoo, GroupLayout::KazooParty, "party", "", "party members /g"),
        (Library::Kazoo, GroupLayout::KazooShallowParty, "shallow", "", "shallow members /g"),
    ] {
        with_each_side_distant(library, |run| {
            run.ensure_path_for_kazoo("/g");
            let peer = run.peer();
            let group = Group::new(&run.client(), "/g").unwrap().layout(layout);
            let members = group.members().unwrap();

            churn(
                |id| {
                    let member = group.join(id, data).unwrap();
                    block_on(member.joined()).unwrap();
                    block_on(member.leave()).unwrap();
                },
                |id| {
                    peer.request(&format!("{recipe} join /g {id} {data}"));
                    peer.request(&format!("{recipe} leave /g"));
                },
            );
            let _ours = group.join("ours", data).unwrap();
            peer.request(&format!("{recipe} join /g theirs {data}"));

            wait_until("our view is right", || {
                members.snapshot().is_ok_and(|view| are_final_members(view.iter().map(|member| &*member.id)))
            });
            wait_until("their view is right", || are_final_members(ids_in(&peer.request(list))));
        });
    }
}

#[test]
#[ignore = "runs in real time: .ci/nightly distant-peers"]
fn both_sides_see_the_final_instances_of_a_service() {
    with_each_side_distant(Library::Curator, |run| {
        let peer = run.peer();
        let discovery = Discovery::new(&run.client(), "/s").unwrap();
        let directory = discovery.directory("web").unwrap();
        let register =
            |id: &str| discovery.register(&ServiceInstance::new("web", id).address("host").port(80)).unwrap();

        churn(
            |id| {
                let registration = register(id);
                block_on(registration.registered()).unwrap();
                block_on(registration.unregister()).unwrap();
            },
            |id| {
                peer.request(&format!("service register /s web {id} host 80 text"));
                peer.request(&format!("service unregister /s web {id} host 80 text"));
            },
        );
        let _ours = register("ours");
        peer.request("service register /s web theirs host 80 text");

        wait_until("our view is right", || {
            directory.snapshot().is_ok_and(|view| are_final_members(view.iter().map(|found| &*found.unwrap().node)))
        });
        wait_until("their view is right", || are_final_members(ids_in(&peer.request("service list /s web"))));
    });
}
