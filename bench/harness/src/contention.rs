//! The operation counter that the programs of the workload `contention` report to the runner.

use std::{
    io,
    process::exit,
    sync::atomic::{AtomicU64, Ordering},
};

static OPERATIONS: AtomicU64 = AtomicU64::new(0);

/// Adds completed operations to the counter.
pub fn count_operations(operations: usize) {
    OPERATIONS.fetch_add(operations as u64, Ordering::Relaxed);
}

/// Prints `ready`, and answers each line of stdin with the number of operations so far. Ends the
/// process when stdin closes.
pub fn report() {
    println!("ready");
    for _ in io::stdin().lines().map_while(Result::ok) {
        println!("{}", OPERATIONS.load(Ordering::Relaxed));
    }
    exit(0);
}
