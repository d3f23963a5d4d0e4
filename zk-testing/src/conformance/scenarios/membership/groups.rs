//! Conformance scenarios for group membership with [`Group`].

use zk_proto::recipes::{Group, GroupEvent, GroupEvents};

use crate::conformance::{TestContext, with_timeout};

async fn next_event(events: &mut GroupEvents) -> GroupEvent {
    with_timeout(events.next()).await.expect("the client is still open")
}

pub async fn members_see_others_join_change_and_leave(context: TestContext) {
    let one = context.client().await;
    let two = context.client().await;
    let group = Group::new(&one, "/groups/seen").unwrap();
    let anns_group = Group::new(&two, "/groups/seen").unwrap();
    let mut events = group.members().unwrap().events();
    // The group's parent node is missing, which counts as an empty group, so no `Joined` precedes
    // `Synced`.
    assert_eq!(next_event(&mut events).await, GroupEvent::Synced, "the parent node does not exist yet");

    assert!(group.join("a/b", b"").is_err(), "the id would not name a child of the group");

    let ann = anns_group.join("ann", b"one").unwrap();
    let new_member = match next_event(&mut events).await {
        GroupEvent::Joined(member) => member,
        other => panic!("{other:?}"),
    };
    assert_eq!(&*new_member.id, "ann");
    assert_eq!(new_member.payload().unwrap(), "one");
    // A member's `joined` field is the zxid that created its node.
    assert_eq!(new_member.joined, Some(with_timeout(ann.joined()).await.unwrap().created));

    ann.set_payload(b"two");
    match next_event(&mut events).await {
        GroupEvent::Updated(member) => {
            assert_eq!(member.payload().unwrap(), "two");
            assert_eq!(member.joined, new_member.joined);
        }
        other => panic!("{other:?}"),
    }

    with_timeout(ann.leave()).await.unwrap();
    match next_event(&mut events).await {
        GroupEvent::Left(member) => assert_eq!(member.id, "ann"),
        other => panic!("{other:?}"),
    }
}
