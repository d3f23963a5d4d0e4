//! Barriers: Curator's `DistributedBarrier` and `DistributedDoubleBarrier`, kazoo's `Barrier` and
//! `DoubleBarrier`.

use std::fmt::Debug;

use zk_blocking::{
    Client,
    recipes::{Barrier, DoubleBarrier, DoubleBarrierLayout},
};

use super::prelude::*;

#[test]
fn any_client_removes_a_barrier_for_all_waiters() {
    let (context, client) = context_and_client();
    let barrier = Barrier::new(&client, "/barrier").unwrap();
    let waiters = Library::ALL.map(|library| context.peer(library));
    let setters = Library::ALL.map(|library| context.peer(library));
    // With `None`, our client sets the barrier.
    for setter in [None, Some(&setters[0]), Some(&setters[1])] {
        match setter {
            Some(peer) => _ = peer.request("barrier set /barrier"),
            None => block_on(barrier.set()).unwrap(),
        }
        assert!(block_on(barrier.is_set()).unwrap());
        let our_barrier = barrier.clone();
        let mut ours = PolledFuture::new(&client, async move { our_barrier.wait().await.unwrap() });
        ours.assert_waiting();
        let theirs = waiters.each_ref().map(|peer| peer.start_request("barrier wait /barrier"));
        theirs.iter().for_each(|theirs| theirs.assert_waiting());
        match setter {
            Some(peer) => _ = peer.request("barrier remove /barrier"),
            None => assert!(block_on(barrier.remove()).unwrap()),
        }
        ours.finish();
        // A peer answers "yes" when it has passed the barrier.
        assert_eq!(theirs.map(|theirs| theirs.answer()), ["yes"; 2]);
    }
}

fn double_barrier(client: &Client, layout: DoubleBarrierLayout, members: usize) -> DoubleBarrier {
    DoubleBarrier::new(client, "/double", members).unwrap().layout(layout)
}

#[derive(Clone, Copy)]
enum Member {
    Ours,
    Theirs(Library),
}

/// Lets our client, Curator and kazoo enter and leave together, arriving in this order.
fn all_enter_and_leave_together(layout: DoubleBarrierLayout, order: [Member; 3]) {
    let (context, client) = context_and_client();
    let peers = Library::ALL.map(|library| context.peer(library));
    // The second round shows that the first leaves the barrier reusable.
    for _round in 0..2 {
        let barrier = double_barrier(&client, layout, 3);
        let entering = PolledFuture::new(&client, async move { barrier.enter().await.unwrap() });
        let inside = pass_together(entering, &peers, order, "double enter /double 3", "entered");
        let leaving = PolledFuture::new(&client, async move { inside.leave().await.unwrap() });
        pass_together(leaving, &peers, order, "double leave /double", "left");
    }
}

/// Makes all three members enter or leave in `order`, and asserts that the first two wait for the
/// last one. Each peer is sent `request`, and must reply with `answer`. Our client runs `ours`,
/// whose output is returned. `peers` is indexed by `Library`.
fn pass_together<T: Debug>(
    mut ours: PolledFuture<T>,
    peers: &[Peer],
    order: [Member; 3],
    request: &str,
    answer: &str,
) -> T {
    let mut theirs = Vec::new();
    let start_request = |library: Library| peers[library as usize].start_request(request);
    let [first, second, last] = order;
    for member in [first, second] {
        match member {
            Member::Ours => ours.assert_waiting(),
            Member::Theirs(library) => {
                let started = start_request(library);
                started.assert_waiting();
                theirs.push(started);
            }
        }
    }
    if let Member::Theirs(library) = last {
        theirs.push(start_request(library));
    }
    let output = ours.finish();
    theirs.into_iter().for_each(|theirs| assert_eq!(theirs.answer(), answer));
    output
}

#[test]
fn all_enter_and_leave_together_whichever_library_is_last() {
    let curator = Member::Theirs(Library::Curator);
    let kazoo = Member::Theirs(Library::Kazoo);
    // Each library is last once, and our client uses both of its node layouts.
    all_enter_and_leave_together(DoubleBarrierLayout::Curator, [kazoo, Member::Ours, curator]);
    all_enter_and_leave_together(DoubleBarrierLayout::Kazoo, [Member::Ours, curator, kazoo]);
    all_enter_and_leave_together(DoubleBarrierLayout::Curator, [curator, kazoo, Member::Ours]);
}

#[test]
fn a_member_whose_session_ends_no_longer_blocks_leaving() {
    run_in_parallel(&Library::ALL, |library, context, client| {
        // First the peer's session ends, while our client waits to leave.
        let proxied_client = context.proxied_client();
        let killable_peer = context.killable_peer(library);
        let entering = killable_peer.start_request("double enter /double 2");
        entering.assert_waiting();
        let inside = block_on(double_barrier(&client, DoubleBarrierLayout::Curator, 2).enter()).unwrap();
        assert_eq!(entering.answer(), "entered");
        let mut leaving = PolledFuture::new(&client, async move { inside.leave().await.unwrap() });
        leaving.assert_waiting();
        killable_peer.kill();
        leaving.finish();

        // Then our client's session ends, because its proxy cuts it off, while a peer waits.
        let peer = context.peer(library);
        // The peer must enter first, because the last member creates the `ready` node. If that were
        // Curator, the watch event of that creation would later end its wait in `leave`.
        let entering = peer.start_request("double enter /double 2");
        entering.assert_waiting();
        let inside = block_on(double_barrier(&proxied_client.client, DoubleBarrierLayout::Curator, 2).enter()).unwrap();
        assert_eq!(entering.answer(), "entered");
        let leaving = peer.start_request("double leave /double");
        leaving.assert_waiting();
        proxied_client.disconnect_permanently();
        assert_eq!(leaving.answer(), "left");
        drop(inside);
    });
}
