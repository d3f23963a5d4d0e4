//! Locks for many readers or one writer: Curator's `InterProcessReadWriteLock`, kazoo's `ReadLock`
//! and `WriteLock`.

use zk_blocking::{
    Client, Wait,
    recipes::{LockGuard, RwLock, RwLockLayout, WriteGuard},
};

use super::prelude::*;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Implementation {
    Ours(RwLockLayout),
    Theirs(Library),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Intent {
    Read,
    Write,
}

use Intent::{Read, Write};

#[derive(Clone, Copy, Debug)]
struct ContenderKind {
    implementation: Implementation,
    intent: Intent,
}

impl Implementation {
    /// Returns the library that names nodes in the same way.
    fn naming_scheme(self) -> Library {
        match self {
            Self::Ours(RwLockLayout::Kazoo) | Self::Theirs(Library::Kazoo) => Library::Kazoo,
            Self::Ours(_) | Self::Theirs(Library::Curator) => Library::Curator,
        }
    }
}

/// Returns whether `challenger` is expected to wait while `holder` has the lock. Our lock
/// recognizes the node names of both libraries, but each library recognizes only its own.
fn waits_for(challenger: ContenderKind, holder: ContenderKind) -> bool {
    let sees_holder = matches!(challenger.implementation, Implementation::Ours(_))
        || challenger.implementation.naming_scheme() == holder.implementation.naming_scheme();
    sees_holder && (challenger.intent == Write || holder.intent == Write)
}

fn acquire_by_client(client: &Client, lock: RwLock, intent: Intent) -> Acquisition {
    match intent {
        Read => exclusion::acquire_by_client(client, async move { lock.read().await.unwrap() }, LockGuard::release),
        Write => exclusion::acquire_by_client(client, async move { lock.write().await.unwrap() }, WriteGuard::release),
    }
}

fn start_peer_acquire(peer: &Peer, path: &str, intent: Intent) -> Acquisition {
    let recipe = match intent {
        Read => "read",
        Write => "write",
    };
    acquire_by_peer(peer, &format!("{recipe} acquire {path}"), format!("{recipe} release {path}"))
}

/// Opens a session, and returns a function that requests the lock at a path in that session.
fn contender(context: &TestContext, ContenderKind { implementation, intent }: ContenderKind) -> Contender {
    match implementation {
        Implementation::Ours(layout) => {
            let client = context.client();
            Box::new(move |path| acquire_by_client(&client, RwLock::new(&client, path).unwrap().layout(layout), intent))
        }
        Implementation::Theirs(library) => {
            let peer = context.peer(library);
            Box::new(move |path| start_peer_acquire(&peer, path, intent))
        }
    }
}

#[test]
fn contenders_wait_for_each_other_as_documented() {
    let all = [
        Implementation::Ours(RwLockLayout::Curator),
        Implementation::Ours(RwLockLayout::Kazoo),
        Implementation::Theirs(Library::Curator),
        Implementation::Theirs(Library::Kazoo),
    ];
    let kinds = all.map(|implementation| [Read, Write].map(|intent| ContenderKind { implementation, intent }));
    assert_exclusion(kinds.as_flattened(), contender, waits_for);
}

fn compatible_layout(library: Library) -> RwLockLayout {
    match library {
        Library::Curator => RwLockLayout::Curator,
        Library::Kazoo => RwLockLayout::Kazoo,
    }
}

#[test]
fn readers_and_writers_get_the_lock_in_order() {
    run_in_parallel(&Library::ALL, |library, context, client| {
        let path = "/lock";
        let other_client = context.client();
        let lock = |client: &Client| RwLock::new(client, path).unwrap().layout(compatible_layout(library));
        let peers = [context.peer(library), context.peer(library), context.peer(library)];

        // Two readers hold the lock. A writer, two readers and another writer queue up behind them.
        let first = start_peer_acquire(&peers[0], path, Read).wait_for_guard();
        let second = acquire_by_client(&client, lock(&client), Read).wait_for_guard();
        let mut their_write = start_peer_acquire(&peers[1], path, Write);
        their_write.assert_waiting();
        let mut our_read = acquire_by_client(&client, lock(&client), Read);
        our_read.assert_waiting();
        let mut their_read = start_peer_acquire(&peers[2], path, Read);
        their_read.assert_waiting();
        let mut our_write = acquire_by_client(&other_client, lock(&other_client), Write);
        our_write.assert_waiting();
        assert_eq!(block_on(lock(&client).contenders()).unwrap().len(), 6);

        first.release();
        their_write.assert_waiting();
        second.release();
        let writing = their_write.wait_for_guard();
        our_read.assert_waiting();
        their_read.assert_waiting();
        writing.release();
        // Both readers get the lock, and the writer behind them waits.
        let ours = our_read.wait_for_guard();
        let theirs = their_read.wait_for_guard();
        our_write.assert_waiting();
        ours.release();
        our_write.assert_waiting();
        theirs.release();
        our_write.wait_for_guard().release();
    });
}

#[test]
fn our_downgraded_writer_admits_only_readers() {
    run_in_parallel(&Library::ALL, |library, context, client| {
        let lock = RwLock::new(&client, "/lock").unwrap().layout(compatible_layout(library));
        let reader = context.peer(library);
        let writer = context.peer(library);
        let late_reader = context.peer(library);
        let writing = block_on(lock.write()).unwrap();
        let mut early_read = start_peer_acquire(&reader, "/lock", Read);
        early_read.assert_waiting();
        let mut next_write = start_peer_acquire(&writer, "/lock", Write);
        next_write.assert_waiting();

        // Our read node keeps the write node's sequence number, so it stays ahead of `next_write`.
        let reading = block_on(writing.downgrade()).unwrap();
        let early_read = early_read.wait_for_guard();
        next_write.assert_waiting();
        let mut late_read = start_peer_acquire(&late_reader, "/lock", Read);
        late_read.assert_waiting();
        early_read.release();
        next_write.assert_waiting();
        block_on(reading.release()).unwrap();
        let next_write = next_write.wait_for_guard();
        late_read.assert_waiting();
        next_write.release();
        late_read.wait_for_guard().release();
    });
}

/// A Curator writer downgrades by acquiring the read lock and then releasing the write lock. Before
/// Curator 5.5, its read node gets a new sequence number, behind our waiting writer (CURATOR-621).
/// With such a version, our writer gets the lock although Curator still reads.
#[test]
fn a_downgraded_writer_of_curator_blocks_our_writer_since_curator_5_5() {
    let (context, client) = context_and_client();
    let curator = context.curator();
    curator.request("write acquire /lock");
    let lock = RwLock::new(&client, "/lock").unwrap();
    let mut writing = PolledFuture::new(&client, async move { lock.write().await.unwrap() });
    writing.assert_waiting();
    curator.request("read acquire /lock");
    writing.assert_waiting();
    curator.request("write release /lock");
    let version = curator.request("library version");
    let major_and_minor: Vec<u32> = version.split('.').take(2).map(|number| number.parse().unwrap()).collect();
    if major_and_minor >= vec![5, 5] {
        writing.assert_waiting();
        curator.request("read release /lock");
    }
    let writing = writing.finish();

    let mut later_read = start_peer_acquire(&context.curator(), "/lock", Read);
    later_read.assert_waiting();
    writing.release().wait().unwrap();
    later_read.wait_for_guard().release();
}

#[test]
fn waiters_get_the_lock_when_a_session_ends() {
    run_in_parallel(&Library::ALL, |library, context, client| {
        let killable_peer = context.killable_peer(library);
        let reader = context.peer(library);
        let lock = |client: &Client| RwLock::new(client, "/lock").unwrap().layout(compatible_layout(library));
        start_peer_acquire(&killable_peer, "/lock", Write).wait_for_guard();
        let mut reading = acquire_by_client(&client, lock(&client), Read);
        reading.assert_waiting();

        killable_peer.kill();
        let reading = reading.wait_for_guard();

        // While our reader holds the lock, our writer queues up, and blocks a peer's reader behind
        // it. When the writer's session expires, the peer's reader gets the lock too.
        let proxied_client = context.proxied_client();
        let mut writing = acquire_by_client(&proxied_client.client, lock(&proxied_client.client), Write);
        writing.assert_waiting();
        let mut waiting = start_peer_acquire(&reader, "/lock", Read);
        waiting.assert_waiting();
        proxied_client.disconnect_permanently();
        waiting.wait_for_guard().release();
        reading.release();
    });
}
