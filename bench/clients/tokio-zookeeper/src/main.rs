//! Benchmarks the crate `tokio-zookeeper`, on tokio's current-thread runtime (flavour `ct`), or
//! with two workers and the caller in a task (`mt`) or on the main thread (`main`).

use std::{future::Future, net::SocketAddr, time::Duration};

use futures_channel::oneshot;
use futures_util::StreamExt;
use tokio_zookeeper::{WatchedEvent, ZooKeeper, ZooKeeperBuilder};

#[derive(Clone)]
struct Peer(ZooKeeper);

impl bench_harness::Client for Peer {
    // A call is sent only when it is awaited.
    const EAGER: bool = false;
    type Data = Vec<u8>;
    type Watcher = oneshot::Receiver<WatchedEvent>;

    async fn connect(server: &str, timeout: Duration) -> Self {
        let mut builder = ZooKeeperBuilder::default();
        builder.set_timeout(timeout);
        let address: SocketAddr = server.parse().expect("the address is valid");
        let (client, events) = builder.connect(&address).await.expect("the server is reachable");
        // Discard the default watcher's events. Each measured watch has a channel of its own.
        tokio::spawn(events.for_each(|_| async {}));
        Self(client)
    }

    async fn read<'a>(&'a self, path: &'a str) -> Vec<u8> {
        self.0.get_data(path).await.expect("the server replies").expect("the node exists").0
    }

    fn start_read<'a>(&'a self, path: &'a str) -> impl Future<Output = Vec<u8>> + Send + 'a {
        self.read(path)
    }

    async fn start_write<'a>(&'a self, path: &'a str, data: &'static [u8]) {
        self.0.set_data(path, None, data).await.expect("the server replies").expect("the request succeeds");
    }

    async fn start_watch<'a>(&'a self, path: &'a str) -> oneshot::Receiver<WatchedEvent> {
        let reply = self.0.with_watcher().get_data(path).await.expect("the server replies");
        let (watcher, ..) = reply.expect("the node exists");
        watcher
    }

    async fn all_fired(watchers: Vec<oneshot::Receiver<WatchedEvent>>) -> usize {
        let mut events = 0;
        for watcher in watchers {
            events += usize::from(watcher.await.is_ok());
        }
        events
    }
}

fn main() {
    bench_harness::run_on_tokio::<Peer>();
}
