//! Free-running tests, in which one side is 40 ms from the server: `.ci/nightly distant-peers`.
//!
//! The other peer tests run in lockstep, so a client always sees a state before the next change.
//! Here each *worker* has its own session and thread, and a near one can make several changes within
//! a distant one's round trip. Each test runs twice, so that each side is distant once.
//!
//! Sleeps only shape the load. A hang fails a test through the timeout of a single call.

mod barriers;
mod locks;
mod membership;
mod numbers;
mod queues;

use std::{sync::LazyLock, thread};

use zk_blocking::{Client, recipes::ensure_path};
use zk_testing::ensemble::{Proxy, shared};

use super::{
    prelude::*,
    support::{
        latency::{ROUND_TRIP, delaying_proxy},
        peer::TIMEOUT,
    },
};

/// How often a worker uses its recipe.
const ROUNDS: usize = 20;

/// Outlives the tests, because peers close their sessions in the background.
static PROXY: LazyLock<Proxy> = LazyLock::new(|| delaying_proxy(shared().address()).expect("a port is free"));

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Side {
    Ours,
    Theirs,
}

/// One run of a test, in its own chroot.
struct Run {
    context: TestContext,
    library: Library,
    distant: Side,
}

fn with_each_side_distant(library: Library, test: impl Fn(&Run)) {
    for distant in [Side::Ours, Side::Theirs] {
        println!("beside {library:?}, distant: {distant:?}");
        test(&Run { context: TestContext::new(), library, distant });
    }
}

impl Run {
    fn servers(&self, side: Side) -> String {
        if side == self.distant { self.context.servers_through(&PROXY) } else { self.context.servers() }
    }

    fn client(&self) -> Client {
        let builder = zk_blocking::builder(&self.servers(Side::Ours)).unwrap().session_timeout(TIMEOUT);
        block_on(builder.connect()).expect("the server is reachable")
    }

    fn peer(&self) -> Peer {
        self.context.peer_at(self.library, &self.servers(Side::Theirs))
    }

    /// kazoo needs some nodes to be persistent.
    fn ensure_path_for_kazoo(&self, path: &str) {
        if self.library == Library::Kazoo {
            block_on(ensure_path(&self.context.client(), path, None)).unwrap();
        }
    }

    /// Runs one worker of each side at the same time, and returns their results.
    fn race<T: Send>(&self, ours: impl FnOnce(&Client) -> T, theirs: impl FnOnce(&Peer) -> T + Send) -> [T; 2] {
        let client = self.client();
        let peer = self.peer();
        thread::scope(|scope| {
            let their_worker = scope.spawn(|| theirs(&peer));
            [ours(&client), their_worker.join().unwrap()]
        })
    }
}

/// Yields the number of each round after a varying pause. Without the pauses, a near worker would
/// finish during a distant one's first round.
fn paced_rounds() -> impl Iterator<Item = usize> {
    let round_trips = [0, 0, 1, 3, 6].into_iter().cycle();
    (0..ROUNDS).zip(round_trips).map(|(round, round_trips)| {
        thread::sleep(ROUND_TRIP * round_trips);
        round
    })
}
