//! Tests `NodeState::is_same_as`, by which a `NodeCache` decides whether to report a change.

use super::*;

/// Returns the `Stat` of a node that was created at `zxid`, and has not been written since.
fn created_at(zxid: i64) -> Stat {
    Stat { czxid: Zxid(zxid), mzxid: Zxid(zxid), version: 0, ..Stat::default() }
}

fn present(stat: Stat) -> NodeState {
    NodeState::Present { data: Bytes::new(), stat }
}

#[track_caller]
fn assert_differ(one: &NodeState, other: &NodeState) {
    assert!(!one.is_same_as(other), "{one:?} and {other:?}");
    assert!(!other.is_same_as(one), "{other:?} and {one:?}");
}

#[test]
fn each_state_is_the_same_as_itself() {
    for state in [NodeState::Unknown, NodeState::Absent, present(created_at(1))] {
        assert!(state.is_same_as(&state), "{state:?}");
    }
}

#[test]
fn a_missing_node_differs_from_an_unread_one_and_from_an_existing_one() {
    assert_differ(&NodeState::Absent, &NodeState::Unknown);
    assert_differ(&NodeState::Absent, &present(created_at(1)));
}

#[test]
fn a_write_is_a_change_even_with_the_same_data() {
    let written = Stat { mzxid: Zxid(2), version: 1, ..created_at(1) };
    assert_differ(&present(created_at(1)), &present(written));
}

#[test]
fn a_node_created_again_is_another_node_even_with_the_same_version() {
    assert_differ(&present(created_at(1)), &present(created_at(2)));
}

/// A server that is restored from a backup forgets later writes. It can then reuse their versions
/// and zxids for other states, so neither identifies a state by itself.
#[test]
fn a_reused_version_or_zxid_does_not_hide_a_change() {
    let written = Stat { mzxid: Zxid(2), version: 1, ..created_at(1) };
    let same_version = Stat { mzxid: Zxid(3), ..written };
    assert_differ(&present(written), &present(same_version));

    let same_zxids = Stat { version: 7, ..created_at(1) };
    assert_differ(&present(created_at(1)), &present(same_zxids));
}
