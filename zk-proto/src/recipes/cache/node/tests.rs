//! Unit tests of `recipes::cache::node`.

use super::*;

fn present(czxid: i64, mzxid: i64, version: i32) -> NodeState {
    let stat = Stat { czxid: Zxid(czxid), mzxid: Zxid(mzxid), version, ..Stat::default() };
    NodeState::Present { data: Bytes::new(), stat }
}

#[test]
fn a_node_created_again_is_another_node_even_with_the_same_version() {
    struct Case {
        one: NodeState,
        other: NodeState,
        is_same: bool,
    }
    let cases = [
        Case { one: NodeState::Unknown, other: NodeState::Unknown, is_same: true },
        Case { one: NodeState::Unknown, other: NodeState::Absent, is_same: false },
        Case { one: NodeState::Absent, other: NodeState::Absent, is_same: true },
        Case { one: NodeState::Absent, other: present(1, 1, 0), is_same: false },
        Case { one: present(1, 1, 0), other: present(1, 1, 0), is_same: true },
        Case { one: present(1, 1, 0), other: present(1, 2, 1), is_same: false },
        Case { one: present(1, 2, 1), other: present(1, 3, 1), is_same: false },
        Case { one: present(1, 1, 0), other: present(2, 2, 0), is_same: false },
        // A restored server can reuse zxids for another state.
        Case { one: present(1, 1, 0), other: present(1, 1, 7), is_same: false },
    ];
    for Case { one, other, is_same } in cases {
        assert_eq!(one.is_same_as(&other), is_same, "{one:?} and {other:?}");
        assert_eq!(other.is_same_as(&one), is_same, "{other:?} and {one:?}");
    }
}
