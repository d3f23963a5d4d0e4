//! The crate `zookeeper-client`, on tokio: flavour `ct` or `mt`.

mod trees;

use std::{future::Future, time::Duration};

use bench_harness::{Client as _, Order, Workload};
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

    fn start_read<'a>(&'a self, path: &'a str) -> impl Future<Output = Vec<u8>> + Unpin + Send + 'a {
        let read = self.0.get_data(path);
        Box::pin(async { read.await.expect("it is there").0 })
    }

    fn start_write<'a>(&'a self, path: &'a str, data: &'static [u8]) -> impl Future<Output = ()> + Unpin + Send + 'a {
        let write = self.0.set_data(path, data, None);
        Box::pin(async { _ = write.await.expect("it succeeds") })
    }

    fn start_watch<'a>(&'a self, path: &'a str) -> impl Future<Output = OneshotWatcher> + Unpin + Send + 'a {
        let watch = self.0.get_and_watch_data(path);
        Box::pin(async { watch.await.expect("it is there").2 })
    }

    async fn all_fired(watchers: Vec<OneshotWatcher>) -> usize {
        let mut events = 0;
        for watcher in watchers {
            events += usize::from(watcher.changed().await.event_type != EventType::Session);
        }
        events
    }
}

fn main() {
    let order = Order::from_args();
    let runtime = bench_harness::tokio_runtime(&order);
    let connect = || runtime.block_on(Peer::connect(&order.server, Duration::from_secs(30))).0;
    match order.workload {
        Workload::Tree => runtime.block_on(trees::cache(&connect())),
        Workload::Bundles => runtime.block_on(trees::bundles(&connect(), &order)),
        Workload::Bulk => runtime.block_on(trees::bulk(&connect(), &order)),
        _ => bench_harness::run_on_tokio::<Peer>(),
    }
}
