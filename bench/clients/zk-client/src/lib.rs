//! This project's client: the code that all runtimes share.

pub mod growth;
mod trees;

use std::{
    future::Future,
    marker::PhantomData,
    pin::Pin,
    task::{Context, Poll},
    time::Duration,
};

use bench_harness::{Order, Workload};
use bytes::Bytes;
use zk_proto::client::{Client, Error, Watcher};

/// The differences between runtimes.
pub trait Runtime: Send + Sync + 'static {
    /// Opens a session.
    fn connect(server: &str, timeout: Duration) -> impl Future<Output = Client> + Send;
    /// As [`bench_harness::Client::spawn`].
    fn spawn<T: Send + 'static>(
        work: impl Future<Output = T> + Send + 'static,
    ) -> impl Future<Output = T> + Send + 'static;
    /// As [`bench_harness::Client::sleep`].
    fn sleep(time: Duration) -> impl Future<Output = ()> + Send;
}

/// The client on a runtime.
struct Ours<R> {
    client: Client,
    runtime: PhantomData<R>,
}

impl<R> Clone for Ours<R> {
    fn clone(&self) -> Self {
        Self { client: self.client.clone(), runtime: PhantomData }
    }
}

impl<R: Runtime> bench_harness::Client for Ours<R> {
    const EAGER: bool = true;
    type Data = Bytes;
    type Watcher = Watcher;

    async fn connect(server: &str, timeout: Duration) -> Self {
        Self { client: R::connect(server, timeout).await, runtime: PhantomData }
    }

    async fn read<'a>(&'a self, path: &'a str) -> Bytes {
        self.client.get_data(path).await.expect("it is there").0
    }

    fn start_read<'a>(&'a self, path: &'a str) -> impl Future<Output = Bytes> + Send + 'a {
        Map(self.client.get_data(path).send(), |(data, _)| data)
    }

    fn start_write<'a>(&'a self, path: &'a str, data: &'static [u8]) -> impl Future<Output = ()> + Send + 'a {
        Map(self.client.set_data(path, Bytes::from_static(data)).send(), drop)
    }

    fn start_watch<'a>(&'a self, path: &'a str) -> impl Future<Output = Watcher> + Send + 'a {
        Map(self.client.get_data(path).watch().send(), |(_, _, watcher)| watcher)
    }

    async fn all_fired(watchers: Vec<Watcher>) -> usize {
        let mut events = 0;
        for mut watcher in watchers {
            events += usize::from(watcher.changed().await.is_ok());
        }
        events
    }

    fn spawn<T: Send + 'static>(
        work: impl Future<Output = T> + Send + 'static,
    ) -> impl Future<Output = T> + Send + 'static {
        R::spawn(work)
    }

    fn sleep(time: Duration) -> impl Future<Output = ()> + Send {
        R::sleep(time)
    }
}

/// Runs a workload, and prints the results.
pub async fn run<R: Runtime>(order: Order) {
    const TIMEOUT: Duration = Duration::from_secs(30);
    match order.workload {
        Workload::Tree => trees::cache(&R::connect(&order.server, TIMEOUT).await, &order).await,
        Workload::Bundles => trees::bundles(&R::connect(&order.server, TIMEOUT).await, &order).await,
        Workload::Bulk => trees::bulk(&R::connect(&order.server, TIMEOUT).await, &order).await,
        _ => bench_harness::run::<Ours<R>>(order).await,
    }
}

/// Runs the workload [`Workload::Burst`] on a client with options of its own.
pub async fn burst<R: Runtime>(client: Client, order: &Order) {
    bench_harness::burst::run(&Ours::<R> { client, runtime: PhantomData }, order).await;
}

/// A request with a result of which only a part is needed.
struct Map<F, T, U>(F, fn(T) -> U)
where
    F: Future<Output = Result<T, Error>>;

impl<F, T, U> Future for Map<F, T, U>
where
    F: Future<Output = Result<T, Error>> + Unpin,
{
    type Output = U;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<U> {
        let map = self.1;
        Pin::new(&mut self.0).poll(cx).map(|result| map(result.expect("it succeeds")))
    }
}
