//! Semaphores: Curator's `InterProcessSemaphoreV2` and `InterProcessSemaphoreMutex`, kazoo's
//! `Semaphore`.
//!
//! Peers take text requests such as `semaphore try PATH MAX_LEASES`.

use zk_blocking::{
    Client, ErrorKind, Wait,
    recipes::{Lease, Maximum, Semaphore, SemaphoreLayout},
};

use super::prelude::*;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ContenderKind {
    Ours(SemaphoreLayout),
    Curator,
    CuratorsMutex,
    Kazoo,
}

const KINDS: [ContenderKind; 5] = [
    ContenderKind::Ours(SemaphoreLayout::Curator),
    ContenderKind::Ours(SemaphoreLayout::Kazoo),
    ContenderKind::Curator,
    ContenderKind::CuratorsMutex,
    ContenderKind::Kazoo,
];

/// Returns whether `challenger` is expected to wait while `holder` has the only lease.
///
/// Contenders with the same layout wait for each other. Across layouts:
///
/// * Curator's layout counts only the children of `PATH/leases`, so it overlooks a kazoo holder.
/// * kazoo's layout counts every child of `PATH` as a lease, including Curator's containers `locks`
///   and `leases`. So it waits until the server deletes those, after the holder's release.
fn waits_for(challenger: ContenderKind, holder: ContenderKind) -> bool {
    let has_kazoo_layout = |kind| matches!(kind, ContenderKind::Kazoo | ContenderKind::Ours(SemaphoreLayout::Kazoo));
    has_kazoo_layout(challenger) || !has_kazoo_layout(holder)
}

fn acquire_by_client(client: &Client, semaphore: Semaphore) -> Acquisition {
    exclusion::acquire_by_client(client, async move { semaphore.acquire().await.unwrap() }, Lease::release)
}

/// Lets a peer request one lease of a semaphore that has `max_leases`.
fn start_peer_acquire(peer: &Peer, path: &str, max_leases: u32) -> Acquisition {
    acquire_by_peer(peer, &format!("semaphore acquire {path} {max_leases}"), format!("semaphore release {path}"))
}

fn contender(context: &TestContext, kind: ContenderKind) -> Contender {
    match kind {
        ContenderKind::Ours(layout) => {
            let client = context.client();
            Box::new(move |path| acquire_by_client(&client, Semaphore::new(&client, path, 1).unwrap().layout(layout)))
        }
        ContenderKind::Curator => {
            let peer = context.curator();
            Box::new(move |path| start_peer_acquire(&peer, path, 1))
        }
        ContenderKind::CuratorsMutex => {
            let peer = context.curator();
            let acquire = "semaphore-mutex acquire";
            let release = "semaphore-mutex release";
            Box::new(move |path| acquire_by_peer(&peer, &format!("{acquire} {path}"), format!("{release} {path}")))
        }
        ContenderKind::Kazoo => {
            let peer = context.kazoo();
            Box::new(move |path| start_peer_acquire(&peer, path, 1))
        }
    }
}

/// If the challenger is kazoo, creates the parent that it shares with the holder as a persistent
/// node. The holder would create a container, and kazoo fails if the server deletes that.
fn create_parent_for_kazoo(client: &Client, path: &str, challenger: ContenderKind, holder: ContenderKind) {
    if challenger != ContenderKind::Kazoo {
        return;
    }
    let parent = match holder {
        // kazoo creates no containers.
        ContenderKind::Kazoo => return,
        // The parent of the semaphore's internal lock.
        ContenderKind::Ours(SemaphoreLayout::Kazoo) => format!("{path}-__lock__"),
        ContenderKind::Ours(_) | ContenderKind::Curator | ContenderKind::CuratorsMutex => path.to_owned(),
    };
    client.create(&parent, b"").wait().unwrap();
}

#[test]
fn contenders_wait_for_each_other_as_documented() {
    exclusion::assert_exclusion_with_setup(&KINDS, contender, waits_for, create_parent_for_kazoo);
}

fn compatible_layout(library: Library) -> SemaphoreLayout {
    match library {
        Library::Curator => SemaphoreLayout::Curator,
        Library::Kazoo => SemaphoreLayout::Kazoo,
    }
}

#[test]
fn leases_are_shared_in_the_order_of_arrival() {
    run_in_parallel(&Library::ALL, |library, context, client| {
        let other_client = context.client();
        let semaphore =
            |client: &Client| Semaphore::new(client, "/leases", 3).unwrap().layout(compatible_layout(library));
        let peers = [context.peer(library), context.peer(library), context.peer(library)];
        let first = start_peer_acquire(&peers[0], "/leases", 3).wait_for_guard();
        let both = block_on(semaphore(&client).acquire_many(2)).unwrap();
        assert_eq!(peers[1].request("semaphore try /leases 3"), "no");
        assert!(block_on(semaphore(&client).acquire_now().or_none()).unwrap().is_none());

        let mut theirs = start_peer_acquire(&peers[1], "/leases", 3);
        theirs.assert_waiting();
        let mut ours = acquire_by_client(&other_client, semaphore(&other_client));
        ours.assert_waiting();
        let mut last = start_peer_acquire(&peers[2], "/leases", 3);
        last.assert_waiting();
        first.release();
        let theirs = theirs.wait_for_guard();
        ours.assert_waiting();
        last.assert_waiting();
        for lease in both {
            lease.release().wait().unwrap();
        }
        let ours = ours.wait_for_guard();
        let last = last.wait_for_guard();
        assert_eq!(peers[0].request("semaphore try /leases 3"), "no");
        for guard in [theirs, ours, last] {
            guard.release();
        }
        assert!(block_on(semaphore(&client).leases()).unwrap().is_empty());
    });
}

/// Makes twenty calls of `acquire_now` at once, and returns their leases.
fn try_simultaneously(semaphore: &Semaphore) -> Vec<Lease> {
    std::thread::scope(|scope| {
        let tries: Vec<_> =
            (0..20).map(|_| scope.spawn(|| semaphore.acquire_now().or_none().wait().unwrap())).collect();
        tries.into_iter().filter_map(|attempt| attempt.join().unwrap()).collect()
    })
}

#[test]
fn simultaneous_tries_get_the_leases_that_curator_has_left() {
    let (context, client) = context_and_client();
    let semaphore = Semaphore::new(&client, "/leases", 5).unwrap();
    let holder = context.curator();
    let waiter = context.curator();
    let _theirs = start_peer_acquire(&holder, "/leases", 5).wait_for_guard();

    let mut ours = try_simultaneously(&semaphore);

    // Curator holds one of the five leases.
    assert_eq!(ours.len(), 4);
    let mut waiting = start_peer_acquire(&waiter, "/leases", 5);
    waiting.assert_waiting();
    ours.pop().unwrap().release().wait().unwrap();
    // Curator's waiter has created its lease node in advance. That node is older than those of our
    // tries, so the freed lease goes to the waiter.
    assert!(try_simultaneously(&semaphore).is_empty());
    waiting.wait_for_guard().release();
}

#[test]
fn simultaneous_tries_of_our_client_and_curator_keep_the_limit() {
    let (context, client) = context_and_client();
    let peers = [context.curator(), context.curator(), context.curator()];
    for round in 0..20 {
        let path = format!("/leases-{round}");
        let requests = peers.each_ref().map(|peer| peer.start_request(&format!("semaphore try {path} 3")));

        let ours = try_simultaneously(&Semaphore::new(&client, &path, 3).unwrap());

        let theirs = requests.map(|request| request.answer()).iter().filter(|answer| *answer == "yes").count();
        // The total can be below three: each try creates a node, which other tries count as a lease
        // even if its own try then fails.
        assert!(ours.len() + theirs <= 3, "round {round}: too many leases: {} ours, {theirs} theirs", ours.len());
    }
}

#[test]
fn leases_are_free_when_a_session_ends() {
    run_in_parallel(&Library::ALL, |library, context, client| {
        let semaphore =
            |client: &Client| Semaphore::new(client, "/leases", 1).unwrap().layout(compatible_layout(library));
        let holder = context.killable_peer(library);
        let waiter = context.killable_peer(library);
        start_peer_acquire(&holder, "/leases", 1).wait_for_guard();
        // Our client queues behind a holder and a waiter, and both are killed. Their sessions can
        // expire in either order, so the dead waiter may briefly be next in line for the lease.
        let mut middle = start_peer_acquire(&waiter, "/leases", 1);
        middle.assert_waiting();
        let mut waiting = acquire_by_client(&client, semaphore(&client));
        waiting.assert_waiting();
        waiter.kill();
        holder.kill();
        waiting.wait_for_guard().release();

        // The reverse: our session expires while it has the lease, and a peer takes over.
        let proxied_client = context.proxied_client();
        let lease = block_on(semaphore(&proxied_client.client).acquire()).unwrap();
        let mut waiting = start_peer_acquire(&context.peer(library), "/leases", 1);
        waiting.assert_waiting();
        proxied_client.disconnect_permanently();
        waiting.wait_for_guard().release();
        block_on(lease.lost());
    });
}

#[test]
fn our_cancelled_waiter_is_skipped() {
    run_in_parallel(&Library::ALL, |library, context, client| {
        let semaphore = Semaphore::new(&client, "/leases", 1).unwrap().layout(compatible_layout(library));
        let first = context.peer(library);
        let last = context.peer(library);
        let held = start_peer_acquire(&first, "/leases", 1).wait_for_guard();
        let mut middle = acquire_by_client(&client, semaphore);
        middle.assert_waiting();
        let mut waiting = start_peer_acquire(&last, "/leases", 1);
        waiting.assert_waiting();
        drop(middle);
        waiting.assert_waiting();
        held.release();
        waiting.wait_for_guard().release();
    });
}

/// kazoo's layout stores the maximum on the server, so the first contender sets it for all others.
#[test]
fn our_client_and_kazoo_refuse_another_maximum() {
    let (context, client) = context_and_client();
    let kazoo = context.kazoo();
    let semaphore = |path, max| Semaphore::new(&client, path, max).unwrap().layout(SemaphoreLayout::Kazoo);
    kazoo.request("semaphore acquire /theirs 2");
    let refused = block_on(semaphore("/theirs", 3).acquire()).unwrap_err();
    assert_eq!(*refused.kind(), ErrorKind::OtherMaximum { stored: 2, max: 3 });
    let _lease = block_on(semaphore("/theirs", 2).acquire()).unwrap();

    // Create the parent of the semaphore's internal lock as a persistent node. Our client would
    // make it a container, which the server could delete between kazoo's existence check and its
    // create.
    client.create("/ours-__lock__", b"").wait().unwrap();
    let _own = block_on(semaphore("/ours", 3).acquire()).unwrap();
    let refused = kazoo.start_request("semaphore try /ours 2").result().unwrap_err();
    assert!(refused.starts_with("ValueError: Inconsistent max leases: 3, expected: 2"), "{refused}");
    assert_eq!(context.kazoo().request("semaphore try /ours 3"), "yes");
}

#[test]
fn a_shared_count_sets_the_number_of_leases() {
    let (context, client) = context_and_client();
    let curator = context.curator();
    let count_setter = context.curator();
    // Our semaphore reads its maximum, at first 1, from a Curator `SharedCount` at `/count`.
    count_setter.request("count start /count 1");
    // This peer only has to occupy one lease. Its own maximum of 2 does not matter, because
    // Curator's layout does not store it.
    start_peer_acquire(&curator, "/leases", 2).wait_for_guard();
    let semaphore = Semaphore::new(&client, "/leases", Maximum::Node("/count".into())).unwrap();
    let mut waiting = PolledFuture::new(&client, async move { semaphore.acquire().await.unwrap() });
    waiting.assert_waiting();

    count_setter.request("count set /count 2");
    waiting.finish().release().wait().unwrap();
}
