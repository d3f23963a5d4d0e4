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
//! Here, `NotApplied` only means "not so far". [`lost_write`](crate::recipes::support::lost_write)
//! decides whether a stalled server can still deliver the write.

use crate::{
    Zxid,
    recipes::support::{lost_write::Verdict, outcome::Found},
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
mod tests;
