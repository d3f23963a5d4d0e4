//! The workloads for clients with blocking calls.

use std::{thread, time::Instant};

use crate::{Args, Latencies, LatencySampler, Measurement};

/// Calls `run` to warm up and again to measure, and prints the cost. The argument of `run` is the
/// number of operations to perform.
pub fn measure<T>(args: &Args, mut run: impl FnMut(usize) -> T) -> T {
    run(args.warm_up());
    let measurement = Measurement::begin();
    let output = run(args.operations);
    measurement.print(args);
    output
}

/// Measures one call at a time.
pub fn one_by_one<T>(args: &Args, mut call: impl FnMut() -> T) {
    let run = |count| {
        let mut latencies = Latencies::with_capacity(count);
        for _ in 0..count {
            let began = Instant::now();
            call();
            latencies.record(began.elapsed());
        }
        latencies
    };
    measure(args, run).print_percentiles();
}

/// Measures threads that each make one call at a time.
pub fn on_threads<T>(args: &Args, threads: usize, call: impl Fn() -> T + Sync) {
    let run = |count: usize| {
        let worker = || {
            // Times only a sample of the calls, so that reading the clock does not limit
            // throughput.
            let mut sampler = LatencySampler::default();
            for _ in 0..count / threads {
                sampler.begin();
                call();
                sampler.end();
            }
            sampler.into_latencies()
        };
        thread::scope(|scope| {
            let handles: Vec<_> = (0..threads).map(|_| scope.spawn(worker)).collect();
            let mut latencies = Latencies::default();
            for handle in handles {
                latencies.merge(handle.join().expect("a thread does not panic"));
            }
            latencies
        })
    };
    measure(args, run).print_percentiles();
}
