//! Our recipes beside those of other libraries, kazoo and Apache Curator, on a real ZooKeeper.
//!
//! The test controls processes of the other libraries by requests, one a line. It never concludes
//! from the time that passes that a client waits: it asks a peer for its state, and polls a future
//! of our client until each request that the future has sent has a reply.
//! `docs/interoperability.md` promises what these tests show.
//!
//! `.ci/install foreign` installs the other libraries; without them these tests fail and say so.

#![cfg(unix)]

mod barriers;
mod elections;
mod groups;
mod kept_nodes;
mod locks;
mod names;
mod numbers;
mod queues;
mod rw_locks;
mod semaphores;
mod services;
mod support;
mod time_leases;
mod values;
