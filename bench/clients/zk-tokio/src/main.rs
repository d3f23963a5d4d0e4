//! Benchmarks this project's client on tokio's current-thread runtime (flavour `ct`), or with two
//! workers and the caller in a task (`mt`) or on the main thread (`main`). Other flavours, such as
//! `wide-window`, select a variant of a workload, and use the current-thread runtime.

use std::{env, future::Future, time::Duration};

use bench_harness::{Args, block_on_tokio, burst, tokio_runtime};
use zk_client::Runtime;
use zk_tokio::{Client, Limits, tls::Tls};

struct Tokio;

impl Runtime for Tokio {
    async fn connect(server: &str, timeout: Duration) -> Client {
        // For TLS, trusts the runner's self-signed certificate.
        let builder = match env::var_os("BENCH_CERTIFICATE").filter(|_| server.starts_with("tls://")) {
            Some(certificate) => {
                let tls = Tls::builder().roots_file(certificate).build().expect("the runner's certificate is valid");
                zk_tokio::builder(server).map(|builder| builder.tls(tls))
            }
            None => zk_tokio::builder(server),
        };
        builder
            .expect("the address is valid")
            .session_timeout(timeout)
            .connect()
            .await
            .expect("the server is reachable")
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

/// Measures bursts with the minimum in-flight window raised, so that a whole burst is sent at once.
async fn burst_in_wide_window(args: &Args) {
    let mut limits = Limits::default();
    limits.min_in_flight_requests = args.operations;
    let builder = zk_tokio::builder(&args.server).expect("the address is valid").session_timeout(burst::TIMEOUT);
    let client = builder.limits(limits).connect().await.expect("the server is reachable");
    zk_client::burst::<Tokio>(client, args).await;
}

fn main() {
    let mut args = Args::from_command_line();
    if args.workload.is_tls() {
        let port = args.server.rsplit_once(':').expect("an address has a port").1;
        args.server = format!("tls://localhost:{port}");
    }
    if args.flavour == "wide-window" {
        return tokio_runtime(&args).block_on(burst_in_wide_window(&args));
    }
    block_on_tokio(&args, zk_client::run::<Tokio>(args.clone()));
}
