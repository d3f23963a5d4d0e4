//! A task that reads and writes *registers*: a few nodes that all clients share.
//!
//! `RecordedClient` logs each operation and its outcome for a later consistency check, so this task
//! can ignore errors.

use std::sync::Arc;

use zk_proto::{SessionId, request::OpResult};
use zk_testing::sim::Rng;

use super::{REQUEST_TIMEOUT, RecordedClient};
use crate::chaos::REGISTERS;
use crate::chaos::history::{Call, NodeRevision, Outcome, Returned, Set};

/// Reads, writes, compares and sets, syncs, and sets two registers at once.
pub(super) async fn read_and_write(client: Arc<RecordedClient>, mut rng: Rng) {
    // The register that was read last, with its version.
    let mut last_read: Option<(String, i32)> = None;
    while let Some(session) = client.session().await {
        let path = random_register(&mut rng);
        if rng.once_in(20) {
            client.get_or_cancel(session, &path, rng.millis(0, 10)).await;
        }
        // The ranges are the weights of the operations.
        match (rng.below(20), &last_read) {
            (0..=8, _) => {
                last_read = client.get(session, &path).await.ok().map(|revision| (path, revision.version));
            }
            (9..=11, _) => {
                last_read = client.sync_and_get(session, &path).await.ok().map(|revision| (path, revision.version));
            }
            (12..=14, _) | (_, None) => drop(client.set(session, &path, None).await),
            // Compare-and-set of the register that was read last.
            (15..=17, Some((path, version))) => drop(client.set(session, path, Some(*version)).await),
            (_, Some((first, version))) if *first != path => {
                set_two(&client, session, first, *version, &path).await;
            }
            // The transaction needs two different registers, so skip it.
            (_, Some(_)) => last_read = None,
        }
        let pause = client.mean_pause;
        client.pause(rng.duration(pause / 2, pause * 3 / 2)).await;
    }
}

/// Sets two registers in one transaction, if `first` still has `version`.
async fn set_two(client: &RecordedClient, session: SessionId, first: &str, version: i32, second: &str) {
    // The data is the operation's id, so a reader can tell which write it sees.
    let (id, data) = client.next_op();
    let sets =
        vec![Set { path: first.to_owned(), expected: Some(version) }, Set { path: second.to_owned(), expected: None }];
    let multi = client.zk.multi().set_data(first, data.as_bytes(), version);
    let multi = multi.set_data(second, data.as_bytes(), None).in_session(session).timeout(REQUEST_TIMEOUT);
    // Record the version and zxids that each register got.
    let to_outcome = |results: &Vec<OpResult>| {
        let revision = |result: &OpResult| match result {
            OpResult::DataSet(stat) => Some(NodeRevision::new(stat, id)),
            _ => None,
        };
        Outcome::Done(Returned::Nodes(results.iter().map(revision).collect()))
    };
    _ = client.record(id, Some(session), Call::Set(sets), multi.into_future(), to_outcome).await;
}

/// Returns the path of a random register.
pub(super) fn random_register(rng: &mut Rng) -> String {
    format!("/chaos/reg/{}", rng.below(REGISTERS))
}
