//! The workloads for this project's client, shared by the programs for each runtime.

mod trees;

use std::{
    future::Future,
    marker::PhantomData,
    pin::Pin,
    task::{Context, Poll},
    time::Duration,
};

use bench_harness::{Args, Workload};
use bytes::Bytes;
use zk_proto::client::{Client, Error, OneShotWatcher};

/// The operations that differ between runtimes.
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

/// Adapts the client on runtime `R` to the harness.
struct BenchClient<R> {
    client: Client,
    runtime: PhantomData<R>,
}

impl<R> Clone for BenchClient<R> {
    fn clone(&self) -> Self {
        Self { client: self.client.clone(), runtime: PhantomData }
    }
}

impl<R: Runtime> bench_harness::Client for BenchClient<R> {
    // `send` queues a request before its future is polled.
    const EAGER: bool = true;
    type Data = Bytes;
    type Watcher = OneShotWatcher;

    async fn connect(server: &str, timeout: Duration) -> Self {
        Self { client: R::connect(server, timeout).await, runtime: PhantomData }
    }

    async fn read<'a>(&'a self, path: &'a str) -> Bytes {
        self.client.get_data(path).await.expect("the node exists").0
    }

    fn start_read<'a>(&'a self, path: &'a str) -> impl Future<Output = Bytes> + Send + 'a {
        MapOk(self.client.get_data(path).send(), |(data, _)| data)
    }

    fn start_write<'a>(&'a self, path: &'a str, data: &'static [u8]) -> impl Future<Output = ()> + Send + 'a {
        MapOk(self.client.set_data(path, Bytes::from_static(data)).send(), drop)
    }

    fn start_watch<'a>(&'a self, path: &'a str) -> impl Future<Output = OneShotWatcher> + Send + 'a {
        MapOk(self.client.get_data(path).watch().send(), |(_, _, watcher)| watcher)
    }

    async fn all_fired(watchers: Vec<OneShotWatcher>) -> usize {
        let mut events = 0;
        for watcher in watchers {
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
pub async fn run<R: Runtime>(args: Args) {
    const TIMEOUT: Duration = Duration::from_secs(30);
    match args.workload {
        Workload::Tree => trees::cache(&R::connect(&args.server, TIMEOUT).await, &args).await,
        Workload::Bundles => trees::bundles(&R::connect(&args.server, TIMEOUT).await, &args).await,
        Workload::Bulk => trees::bulk(&R::connect(&args.server, TIMEOUT).await, &args).await,
        _ => bench_harness::run::<BenchClient<R>>(args).await,
    }
}

/// Runs the workload [`Workload::Burst`] on a client that the caller has configured.
pub async fn burst<R: Runtime>(client: Client, args: &Args) {
    bench_harness::burst::run(&BenchClient::<R> { client, runtime: PhantomData }, args).await;
}

/// A future that maps the result of a request, and panics if the request fails.
struct MapOk<F, T, U>(F, fn(T) -> U)
where
    F: Future<Output = Result<T, Error>>;

impl<F, T, U> Future for MapOk<F, T, U>
where
    F: Future<Output = Result<T, Error>> + Unpin,
{
    type Output = U;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<U> {
        let map = self.1;
        Pin::new(&mut self.0).poll(cx).map(|result| map(result.expect("the request succeeds")))
    }
}
