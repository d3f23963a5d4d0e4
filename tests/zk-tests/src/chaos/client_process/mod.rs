//! A child process of a chaos run. Its clients send requests until the main process, which injects
//! faults and checks the results, tells them to finish.
//!
//! Clients run in child processes, so that process faults are real: a paused process runs no
//! timers, and a killed one closes no session. A client writes the record of an operation to a
//! socket before it sends the request, so no operation is missing when the process dies.

mod adapter;
mod phase;
mod recorded_client;
mod recorder;
mod rounds;
mod tasks;

use std::io::{self, BufRead, BufReader};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use zk_proto::client::{Builder, Error, ErrorKind};
use zk_testing::Rng;

pub(crate) use adapter::Adapter;
pub(crate) use rounds::recipes;
pub use rounds::run_rounds_through;

use crate::chaos::history::Record;
use adapter::AdapterRuntime;
use phase::{Phase, SharedPhase};
use recorded_client::RecordedClient;
use recorder::Recorder;

/// The environment variable with the configuration of a client process. A process that finds it
/// runs the clients.
pub(crate) const CONFIG_VARIABLE: &str = "ZK_CHAOS_ORDERS";

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct ProcessConfig {
    /// The address of the main process, which receives the records and sends the commands.
    pub(crate) address: SocketAddr,
    /// The index of this process, from 0.
    pub(crate) process: u32,
    /// How often this process was started again.
    pub(crate) incarnation: u32,
    pub(crate) adapter: Adapter,
    pub(crate) servers: String,
    pub(crate) session_timeout: Duration,
    pub(crate) seed: u64,
    pub(crate) clients: u32,
    /// The process's operations per second on registers.
    pub(crate) rate: u32,
    /// Multiplies all pauses between operations.
    pub(crate) pause_factor: u32,
    pub(crate) writes: Writes,
    /// Whether the first two clients also run rounds of every recipe.
    pub(crate) has_rounds: bool,
    /// Whether each server also gets a client that only holds a lock.
    pub(crate) has_idle_holders: bool,
    /// The injected bug to enable, if the client was built with `--cfg zk_broken`.
    pub(crate) injected_bug: Option<String>,
}

/// The writes that clients may send.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Writes {
    Default,
    CompatibleWith34,
}

/// The main process sends these commands in this order, one per line. Each begins the `Phase` of
/// the same name.
pub(crate) const FINISH: &str = "finish";
pub(crate) const COMPARE: &str = "compare";
pub(crate) const EXIT: &str = "exit";

/// If `CONFIG_VARIABLE` is set, runs the clients until they have finished, and returns `true`.
/// Returns `false` in the main process.
pub(crate) fn run_if_client_process() -> io::Result<bool> {
    match std::env::var(CONFIG_VARIABLE) {
        Ok(config) => run(&serde_json::from_str(&config)?).map(|()| true),
        Err(_) => Ok(false),
    }
}

fn run(config: &ProcessConfig) -> io::Result<()> {
    // This process dies with the one that started it, even while it is paused.
    #[cfg(target_os = "linux")]
    rustix::process::set_parent_process_death_signal(Some(rustix::process::Signal::KILL))?;
    #[cfg(zk_broken)]
    if let Some(injected_bug) = &config.injected_bug {
        zk_proto::injected_bugs::set_everywhere(injected_bug);
    }
    let stream = TcpStream::connect(config.address)?;
    let recorder = Arc::new(Recorder::new(stream.try_clone()?, config)?);
    let phase = Arc::new(SharedPhase::default());
    read_commands(stream, phase.clone());

    let runtime = AdapterRuntime::new(config.adapter)?;
    let mut rng = Rng::new(config.seed);
    let workers = TaskGroup::default();
    let cache_tasks = TaskGroup::default();
    let mut clients = Vec::new();
    for number in 0..config.clients {
        let builder = Builder::new(&config.servers).map_err(io::Error::other)?;
        let builder = builder.session_timeout(config.session_timeout).random_seed(rng.seed());
        let client = runtime.client(match config.writes {
            Writes::Default => builder,
            Writes::CompatibleWith34 => builder.compatible_with_3_4(),
        });
        let client = Arc::new(RecordedClient::new(client, number, config, recorder.clone(), phase.clone()));
        clients.push(client.clone());
        for task in tasks::workers(&client, &mut rng) {
            workers.spawn(&runtime, task);
        }
        for task in tasks::caches(&client) {
            cache_tasks.spawn(&runtime, task);
        }
        runtime.spawn(tasks::record_states(client));
    }
    if config.has_idle_holders {
        // Their numbers follow the highest that `--clients` allows.
        for (number, server) in (90..).zip(config.servers.split(',')) {
            let builder = Builder::new(server).map_err(io::Error::other)?;
            let client = runtime.client(builder.session_timeout(config.session_timeout).random_seed(rng.seed()));
            let client = Arc::new(RecordedClient::new(client, number, config, recorder.clone(), phase.clone()));
            clients.push(client.clone());
            workers.spawn(&runtime, Box::pin(tasks::hold_without_writing(client.clone())));
            runtime.spawn(tasks::record_states(client));
        }
    }
    if config.has_rounds {
        for task in rounds::tasks([&clients[0], &clients[1]], config.writes, &mut rng) {
            workers.spawn(&runtime, task);
        }
    }

    // The workers end after `FINISH`.
    workers.join();
    recorder.send(&Record::PhaseDone);
    phase.wait_for(Phase::Compare);

    // The cache tasks end after `COMPARE`.
    cache_tasks.join();
    recorder.send(&Record::PhaseDone);
    phase.wait_for(Phase::Exit);

    runtime.close(clients.iter().map(|client| client.zk.clone()).collect());
    Ok(())
}

/// Tasks that can be joined on any runtime.
#[derive(Default)]
struct TaskGroup {
    /// Each running task holds a clone.
    running: Arc<()>,
}

impl TaskGroup {
    fn spawn(&self, runtime: &AdapterRuntime, task: tasks::Task) {
        let running = self.running.clone();
        runtime.spawn(async move {
            task.await;
            drop(running);
        });
    }

    fn join(&self) {
        while Arc::strong_count(&self.running) > 1 {
            thread::sleep(Duration::from_millis(20));
        }
    }
}

fn read_commands(stream: TcpStream, phase: Arc<SharedPhase>) {
    thread::spawn(move || {
        for line in BufReader::new(stream).lines().map_while(Result::ok) {
            phase.set(match line.as_str() {
                FINISH => Phase::Finish,
                COMPARE => Phase::Compare,
                _ => Phase::Exit,
            });
        }
        // The main process has ended.
        std::process::exit(0);
    });
}

/// Returns whether an `ack` has failed because another client has deleted the claimed item. Only
/// the message tells that from a lost claim, which any expiry can cause.
fn was_deleted_while_claimed(error: &Error) -> bool {
    *error.kind() == ErrorKind::NotHeld && error.to_string().contains("another client has deleted the item")
}

#[cfg(test)]
mod tests {
    use zk_blocking::{Wait, recipes::WorkQueue};
    use zk_testing::TestServer;

    use super::*;

    #[test]
    fn a_deleted_item_is_told_from_a_lost_claim() {
        let server = TestServer::start().unwrap();
        let client = zk_blocking::connect(&server.connect_string()).unwrap();
        let queue = WorkQueue::new(&client, "/jobs").unwrap();
        let put_and_take = || queue.put(b"").wait().and_then(|()| queue.take().wait()).unwrap();

        let delivery = put_and_take();
        client.delete(delivery.item().path()).wait().unwrap();
        assert!(was_deleted_while_claimed(&delivery.ack().wait().unwrap_err()));

        let delivery = put_and_take();
        server.expire_sessions();
        delivery.lost().wait();
        assert!(!was_deleted_while_claimed(&delivery.ack().wait().unwrap_err()));
    }
}
