//! Locks when a holder or a waiter vanishes.

use zk_blocking::{Wait, recipes::LockLayout};

use super::{acquire, contenders, lock};
use crate::peers::support::{context::TestContext, languages::Library, polled_future::block_on};

/// Returns the layout that is compatible with a library, and the request by which its peers
/// acquire.
fn layout_and_request(library: Library) -> (LockLayout, &'static str) {
    match library {
        Library::Curator => (LockLayout::Curator, "lock acquire /lock"),
        Library::Kazoo => (LockLayout::Kazoo, "lock acquire /lock"),
    }
}

fn our_waiter_gets_the_lock_of_a_killed_peer(library: Library) {
    let context = TestContext::new();
    let client = context.client();
    let (layout, request) = layout_and_request(library);
    let killable_peer = context.killable_peer(library);
    assert_eq!(killable_peer.request(request), "held");
    let mut waiting = acquire(&client, layout);
    waiting.assert_waiting();

    killable_peer.kill();
    let held = waiting.finish();
    assert_eq!(contenders(&client), [held.path().strip_prefix("/lock/").unwrap()]);
}

#[test]
fn our_waiter_gets_the_lock_of_a_killed_curator() {
    our_waiter_gets_the_lock_of_a_killed_peer(Library::Curator);
}

#[test]
fn our_waiter_gets_the_lock_of_a_killed_kazoo() {
    our_waiter_gets_the_lock_of_a_killed_peer(Library::Kazoo);
}

fn a_peer_gets_the_lock_of_our_expired_session(library: Library) {
    let context = TestContext::new();
    let proxied_client = context.proxied_client();
    let peer = context.peer(library);
    let (layout, request) = layout_and_request(library);
    let held = block_on(lock(&proxied_client.client, layout).acquire()).unwrap();
    let waiting = peer.start_request(request);
    waiting.assert_waiting();

    proxied_client.cut_off();
    assert_eq!(waiting.answer(), "held");
    // The holder notices without a server that would tell it.
    block_on(held.lost());
}

#[test]
fn curator_gets_the_lock_of_our_expired_session() {
    a_peer_gets_the_lock_of_our_expired_session(Library::Curator);
}

#[test]
fn kazoo_gets_the_lock_of_our_expired_session() {
    a_peer_gets_the_lock_of_our_expired_session(Library::Kazoo);
}

fn a_killed_waiter_lets_no_waiter_overtake(library: Library) {
    let context = TestContext::new();
    let client = context.client();
    let (layout, request) = layout_and_request(library);
    let (killable_peer, peer) = (context.killable_peer(library), context.peer(library));
    let held = block_on(lock(&client, layout).acquire()).unwrap();
    let middle = killable_peer.start_request(request);
    middle.assert_waiting();
    let last = peer.start_request(request);
    last.assert_waiting();

    killable_peer.kill();
    while contenders(&client).len() > 2 {}
    last.assert_waiting();
    held.release().wait().unwrap();
    assert_eq!(last.answer(), "held");
}

#[test]
fn a_killed_waiter_lets_no_waiter_of_curator_overtake() {
    a_killed_waiter_lets_no_waiter_overtake(Library::Curator);
}

#[test]
fn a_killed_waiter_lets_no_waiter_of_kazoo_overtake() {
    a_killed_waiter_lets_no_waiter_overtake(Library::Kazoo);
}

fn our_cancelled_waiter_lets_no_waiter_overtake(library: Library) {
    let context = TestContext::new();
    let client = context.client();
    let (layout, request) = layout_and_request(library);
    let (first, last) = (context.peer(library), context.peer(library));
    assert_eq!(first.request(request), "held");
    let mut middle = acquire(&client, layout);
    middle.assert_waiting();
    let waiting = last.start_request(request);
    waiting.assert_waiting();

    drop(middle);
    while contenders(&client).len() > 2 {}
    waiting.assert_waiting();
    first.request("lock release /lock");
    assert_eq!(waiting.answer(), "held");

    // The same again, with the lock held by our client.
    let mut ours = acquire(&client, layout);
    ours.assert_waiting();
    last.request("lock release /lock");
    let held = ours.finish();
    let waiting = first.start_request(request);
    waiting.assert_waiting();
    drop(held);
    assert_eq!(waiting.answer(), "held");
}

#[test]
fn our_cancelled_waiter_lets_no_waiter_of_curator_overtake() {
    our_cancelled_waiter_lets_no_waiter_overtake(Library::Curator);
}

#[test]
fn our_cancelled_waiter_lets_no_waiter_of_kazoo_overtake() {
    our_cancelled_waiter_lets_no_waiter_overtake(Library::Kazoo);
}
