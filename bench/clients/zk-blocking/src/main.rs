//! This project's client for threads.

use std::{collections::VecDeque, future::Future, thread, time::Duration};

use bench_harness::{Order, SMALL, SMALL_DATA, TASKS, WINDOW, Workload, blocking, next_node};
use zk_blocking::{Client, ResponseFuture, Wait};
use zk_client::Runtime;

fn main() {
    let order = Order::from_args();
    if !matches!(order.workload, Workload::OneByOne | Workload::Reads | Workload::Writes | Workload::Crowd) {
        return zk_client::run::<Threads>(order).wait();
    }
    let client = zk_blocking::connect(&order.server).expect("a server is there");
    let read = |path: &str| client.get_data(path).wait().expect("it is there");
    match order.workload {
        Workload::OneByOne => blocking::one_by_one(&order, || read(SMALL)),
        Workload::Reads => pipeline(&order, || client.get_data(next_node()).send()),
        Workload::Writes => pipeline(&order, || client.set_data(SMALL, &SMALL_DATA).send()),
        _ => blocking::crowd(&order, TASKS, || read(next_node())),
    }
}

/// Runs one thread with a thousand requests in flight.
fn pipeline<T>(order: &Order, call: impl Fn() -> ResponseFuture<T>) {
    blocking::measure(order, |count| {
        let mut calls = VecDeque::with_capacity(WINDOW);
        let mut started = 0;
        loop {
            while started < count && calls.len() < WINDOW {
                calls.push_back(call());
                started += 1;
            }
            match calls.pop_front() {
                Some(call) => _ = call.wait().expect("it succeeds"),
                None => break,
            }
        }
    });
}

/// The workloads of a single thread.
struct Threads;

impl Runtime for Threads {
    async fn connect(server: &str, timeout: Duration) -> Client {
        let builder = zk_blocking::builder(server).expect("a good address");
        builder.session_timeout(timeout).connect().await.expect("a server is there")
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
