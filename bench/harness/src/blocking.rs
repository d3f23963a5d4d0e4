//! The workloads for clients with blocking calls.

use std::{thread, time::Instant};

use crate::{Latencies, Measure, Order, Sampled};

/// Runs the operations of the warm-up and then the measured ones, and prints their cost. `run` gets
/// their number.
pub fn measure<T>(order: &Order, mut run: impl FnMut(usize) -> T) -> T {
    run(order.warm_up());
    let measure = Measure::begin();
    let output = run(order.operations);
    measure.print(order);
    output
}

/// Measures one call at a time.
pub fn one_by_one<T>(order: &Order, mut call: impl FnMut() -> T) {
    let run = |count| {
        let mut latencies = Latencies::with_capacity(count);
        for _ in 0..count {
            let began = Instant::now();
            call();
            latencies.note(began.elapsed());
        }
        latencies
    };
    measure(order, run).print_metric();
}

/// Measures threads that each make one call at a time.
pub fn crowd<T>(order: &Order, threads: usize, call: impl Fn() -> T + Sync) {
    let run = |count: usize| {
        let member = || {
            let mut sampled = Sampled::default();
            for _ in 0..count / threads {
                sampled.begin();
                call();
                sampled.end();
            }
            sampled.into_latencies()
        };
        thread::scope(|scope| {
            let members: Vec<_> = (0..threads).map(|_| scope.spawn(member)).collect();
            let mut latencies = Latencies::default();
            members.into_iter().for_each(|member| latencies.merge(member.join().expect("a thread does not panic")));
            latencies
        })
    };
    measure(order, run).print_metric();
}
