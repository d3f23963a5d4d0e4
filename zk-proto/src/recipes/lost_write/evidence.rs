//! Decides whether a conditional write was applied after its reply was lost.
//!
//! It compares the node's state before the write with its current state, which the caller has read
//! after a `sync`. Suppose that a `set_data` expected version 3:
//!
//! | the node now has | verdict |
//! |---|---|
//! | version 3 | not applied: the node was not written |
//! | version 4, other data | not applied: another client's write came first |
//! | version 4, this data | applied, unless another client may write the same data |
//! | version 5 or later | unknown: version 4 may have been this write |
//! | been deleted or replaced | unknown |
//!
//! Here, `NotApplied` only means "not so far". [`lost_write`](crate::recipes::lost_write)
//! decides whether a stalled server can still deliver the write.

use crate::{
    Zxid,
    recipes::{data::change::Found, lost_write::Verdict},
    record::Stat,
};

/// The state of the node before the write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::recipes) enum PriorState {
    /// The node did not exist, and its parent's child list was in this state.
    Absent(ChildListState),
    /// The node existed.
    Present { czxid: Zxid, version: i32 },
}

impl PriorState {
    pub(in crate::recipes) fn present(stat: &Stat) -> Self {
        Self::Present { czxid: stat.czxid, version: stat.version }
    }
}

/// Identifies one state of a node's child list. It changes whenever a child is created or deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::recipes) struct ChildListState {
    czxid: Zxid,
    pzxid: Zxid,
}

impl ChildListState {
    pub(in crate::recipes) fn of(parent: &Stat) -> Self {
        Self { czxid: parent.czxid, pzxid: parent.pzxid }
    }
}

/// The state of the node after the reply was lost.
#[derive(Clone, Copy, Debug)]
pub(in crate::recipes) struct CurrentState<'a> {
    /// `None` if the node does not exist.
    node: Option<NodeState<'a>>,
    /// The parent's child list, or `None` if there is no parent. Only needed after a create.
    parent: Option<ChildListState>,
}

impl<'a> CurrentState<'a> {
    pub(in crate::recipes) fn new(node: Option<&'a Found>, parent: Option<&Stat>) -> Self {
        let node = node.map(|Found { data, stat }| NodeState { czxid: stat.czxid, version: stat.version, data });
        Self { node, parent: parent.map(ChildListState::of) }
    }
}

/// The parts of an existing node that the verdict depends on.
#[derive(Clone, Copy, Debug)]
struct NodeState<'a> {
    czxid: Zxid,
    version: i32,
    data: &'a [u8],
}

/// Whether the written bytes identify their writer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::recipes) enum Content {
    /// No other client writes the same bytes.
    Unique,
    /// Another client may write the same bytes. For example, two clients may both raise a counter
    /// from 5 to 6.
    Shared,
}

impl Content {
    /// Returns the verdict for a node that has exactly the data and the version that the write
    /// would have given it.
    fn verdict_on_match(self) -> Verdict {
        match self {
            Self::Unique => Verdict::Applied(()),
            Self::Shared => Verdict::Unknown,
        }
    }
}

/// Decides whether a write was applied. `written` is its data, or `None` for a delete.
pub(in crate::recipes) fn verdict(
    before: PriorState,
    written: Option<&[u8]>,
    content: Content,
    now: CurrentState<'_>,
) -> Verdict {
    let (czxid, version) = match before {
        PriorState::Absent(children) => return verdict_on_create(children, written, content, now),
        PriorState::Present { czxid, version } => (czxid, version),
    };
    let Some(node) = now.node.filter(|node| node.czxid == czxid) else {
        // The node was deleted, and perhaps created again. Any client may have done that, before or
        // after this write.
        return Verdict::Unknown;
    };
    match written {
        Some(written) => verdict_on_set_data(version, written, content, node),
        // The node that the write would have deleted still exists.
        None => Verdict::NotApplied,
    }
}

/// Decides whether a create was applied. A missing node alone proves nothing, because it may have
/// been created and deleted again. An unchanged child list of the parent rules that out.
fn verdict_on_create(
    children_before: ChildListState,
    written: Option<&[u8]>,
    content: Content,
    now: CurrentState<'_>,
) -> Verdict {
    let is_child_list_unchanged = now.parent == Some(children_before);
    match now.node {
        None if is_child_list_unchanged => Verdict::NotApplied,
        Some(node) if !is_child_list_unchanged && node.version == 0 && written == Some(node.data) => {
            content.verdict_on_match()
        }
        // The write may have created the node, and another client changed or deleted it afterwards.
        Some(_) | None => Verdict::Unknown,
    }
}

fn verdict_on_set_data(expected_version: i32, written: &[u8], content: Content, node: NodeState<'_>) -> Verdict {
    let writes_since = node.version.wrapping_sub(expected_version);
    match writes_since {
        0 => Verdict::NotApplied,
        1 if node.data == written => content.verdict_on_match(),
        // Another client's write came first.
        1 => Verdict::NotApplied,
        // The first of these writes may have been this one.
        _ => Verdict::Unknown,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The `czxid` of the node that a set or a delete was meant for.
    const ORIGINAL: Zxid = Zxid(7);
    /// The `czxid` of a node that was created at the same path later.
    const NEW: Zxid = Zxid(9);
    const AT_VERSION_3: PriorState = PriorState::Present { czxid: ORIGINAL, version: 3 };

    /// The parent's `czxid` and `pzxid` before the write. Creating or deleting a child changes
    /// `pzxid`.
    const OLD_CHILD_LIST: ChildListState = ChildListState { czxid: Zxid(1), pzxid: Zxid(5) };
    const CHANGED_CHILD_LIST: ChildListState = ChildListState { pzxid: NEW, ..OLD_CHILD_LIST };

    fn node(czxid: Zxid, version: i32, data: &[u8]) -> NodeState<'_> {
        NodeState { czxid, version, data }
    }

    /// Returns the verdict for unique content. `written` is `None` for a delete, and `found` is
    /// `None` if the node does not exist now.
    ///
    /// Also asserts that shared content gets the same verdict, or `Unknown` in place of `Applied`.
    fn judge(
        before: PriorState,
        written: Option<&[u8]>,
        found: Option<NodeState<'_>>,
        parent: ChildListState,
    ) -> Verdict {
        let now = CurrentState { node: found, parent: Some(parent) };
        let shared = verdict(before, written, Content::Shared, now);
        let unique = verdict(before, written, Content::Unique, now);
        assert!(
            shared == unique || (shared, unique) == (Verdict::Unknown, Verdict::Applied(())),
            "{before:?}, {now:?}"
        );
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
        // Two clients that both raise a counter from 5 write "6", so either may have made version
        // 4.
        let now = CurrentState { node: Some(node(ORIGINAL, 4, b"6")), parent: Some(OLD_CHILD_LIST) };
        assert_eq!(verdict(AT_VERSION_3, Some(b"6"), Content::Shared, now), Verdict::Unknown);
    }

    #[test]
    fn a_create_is_judged_by_the_node_and_its_parents_child_list() {
        let judge_create =
            |found, child_list| judge(PriorState::Absent(OLD_CHILD_LIST), Some(b"ours"), found, child_list);
        assert_eq!(judge_create(None, OLD_CHILD_LIST), Verdict::NotApplied, "no child was created");
        assert_eq!(judge_create(None, CHANGED_CHILD_LIST), Verdict::Unknown, "our node may have been deleted since");
        // At version 0, a node still has the data that it was created with.
        assert_eq!(judge_create(Some(node(NEW, 0, b"ours")), CHANGED_CHILD_LIST), Verdict::Applied(()));
        // Our node may have been deleted before theirs was created.
        assert_eq!(judge_create(Some(node(NEW, 0, b"theirs")), CHANGED_CHILD_LIST), Verdict::Unknown);
        // At version 1, the data comes from a later `set_data`, so it does not identify the
        // creator.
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
}
