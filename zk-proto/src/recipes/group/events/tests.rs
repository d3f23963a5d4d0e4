//! Tests `difference`, which derives a group's events from two views of its members.

use bytes::Bytes;

use super::*;
use crate::Zxid;

/// Returns a member whose node is named after its `id`, and has the `czxid` `joined` and the
/// `mzxid` `updated`.
fn member(id: &str, joined: i64, updated: i64) -> Member {
    Member {
        id: id.to_string(),
        payload: Bytes::new(),
        name: id.into(),
        joined: Some(Zxid(joined)),
        updated: Some(Zxid(updated)),
    }
}

fn group(members: &[Member]) -> Values<Arc<Member>> {
    members.iter().map(|member| (member.name.clone(), Arc::new(member.clone()))).collect()
}

#[test]
fn events_follow_from_the_czxid_and_mzxid_of_each_member() {
    struct Case {
        before: Vec<Member>,
        after: Vec<Member>,
        expected: Vec<GroupEvent>,
    }
    use GroupEvent::{Joined, Left, Rejoined, Updated};
    let ann = member("ann", 1, 1);
    let cases = [
        Case { before: vec![], after: vec![ann.clone()], expected: vec![Joined(ann.clone())] },
        Case { before: vec![ann.clone()], after: vec![], expected: vec![Left(ann.clone())] },
        Case { before: vec![ann.clone()], after: vec![ann.clone()], expected: vec![] },
        Case {
            before: vec![ann.clone()],
            after: vec![member("ann", 1, 2)],
            expected: vec![Updated(member("ann", 1, 2))],
        },
        Case {
            before: vec![ann.clone()],
            after: vec![member("ann", 3, 3)],
            expected: vec![Rejoined(member("ann", 3, 3))],
        },
        Case {
            before: vec![ann.clone()],
            after: vec![member("bob", 3, 3)],
            expected: vec![Left(ann), Joined(member("bob", 3, 3))],
        },
    ];
    let names_to_compare = BTreeSet::from(["ann", "bob"]);
    for Case { before, after, expected } in cases {
        assert_eq!(difference(&group(&before), &group(&after), &names_to_compare), expected, "{before:?}, {after:?}");
    }
}
