//! Our recipes beside those of kazoo, Apache Curator and `zookeeper-client`, on a real ZooKeeper.
//!
//! The other libraries run in separate processes, which a test controls with one-line text requests
//! of the form `RECIPE OPERATION PATH ARGUMENTS`. A *peer* is one session in such a process. *Our
//! client* is this project's `zk_blocking::Client`. `docs/interoperability.md` promises what these
//! tests show.
//!
//! No test sleeps to show that a client is blocked. For another library, it asks the process for
//! its state. For our client, it polls the future until all of that future's requests have replies.
//!
//! The feature `foreign` enables these tests. `.ci/install foreign` installs the other libraries;
//! without them the tests fail and say so.

#![cfg(unix)]

mod barriers;
mod distant;
mod elections;
mod frameworks;
mod locks;
mod membership;
mod queues;
mod rw_locks;
mod semaphores;
mod time_leases;
mod values;
mod work_queues;
mod zookeeper_client;

/// Runs the other libraries. `languages` starts their processes, and `peer` controls one session in
/// such a process. `context` is where a test gets its clients and peers.
mod support {
    pub(crate) mod context;
    pub(crate) mod exclusion;
    pub(crate) mod languages;
    pub(crate) mod latency;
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
