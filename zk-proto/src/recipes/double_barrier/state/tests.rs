use super::*;

#[test]
fn a_member_decides_by_the_ready_node_first_and_by_the_number_of_members_second() {
    // Member `b` was created at zxid 10, and the barrier needs two members. `ready` is the `czxid`
    // of the ready node. It is read after the child list `names`, so the two can disagree.
    let state_of_b =
        |names: &[&str], ready: Option<i64>| entry_state("b", Zxid(10), names.iter().copied(), ready.map(Zxid), 2);
    assert_eq!(state_of_b(&["a", "c", READY], Some(12)), EntryState::OwnNodeGone);
    assert_eq!(state_of_b(&["b"], None), EntryState::TooFewMembers);
    assert_eq!(state_of_b(&["b", READY], None), EntryState::TooFewMembers, "ready is not a member");
    assert_eq!(state_of_b(&["a", "b"], None), EntryState::EnoughMembers);
    assert_eq!(state_of_b(&["a", "b", "c"], None), EntryState::EnoughMembers);
    assert_eq!(state_of_b(&["b"], Some(12)), EntryState::OpenedAfterArrival(Zxid(12)), "others may have left again");
    assert_eq!(state_of_b(&["a", "b", READY], Some(9)), EntryState::OpenedBeforeArrival(Zxid(9)));
}

#[test]
fn members_wait_for_the_lowest_and_the_lowest_waits_for_the_highest() {
    let step_of = |own: &'static str, names: &'static [&'static str]| leave_step(own, names.iter().copied());
    assert_eq!(step_of("a", &["c", "a", READY, "b"]), LeaveStep::WaitFor("c"));
    assert_eq!(step_of("b", &["c", "a", READY, "b"]), LeaveStep::DeleteAndWaitFor("a"));
    assert_eq!(step_of("b", &["c", READY]), LeaveStep::DeleteAndWaitFor("c"), "its node is gone already");
    // `ready` sorts before `z`, but is not a member.
    assert_eq!(step_of("a", &["z", READY]), LeaveStep::DeleteAndWaitFor("z"));
    assert_eq!(step_of("a", &["a", READY]), LeaveStep::Close);
    assert_eq!(step_of("a", &[READY]), LeaveStep::Close);
}
