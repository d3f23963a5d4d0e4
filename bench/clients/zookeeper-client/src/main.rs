//! Benchmarks the crate `zookeeper-client`, on tokio's current-thread runtime (flavour `ct`), or
//! with two workers and the caller in a task (`mt`) or on the main thread (`main`).
//!
//! The crate queues a request when its method is called, before the future is polled. So the
//! program pipelines requests by keeping their futures in a queue, and awaiting the oldest.

mod trees;

use std::{future::Future, time::Duration};

use bench_harness::{Args, Client as _, Workload};
use futures_util::FutureExt;
use zookeeper_client::{Client, EventType, OneshotWatcher};

#[derive(Clone)]
struct Peer(Client);

impl bench_harness::Client for Peer {
    // Tells the harness that a call is sent before it is awaited.
    const EAGER: bool = true;
    type Data = Vec<u8>;
    type Watcher = OneshotWatcher;

    async fn connect(server: &str, timeout: Duration) -> Self {
        let connector = Client::connector().with_session_timeout(timeout);
        Self(connector.connect(server).await.expect("the server is reachable"))
    }

    // The harness awaits `read` at once. It awaits the `start_*` methods later, so those must queue
    // their request before they return.
    async fn read<'a>(&'a self, path: &'a str) -> Vec<u8> {
        self.0.get_data(path).await.expect("the node exists").0
    }

    fn start_read<'a>(&'a self, path: &'a str) -> impl Future<Output = Vec<u8>> + Send + 'a {
        self.0.get_data(path).map(|read| read.expect("the node exists").0)
    }

    fn start_write<'a>(&'a self, path: &'a str, data: &'static [u8]) -> impl Future<Output = ()> + Send + 'a {
        self.0.set_data(path, data, None).map(|written| _ = written.expect("the request succeeds"))
    }

    fn start_watch<'a>(&'a self, path: &'a str) -> impl Future<Output = OneshotWatcher> + Send + 'a {
        self.0.get_and_watch_data(path).map(|read| {
            let (_data, _stat, watcher) = read.expect("the node exists");
            watcher
        })
    }

    async fn all_fired(watchers: Vec<OneshotWatcher>) -> usize {
        let mut events = 0;
        for watcher in watchers {
            events += usize::from(watcher.changed().await.event_type != EventType::Session);
        }
        events
    }
}

async fn run(args: Args) {
    let connect = Peer::connect(&args.server, Duration::from_secs(30));
    match args.workload {
        // These three measure reading a whole tree, batched reads, and batched creates and deletes.
        Workload::Tree => trees::cache(&connect.await.0).await,
        Workload::Bundles => trees::bundles(&connect.await.0, &args).await,
        Workload::Bulk => trees::bulk(&connect.await.0, &args).await,
        // The harness opens its own sessions, so `connect` is never polled here.
        _ => bench_harness::run::<Peer>(args.clone()).await,
    }
}

fn main() {
    let args = Args::from_command_line();
    bench_harness::block_on_tokio(&args, run(args.clone()));
}
