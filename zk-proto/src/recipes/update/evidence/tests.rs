//! Unit tests of `recipes::update::evidence`.

use super::*;

const PARENT: ChildListState = ChildListState { czxid: Zxid(1), pzxid: Zxid(5) };
const CHANGED: ChildListState = ChildListState { pzxid: Zxid(9), ..PARENT };
const PRESENT: PriorState = PriorState::Present { czxid: Zxid(7), version: 3 };

/// Returns the verdict for unique content. `node` is the current `czxid`, version and data.
fn judge(before: PriorState, wrote: Option<&[u8]>, node: Option<(i64, i32, &[u8])>, parent: ChildListState) -> Verdict {
    let node = node.map(|(czxid, version, data)| NodeState { czxid: Zxid(czxid), version, data });
    let now = CurrentState { node, parent: Some(parent) };
    let shared = verdict(before, wrote, Content::Shared, now);
    let unique = verdict(before, wrote, Content::Unique, now);
    // Shared content may only weaken `Applied` to `Unknown`.
    assert!(shared == unique || (shared, unique) == (Verdict::Unknown, Verdict::Applied(())), "{before:?}, {now:?}");
    unique
}

#[test]
fn a_set_is_judged_by_the_version_and_the_bytes() {
    let set = |node| judge(PRESENT, Some(b"ours"), node, PARENT);
    assert_eq!(set(Some((7, 3, b"old"))), Verdict::NotApplied, "the node was not written");
    assert_eq!(set(Some((7, 4, b"theirs"))), Verdict::NotApplied, "another client wrote first");
    assert_eq!(set(Some((7, 4, b"ours"))), Verdict::Applied(()), "if the bytes identify the writer");
    assert_eq!(set(Some((7, 5, b"theirs"))), Verdict::Unknown, "one of two writes may be ours");
    assert_eq!(set(Some((8, 3, b"old"))), Verdict::Unknown, "it was deleted and created again");
    assert_eq!(set(None), Verdict::Unknown);
    // The version wraps around.
    let last = PriorState::Present { czxid: Zxid(7), version: i32::MAX };
    assert_eq!(judge(last, Some(b"ours"), Some((7, i32::MIN, b"ours")), PARENT), Verdict::Applied(()));
}

#[test]
fn bytes_that_other_clients_may_write_prove_nothing() {
    let node = NodeState { czxid: Zxid(7), version: 4, data: b"6" };
    let now = CurrentState { node: Some(node), parent: Some(PARENT) };
    assert_eq!(verdict(PRESENT, Some(b"6"), Content::Shared, now), Verdict::Unknown);
}

#[test]
fn a_creation_is_judged_by_the_parent_too() {
    let create = |node, parent| judge(PriorState::Absent(PARENT), Some(b"ours"), node, parent);
    assert_eq!(create(None, PARENT), Verdict::NotApplied);
    assert_eq!(create(None, CHANGED), Verdict::Unknown, "it may have been deleted since");
    assert_eq!(create(Some((9, 0, b"ours")), CHANGED), Verdict::Applied(()));
    // Our node may have been deleted before theirs was created.
    assert_eq!(create(Some((9, 0, b"theirs")), CHANGED), Verdict::Unknown);
    assert_eq!(create(Some((9, 1, b"ours")), CHANGED), Verdict::Unknown);
}

#[test]
fn a_delete_was_not_applied_if_the_same_node_still_exists() {
    let delete = |node| judge(PRESENT, None, node, PARENT);
    assert_eq!(delete(Some((7, 3, b"old"))), Verdict::NotApplied);
    assert_eq!(delete(Some((7, 9, b"new"))), Verdict::NotApplied);
    assert_eq!(delete(Some((8, 0, b"new"))), Verdict::Unknown);
    assert_eq!(delete(None), Verdict::Unknown, "any client may have deleted it");
}
