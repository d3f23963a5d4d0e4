//! Reports partial progress when an error or a signal ends a command early, as in "40 nodes were
//! deleted for certain, and the rest of /app may be left".

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use crate::{
    failure::{Exit, Failure},
    interrupt,
    note::note,
};

/// A count of finished nodes that the signal-handling thread can read.
#[derive(Clone, Default)]
pub(crate) struct CompletedCount(Arc<AtomicU64>);

impl CompletedCount {
    /// Counts a node. If a signal is ending the process, this then blocks forever: the handler may
    /// have printed the count already, so the caller must not go on to further nodes.
    pub(crate) fn add_one(&self) {
        self.0.fetch_add(1, Ordering::Relaxed);
        interrupt::park_if_process_is_ending();
    }

    pub(crate) fn count(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// Like [`report_on_early_end`], for work that counts its nodes in a [`CompletedCount`].
pub(crate) fn count_and_report<T>(
    describe: impl Fn(u64) -> String + Clone + Send + 'static,
    work: impl FnOnce(&CompletedCount) -> Result<T, Failure>,
) -> Result<T, Failure> {
    let done = CompletedCount::default();
    let shared = done.clone();
    report_on_early_end(move || shared.count(), describe, || work(&done))
}

/// Runs `work`, and reports its progress if it fails or is interrupted. `done` returns the number
/// of finished nodes, and `describe` turns that number into the message.
///
/// An error before the first node is done needs no report. A connection error always gets one,
/// because a write may have been applied although its reply was lost.
pub(crate) fn report_on_early_end<T>(
    done: impl Fn() -> u64 + Clone + Send + 'static,
    describe: impl Fn(u64) -> String + Clone + Send + 'static,
    work: impl FnOnce() -> Result<T, Failure>,
) -> Result<T, Failure> {
    let progress_message = {
        let done = done.clone();
        move || describe(done())
    };
    let signal_message = progress_message.clone();
    let _signal_guard =
        interrupt::on_fatal_signal(move |_| note(format_args!("zk: interrupted: {}", signal_message())));
    let outcome = work();
    // If a signal is ending the process, its handler prints the report. Do not print a second one.
    interrupt::park_if_process_is_ending();
    outcome.map_err(|failure| match failure {
        Failure::Details(_) if done() > 0 || failure.is(Exit::Connection) => failure.with_note(progress_message()),
        // The error is already printed, so there is no message to append the progress to. Print it
        // separately, whatever the count.
        Failure::Silent(_) => {
            note(format_args!("zk: {}", progress_message()));
            failure
        }
        Failure::Details(_) | Failure::ClosedPipe => failure,
    })
}

/// Runs `work`, which sends one `multi`. On a signal, tells the user that the `multi` is atomic.
pub(crate) fn transaction<T>(work: impl FnOnce() -> T) -> T {
    let _signal_guard =
        interrupt::on_fatal_signal(|_| note("zk: interrupted: the transaction is applied as a whole or not at all"));
    work()
}
