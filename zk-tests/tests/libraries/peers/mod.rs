//! Our recipes beside those of kazoo, Apache Curator and `zookeeper-client`, on a real ZooKeeper.
//!
//! The test controls processes of the other libraries by requests, one a line. It never concludes
//! from the time that passes that a client waits: it asks a peer for its state, and polls a future
//! of our client until each request that the future has sent has a reply.
//! `docs/interoperability.md` promises what these tests show.
//!
//! The feature `foreign` enables these tests. `.ci/install foreign` installs the other libraries;
//! without them the tests fail and say so.

#![cfg(unix)]

mod barriers;
mod elections;
mod locks;
mod membership;
mod queues;
mod rw_locks;
mod semaphores;
mod time_leases;
mod values;
mod work_queues;
mod zookeeper_client;

/// Runs the other libraries. `languages` starts a process, which holds the session of a `peer`.
/// Begin reading at `context`, which each test gets.
mod support {
    pub(crate) mod context;
    pub(crate) mod exclusion;
    pub(crate) mod languages;
    pub(crate) mod peer;
    pub(crate) mod polled_future;
}

/// What the tests use of `support`.
mod prelude {
    pub(super) use super::support::{
        context::{TestContext, context_and_client, run_in_parallel},
        exclusion::{self, Acquisition, Contender, acquire_by_peer, assert_exclusion},
        languages::Library,
        peer::Peer,
        polled_future::{PolledFuture, block_on},
    };
}
