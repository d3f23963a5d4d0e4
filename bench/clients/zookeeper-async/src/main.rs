//! Benchmarks the crate `zookeeper-async`, on tokio's current-thread runtime (flavour `ct`), or
//! with two workers and the caller in a task (`mt`) or on the main thread (`main`).

use std::{
    future::Future,
    sync::Arc,
    sync::atomic::{AtomicUsize, Ordering::Relaxed},
    time::Duration,
};

use zookeeper_async::{WatchedEvent, Watcher, ZooKeeper};

/// The number of watch events so far. A watcher of `zookeeper-async` is a callback that cannot be
/// awaited, so `all_fired` polls this counter.
static EVENTS: AtomicUsize = AtomicUsize::new(0);

struct IgnoreEvents;

impl Watcher for IgnoreEvents {
    fn handle(&self, _: WatchedEvent) {}
}

#[derive(Clone)]
struct Peer(Arc<ZooKeeper>);

impl bench_harness::Client for Peer {
    // This client sends a request only once its future is polled.
    const EAGER: bool = false;
    type Data = Vec<u8>;
    type Watcher = ();

    async fn connect(server: &str, timeout: Duration) -> Self {
        Self(Arc::new(ZooKeeper::connect(server, timeout, IgnoreEvents).await.expect("the server is reachable")))
    }

    async fn read<'a>(&'a self, path: &'a str) -> Vec<u8> {
        // Requests in flight fail when the connection is lost. The workload `rewatch` causes that
        // on purpose, and polls until a read returns data.
        self.0.get_data(path, false).await.map(|(data, _)| data).unwrap_or_default()
    }

    fn start_read<'a>(&'a self, path: &'a str) -> impl Future<Output = Vec<u8>> + Send + 'a {
        self.read(path)
    }

    async fn start_write<'a>(&'a self, path: &'a str, data: &'static [u8]) {
        self.0.set_data(path, data.to_vec(), None).await.expect("the request succeeds");
    }

    async fn start_watch<'a>(&'a self, path: &'a str) {
        let count = |_| _ = EVENTS.fetch_add(1, Relaxed);
        self.0.get_data_w(path, count).await.expect("the node exists");
    }

    async fn all_fired(watchers: Vec<()>) -> usize {
        while EVENTS.load(Relaxed) < watchers.len() {
            Self::sleep(Duration::from_millis(1)).await;
        }
        EVENTS.load(Relaxed)
    }
}

fn main() {
    bench_harness::run_on_tokio::<Peer>();
}
