//! Barriers: Curator's `DistributedBarrier` and `DistributedDoubleBarrier`, kazoo's `Barrier` and
//! `DoubleBarrier`.

use zk_blocking::{
    Client,
    recipes::{Barrier, DoubleBarrier, DoubleBarrierLayout},
};

use crate::peers::support::{
    context::TestContext,
    languages::Library::{self, Curator, Kazoo},
    polled_future::{PolledFuture, block_on},
};

const LIBRARIES: [Library; 2] = [Curator, Kazoo];

#[test]
fn any_client_removes_a_barrier_for_all_waiters() {
    let context = TestContext::new();
    let client = context.client();
    let barrier = Barrier::new(&client, "/barrier").unwrap();
    let waiters = LIBRARIES.map(|library| context.peer(library));
    let setters = LIBRARIES.map(|library| context.peer(library));
    let wait = || {
        let barrier = barrier.clone();
        let mut ours = PolledFuture::new(&client, async move { barrier.wait().await.unwrap() });
        ours.assert_waiting();
        let theirs = waiters.each_ref().map(|peer| peer.start_request("barrier wait /barrier"));
        theirs.iter().for_each(|theirs| theirs.assert_waiting());
        (ours, theirs)
    };

    block_on(barrier.set()).unwrap();
    let (ours, theirs) = wait();
    assert!(block_on(barrier.remove()).unwrap());
    ours.finish();
    for theirs in theirs {
        assert_eq!(theirs.answer(), "yes");
    }
    for setter in &setters {
        setter.request("barrier set /barrier");
        assert!(block_on(barrier.is_set()).unwrap());
        let (ours, theirs) = wait();
        setter.request("barrier remove /barrier");
        ours.finish();
        for theirs in theirs {
            assert_eq!(theirs.answer(), "yes");
        }
    }
}

fn double(client: &Client, layout: DoubleBarrierLayout, members: usize) -> DoubleBarrier {
    DoubleBarrier::new(client, "/double", members).unwrap().layout(layout)
}

/// Lets our client, Curator and kazoo enter and leave together. The library with the number `last`
/// enters and leaves last.
fn all_enter_and_leave_together(layout: DoubleBarrierLayout, last: usize) {
    let context = TestContext::new();
    let client = context.client();
    let peers = LIBRARIES.map(|library| context.peer(library));
    for _round in 0..2 {
        let enter = || {
            let barrier = double(&client, layout, 3);
            PolledFuture::new(&client, async move { barrier.enter().await.unwrap() })
        };
        let mut ours = enter();
        let mut asked = [None, None];
        let order = [(last + 1) % 3, (last + 2) % 3];
        for member in order {
            match member {
                0 | 1 => {
                    let entering = peers[member].start_request("double enter /double 3");
                    entering.assert_waiting();
                    asked[member] = Some(entering);
                }
                _ => ours.assert_waiting(),
            }
        }
        // The last one opens the barrier.
        let entering = asked.map(|asked| asked.unwrap_or_else(|| peers[last].start_request("double enter /double 3")));
        let inside = ours.finish();
        for entering in entering {
            assert_eq!(entering.answer(), "entered");
        }

        let mut leaving = PolledFuture::new(&client, async move { inside.leave().await.unwrap() });
        let mut asked = [None, None];
        for member in order {
            match member {
                0 | 1 => {
                    let leave = peers[member].start_request("double leave /double");
                    leave.assert_waiting();
                    asked[member] = Some(leave);
                }
                _ => leaving.assert_waiting(),
            }
        }
        let asked = asked.map(|asked| asked.unwrap_or_else(|| peers[last].start_request("double leave /double")));
        leaving.finish();
        for leaving in asked {
            assert_eq!(leaving.answer(), "left");
        }
    }
}

#[test]
fn all_enter_and_leave_together_whichever_library_is_last() {
    all_enter_and_leave_together(DoubleBarrierLayout::Curator, 0);
    all_enter_and_leave_together(DoubleBarrierLayout::Kazoo, 1);
    all_enter_and_leave_together(DoubleBarrierLayout::Curator, 2);
}

fn a_member_whose_session_ended_has_left(library: Library) {
    let context = TestContext::new();
    let (client, proxied_client) = (context.client(), context.proxied_client());
    let killable_peer = context.killable_peer(library);
    let entering = killable_peer.start_request("double enter /double 2");
    entering.assert_waiting();
    let inside = block_on(double(&client, DoubleBarrierLayout::Curator, 2).enter()).unwrap();
    assert_eq!(entering.answer(), "entered");
    let mut leaving = PolledFuture::new(&client, async move { inside.leave().await.unwrap() });
    leaving.assert_waiting();
    killable_peer.kill();
    leaving.finish();

    let peer = context.peer(library);
    // Curator's, if it were the last to come, would take word of its own `ready` for that of the
    // one it waits for when it leaves.
    let entering = peer.start_request("double enter /double 2");
    entering.assert_waiting();
    let inside = block_on(double(&proxied_client.client, DoubleBarrierLayout::Curator, 2).enter()).unwrap();
    assert_eq!(entering.answer(), "entered");
    let leaving = peer.start_request("double leave /double");
    leaving.assert_waiting();
    proxied_client.cut_off();
    assert_eq!(leaving.answer(), "left");
    drop(inside);
}

#[test]
fn a_member_whose_session_ended_has_left_with_curator() {
    a_member_whose_session_ended_has_left(Curator);
}

#[test]
fn a_member_whose_session_ended_has_left_with_kazoo() {
    a_member_whose_session_ended_has_left(Kazoo);
}
