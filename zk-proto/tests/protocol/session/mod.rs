//! Tests of the session's guarantees and of known traps, using only bytes and virtual time.
//!
//! The folders are those of `src/session`: connections are in `link`, then there are `requests` and
//! `watches`. What concerns all of these is beside them. Begin with `requests/order.rs`, and with
//! `support`, which runs two sessions at once: one of them gets each byte alone.

mod chroot;
mod ending;
mod hostile;
mod link;
mod metrics;
#[cfg(zk_broken)]
mod mistakes;
mod requests;
mod support;
mod validity;
mod verdicts;
mod watches;
