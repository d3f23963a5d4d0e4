//! Conformance scenarios for [`KeptNode`].

use std::time::Duration;

use zk_proto::{
    Zxid,
    acl::Perms,
    client::{Client, Watcher},
    code::{AddWatchMode, ErrorCode},
    recipes::{Kept, KeptMode, KeptNode, KeptState, OnForeign, Presence},
    record::Acl,
    session::WatchedEventKind,
};

use crate::{
    conformance::{
        SHORT_TIMEOUT, TestContext, child_names, events_so_far, next_event, pause, wait_for_children,
        wait_for_snapshot, with_timeout,
    },
    ensemble::Direction,
};

/// Waits until the node exists and has the latest data.
async fn wait_until_present(kept: &Kept) -> Presence {
    with_timeout(kept.established()).await.unwrap()
}

async fn wait_for_kept_state(kept: &Kept, is_met: impl Fn(&KeptState) -> bool) -> KeptState {
    wait_for_snapshot(kept.state(), async |state| kept.changed(state).await, is_met).await
}

/// Waits until a new node with the latest data has replaced the one created at zxid `before`.
async fn wait_until_recreated(kept: &Kept, before: Zxid) -> Presence {
    let is_new = |state: &KeptState| matches!(state, KeptState::Present(p) if p.created != before && p.is_current);
    match wait_for_kept_state(kept, is_new).await {
        KeptState::Present(presence) => presence,
        other => panic!("{other:?}"),
    }
}

async fn watch_tree(client: &Client, path: &str) -> Watcher {
    client.add_watch(path, AddWatchMode::PersistentRecursive).await.unwrap()
}

pub async fn a_kept_node_has_its_data_until_it_is_removed(context: TestContext) {
    let client = context.client().await;
    let other = context.client().await;
    let kept = KeptNode::new(&client, "/up/here/node").unwrap().data(b"one").keep();
    let presence = wait_until_present(&kept).await;
    let (data, stat) = other.get_data("/up/here/node").await.unwrap();
    assert_eq!(&*presence.path, "/up/here/node");
    assert_eq!(presence.created, stat.czxid);
    assert_eq!(&*data, &b"one"[..]);
    assert_eq!(Some(stat.ephemeral_owner), client.session());

    kept.set_data(b"two");
    assert_eq!(wait_until_present(&kept).await.created, presence.created);
    assert_eq!(other.get_data("/up/here/node").await.unwrap().0, "two");

    with_timeout(kept.remove()).await.unwrap();
    assert_eq!(child_names(&other, "/up/here").await, [""; 0]);
}

/// A `Kept` that is dropped before its create is answered must still delete its node, although it
/// does not know the sequence number yet. Searching by name prefix and session is not enough,
/// because a second `Kept` here has the same prefix and session.
pub async fn dropping_a_kept_node_before_its_number_is_known_deletes_no_other_node(context: TestContext) {
    let line = context.line();
    let other = context.client().await;
    // The long timeout keeps the client from disconnecting while the proxy holds replies back.
    let client = context.connect_by(context.builder(&line.through).session_timeout(Duration::from_secs(60))).await;
    // The client detects the server's capabilities with its first create, so that create must
    // finish before the proxy holds replies back.
    client.create("/beside", b"").await.unwrap();
    let keep = || KeptNode::new(&client, "/beside/node-").unwrap().mode(KeptMode::EphemeralSequential).keep();

    // The two recipes run concurrently, so the timing can differ in each round.
    for _ in 0..8 {
        // The server applies both creates, but the client does not yet learn which node is whose.
        line.proxy.black_hole(Direction::ToClient);
        let dropped = keep();
        wait_for_children(&other, "/beside", 1).await;
        let kept = keep();
        wait_for_children(&other, "/beside", 2).await;
        drop(dropped);
        line.proxy.allow().unwrap();

        let presence = wait_until_present(&kept).await;
        wait_for_children(&other, "/beside", 1).await;
        assert_eq!(child_names(&other, "/beside").await, [presence.path.strip_prefix("/beside/").unwrap()]);
        with_timeout(kept.remove()).await.unwrap();
        assert_eq!(child_names(&other, "/beside").await, [""; 0]);
    }
}

pub async fn a_kept_node_is_recreated_in_the_next_session_with_the_same_number(context: TestContext) {
    let line = context.line();
    let other = context.client().await;
    let client = context.connect(&line.through).await;
    let sequential = KeptNode::new(&client, "/next/seq-").unwrap().mode(KeptMode::EphemeralSequential);
    let kept = [KeptNode::new(&client, "/next/node").unwrap().data(b"data").keep(), sequential.keep()];
    let mut before = [wait_until_present(&kept[0]).await, wait_until_present(&kept[1]).await];
    let all = child_names(&other, "/next").await;

    // The sequence number must survive more than one expiry.
    for _ in 0..3 {
        line.expire(&client).await;
        // The client is still offline. The recipe must use this data when it recreates the node.
        kept[0].set_data(b"newer");
        line.mend();
        for (kept, before) in kept.iter().zip(&mut before) {
            let after = wait_until_recreated(kept, before.created).await;
            assert_eq!(after.path, before.path);
            *before = after;
        }
        assert_eq!(child_names(&other, "/next").await, all);
        assert_eq!(other.get_data("/next/node").await.unwrap().0, "newer");
    }
}

pub async fn a_process_that_resumes_a_session_adopts_its_kept_node(context: TestContext) {
    let first = context.client().await;
    let other = context.client().await;
    let kept = KeptNode::new(&first, "/adopted/node").unwrap().data(b"same").keep();
    let before = wait_until_present(&kept).await;
    let mut changes = watch_tree(&other, "/adopted").await;
    // Ends the client, but leaves its session and ephemeral node on the server.
    let credentials = first.detach().unwrap();
    wait_for_kept_state(&kept, |state| *state == KeptState::Ended).await;

    let second = with_timeout(context.builder(&context.servers()).resume(credentials).connect()).await.unwrap();
    let kept = KeptNode::new(&second, "/adopted/node").unwrap().data(b"same").keep();

    assert_eq!(wait_until_present(&kept).await.created, before.created);
    with_timeout(other.sync("/")).await.unwrap();
    assert_eq!(events_so_far(&mut changes), [], "no watch has fired");
    with_timeout(kept.remove()).await.unwrap();
    assert_eq!(next_event(changes.recv()).await, (WatchedEventKind::NodeDeleted, "/adopted/node".to_string()));
}

pub async fn a_node_of_another_session_is_awaited_replaced_or_an_error(context: TestContext) {
    let owner = context.client().await;
    let client = context.client().await;
    owner.create("/taken", b"theirs").ephemeral().await.unwrap();
    let builder = KeptNode::new(&client, "/taken").unwrap().data(b"ours");

    let refused = builder.clone().on_foreign(OnForeign::Fail).keep();
    assert_eq!(with_timeout(refused.established()).await.unwrap_err().code(), Some(ErrorCode::NodeExists));
    drop(refused);

    // By default, the recipe waits until the other session's node is deleted.
    let waiting = builder.clone().keep();
    let blocked = KeptState::Blocked { owner: owner.session().unwrap() };
    wait_for_kept_state(&waiting, |state| *state == blocked).await;
    with_timeout(owner.set_data("/taken", b"still theirs")).await.unwrap();
    with_timeout(waiting.remove()).await.unwrap();
    assert_eq!(owner.get_data("/taken").await.unwrap().0, "still theirs", "a waiting client must not delete it");

    let waiting = builder.clone().keep();
    wait_for_kept_state(&waiting, |state| *state == blocked).await;
    // The node ends with its owner's session.
    with_timeout(owner.close()).await.unwrap();
    wait_until_present(&waiting).await;
    assert_eq!(client.get_data("/taken").await.unwrap().0, "ours");

    // `OnForeign::Steal` replaces the node, so its former keeper is blocked again.
    let thief = context.client().await;
    let stolen = KeptNode::new(&thief, "/taken").unwrap().on_foreign(OnForeign::Steal).keep();
    wait_until_present(&stolen).await;
    let blocked_by_thief = KeptState::Blocked { owner: thief.session().unwrap() };
    wait_for_kept_state(&waiting, |state| *state == blocked_by_thief).await;
}

pub async fn a_refused_creation_is_a_failure_until_a_retry_succeeds(context: TestContext) {
    let owner = context.client().await;
    let client = context.client().await;
    owner.create("/closed", b"").await.unwrap();
    let no_creation = [Acl::new(Perms(Perms::ALL.0 & !Perms::CREATE.0), "world", "anyone")];
    owner.set_acl("/closed", &no_creation).await.unwrap();

    let kept = KeptNode::new(&client, "/closed/node").unwrap().keep();
    assert_eq!(with_timeout(kept.established()).await.unwrap_err().code(), Some(ErrorCode::NoAuth));
    owner.set_acl("/closed", &Acl::open()).await.unwrap();
    // The recipe retries by itself.
    let mut state = kept.state();
    while !matches!(state, KeptState::Present(_)) {
        state = with_timeout(kept.changed(&state)).await;
    }

    // With `require_parent`, a missing parent is a failure too. Here the caller asks for the retry.
    let orphan = KeptNode::new(&client, "/nowhere/node").unwrap().require_parent().keep();
    assert_eq!(with_timeout(orphan.established()).await.unwrap_err().code(), Some(ErrorCode::NoNode));
    owner.create("/nowhere", b"").await.unwrap();
    orphan.retry();
    wait_until_present(&orphan).await;
}

pub async fn a_kept_node_does_not_delay_the_end_of_its_client(context: TestContext) {
    // `close` waits this long for background tasks. A kept node must not make it wait.
    let builder = context.builder(&context.servers()).close_timeout(Duration::from_hours(1));
    let client = context.connect_by(builder).await;
    let other = context.client().await;
    let kept = KeptNode::new(&client, "/end").unwrap().keep();
    wait_until_present(&kept).await;

    with_timeout(client.close()).await.unwrap();
    wait_for_kept_state(&kept, |state| *state == KeptState::Ended).await;
    // A closed client cannot send a delete, but the node was deleted with its session.
    assert!(with_timeout(kept.remove()).await.is_err());
    with_timeout(other.sync("/")).await.unwrap();
    assert_eq!(other.exists("/end").await.unwrap(), None);
}

/// The recipe keeps the node alive by writing to its child `touch`, so the node's own data watches
/// do not fire.
pub async fn a_kept_node_with_a_ttl_is_refreshed_before_it_expires(context: TestContext) {
    let client = context.client().await;
    let other = context.client().await;
    let kept = KeptNode::new(&client, "/ttl/node").unwrap().data(b"data").ttl(SHORT_TIMEOUT).keep();
    wait_until_present(&kept).await;
    let mut parent = other.add_watch("/ttl", AddWatchMode::Persistent).await.unwrap();
    let mut node = other.add_watch("/ttl/node", AddWatchMode::Persistent).await.unwrap();
    let wait_for_touch_version_above = async |version: i32| {
        while other.exists("/ttl/node/touch").await.unwrap().is_none_or(|stat| stat.version <= version) {
            pause(Duration::from_millis(5)).await;
        }
    };
    // Each refresh increments the version of `touch`, so this waits for two refreshes.
    with_timeout(wait_for_touch_version_above(1)).await;
    assert_eq!(events_so_far(&mut parent), [], "the node does not change");
    let are_child_events = |events: Vec<(WatchedEventKind, String)>| {
        events.iter().all(|(kind, _)| *kind == WatchedEventKind::NodeChildrenChanged)
    };
    // Creating `touch` may have caused a child event. A refresh must cause no data event.
    assert!(are_child_events(events_so_far(&mut node)));

    // Without `touch`, the server may delete the node too. The recipe must create `touch` again,
    // and keep refreshing it.
    other.delete("/ttl/node/touch").await.unwrap();
    with_timeout(wait_for_touch_version_above(0)).await;

    with_timeout(kept.remove()).await.unwrap();
    with_timeout(other.sync("/")).await.unwrap();
    assert_eq!(child_names(&other, "/ttl").await, [""; 0]);
}
