//! The workload of a chaos run: the tasks that each client runs concurrently.

mod caches;
mod idle_holders;
mod locks;
mod nodes;
mod queues;
mod registers;
mod watches;

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;

use zk_proto::session::State;
use zk_testing::Rng;

use super::phase::Phase;
use super::recorded_client::{REQUEST_TIMEOUT, RecordedClient};
use crate::chaos::history::{Observation, now};

pub(super) use caches::caches;
pub(super) use idle_holders::hold_without_writing;

/// The number of tasks of a client that read and write registers.
pub(super) const REGISTER_TASKS: u32 = 3;

pub(super) type Task = Pin<Box<dyn Future<Output = ()> + Send>>;

/// Returns all tasks of a client except those of [`caches()`], which run on until the caches have
/// been compared.
pub(super) fn workers(client: &Arc<RecordedClient>, rng: &mut Rng) -> Vec<Task> {
    let mut tasks: Vec<Task> = Vec::new();
    let mut task_rng = || Rng::new(rng.number());
    for _ in 0..REGISTER_TASKS {
        tasks.push(Box::pin(registers::read_and_write(client.clone(), task_rng())));
    }
    tasks.push(Box::pin(watches::watch_persistently(client.clone(), task_rng())));
    tasks.push(Box::pin(watches::watch_once(client.clone(), task_rng())));
    tasks.push(Box::pin(nodes::change_tree(client.clone(), task_rng())));
    tasks.push(Box::pin(nodes::create_sequential(client.clone(), task_rng())));
    tasks.push(Box::pin(nodes::create_ephemerals(client.clone(), task_rng())));
    tasks.push(Box::pin(nodes::list_ephemerals(client.clone(), task_rng())));
    tasks.push(Box::pin(locks::acquire_and_release(client.clone(), task_rng())));
    tasks.push(Box::pin(queues::put(client.clone(), task_rng())));
    tasks.push(Box::pin(queues::take(client.clone(), task_rng())));
    tasks.push(Box::pin(queues::take_work(client.clone(), task_rng())));
    tasks
}

/// Records the states of a client until it ends.
pub(super) async fn record_states(client: Arc<RecordedClient>) {
    let mut states = client.zk.states();
    let mut last_session = None;
    while let Some(state) = states.next().await {
        let at = now();
        let client_id = client.client_id;
        if let State::Connected { session, .. } = &state {
            // A new session id means that the previous session has ended.
            let previous = last_session.unwrap_or(*session);
            if previous != *session {
                client.record_observation(Observation::SessionEnded { client_id, at, session: previous.0 });
            }
            last_session = Some(*session);
        }
        client.record_observation(Observation::State { client_id, at, state: format!("{state:?}") });
        if client.phase() >= Phase::Exit {
            return;
        }
    }
}
