//! Groups: Curator's `GroupMember`, kazoo's `Contender` and `ShallowParty`.

use zk_blocking::{
    Client,
    recipes::{Group, GroupLayout, GroupView, Members},
};

use crate::peers::support::{context::TestContext, languages::Library, polled_future::block_on};

fn group(client: &Client, layout: GroupLayout) -> Group {
    Group::new(client, "/g").unwrap().layout(layout)
}

/// Waits until the members have these ids, and returns their data.
#[track_caller]
fn wait_for_members(members: &Members, expected: &[&str]) -> Vec<String> {
    let shown = |view: &GroupView| -> Vec<String> {
        let mut all: Vec<_> =
            view.iter().map(|one| format!("{}={}", one.id, String::from_utf8_lossy(&one.payload))).collect();
        all.sort();
        all
    };
    block_on(async {
        let mut view = members.synced().await.unwrap();
        while view.iter().map(|member| &*member.id).collect::<std::collections::BTreeSet<_>>()
            != expected.iter().copied().collect()
        {
            view = members.changed(&view).await.unwrap();
        }
        shown(&view)
    })
}

#[test]
fn our_members_and_curators_see_each_others_data() {
    let context = TestContext::new();
    let (client, peer) = (context.client(), context.curator());
    let group = group(&client, GroupLayout::Curator);
    let members = group.members().unwrap();
    let ours = group.join("ours", "from us").unwrap();
    block_on(ours.joined()).unwrap();

    peer.request("group join /g theirs here");

    assert_eq!(peer.request("group members /g 2"), "ours=from us theirs=here");
    assert_eq!(wait_for_members(&members, &["ours", "theirs"]), ["ours=from us", "theirs=here"]);
    block_on(ours.leave()).unwrap();
    assert_eq!(peer.request("group members /g 1"), "theirs=here");
    peer.request("group leave /g");
    wait_for_members(&members, &[]);
}

#[test]
fn our_members_and_kazoos_see_each_other() {
    let context = TestContext::new();
    for (layout, kind, payload) in
        [(GroupLayout::KazooParty, "party", ""), (GroupLayout::KazooShallowParty, "shallow", "x")]
    {
        let (client, peer) = (context.client(), context.kazoo());
        let path = format!("/{kind}");
        let group = Group::new(&client, &path).unwrap().layout(layout);
        let members = group.members().unwrap();
        let ours = group.join("ours-1", payload).unwrap();
        block_on(ours.joined()).unwrap();

        peer.request(&format!("{kind} join {path} theirs-2"));

        wait_for_members(&members, &["ours-1", "theirs-2"]);
        let theirs = peer.request(&format!("{kind} members {path}"));
        assert!(theirs.contains("ours-1") && theirs.contains("theirs-2"), "{theirs}");
        block_on(ours.leave()).unwrap();
        let theirs = peer.request(&format!("{kind} members {path}"));
        assert!(!theirs.contains("ours-1"), "{theirs}");
        peer.request(&format!("{kind} leave {path}"));
        wait_for_members(&members, &[]);
    }
}

#[test]
fn members_leave_when_their_sessions_end() {
    let context = TestContext::new();
    let client = context.client();
    let members = group(&client, GroupLayout::Curator).members().unwrap();
    let killable_peer = context.killable_peer(Library::Curator);
    killable_peer.request("group join /g theirs here");
    let proxied_client = context.proxied_client();
    let ours = group(&proxied_client.client, GroupLayout::Curator).join("ours", "").unwrap();
    block_on(ours.joined()).unwrap();
    let observer = context.curator();
    observer.request("group join /g observer here");
    wait_for_members(&members, &["observer", "ours", "theirs"]);

    killable_peer.kill();
    proxied_client.cut_off();

    wait_for_members(&members, &["observer"]);
    assert_eq!(observer.request("group members /g 1"), "observer=here");
}
