//! Our `Lock` on the same path as Curator's `InterProcessMutex`, kazoo's `Lock`, and recipes built
//! on them.
//!
//! Each library names its lock nodes in its own way, its *layout*. Curator's names contain `lock-`,
//! and kazoo's `__lock__`. So one library can overlook another's holder.

use std::assert_matches;

use zk_blocking::{
    Client, Wait,
    recipes::{Lock, LockGuard, LockLayout, MultiLock, revoke},
};

use super::prelude::*;

fn lock(client: &Client, layout: LockLayout) -> Lock {
    Lock::new(client, "/lock").unwrap().layout(layout)
}

fn start_acquire(client: &Client, layout: LockLayout) -> PolledFuture<LockGuard> {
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
    let client = context.client();
    let other_client = context.client();
    let curator = context.curator();
    let kazoo = context.kazoo();
    assert_eq!(curator.request("lock acquire /lock"), "held");
    let mut first_waiter = start_acquire(&client, LockLayout::Curator);
    first_waiter.assert_waiting();
    // `kazoo` is the contender's identifier. `lock-` goes into kazoo's `extra_lock_patterns`, so
    // that kazoo also waits for Curator's nodes.
    let second_waiter = kazoo.start_request("lock acquire /lock kazoo lock-");
    second_waiter.assert_waiting();
    let mut third_waiter = start_acquire(&other_client, LockLayout::GoZookeeper);
    third_waiter.assert_waiting();
    let queue = contenders(&client);
    assert_eq!(queue.len(), 4, "{queue:?}");

    curator.request("lock release /lock");
    let held = first_waiter.finish();
    assert!(held.path().ends_with(&queue[1]), "{} in {queue:?}", held.path());
    second_waiter.assert_waiting();
    third_waiter.assert_waiting();
    held.release().wait().unwrap();
    assert_eq!(second_waiter.answer(), "held");
    third_waiter.assert_waiting();
    kazoo.request("lock release /lock");
    let held = third_waiter.finish();
    assert!(held.path().ends_with(&queue[3]), "{} in {queue:?}", held.path());
    assert_eq!(contenders(&client), queue[3..]);
}

#[test]
fn each_library_lists_the_contenders_whose_layout_it_recognizes() {
    let (context, client) = context_and_client();
    let curator = context.curator();
    let kazoo = context.kazoo();
    let held = block_on(lock(&client, LockLayout::Curator).data(b"ours").acquire()).unwrap();
    let waiting = curator.start_request("lock acquire /lock");
    waiting.assert_waiting();

    let queue = contenders(&client);
    assert_eq!(queue.len(), 2);
    // `curator` is blocked in its acquire, so ask a new peer.
    assert_eq!(context.curator().request("lock contenders /lock"), queue.join(" "));
    // Both nodes have Curator's layout, so kazoo lists neither. Given the extra pattern `lock-`,
    // kazoo recognizes them, and its `try` fails.
    assert_eq!(kazoo.request("lock contenders /lock"), "", "kazoo should list only nodes in its own layout");
    assert_eq!(kazoo.request("lock try /lock kazoo lock-"), "no");
    assert_eq!(contenders(&client), queue, "kazoo's failed try should leave no node");

    let own = block_on(lock(&client, LockLayout::Kazoo).data(b"me").acquire_now().or_none()).unwrap();
    assert!(own.is_none(), "the try should fail behind a holder and a waiter");
    held.release().wait().unwrap();
    assert_eq!(waiting.answer(), "held");
    curator.request("lock release /lock");
    let _own = block_on(lock(&client, LockLayout::Kazoo).data(b"me").acquire_now().or_none())
        .unwrap()
        .expect("no other contender is left");
    assert_eq!(kazoo.request("lock contenders /lock"), "me");
}

#[test]
fn our_client_and_curator_revoke_each_others_locks() {
    let (context, client) = context_and_client();
    let curator = context.curator();
    let other = context.curator();

    // Revoking asks a holder to release its lock. `revocable` makes Curator listen for such a
    // request, and `revoked` waits for one.
    curator.request("lock revocable /lock");
    curator.request("lock acquire /lock");
    let revoked = curator.start_request("lock revoked /lock");
    block_on(revoke(&client, &format!("/lock/{}", contenders(&client)[0]))).unwrap();
    assert_eq!(revoked.answer(), "revoked");
    curator.request("lock release /lock");

    let held = block_on(lock(&client, LockLayout::Curator).acquire()).unwrap();
    // The other direction: `node revoke` calls Curator's `Revoker` on our node.
    other.request(&format!("node revoke {}", held.path()));
    block_on(held.revoked());
}

// kazoo's `Election` (`election`) and Curator's `LeaderSelector` (`selector`) are built on locks:
// the leader is the holder. `stand` makes the peer a candidate.
#[test]
fn our_lock_waits_for_the_leader_of_another_librarys_election() {
    let (context, client) = context_and_client();
    let kazoo = context.kazoo();
    let held = block_on(lock(&client, LockLayout::Kazoo).acquire()).unwrap();
    kazoo.request("election stand /lock kazoo");
    let wait_for_contenders = |count| while contenders(&client).len() < count {};
    wait_for_contenders(2);
    // `leads` answers at once, whereas `lead` waits for the leadership.
    assert_eq!(kazoo.request("election leads /lock"), "no");
    held.release().wait().unwrap();
    assert_eq!(kazoo.request("election lead /lock"), "leads");
    let mut waiting = start_acquire(&client, LockLayout::Kazoo);
    waiting.assert_waiting();
    kazoo.request("election resign /lock");
    let held = waiting.finish();

    // Curator ignores `held`, whose node has kazoo's layout (see `waits_for`). So this half checks
    // only that our next contender waits for Curator's leader, even after `held` is released.
    let curator = context.curator();
    curator.request("selector stand /lock curator");
    wait_for_contenders(2);
    let mut waiting = start_acquire(&client, LockLayout::Curator);
    waiting.assert_waiting();
    held.release().wait().unwrap();
    assert_eq!(curator.request("selector lead /lock"), "leads");
    waiting.assert_waiting();
    curator.request("selector resign /lock");
    waiting.finish().release().wait().unwrap();
}

// Curator treats every child as a contender. If a name lacks `lock-`, Curator compares the whole
// name with its own sequence number, as text. `#config` sorts before digits, so Curator waits for
// that node. `config` sorts after them.
#[test]
fn other_nodes_below_a_lock_only_block_curator() {
    let (context, client) = context_and_client();
    let curator = context.curator();
    let kazoo = context.kazoo();
    client.create("/lock", b"").wait().unwrap();
    client.create("/lock/config", b"").wait().unwrap();
    assert_eq!(curator.request("lock acquire /lock"), "held", "letters sort after digits");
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

fn compatible_layout(library: Library) -> LockLayout {
    match library {
        Library::Curator => LockLayout::Curator,
        Library::Kazoo => LockLayout::Kazoo,
    }
}

#[test]
fn our_waiter_gets_the_lock_of_a_killed_peer() {
    run_in_parallel(&Library::ALL, |library, context, client| {
        let killable_peer = context.killable_peer(library);
        assert_eq!(killable_peer.request("lock acquire /lock"), "held");
        let mut waiting = start_acquire(&client, compatible_layout(library));
        waiting.assert_waiting();

        killable_peer.kill();
        let held = waiting.finish();
        assert_eq!(contenders(&client), [held.path().strip_prefix("/lock/").unwrap()]);
    });
}

#[test]
fn a_peer_gets_the_lock_of_our_expired_session() {
    run_in_parallel(&Library::ALL, |library, context, _| {
        let proxied_client = context.proxied_client();
        let peer = context.peer(library);
        let held = block_on(lock(&proxied_client.client, compatible_layout(library)).acquire()).unwrap();
        let waiting = peer.start_request("lock acquire /lock");
        waiting.assert_waiting();

        proxied_client.disconnect_permanently();
        assert_eq!(waiting.answer(), "held");
        // The holder detects the loss without reaching a server.
        block_on(held.lost());
    });
}

fn wait_until_two_contenders_remain(client: &Client) {
    while contenders(client).len() > 2 {}
}

#[test]
fn a_killed_waiter_lets_no_waiter_overtake() {
    run_in_parallel(&Library::ALL, |library, context, client| {
        let killable_peer = context.killable_peer(library);
        let peer = context.peer(library);
        let held = block_on(lock(&client, compatible_layout(library)).acquire()).unwrap();
        let middle = killable_peer.start_request("lock acquire /lock");
        middle.assert_waiting();
        let last = peer.start_request("lock acquire /lock");
        last.assert_waiting();

        killable_peer.kill();
        wait_until_two_contenders_remain(&client);
        last.assert_waiting();
        held.release().wait().unwrap();
        assert_eq!(last.answer(), "held");
    });
}

#[test]
fn our_cancelled_waiter_lets_no_waiter_overtake() {
    run_in_parallel(&Library::ALL, |library, context, client| {
        let first = context.peer(library);
        let last = context.peer(library);
        assert_eq!(first.request("lock acquire /lock"), "held");
        let mut middle = start_acquire(&client, compatible_layout(library));
        middle.assert_waiting();
        let waiting = last.start_request("lock acquire /lock");
        waiting.assert_waiting();

        drop(middle);
        wait_until_two_contenders_remain(&client);
        waiting.assert_waiting();
        first.request("lock release /lock");
        assert_eq!(waiting.answer(), "held");

        // Dropping our guard must also remove our node, as dropping the waiter did.
        let mut ours = start_acquire(&client, compatible_layout(library));
        ours.assert_waiting();
        last.request("lock release /lock");
        let held = ours.finish();
        let waiting = first.start_request("lock acquire /lock");
        waiting.assert_waiting();
        drop(held);
        assert_eq!(waiting.answer(), "held");
    });
}

/// The library and node names that a contender uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ContenderKind {
    Ours(LockLayout),
    Curator,
    Kazoo,
    /// With `extra_lock_patterns=["lock-"]`.
    KazooWithPattern,
    /// With a subclass of its lock that names nodes as Curator does.
    KazooAsCurator,
}

use ContenderKind::{Curator, Kazoo, KazooAsCurator, KazooWithPattern, Ours};

const KINDS: [ContenderKind; 7] = [
    Ours(LockLayout::Curator),
    Ours(LockLayout::Kazoo),
    Ours(LockLayout::GoZookeeper),
    Curator,
    Kazoo,
    KazooWithPattern,
    KazooAsCurator,
];

/// Returns whether `challenger` waits while `holder` holds the lock. It does if it recognizes the
/// name of the holder's node.
fn waits_for(challenger: ContenderKind, holder: ContenderKind) -> bool {
    match challenger {
        // The pattern `lock-` matches the nodes of Curator and go-zookeeper, in addition to kazoo's
        // own.
        Ours(_) | KazooWithPattern => true,
        // kazoo's names have `__lock__` instead of `lock-`, so these two find no sequence number in
        // them. Curator then compares the whole name, which sorts after its own zero-padded number.
        // It therefore takes the holder for a later contender, and does not wait.
        Curator | KazooAsCurator => {
            matches!(holder, Curator | KazooAsCurator | Ours(LockLayout::Curator | LockLayout::GoZookeeper))
        }
        Kazoo => matches!(holder, Kazoo | KazooWithPattern | Ours(LockLayout::Kazoo)),
    }
}

/// Returns a function that begins to acquire the lock at a path, as a contender of this kind.
fn contender(context: &TestContext, kind: ContenderKind) -> Contender {
    let (peer, command, extra_arguments) = match kind {
        Ours(layout) => {
            let client = context.client();
            return Box::new(move |path| {
                let lock = Lock::new(&client, path).unwrap().layout(layout);
                exclusion::acquire_by_client(&client, async move { lock.acquire().await.unwrap() }, LockGuard::release)
            });
        }
        Curator => (context.curator(), "acquire", ""),
        Kazoo => (context.kazoo(), "acquire", ""),
        // An arbitrary identifier, followed by the extra pattern.
        KazooWithPattern => (context.kazoo(), "acquire", " somebody lock-"),
        KazooAsCurator => (context.kazoo(), "acquire-as-curator", ""),
    };
    Box::new(move |path| {
        acquire_by_peer(&peer, &format!("lock {command} {path}{extra_arguments}"), format!("lock release {path}"))
    })
}

#[test]
fn contenders_wait_for_each_other_as_documented() {
    assert_exclusion(&KINDS, contender, waits_for);
}

/// Returns the number that go-zookeeper reads from the name of a child, as `parseSeq` of its
/// `lock.go` does. It waits for children with lower numbers, and fails if a name has none.
fn go_sequence_number(name: &str) -> Option<usize> {
    let mut parts: Vec<_> = name.split('-').collect();
    if parts.len() == 1 {
        parts = name.split("__").collect();
    }
    parts.last()?.parse().ok()
}

#[test]
fn go_zookeeper_can_read_the_numbers_of_all_layouts() {
    let (context, client) = context_and_client();
    let mut acquisitions = KINDS.map(|kind| contender(&context, kind)("/lock"));
    // Drive each contender until it holds the lock or waits, so that all nodes exist.
    for acquisition in &mut acquisitions {
        _ = acquisition.is_waiting();
    }

    let (names, _) = client.get_children("/lock").wait().unwrap();
    let mut numbers: Vec<_> = names.iter().map(go_sequence_number).collect();
    numbers.sort();
    assert_eq!(numbers, (0..KINDS.len()).map(Some).collect::<Vec<_>>(), "{names:?}");
}

#[test]
fn a_lock_fails_behind_curators_semaphore_mutex() {
    let (context, client) = context_and_client();
    assert_eq!(context.curator().request("semaphore-mutex acquire /lock"), "held");

    let acquired = block_on(lock(&client, LockLayout::Curator).acquire_now().or_none());
    assert_matches!(&acquired, Err(error) if matches!(error.kind(), zk_blocking::ErrorKind::ForeignContender { .. }));
}

#[test]
fn our_multi_lock_and_curators_take_turns() {
    let (context, client) = context_and_client();
    let curator = context.curator();
    let ours = MultiLock::new(&client, ["/b", "/c"]).unwrap();
    let guard = block_on(ours.acquire()).unwrap();
    let theirs = curator.start_request("multi acquire /a /c");
    theirs.assert_waiting();

    block_on(guard.release()).unwrap();
    assert_eq!(theirs.answer(), "held");
    assert!(block_on(ours.acquire_now().or_none()).unwrap().is_none());

    curator.request("multi release /a");
    assert!(block_on(ours.acquire_now().or_none()).unwrap().is_some());
}
