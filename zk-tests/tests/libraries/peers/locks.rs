//! Locks: Curator's `InterProcessMutex`, kazoo's `Lock`, and recipes built on them.

mod exclusion;
mod lost_clients;

use zk_blocking::{
    Client, Wait,
    recipes::{Lock, LockGuard, LockLayout, revoke},
};

use crate::peers::support::{
    context::TestContext,
    polled_future::{PolledFuture, block_on},
};

fn lock(client: &Client, layout: LockLayout) -> Lock {
    Lock::new(client, "/lock").unwrap().layout(layout)
}

/// Begins to acquire a lock.
fn acquire(client: &Client, layout: LockLayout) -> PolledFuture<LockGuard> {
    let lock = lock(client, layout);
    PolledFuture::new(client, async move { lock.acquire().await.unwrap() })
}

/// Returns the names of the contenders' nodes, the holder first.
fn contenders(client: &Client) -> Vec<String> {
    block_on(lock(client, LockLayout::default()).contenders()).unwrap()
}

#[test]
fn waiters_of_all_libraries_get_the_lock_in_order() {
    let context = TestContext::new();
    let (one, two) = (context.client(), context.client());
    let (curator, kazoo) = (context.curator(), context.kazoo());
    assert_eq!(curator.request("lock acquire /lock"), "held");
    let mut first = acquire(&one, LockLayout::Curator);
    first.assert_waiting();
    let second = kazoo.start_request("lock acquire /lock kazoo lock-");
    second.assert_waiting();
    let mut third = acquire(&two, LockLayout::GoZookeeper);
    third.assert_waiting();
    let line = contenders(&one);
    assert_eq!(line.len(), 4, "{line:?}");

    curator.request("lock release /lock");
    let held = first.finish();
    assert!(held.path().ends_with(&line[1]), "{} in {line:?}", held.path());
    second.assert_waiting();
    third.assert_waiting();
    held.release().wait().unwrap();
    assert_eq!(second.answer(), "held");
    third.assert_waiting();
    kazoo.request("lock release /lock");
    let held = third.finish();
    assert!(held.path().ends_with(&line[3]), "{} in {line:?}", held.path());
    assert_eq!(contenders(&one), line[3..]);
}

#[test]
fn all_libraries_list_the_same_contenders() {
    let context = TestContext::new();
    let client = context.client();
    let (curator, kazoo) = (context.curator(), context.kazoo());
    let held = block_on(lock(&client, LockLayout::Curator).data(b"ours").acquire()).unwrap();
    let waiting = curator.start_request("lock acquire /lock");
    waiting.assert_waiting();

    let line = contenders(&client);
    assert_eq!(line.len(), 2);
    assert_eq!(context.curator().request("lock contenders /lock"), line.join(" "));
    assert_eq!(kazoo.request("lock contenders /lock"), "", "kazoo counts its own only");
    assert_eq!(kazoo.request("lock try /lock kazoo lock-"), "no");
    assert_eq!(contenders(&client), line, "kazoo has cleaned up");

    let own = block_on(lock(&client, LockLayout::Kazoo).data(b"me").try_acquire()).unwrap();
    assert!(own.is_none(), "there are two already");
    held.release().wait().unwrap();
    assert_eq!(waiting.answer(), "held");
    curator.request("lock release /lock");
    let _own = block_on(lock(&client, LockLayout::Kazoo).data(b"me").try_acquire())
        .unwrap()
        .expect("no other contender is left");
    assert_eq!(kazoo.request("lock contenders /lock"), "me");
}

#[test]
fn our_client_and_curator_revoke_each_others_locks() {
    let context = TestContext::new();
    let client = context.client();
    let (curator, other) = (context.curator(), context.curator());

    curator.request("lock revocable /lock");
    curator.request("lock acquire /lock");
    let revoked = curator.start_request("lock revoked /lock");
    block_on(revoke(&client, &format!("/lock/{}", contenders(&client)[0]))).unwrap();
    assert_eq!(revoked.answer(), "revoked");
    curator.request("lock release /lock");

    let held = block_on(lock(&client, LockLayout::Curator).acquire()).unwrap();
    other.request(&format!("node revoke {}", held.path()));
    block_on(held.revoked());
}

#[test]
fn an_election_of_another_library_is_a_lock() {
    let context = TestContext::new();
    let client = context.client();
    let kazoo = context.kazoo();
    let held = block_on(lock(&client, LockLayout::Kazoo).acquire()).unwrap();
    kazoo.request("election stand /lock kazoo");
    let wait_for_contenders = |count| while contenders(&client).len() < count {};
    wait_for_contenders(2);
    assert_eq!(kazoo.request("election leads /lock"), "no");
    held.release().wait().unwrap();
    assert_eq!(kazoo.request("election lead /lock"), "leads");
    let mut waiting = acquire(&client, LockLayout::Kazoo);
    waiting.assert_waiting();
    kazoo.request("election resign /lock");
    let held = waiting.finish();

    let curator = context.curator();
    curator.request("selector stand /lock curator");
    wait_for_contenders(2);
    let mut waiting = acquire(&client, LockLayout::Curator);
    waiting.assert_waiting();
    held.release().wait().unwrap();
    assert_eq!(curator.request("selector lead /lock"), "leads");
    waiting.assert_waiting();
    curator.request("selector resign /lock");
    waiting.finish().release().wait().unwrap();
}

#[test]
fn other_nodes_below_a_lock_only_block_curator() {
    let context = TestContext::new();
    let client = context.client();
    let (curator, kazoo) = (context.curator(), context.kazoo());
    client.create("/lock", b"").wait().unwrap();
    client.create("/lock/config", b"").wait().unwrap();
    assert_eq!(curator.request("lock acquire /lock"), "held", "letters come behind numbers");
    curator.request("lock release /lock");

    client.create("/lock/#config", b"").wait().unwrap();
    let waiting = curator.start_request("lock acquire /lock");
    waiting.assert_waiting();
    client.delete("/lock/#config").wait().unwrap();
    assert_eq!(waiting.answer(), "held");
    curator.request("lock release /lock");

    client.create("/lock/#config", b"").wait().unwrap();
    let held = block_on(lock(&client, LockLayout::Kazoo).acquire()).unwrap();
    held.release().wait().unwrap();
    assert_eq!(kazoo.request("lock acquire /lock"), "held");
}
