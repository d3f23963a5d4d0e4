//! Tests of the asynchronous client and its recipes in virtual time, filed by subject. Each family
//! of recipes has the name of its public module, so the filter `queue::` runs the tests of queues.
//!
//! Three fixtures are built on the in-memory [`network`](support::network):
//!
//! * With [`scripted`](support::scripted), the test plays the server and writes each reply.
//! * A [`test_env`](support::test_env) runs clients against the in-memory server, and injects
//!   faults.
//! * [`driver`] runs the library's own event loop, with fake DNS and sockets.
//!
//! Tests of latency and of many clients use the `Cluster` of `zk-testing`. It needs the feature
//! `test-hooks`, so they run only with that feature. The other tests also run without it.

#[cfg(feature = "test-hooks")]
mod blocking;
mod cache;
mod calls;
mod data;
mod driver;
mod election;
mod error_places;
mod every_recipe;
mod locks;
mod membership;
mod queue;
mod session;
mod support;
#[cfg(feature = "tracing")]
mod tracing;

use support::prelude;
