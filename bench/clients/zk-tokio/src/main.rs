//! This project's client on tokio: flavour `ct`, a current-thread runtime, or `mt`, a multi-thread
//! one with two workers. Any other flavour is a variant of one workload, on the current thread.

use std::{env, future::Future, time::Duration};

use bench_harness::{Order, Workload, burst};
use zk_client::Runtime;
use zk_tokio::{Client, Limits, tls::Tls};

struct Tokio;

impl Runtime for Tokio {
    async fn connect(server: &str, timeout: Duration) -> Client {
        // The TLS address of the server has a certificate.
        let builder = match env::var_os("BENCH_CERTIFICATE").filter(|_| server.starts_with("tls://")) {
            Some(certificate) => {
                let tls = Tls::builder().roots_file(certificate).build().expect("the runner's certificate is good");
                zk_tokio::builder(server).map(|builder| builder.tls(tls))
            }
            None => zk_tokio::builder(server),
        };
        builder.expect("a good address").session_timeout(timeout).connect().await.expect("a server is there")
    }

    fn spawn<T: Send + 'static>(
        work: impl Future<Output = T> + Send + 'static,
    ) -> impl Future<Output = T> + Send + 'static {
        let task = tokio::spawn(work);
        async { task.await.expect("a task does not panic") }
    }

    fn sleep(time: Duration) -> impl Future<Output = ()> + Send {
        tokio::time::sleep(time)
    }
}

/// Measures bursts that fit into the minimum window.
async fn burst_in_wide_window(order: &Order) {
    let mut limits = Limits::default();
    limits.min_in_flight_requests = order.operations;
    let builder = zk_tokio::builder(&order.server).expect("a good address").session_timeout(burst::TIMEOUT);
    let client = builder.limits(limits).connect().await.expect("a server is there");
    zk_client::burst::<Tokio>(client, order).await;
}

fn main() {
    let mut order = Order::from_args();
    if order.workload.is_tls() {
        let port = order.server.rsplit_once(':').expect("an address has a port").1;
        order.server = format!("tls://localhost:{port}");
    }
    let runtime = bench_harness::tokio_runtime(&order);
    if order.flavour == "wide-window" {
        return runtime.block_on(burst_in_wide_window(&order));
    }
    if order.workload == Workload::Growth {
        return runtime.block_on(zk_client::growth::run::<Tokio>(order));
    }
    runtime.block_on(async { tokio::spawn(zk_client::run::<Tokio>(order)).await }).expect("nothing panics");
}
