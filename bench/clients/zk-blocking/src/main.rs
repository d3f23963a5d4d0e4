//! Benchmarks this project's blocking client.
//!
//! Small reads and writes use blocking calls. The other workloads run the async benchmark code of
//! `zk_client`, and block on it with `wait()`.

use std::{collections::VecDeque, future::Future, thread, time::Duration};

use bench_harness::{Args, SMALL_DATA, SMALL_NODE, TASKS, WINDOW, Workload, blocking, next_node};
use zk_blocking::{Client, ResponseFuture, Wait};
use zk_client::Runtime;

fn main() {
    let args = Args::from_command_line();
    if !matches!(
        args.workload,
        Workload::OneByOne | Workload::Reads | Workload::Writes | Workload::Tasks | Workload::Threads
    ) {
        return zk_client::run::<Threads>(args).wait();
    }
    let client = zk_blocking::connect(&args.server).expect("the server is reachable");
    let read = |path: &str| client.get_data(path).wait().expect("the node exists");
    match args.workload {
        Workload::OneByOne => blocking::one_by_one(&args, || read(SMALL_NODE)),
        Workload::Reads => pipeline(&args, || client.get_data(next_node()).send()),
        Workload::Writes => pipeline(&args, || client.set_data(SMALL_NODE, &SMALL_DATA).send()),
        // Only `Workload::Tasks` and `Workload::Threads` are left.
        _ => blocking::on_threads(&args, TASKS, || read(next_node())),
    }
}

/// Measures one thread that keeps `WINDOW` requests in flight.
fn pipeline<T>(args: &Args, call: impl Fn() -> ResponseFuture<T>) {
    blocking::measure(args, |count| {
        let mut calls = VecDeque::with_capacity(WINDOW);
        let mut started = 0;
        loop {
            while started < count && calls.len() < WINDOW {
                calls.push_back(call());
                started += 1;
            }
            match calls.pop_front() {
                Some(call) => _ = call.wait().expect("the request succeeds"),
                None => break,
            }
        }
    });
}

/// Runs the async workloads on plain threads.
struct Threads;

impl Runtime for Threads {
    async fn connect(server: &str, timeout: Duration) -> Client {
        let builder = zk_blocking::builder(server).expect("the address is valid");
        builder.session_timeout(timeout).connect().await.expect("the server is reachable")
    }

    fn spawn<T: Send + 'static>(
        work: impl Future<Output = T> + Send + 'static,
    ) -> impl Future<Output = T> + Send + 'static {
        let thread = thread::spawn(move || Box::pin(work).wait());
        async move { thread.join().expect("a thread does not panic") }
    }

    async fn sleep(time: Duration) {
        thread::sleep(time);
    }
}
