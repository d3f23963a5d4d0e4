//! Nodes that are kept in place: Curator's `PersistentNode`.

use zk_blocking::{
    Wait,
    recipes::{KeptNode, KeptState},
};

use crate::peers::support::{context::TestContext, languages::Library, polled_future::block_on};

#[test]
fn our_client_recreates_the_node_when_curators_session_ends() {
    let context = TestContext::new();
    let client = context.client();
    let killable_peer = context.killable_peer(Library::Curator);
    assert_eq!(killable_peer.request("node keep /node theirs"), "yes");
    let kept = KeptNode::new(&client, "/node").unwrap().data("ours").keep();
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
    let (client, proxied_client) = (context.client(), context.proxied_client());
    let curator = context.curator();
    let kept = KeptNode::new(&proxied_client.client, "/node").unwrap().data("ours").keep();
    block_on(kept.established()).unwrap();
    let ours = client.get_data("/node").wait().unwrap().1.ephemeral_owner;
    curator.request("node keep /node theirs");
    proxied_client.cut_off();
    loop {
        let (stat, mut watcher) = client.exists("/node").watch().wait().unwrap();
        match stat {
            Some(stat) if stat.ephemeral_owner != ours => break,
            Some(_) | None => _ = block_on(watcher.changed()),
        }
    }
    assert_eq!(client.get_data("/node").wait().unwrap().0, "theirs");
}
