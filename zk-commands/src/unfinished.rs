//! Says what is done and what is not when an error or a signal ends a command early.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use crate::{
    failure::{Exit, Failure},
    interrupt,
    note::note,
};

/// A count of finished nodes that the thread for signals can read.
#[derive(Clone, Default)]
pub(crate) struct Done(Arc<AtomicU64>);

impl Done {
    /// Counts a node. Never returns after a signal, whose message may have the count already.
    pub(crate) fn add_one(&self) {
        self.0.fetch_add(1, Ordering::Relaxed);
        interrupt::end_if_interrupted();
    }

    pub(crate) fn count(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// As [`report`], for work that counts its nodes in a [`Done`].
pub(crate) fn count<T>(
    describe: impl Fn(u64) -> String + Clone + Send + 'static,
    work: impl FnOnce(&Done) -> Result<T, Failure>,
) -> Result<T, Failure> {
    let done = Done::default();
    let shared = done.clone();
    report(move || shared.count(), describe, || work(&done))
}

/// Runs `work`. If it ends early, describes the state by the number of nodes that are `done`,
/// unless it was refused before the first.
pub(crate) fn report<T>(
    done: impl Fn() -> u64 + Clone + Send + 'static,
    describe: impl Fn(u64) -> String + Clone + Send + 'static,
    work: impl FnOnce() -> Result<T, Failure>,
) -> Result<T, Failure> {
    let count = done.clone();
    let state = move || describe(count());
    let at_signal = state.clone();
    let _at_signal = interrupt::before_exit(move |_| note(format_args!("zk: interrupted: {}", at_signal())));
    let outcome = work();
    interrupt::end_if_interrupted();
    outcome.map_err(|failure| match failure {
        Failure::Details(_) if done() > 0 || failure.code() == Exit::Connection as u8 => failure.with_note(state()),
        Failure::Silent(_) => {
            note(format_args!("zk: {}", state()));
            failure
        }
        Failure::Details(_) | Failure::ClosedPipe => failure,
    })
}

/// Runs `work`, which sends one transaction.
pub(crate) fn transaction<T>(work: impl FnOnce() -> T) -> T {
    let _at_signal =
        interrupt::before_exit(|_| note("zk: interrupted: the transaction is applied as a whole or not at all"));
    work()
}
