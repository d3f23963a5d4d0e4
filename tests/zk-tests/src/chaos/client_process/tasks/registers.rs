//! A task that reads and writes registers.
//!
//! `RecordedClient` logs each operation and its outcome for a later consistency check, so this task
//! can ignore errors.

use std::sync::Arc;

use zk_proto::{SessionId, request::OpResult};
use zk_testing::Rng;

use super::{REQUEST_TIMEOUT, RecordedClient};
use crate::chaos::REGISTERS;
use crate::chaos::history::{Call, NodeRevision, Outcome, Returned, Set};

#[derive(Clone, Copy)]
enum Action {
    Get,
    SyncAndGet,
    Set,
    CompareAndSet,
    SetTwo,
}

impl Action {
    fn random(rng: &mut Rng) -> Self {
        match rng.below(20) {
            0..=8 => Self::Get,
            9..=11 => Self::SyncAndGet,
            12..=14 => Self::Set,
            15..=17 => Self::CompareAndSet,
            _ => Self::SetTwo,
        }
    }
}

pub(super) async fn read_and_write(client: Arc<RecordedClient>, mut rng: Rng) {
    // The register that was read last, with its version.
    let mut last_read: Option<(String, i32)> = None;
    while let Some(session) = client.session_while_running().await {
        let path = random_register(&mut rng);
        // Sometimes cancel a read, so that the client gets a reply for which no caller waits.
        if rng.once_in(20) {
            client.get_or_cancel(session, &path, rng.millis(0, 10)).await;
        }
        match (Action::random(&mut rng), &last_read) {
            (Action::Get, _) => {
                last_read = client.get(session, &path).await.ok().map(|revision| (path, revision.version));
            }
            (Action::SyncAndGet, _) => {
                last_read = client.sync_and_get(session, &path).await.ok().map(|revision| (path, revision.version));
            }
            // Without a version from an earlier read, every write is unconditional.
            (Action::Set, _) | (_, None) => drop(client.set(session, &path, None).await),
            (Action::CompareAndSet, Some((read_path, version))) => {
                _ = client.set(session, read_path, Some(*version)).await;
            }
            (Action::SetTwo, Some((read_path, version))) => {
                if *read_path == path {
                    // The transaction needs two different registers, so skip it. Writes are then
                    // unconditional until the next read.
                    last_read = None;
                } else {
                    set_two(&client, session, read_path, *version, &path).await;
                }
            }
        }
        let pause = client.mean_pause;
        client.pause(rng.duration(pause / 2, pause * 3 / 2)).await;
    }
}

/// Sets two registers in one transaction, if `first` still has `version`.
async fn set_two(client: &RecordedClient, session: SessionId, first: &str, version: i32, second: &str) {
    let (id, data) = client.next_op_id_and_data();
    let sets =
        vec![Set { path: first.to_owned(), expected: Some(version) }, Set { path: second.to_owned(), expected: None }];
    let multi = client.zk.multi().set_data(first, data.as_bytes(), version);
    let multi = multi.set_data(second, data.as_bytes(), None).in_session(session).timeout(REQUEST_TIMEOUT);
    let to_outcome = |results: &Vec<OpResult>| {
        let revision = |result: &OpResult| match result {
            OpResult::DataSet(stat) => Some(NodeRevision::new(stat, id)),
            _ => None,
        };
        Outcome::Done(Returned::Nodes(results.iter().map(revision).collect()))
    };
    _ = client.run_recorded(id, session, Call::Set(sets), multi.into_future(), to_outcome).await;
}

pub(super) fn random_register(rng: &mut Rng) -> String {
    format!("/chaos/reg/{}", rng.below(REGISTERS))
}
