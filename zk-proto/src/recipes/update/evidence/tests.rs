//! Tests `verdict`, which decides whether a conditional write was applied after its reply was lost.
//! It compares the node's state before the write with its current state.
//!
//! The data in the node is evidence only if no other client writes the same bytes
//! (`Content::Unique`). Otherwise the content is `Shared`.

use super::*;

/// The `czxid` of the node that a set or a delete was meant for.
const ORIGINAL: Zxid = Zxid(7);
/// The `czxid` of a node that was created at the same path later.
const NEW: Zxid = Zxid(9);
const AT_VERSION_3: PriorState = PriorState::Present { czxid: ORIGINAL, version: 3 };

/// The parent's `czxid` and `pzxid` before the write. Creating or deleting a child changes `pzxid`.
const OLD_CHILD_LIST: ChildListState = ChildListState { czxid: Zxid(1), pzxid: Zxid(5) };
const CHANGED_CHILD_LIST: ChildListState = ChildListState { pzxid: NEW, ..OLD_CHILD_LIST };

fn node(czxid: Zxid, version: i32, data: &[u8]) -> NodeState<'_> {
    NodeState { czxid, version, data }
}

/// Returns the verdict for unique content. `written` is `None` for a delete, and `found` is `None`
/// if the node does not exist now.
///
/// Also asserts that shared content gets the same verdict, or `Unknown` in place of `Applied`.
fn judge(before: PriorState, written: Option<&[u8]>, found: Option<NodeState<'_>>, parent: ChildListState) -> Verdict {
    let now = CurrentState { node: found, parent: Some(parent) };
    let shared = verdict(before, written, Content::Shared, now);
    let unique = verdict(before, written, Content::Unique, now);
    assert!(shared == unique || (shared, unique) == (Verdict::Unknown, Verdict::Applied(())), "{before:?}, {now:?}");
    unique
}

#[test]
fn a_set_is_judged_by_the_version_and_the_bytes() {
    // Our write expected version 3, so it can only have produced version 4.
    let judge_set = |found| judge(AT_VERSION_3, Some(b"ours"), found, OLD_CHILD_LIST);
    assert_eq!(judge_set(Some(node(ORIGINAL, 3, b"old"))), Verdict::NotApplied, "the node was not written");
    assert_eq!(judge_set(Some(node(ORIGINAL, 4, b"theirs"))), Verdict::NotApplied, "another client wrote first");
    assert_eq!(judge_set(Some(node(ORIGINAL, 4, b"ours"))), Verdict::Applied(()), "the bytes identify the writer");
    assert_eq!(judge_set(Some(node(ORIGINAL, 5, b"theirs"))), Verdict::Unknown, "version 4 may have been ours");

    // The original node was deleted, either before or after our write.
    assert_eq!(judge_set(Some(node(NEW, 3, b"old"))), Verdict::Unknown);
    assert_eq!(judge_set(None), Verdict::Unknown);

    // Versions wrap around, so `i32::MIN` is one write after `i32::MAX`.
    let at_max_version = PriorState::Present { czxid: ORIGINAL, version: i32::MAX };
    let wrapped = node(ORIGINAL, i32::MIN, b"ours");
    assert_eq!(judge(at_max_version, Some(b"ours"), Some(wrapped), OLD_CHILD_LIST), Verdict::Applied(()));
}

#[test]
fn bytes_that_other_clients_may_write_prove_nothing() {
    // Two clients that both raise a counter from 5 write "6", so either may have made version 4.
    let now = CurrentState { node: Some(node(ORIGINAL, 4, b"6")), parent: Some(OLD_CHILD_LIST) };
    assert_eq!(verdict(AT_VERSION_3, Some(b"6"), Content::Shared, now), Verdict::Unknown);
}

#[test]
fn a_create_is_judged_by_the_node_and_its_parents_child_list() {
    let judge_create = |found, child_list| judge(PriorState::Absent(OLD_CHILD_LIST), Some(b"ours"), found, child_list);
    assert_eq!(judge_create(None, OLD_CHILD_LIST), Verdict::NotApplied, "no child was created");
    assert_eq!(judge_create(None, CHANGED_CHILD_LIST), Verdict::Unknown, "our node may have been deleted since");
    // At version 0, a node still has the data that it was created with.
    assert_eq!(judge_create(Some(node(NEW, 0, b"ours")), CHANGED_CHILD_LIST), Verdict::Applied(()));
    // Our node may have been deleted before theirs was created.
    assert_eq!(judge_create(Some(node(NEW, 0, b"theirs")), CHANGED_CHILD_LIST), Verdict::Unknown);
    // At version 1, the data comes from a later `set_data`, so it does not identify the creator.
    assert_eq!(judge_create(Some(node(NEW, 1, b"ours")), CHANGED_CHILD_LIST), Verdict::Unknown);
}

#[test]
fn a_delete_was_not_applied_if_the_same_node_still_exists() {
    let judge_delete = |found| judge(AT_VERSION_3, None, found, OLD_CHILD_LIST);
    assert_eq!(judge_delete(Some(node(ORIGINAL, 3, b"old"))), Verdict::NotApplied);
    assert_eq!(judge_delete(Some(node(ORIGINAL, 4, b"theirs"))), Verdict::NotApplied);
    assert_eq!(judge_delete(Some(node(ORIGINAL, 9, b"theirs"))), Verdict::NotApplied);

    // The original node is gone, but any client may have deleted it.
    assert_eq!(judge_delete(Some(node(NEW, 0, b"new"))), Verdict::Unknown);
    assert_eq!(judge_delete(None), Verdict::Unknown);
}
