//! Groups.

use zk_proto::{
    code::ErrorCode,
    recipes::{Group, GroupEvent, GroupEvents, GroupLayout, GroupView, KeptState, Members, Membership},
};

use crate::conformance::{TestContext, child_names, in_time, losing_replies, wait_until};

async fn next_event(events: &mut GroupEvents) -> GroupEvent {
    in_time(events.next()).await.expect("the client is not over")
}

fn ids(view: &GroupView) -> Vec<&str> {
    let mut ids: Vec<_> = view.iter().map(|member| member.id.as_str()).collect();
    ids.sort_unstable();
    ids
}

/// Waits until the members have these ids.
async fn wait_for_members(members: &Members, expected: &[&str]) -> GroupView {
    in_time(async {
        let mut view = members.synced().await.unwrap();
        while ids(&view) != expected {
            view = members.changed(&view).await.unwrap();
        }
        view
    })
    .await
}

async fn wait_for_membership(membership: &Membership, is_met: impl Fn(&KeptState) -> bool) -> KeptState {
    in_time(async {
        let mut state = membership.state();
        while !is_met(&state) {
            state = membership.changed(&state).await;
        }
        state
    })
    .await
}

pub async fn members_see_others_join_change_and_leave(context: TestContext) {
    let (one, two) = (context.client().await, context.client().await);
    let (group, same) = (Group::new(&one, "/groups/seen").unwrap(), Group::new(&two, "/groups/seen").unwrap());
    let mut events = group.members().unwrap().events();
    assert_eq!(next_event(&mut events).await, GroupEvent::Synced, "there is not even a node");

    let ann = same.join("ann", b"one").unwrap();
    let joined = match next_event(&mut events).await {
        GroupEvent::Joined(member) => member,
        other => panic!("{other:?}"),
    };
    assert_eq!((&*joined.id, &*joined.payload), ("ann", &b"one"[..]));
    assert_eq!(joined.joined, Some(in_time(ann.joined()).await.unwrap().created));

    ann.set_payload(b"two");
    match next_event(&mut events).await {
        GroupEvent::Updated(member) => assert_eq!((&*member.payload, member.joined), (&b"two"[..], joined.joined)),
        other => panic!("{other:?}"),
    }

    in_time(ann.leave()).await.unwrap();
    match next_event(&mut events).await {
        GroupEvent::Left(member) => assert_eq!(member.id, "ann"),
        other => panic!("{other:?}"),
    }
}

pub async fn a_member_sees_itself_at_once(context: TestContext) {
    let line = context.line();
    let client = context.connect(&line.through).await;
    let group = Group::new(&client, "/groups/self").unwrap();
    let members = group.members().unwrap();
    wait_for_members(&members, &[]).await;

    line.sever();
    let mut view = members.snapshot();
    while !view.is_stale() {
        view = in_time(members.changed(&view)).await.unwrap();
    }
    let me = group.clone().join("me", b"here").unwrap();
    let view = members.snapshot();
    assert_eq!(ids(&view), ["me"]);
    assert_eq!(
        view.by_id("me").map(|member| (&*member.payload, member.joined)).collect::<Vec<_>>(),
        [(&b"here"[..], None)]
    );
    assert!(view.is_stale());
    line.mend();

    let there = in_time(me.joined()).await.unwrap();
    let view = wait_for_members(&members, &["me"]).await;
    assert!(view.iter().all(|member| member.joined.is_none_or(|joined| joined == there.created)));
    drop(me);
    assert!(members.snapshot().iter().all(|member| member.joined.is_some()), "only the server may still show it");
    wait_for_members(&members, &[]).await;
}

pub async fn a_second_member_with_the_same_id_waits(context: TestContext) {
    let (one, two) = (context.client().await, context.client().await);
    let (group, same) = (Group::new(&one, "/groups/ids").unwrap(), Group::new(&two, "/groups/ids").unwrap());
    let first = group.join("same", b"first").unwrap();
    in_time(first.joined()).await.unwrap();
    let error = group.join("same", b"again").unwrap_err();
    assert_eq!(error.code(), Some(ErrorCode::NodeExists), "another member of this process has the id");

    let second = same.join("same", b"second").unwrap();
    let owner = one.session().unwrap();
    wait_for_membership(&second, |state| *state == KeptState::Blocked { owner }).await;
    let members = same.members().unwrap();
    let view = wait_for_members(&members, &["same"]).await;
    assert_eq!(view.iter().map(|member| &*member.payload).collect::<Vec<_>>(), [b"first"]);

    in_time(first.leave()).await.unwrap();
    in_time(second.joined()).await.unwrap();
    wait_until(|| members.snapshot().iter().any(|member| member.payload == "second")).await;
    assert!(group.join("a/b", b"").is_err(), "the id would not name a child of the group");
}

pub async fn a_member_joins_again_in_its_next_session(context: TestContext) {
    let (line, other) = (context.line(), context.client().await);
    let client = context.connect(&line.through).await;
    let me = Group::new(&client, "/groups/rejoin").unwrap().join("me", b"first").unwrap();
    let before = in_time(me.joined()).await.unwrap();
    let members = Group::new(&other, "/groups/rejoin").unwrap().members().unwrap();
    wait_for_members(&members, &["me"]).await;

    line.expire(&client).await;
    wait_for_members(&members, &[]).await;
    me.set_payload(b"second");
    line.mend();

    let view = wait_for_members(&members, &["me"]).await;
    let member = view.iter().next().unwrap();
    assert!(member.joined.is_some_and(|joined| joined > before.created));
    assert_eq!(member.payload, "second");
    wait_for_membership(&me, |state| matches!(state, KeptState::Present(now) if now.created > before.created)).await;
}

pub async fn members_are_named_as_other_clients_name_them(context: TestContext) {
    let client = context.client().await;
    for (layout, path) in [
        (GroupLayout::Curator, "/groups/curator"),
        (GroupLayout::KazooParty, "/groups/party"),
        (GroupLayout::KazooShallowParty, "/groups/shallow"),
    ] {
        let group = Group::new(&client, path).unwrap().layout(layout);
        let member = group.join("ann", b"payload").unwrap();
        in_time(member.joined()).await.unwrap();
        let names = in_time(child_names(&client, path)).await;
        assert_eq!(names, [member.name()]);
        let data = client.get_data(&format!("{path}/{}", names[0])).await.unwrap().0;
        match layout {
            GroupLayout::Curator => assert_eq!((&*names[0], &*data), ("ann", &b"payload"[..])),
            GroupLayout::KazooParty => assert_eq!((names[0].get(32..), &*data), (Some("__party__"), &b"ann"[..])),
            _ => assert_eq!((names[0].get(32..), &*data), (Some("-ann"), &b"payload"[..])),
        }
        // Ids of kazoo's members need not be unique.
        if layout != GroupLayout::Curator {
            let other = group.join("ann", b"payload").unwrap();
            in_time(other.joined()).await.unwrap();
            wait_for_members(&group.members().unwrap(), &["ann", "ann"]).await;
        }
        wait_for_members(&group.members().unwrap(), &["ann"]).await;
    }
}

pub async fn whichever_reply_is_lost_a_member_joins_once_and_leaves(context: TestContext) {
    let witness = context.client().await;
    losing_replies(&context, async |client, path, _| {
        for layout in [GroupLayout::Curator, GroupLayout::KazooParty, GroupLayout::KazooShallowParty] {
            let path = format!("{path}/{layout:?}");
            let group = Group::new(&client, &path).unwrap().layout(layout);
            let me = group.join("me", b"one").unwrap();
            in_time(me.joined()).await.unwrap();
            me.set_payload(b"two");
            in_time(me.joined()).await.unwrap();
            assert_eq!(in_time(child_names(&witness, &path)).await, [me.name()]);
            in_time(me.leave()).await.unwrap();
            assert_eq!(in_time(child_names(&witness, &path)).await, [""; 0]);
        }
    })
    .await;
}
