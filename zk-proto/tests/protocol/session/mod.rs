//! Tests of the sans-IO session, using only bytes and virtual time.
//!
//! The folders mirror `src/session`: `link` (connections), `requests` and `watches`. The other
//! files span all three. Begin with the harness in `support/pair.rs`, then read
//! `requests/encoding.rs`.

mod chroot;
mod ending;
mod faulty_session;
mod holding;
mod hostile;
#[cfg(zk_broken)]
mod injected_bugs;
mod input;
mod link;
mod metrics;
mod requests;
mod support;
mod validity;
mod verdicts;
mod waiting;
mod watches;
