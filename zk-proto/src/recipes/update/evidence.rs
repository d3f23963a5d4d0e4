//! Decides from the current state of a node whether a write was applied after its reply was lost.
//!
//! The current state was read behind a sync. [`lost_write`](crate::recipes::support::lost_write) knows
//! whether a write that it does not show can still land.

use crate::{Zxid, recipes::support::lost_write::Verdict, record::Stat};

/// The state of the node before the write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::recipes) enum PriorState {
    /// The node did not exist. Its parent's list of children was in this state.
    Absent(Children),
    Present {
        created: Zxid,
        version: i32,
    },
}

/// Changes whenever a child of the node is created or deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::recipes) struct Children {
    created: Zxid,
    changed: Zxid,
}

impl Children {
    pub(in crate::recipes) fn of(parent: &Stat) -> Self {
        Self { created: parent.czxid, changed: parent.pzxid }
    }
}

/// The current state.
#[derive(Clone, Copy, Debug)]
pub(in crate::recipes) struct CurrentState<'a> {
    pub(in crate::recipes) node: Option<(Zxid, i32, &'a [u8])>,
    pub(in crate::recipes) parent: Option<Children>,
}

/// Whether the written bytes identify their writer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::recipes) enum Content {
    /// No other client writes the same bytes.
    Unique,
    /// Another client may write the same bytes.
    Shared,
}

impl Content {
    /// Returns the verdict if the node contains the written bytes and has the version that the
    /// write would have given it.
    fn same(self) -> Verdict {
        match self {
            Self::Unique => Verdict::Applied(()),
            Self::Shared => Verdict::Unknown,
        }
    }
}

/// Decides whether a write was applied. `wrote` is its data, or `None` for a deletion.
pub(in crate::recipes) fn verdict(
    before: PriorState,
    wrote: Option<&[u8]>,
    content: Content,
    now: CurrentState<'_>,
) -> Verdict {
    match (before, now.node) {
        // No child was created or deleted since.
        (PriorState::Absent(children), None) if now.parent == Some(children) => Verdict::NotApplied,
        (PriorState::Absent(children), Some((_, 0, data))) if now.parent != Some(children) && wrote == Some(data) => {
            content.same()
        }
        // The node may have been created, and then changed or deleted by another client.
        (PriorState::Absent(_), _) => Verdict::Unknown,
        (PriorState::Present { created, version }, Some((now_created, now_version, data)))
            if created == now_created =>
        {
            match wrote {
                // A deleted node does not come back.
                None => Verdict::NotApplied,
                Some(_) if now_version == version => Verdict::NotApplied,
                Some(wrote) if now_version == version.wrapping_add(1) => {
                    if data == wrote {
                        content.same()
                    } else {
                        Verdict::NotApplied
                    }
                }
                // Other clients have written since, perhaps after this write.
                Some(_) => Verdict::Unknown,
            }
        }
        // The node is gone, or another node has its name.
        (PriorState::Present { .. }, _) => Verdict::Unknown,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PARENT: Children = Children { created: Zxid(1), changed: Zxid(5) };
    const CHANGED: Children = Children { changed: Zxid(9), ..PARENT };
    const THERE: PriorState = PriorState::Present { created: Zxid(7), version: 3 };

    fn judge(before: PriorState, wrote: Option<&[u8]>, node: Option<(i64, i32, &[u8])>, parent: Children) -> Verdict {
        let node = node.map(|(created, version, data)| (Zxid(created), version, data));
        let now = CurrentState { node, parent: Some(parent) };
        let shared = verdict(before, wrote, Content::Shared, now);
        let unique = verdict(before, wrote, Content::Unique, now);
        assert!(
            shared == unique || (shared, unique) == (Verdict::Unknown, Verdict::Applied(())),
            "{before:?}, {now:?}"
        );
        unique
    }

    #[test]
    fn a_set_is_judged_by_the_version_and_the_bytes() {
        let set = |node| judge(THERE, Some(b"ours"), node, PARENT);
        assert_eq!(set(Some((7, 3, b"old"))), Verdict::NotApplied, "nobody has written");
        assert_eq!(set(Some((7, 4, b"theirs"))), Verdict::NotApplied, "somebody else was faster");
        assert_eq!(set(Some((7, 4, b"ours"))), Verdict::Applied(()), "where the bytes tell who wrote them");
        assert_eq!(set(Some((7, 5, b"theirs"))), Verdict::Unknown, "one of two writes may be ours");
        assert_eq!(set(Some((8, 3, b"old"))), Verdict::Unknown, "it was deleted and made anew");
        assert_eq!(set(None), Verdict::Unknown);
        let last = PriorState::Present { created: Zxid(7), version: i32::MAX };
        assert_eq!(judge(last, Some(b"ours"), Some((7, i32::MIN, b"ours")), PARENT), Verdict::Applied(()));
    }

    #[test]
    fn bytes_that_other_clients_may_write_prove_nothing() {
        let now = CurrentState { node: Some((Zxid(7), 4, b"6")), parent: Some(PARENT) };
        assert_eq!(verdict(THERE, Some(b"6"), Content::Shared, now), Verdict::Unknown);
    }

    #[test]
    fn a_creation_is_judged_by_the_parent_too() {
        let create = |node, parent| judge(PriorState::Absent(PARENT), Some(b"ours"), node, parent);
        assert_eq!(create(None, PARENT), Verdict::NotApplied);
        assert_eq!(create(None, CHANGED), Verdict::Unknown, "it may have been deleted since");
        assert_eq!(create(Some((9, 0, b"ours")), CHANGED), Verdict::Applied(()));
        assert_eq!(create(Some((9, 0, b"theirs")), CHANGED), Verdict::Unknown);
        assert_eq!(create(Some((9, 1, b"ours")), CHANGED), Verdict::Unknown);
    }

    #[test]
    fn a_deletion_has_not_happened_while_the_very_node_is_there() {
        let delete = |node| judge(THERE, None, node, PARENT);
        assert_eq!(delete(Some((7, 3, b"old"))), Verdict::NotApplied);
        assert_eq!(delete(Some((7, 9, b"new"))), Verdict::NotApplied);
        assert_eq!(delete(Some((8, 0, b"new"))), Verdict::Unknown);
        assert_eq!(delete(None), Verdict::Unknown, "anybody may have done it");
    }
}
