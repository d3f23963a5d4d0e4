//! The crate `zookeeper-client`, on tokio: flavour `ct` or `mt`.
//!
//! The crate queues a request when its method is called, before the future is polled. So the
//! program pipelines requests by keeping their futures in a queue, and awaiting the oldest.

mod trees;

use std::{future::Future, time::Duration};

use bench_harness::{Client as _, Order, Workload};
use futures_util::FutureExt;
use zookeeper_client::{Client, EventType, OneshotWatcher};

#[derive(Clone)]
struct Peer(Client);

impl bench_harness::Client for Peer {
    const EAGER: bool = true;
    type Data = Vec<u8>;
    type Watcher = OneshotWatcher;

    async fn connect(server: &str, timeout: Duration) -> Self {
        let connector = Client::connector().with_session_timeout(timeout);
        Self(connector.connect(server).await.expect("a server is there"))
    }

    async fn read<'a>(&'a self, path: &'a str) -> Vec<u8> {
        self.0.get_data(path).await.expect("it is there").0
    }

    fn start_read<'a>(&'a self, path: &'a str) -> impl Future<Output = Vec<u8>> + Send + 'a {
        self.0.get_data(path).map(|read| read.expect("it is there").0)
    }

    fn start_write<'a>(&'a self, path: &'a str, data: &'static [u8]) -> impl Future<Output = ()> + Send + 'a {
        self.0.set_data(path, data, None).map(|written| _ = written.expect("it succeeds"))
    }

    fn start_watch<'a>(&'a self, path: &'a str) -> impl Future<Output = OneshotWatcher> + Send + 'a {
        self.0.get_and_watch_data(path).map(|read| {
            let (_data, _stat, watcher) = read.expect("it is there");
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

async fn run(order: Order) {
    let connect = Peer::connect(&order.server, Duration::from_secs(30));
    match order.workload {
        Workload::Tree => trees::cache(&connect.await.0).await,
        Workload::Bundles => trees::bundles(&connect.await.0, &order).await,
        Workload::Bulk => trees::bulk(&connect.await.0, &order).await,
        _ => bench_harness::run::<Peer>(order.clone()).await,
    }
}

fn main() {
    let order = Order::from_args();
    let runtime = bench_harness::tokio_runtime(&order);
    // Runs in a task, like the other clients: waking the future of `block_on` costs a system call.
    runtime.block_on(runtime.spawn(run(order))).expect("nothing panics");
}
