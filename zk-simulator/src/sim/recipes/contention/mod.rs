//! The workloads of locks and semaphores, and the steps that they share: acquire in a random way,
//! write to a node that the lock guards, lose or release the guard, and begin again.
//!
//! Begin with `locks`.

mod holders;
mod locks;
mod multi_locks;
mod rw_locks;
mod semaphores;

use std::future::Future;

use zk_proto::{client::Error, recipes::SemaphoreError};

use super::script::{Worker, check_none_left};
use super::task::{Attempt, Task};
use crate::sim::futures::cancel_after_polls;
use crate::sim::{Oracle, Violation};

pub use holders::Holders;
pub use locks::Locks;
pub use multi_locks::MultiLocks;
pub use rw_locks::RwLocks;
pub use semaphores::Semaphores;

/// Starts up to `max_tasks` tasks. Each creates the guarded nodes, and then repeats `round`.
fn spawn_contenders<S: 'static>(
    worker: &Worker<S>,
    max_tasks: usize,
    guarded: &'static [&'static str],
    round: impl AsyncFn(&Worker<S>) + Copy + 'static,
) {
    for _ in 0..worker.between(1, max_tasks) {
        let contender = worker.clone();
        worker.spawn(async move {
            contender.create_all(guarded).await;
            // Pauses up to 500 ms between rounds, and then keeps the client until the run ends.
            contender.repeat_then_wait(500, async || round(&contender).await).await;
        });
    }
}

/// Checks that no node of a holder or a waiter is left below these parents.
fn check_all_free(parents: &[&str], oracle: &Oracle) -> Result<(), Violation> {
    check_none_left(parents.iter().flat_map(|parent| oracle.children(parent)), "no client holds or waits")
}

/// # Locks and semaphores
impl Task {
    /// Draws a way to acquire: without waiting, with a timeout, cancelled after some polls, or by
    /// waiting. The first three each have a chance of one in `choices`. `Wait` takes the remaining
    /// draws, and carries the drawn number (3 or more).
    fn draw_attempt(&self, choices: usize, max_polls: usize) -> Attempt {
        match self.below(choices) {
            0 => Attempt::Try,
            1 => Attempt::Timeout(self.millis(1, 3_000)),
            2 => Attempt::Cancel(self.below(max_polls)),
            choice => Attempt::Wait(choice),
        }
    }

    /// Awaits `call`, or cancels it if `attempt` says so. Returns the guard if it succeeds.
    ///
    /// `roots` are the subtrees that the call uses, and `stays_in_session` is whether the recipe
    /// was built with `stay_in_session`. The errors of locks convert to `SemaphoreError` too.
    async fn acquire<G, E: Into<SemaphoreError>>(
        &self,
        roots: &[&str],
        attempt: Attempt,
        stays_in_session: bool,
        call: impl Future<Output = Result<Option<G>, E>>,
    ) -> Option<G> {
        let _call = self.track_call(format!("to acquire {}", roots.join(", ")));
        // Lets `check_error` accept an error if a server has refused a request in these subtrees.
        let scope = self.scope(roots);
        let no_poll_limit = usize::MAX;
        let (failure_counter, max_polls) = match attempt {
            Attempt::Try => ("tried in vain", no_poll_limit),
            Attempt::Timeout(_) | Attempt::Wait(_) => ("not had in time", no_poll_limit),
            Attempt::Cancel(polls) => ("given up", polls),
        };
        // A cancelled call counts as one that got no guard.
        let outcome = cancel_after_polls(call, max_polls).await.unwrap_or(Ok(None));
        match outcome.map_err(E::into) {
            Ok(Some(guard)) => return Some(guard),
            Ok(None) => self.count(failure_counter),
            Err(SemaphoreError::Client(Error::SessionChanged)) if stays_in_session => {
                self.count("stayed in its session")
            }
            Err(SemaphoreError::Client(error)) => self.check_error(&scope, &error),
            Err(error) => self.require(self.has_ended(), || format!("acquiring fails: {error}")),
        }
        None
    }

    /// Drops a guard, or releases it and waits for that.
    async fn release<G>(
        &self,
        roots: &[&str],
        guard: G,
        by_drop: bool,
        release: impl AsyncFnOnce(G) -> Result<(), Error>,
    ) {
        if by_drop {
            drop(guard);
            self.count("dropped");
        } else {
            self.call_and_count(roots, "released", release(guard)).await;
        }
    }

    /// Deletes the first node below some parents after a pause, as an operator might. `parents` is
    /// called after the pause.
    async fn delete_a_node(self, longest_pause_ms: u64, parents: impl FnOnce(&Self) -> Vec<&'static str>) {
        if !self.sleep_up_to(longest_pause_ms).await || self.is_settling() {
            return;
        }
        let parents = parents(&self);
        let first = |oracle: &Oracle| parents.iter().find_map(|path| oracle.children(path).next().map(str::to_owned));
        if let Some(found) = self.oracle(first) {
            self.note(|| format!("deletes {found}"));
            _ = self.client.delete(&found).await;
        }
    }
}
