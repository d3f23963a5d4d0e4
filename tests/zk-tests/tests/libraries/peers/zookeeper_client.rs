//! Locks that are shared with the crate `zookeeper-client`, as the guide's chapter "Coming from
//! another client" recommends.
//!
//! Two locks exclude each other only if each recognizes the other's nodes as contenders:
//!
//! * That crate looks for a configured *name*, such as `job-`, within the node names.
//! * Our `Lock` with a `node_prefix` accepts every node that ends with a sequence number.
//! * Our `Lock` without one, a *default lock*, accepts nodes with `lock-` before that number.

use std::pin::{Pin, pin};

use smol::future::poll_once;
use zk_blocking::{
    Client,
    recipes::{LeaderLatch, Lock, LockGuard, ensure_path},
};
use zookeeper_client::{Acls, LockClient, LockPrefix};

use super::{prelude::*, support::polled_future::MAX_ROUND_TRIPS};

const PATH: &str = "/lock";

/// The constructors of `LockPrefix`, with which the other crate names its nodes: in Curator's
/// style, with a prefix that all contenders share, or with a contender's own `prefix`.
#[derive(Clone, Copy, Debug)]
enum Prefix {
    Curator { name: &'static str },
    Shared { name: &'static str },
    Custom { prefix: &'static str, name: &'static str },
}

impl Prefix {
    fn name(self) -> &'static str {
        let (Self::Curator { name } | Self::Shared { name } | Self::Custom { name, .. }) = self;
        name
    }
}

/// A contender that uses `zookeeper-client`.
struct Theirs {
    client: zookeeper_client::Client,
    prefix: Prefix,
}

impl Theirs {
    fn connect(context: &TestContext, prefix: Prefix) -> Self {
        block_on(ensure_path(&context.client(), PATH, None)).unwrap();
        Self { client: block_on(zookeeper_client::Client::connect(&context.servers())).unwrap(), prefix }
    }

    async fn acquire(&self) -> LockClient<'_> {
        let shared = format!("{PATH}/{}", self.prefix.name());
        let prefix = match self.prefix {
            Prefix::Curator { name } => LockPrefix::new_curator(PATH, name),
            Prefix::Shared { .. } => LockPrefix::new_shared(&shared),
            Prefix::Custom { prefix, name } => LockPrefix::new_custom(format!("{PATH}/{prefix}"), name),
        };
        self.client.lock(prefix.unwrap(), b"", Acls::anyone_all()).await.unwrap()
    }

    /// Polls until the future is done or waits for an event. Returns whether it waits.
    fn is_waiting(&self, mut future: Pin<&mut impl Future>) -> bool {
        // A future that is still pending after this many round trips waits for another client.
        (0..MAX_ROUND_TRIPS).all(|_| {
            // Replies arrive in order, so the future's requests are answered before this one.
            block_on(self.client.sync(PATH)).unwrap();
            block_on(poll_once(&mut future)).is_none()
        })
    }

    /// Passes the lock from this contender to ours and back, and asserts that each has to wait.
    fn assert_takes_turns_with(&self, mut ours: PolledFuture<impl std::fmt::Debug>) {
        let held = block_on(self.acquire());
        ours.assert_waiting();
        drop(held);
        let held = ours.finish();

        let mut theirs = pin!(self.acquire());
        assert!(self.is_waiting(theirs.as_mut()), "the other crate got the lock while ours held it");
        drop(held);
        block_on(theirs);
    }
}

/// Returns a future that acquires our `Lock`, with this node prefix or with the default one.
fn acquire(client: &Client, prefix: Option<&str>) -> PolledFuture<LockGuard> {
    let mut lock = Lock::new(client, PATH).unwrap();
    if let Some(prefix) = prefix {
        lock = lock.node_prefix(prefix).unwrap();
    }
    PolledFuture::new(client, async move { lock.acquire().await.unwrap() })
}

#[test]
fn the_recommended_prefix_takes_turns_with_the_other_crate_and_a_default_lock() {
    let prefixes = [
        Prefix::Curator { name: "latch-" },
        Prefix::Curator { name: "job1" },
        Prefix::Shared { name: "n-" },
        Prefix::Shared { name: "" },
        Prefix::Custom { prefix: "x-77-", name: "x-" },
    ];
    run_in_parallel(&prefixes, |prefix, context, client| {
        // The guide recommends the other crate's name followed by `lock-`. In `n-lock-`, for
        // example, the other crate finds its name `n-`, and a default lock finds `lock-`.
        let recommended = format!("{}lock-", prefix.name());
        Theirs::connect(&context, prefix).assert_takes_turns_with(acquire(&client, Some(&recommended)));

        // The recommended prefix and a default lock exclude each other, in both orders.
        let held = acquire(&client, Some(&recommended)).finish();
        let mut default = acquire(&context.client(), None);
        default.assert_waiting();
        drop(held);
        let _held = default.finish();
        acquire(&client, Some(&recommended)).assert_waiting();
    });
}

#[test]
fn our_lock_takes_turns_with_the_other_crate_if_it_uses_that_name_as_prefix() {
    let prefixes = [
        Prefix::Curator { name: "job-" },
        Prefix::Shared { name: "n-" },
        Prefix::Custom { prefix: "x-77-", name: "x-" },
    ];
    run_in_parallel(&prefixes, |prefix, context, client| {
        Theirs::connect(&context, prefix).assert_takes_turns_with(acquire(&client, Some(prefix.name())));
    });
}

#[test]
fn a_default_lock_takes_turns_with_a_contender_named_like_curators_lock() {
    let (context, client) = context_and_client();

    Theirs::connect(&context, Prefix::Curator { name: "lock-" }).assert_takes_turns_with(acquire(&client, None));
}

#[test]
fn a_default_latch_takes_turns_with_a_contender_named_like_curators_latch() {
    let (context, client) = context_and_client();
    let latch = LeaderLatch::new(&client, PATH).unwrap();
    let leader = PolledFuture::new(&client, async move {
        let candidate = latch.campaign();
        _ = candidate.gained().await.unwrap();
        candidate
    });

    Theirs::connect(&context, Prefix::Curator { name: "latch-" }).assert_takes_turns_with(leader);
}

/// With mismatched names, the other crate does not wait for our lock.
#[test]
fn a_default_lock_waits_for_a_contender_with_another_name_which_ignores_it() {
    let (context, client) = context_and_client();
    let theirs = Theirs::connect(&context, Prefix::Curator { name: "job-" });

    let held = block_on(theirs.acquire());
    let mut ours = acquire(&client, None);
    ours.assert_waiting();
    // Now the other order. Deleting their node and awaiting the reply leaves only ours.
    block_on(theirs.client.delete(held.lock_path(), None)).unwrap();
    let _ours = ours.finish();

    assert!(!theirs.is_waiting(pin!(theirs.acquire())));
}
