//! Bursts of exactly-once writes must not pile up receipts.
//!
//! An exactly-once put to `/q` also creates an ephemeral node below `/q-receipts`. This *receipt*
//! proves that the put was applied. A background task deletes it afterwards. But in a burst of
//! 4,000 puts, those deletes wait behind all the puts. That is dangerous: the transaction that
//! closes a session lists all its ephemeral paths, and must not become too large.
//!
//! So a session with 256 KiB of ephemeral paths deletes receipts *early*: right after the write's
//! reply, ahead of the send queue. It must spare the receipts that are still needed.

use crate::prelude::*;

/// Makes the session of `env.client` delete receipts early: nine ephemeral paths of 30,000
/// characters exceed the threshold of 256 KiB.
pub(crate) async fn turn_on_early_deletes(env: &TestEnv) {
    for number in 0..9 {
        env.client.create(&format!("/{number:0width$}", width = 30_000), b"").ephemeral().await.unwrap();
    }
}
