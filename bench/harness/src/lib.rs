//! Workloads, arguments and measurements that the benchmark's client programs share.
//!
//! Each client is a program, called as `CLIENT WORKLOAD HOST:PORT OPERATIONS FLAVOUR`. It warms up,
//! measures, and prints lines with a name and a number, which the runner collects. A *flavour* is a
//! variant of the program, such as `ct` for tokio's current-thread runtime.

mod args;
pub mod blocking;
pub mod burst;
mod client;
pub mod contention;
pub mod fleet;
mod idle;
mod measure;
pub mod requests;
mod watching;

use std::sync::{
    LazyLock,
    atomic::{AtomicUsize, Ordering},
};

pub use args::{Args, Workload};
pub use client::{Client, block_on_tokio, pipeline, run, run_on_tokio, tokio_runtime};
pub use measure::{
    Latencies, LatencySampler, Measurement, cpu_time, print_metric, raise_file_limit, resident_bytes, thread_count,
};

/// A node with 100 bytes of data.
pub const SMALL_NODE: &str = "/bench/small";
/// A node with [`LARGE_BYTES`] of data.
pub const LARGE_NODE: &str = "/bench/big";
/// The data of small writes.
pub const SMALL_DATA: [u8; 100] = [b'x'; 100];
/// The data of large writes.
pub static LARGE_DATA: [u8; LARGE_BYTES] = [b'z'; LARGE_BYTES];
/// The size of large nodes: half of the default `jute.maxbuffer`.
pub const LARGE_BYTES: usize = 512 * 1024;
/// The number of requests in flight in pipelined workloads.
pub const WINDOW: usize = 1000;
/// The number of operations per `multi`, for client libraries that do not batch by themselves.
pub const BATCH: usize = 250;
/// The number of tasks or threads that share a session.
pub const TASKS: usize = 256;
/// The number of large requests in flight.
pub const LARGE_WINDOW: usize = 8;
/// A write to this node makes `bench-server` fire all watches of the connection.
pub const FIRE: &str = "/bench/fire";
/// A write to this node makes `bench-server` close the connection after the reply.
pub const DROP: &str = "/bench/drop";
/// A read of this node returns the milliseconds from [`DROP`] until the client had set all its
/// watches again. The data is empty until then.
pub const REWATCHED: &str = "/bench/rewatched";
/// A read of this node returns the number of heartbeats that the server has answered.
pub const PINGS: &str = "/bench/pings";
/// The session timeout of idle sessions.
pub const IDLE_TIMEOUT_MS: u64 = 3000;

/// The root of the tree that caches are filled with.
pub const TREE: &str = "/bench/tree";
/// The number of leaves under each child of [`TREE`].
pub const TREE_CHILDREN: usize = 100;

/// Returns the paths of a tree with about this many nodes, parents first.
pub fn tree_paths(nodes: usize) -> impl Iterator<Item = String> {
    let parents = nodes / (TREE_CHILDREN + 1);
    let below = (0..parents).flat_map(|parent| {
        let parent = format!("{TREE}/{parent:05}");
        let children: Vec<_> = (0..TREE_CHILDREN).map(|child| format!("{parent}/{child:03}")).collect();
        std::iter::once(parent).chain(children)
    });
    std::iter::once(TREE.to_owned()).chain(below)
}

/// The paths of [`WINDOW`] nodes of 100 bytes, so that no two reads in flight share a node.
pub static NODES: LazyLock<Vec<String>> =
    LazyLock::new(|| (0..WINDOW).map(|number| format!("/bench/n-{number:03}")).collect());

/// Returns each of the [`NODES`] in turn.
pub fn next_node() -> &'static str {
    static NEXT: AtomicUsize = AtomicUsize::new(0);
    &NODES[NEXT.fetch_add(1, Ordering::Relaxed) % WINDOW]
}

/// Returns whether the next call of [`Workload::Mix`] is a write, which every tenth is.
pub fn is_next_call_a_write() -> bool {
    static CALLS: AtomicUsize = AtomicUsize::new(0);
    CALLS.fetch_add(1, Ordering::Relaxed).is_multiple_of(10)
}

/// Returns the path of a watched node: 18 bytes.
pub fn watched_path(number: usize) -> String {
    format!("/watched/{number:09}")
}
