//! Nodes that show which clients are alive: Curator's `GroupMember`, `PersistentNode` and
//! `ServiceDiscovery`, kazoo's `Party` and `ShallowParty`.
//!
//! `group join /g ID DATA` joins a group, and `group members /g 2` waits for two members and lists
//! them. `service list` answers with `ID=URI=PAYLOAD` for each instance, plus `=disabled` for a
//! disabled one. `service register` takes `BASE_PATH NAME ID HOST PORT PAYLOAD`.

use std::{collections::BTreeSet, time::Duration};

use zk_blocking::{
    Client, Wait,
    recipes::{
        Group, GroupLayout, KeptNode, KeptState, Members,
        discovery::{Discovery, ServiceDirectory, ServiceInstance, ServiceType, ServiceView, UriSpec},
    },
};

use super::prelude::*;

fn group(client: &Client, layout: GroupLayout) -> Group {
    Group::new(client, "/g").unwrap().layout(layout)
}

/// Waits until the members have these ids. Returns `id=data` for each member, sorted.
#[track_caller]
fn wait_for_members(members: &Members, expected: &[&str]) -> Vec<String> {
    let mut view = block_on(members.synced()).unwrap();
    while view.iter().map(|member| &*member.id).collect::<BTreeSet<_>>() != expected.iter().copied().collect() {
        view = block_on(members.changed(&view)).unwrap();
    }
    let mut all: Vec<_> =
        view.iter().map(|one| format!("{}={}", one.id, one.payload().unwrap().escape_ascii())).collect();
    all.sort();
    all
}

#[test]
fn our_members_and_curators_see_each_others_data() {
    let context = TestContext::new();
    let client = context.client();
    let peer = context.curator();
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
    // A `Party` stores the id as the node's data, so it has no payload. A `ShallowParty` names the
    // node `<uuid>-<id>`. The ids below contain a dash, to check that the name is split at the
    // right one.
    for (layout, kind, payload) in
        [(GroupLayout::KazooParty, "party", ""), (GroupLayout::KazooShallowParty, "shallow", "x")]
    {
        let client = context.client();
        let peer = context.kazoo();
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
    proxied_client.disconnect_permanently();

    wait_for_members(&members, &["observer"]);
    assert_eq!(observer.request("group members /g 1"), "observer=here");
}

#[test]
fn our_client_recreates_the_node_when_curators_session_ends() {
    let context = TestContext::new();
    let client = context.client();
    let killable_peer = context.killable_peer(Library::Curator);
    // `node keep PATH DATA` starts a `PersistentNode`.
    assert_eq!(killable_peer.request("node keep /node theirs"), "yes");
    let kept = KeptNode::new(&client, "/node").unwrap().data("ours").keep();
    // `KeptNode` is our `PersistentNode`. It is blocked while Curator's session owns the node.
    while !matches!(kept.state(), KeptState::Blocked { .. }) {
        block_on(kept.changed(&kept.state()));
    }
    killable_peer.kill();
    block_on(kept.established()).unwrap();
    assert_eq!(client.get_data("/node").wait().unwrap().0, "ours");
}

#[test]
fn curator_recreates_the_node_when_our_session_ends() {
    let context = TestContext::new();
    let client = context.client();
    let proxied_client = context.proxied_client();
    let curator = context.curator();
    let kept = KeptNode::new(&proxied_client.client, "/node").unwrap().data("ours").keep();
    block_on(kept.established()).unwrap();
    let our_session = client.get_data("/node").wait().unwrap().1.ephemeral_owner;
    curator.request("node keep /node theirs");
    proxied_client.disconnect_permanently();
    // Wait until another session owns the node.
    loop {
        let (stat, watcher) = client.exists("/node").watch().wait().unwrap();
        match stat {
            Some(stat) if stat.ephemeral_owner != our_session => break,
            Some(_) | None => _ = block_on(watcher.changed()),
        }
    }
    assert_eq!(client.get_data("/node").wait().unwrap().0, "theirs");
}

#[test]
fn curator_keeps_our_node_with_a_ttl_alive() {
    let (context, client) = context_and_client();
    let curator = context.curator();
    let kept = KeptNode::new(&client, "/node").unwrap().data("same").ttl(Duration::from_mins(10)).keep();
    let created = block_on(kept.established()).unwrap().created;

    assert_eq!(curator.request("ttl-node touch /node same"), "yes");

    let (data, stat) = client.get_data("/node").wait().unwrap();
    assert_eq!((&data[..], stat.czxid, stat.num_children), (&b"same"[..], created, 1));
}

fn discovery(client: &Client) -> Discovery {
    Discovery::new(client, "/s").unwrap()
}

fn web_instance(id: &str) -> ServiceInstance {
    let spec: UriSpec = "http://{address}:{port}".parse().unwrap();
    ServiceInstance::new("web", id).address("host").port(80).payload("text").uri_spec(spec)
}

#[track_caller]
fn wait_until(directory: &ServiceDirectory, is_met: impl Fn(&ServiceView) -> bool) -> ServiceView {
    block_on(async {
        let mut view = directory.synced().await.unwrap();
        while !is_met(&view) {
            view = directory.changed(&view).await.unwrap();
        }
        view
    })
}

#[test]
fn curator_reads_our_instances() {
    let context = TestContext::new();
    let client = context.client();
    let peer = context.curator();
    let registration = discovery(&client).register(&web_instance("one")).unwrap();
    let permanent = discovery(&client).register(&web_instance("two").service_type(ServiceType::Permanent)).unwrap();
    block_on(registration.registered()).unwrap();
    block_on(permanent.registered()).unwrap();

    assert_eq!(peer.request("service names /s"), "web");
    assert_eq!(peer.request("service list /s web"), "one=http://host:80=text two=http://host:80=text");

    registration.update(|instance| {
        instance.port = Some(81);
        instance.enabled = false;
    });
    block_on(registration.registered()).unwrap();
    block_on(permanent.unregister()).unwrap();
    assert_eq!(peer.request("service list /s web"), "one=http://host:81=text=disabled");
    block_on(registration.unregister()).unwrap();
    assert_eq!(peer.request("service list /s web"), "");
}

#[test]
fn without_enabled_omits_the_field_so_readers_see_an_enabled_instance() {
    let (context, client) = context_and_client();
    let peer = context.curator();
    let stored_enabled_field = || {
        let (data, _) = client.get_data("/s/web/one").wait().unwrap();
        serde_json::from_slice::<serde_json::Value>(&data).unwrap().get("enabled").cloned()
    };
    let mut disabled = web_instance("one");
    disabled.enabled = false;

    let with_field = discovery(&client).register(&disabled).unwrap();
    block_on(with_field.registered()).unwrap();
    assert_eq!(stored_enabled_field(), Some(false.into()));
    block_on(with_field.unregister()).unwrap();

    let without_field = discovery(&client).without_enabled().register(&disabled).unwrap();
    block_on(without_field.registered()).unwrap();
    assert_eq!(stored_enabled_field(), None);

    without_field.update(|instance| instance.port = Some(81));
    block_on(without_field.registered()).unwrap();
    assert_eq!(stored_enabled_field(), None, "an update keeps the format");
    assert_eq!(peer.request("service list /s web"), "one=http://host:81=text");
    let directory = discovery(&client).directory("web").unwrap();
    let view = wait_until(&directory, |view| view.len() == 1);
    assert!(view.iter().all(|found| found.unwrap().enabled));
}

#[test]
fn our_client_reads_curators_instances() {
    let context = TestContext::new();
    let client = context.client();
    let peer = context.curator();
    let directory = discovery(&client).directory("web").unwrap();

    peer.request("service register /s web one host 80 text");
    let view = wait_until(&directory, |view| view.len() == 1);
    let found = view.iter().next().unwrap().unwrap();
    let expected = web_instance("one").registered_at_ms(found.registered_at_ms);
    assert_eq!(&found.instance, &expected);
    assert_eq!(&*found.node, "one");
    // Later than 2017, so the unit is milliseconds.
    assert!(found.registered_at_ms > 1_500_000_000_000);
    // The closure could supply extra variables for the URI template, but none is needed.
    assert_eq!(found.uri(|_| None).as_deref(), Some("http://host:80"));

    peer.request("service update /s web one host 81 other");
    let view = wait_until(&directory, |view| view.iter().any(|found| found.unwrap().port == Some(81)));
    assert_eq!(view.iter().next().unwrap().unwrap().payload, Some("other".into()));
    peer.request("service register /s web two host 80 text static");
    let view = wait_until(&directory, |view| view.len() == 2);
    assert!(view.iter().flatten().any(|found| found.service_type == ServiceType::Static && found.id == "two"));
    assert!(view.iter().all(|found| found.is_ok()));
    peer.request("service unregister /s web one host 81 other");
    wait_until(&directory, |view| view.len() == 1);
}

#[test]
fn instances_disappear_when_their_sessions_end() {
    let context = TestContext::new();
    let client = context.client();
    let observer = context.curator();
    let killable_peer = context.killable_peer(Library::Curator);
    killable_peer.request("service register /s web theirs host 80 text");
    let proxied_client = context.proxied_client();
    let registration = discovery(&proxied_client.client).register(&web_instance("ours")).unwrap();
    block_on(registration.registered()).unwrap();
    let directory = discovery(&client).directory("web").unwrap();
    wait_until(&directory, |view| view.len() == 2);
    assert_eq!(observer.request("service list /s web"), "ours=http://host:80=text theirs=http://host:80=text");

    killable_peer.kill();
    proxied_client.disconnect_permanently();

    wait_until(&directory, ServiceView::is_empty);
    assert_eq!(observer.request("service list /s web"), "");
}
