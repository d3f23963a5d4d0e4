//! The workloads of locks and semaphores, and the steps that they share: acquire in a random way,
//! write to a node that the lock guards, lose or release the guard, and begin again.
//!
//! A `Task` is a handle to a simulated process and its one client. A `Worker` adds the state that
//! all processes share. The `oracle` is the committed history, and `count` only records coverage.
//!
//! A run has three phases: faults are injected, then faults have ended and work finishes, and then
//! the clients close. A *refusal* is a server error that an injected ACL or quota causes.

mod holders;
mod locks;
mod multi_locks;
mod rw_locks;
mod semaphores;

use std::future::Future;

use zk_proto::{client::Error, recipes::SemaphoreError};

use super::script::{Worker, check_none_left};
use super::task::{Attempt, NO_POLL_LIMIT, Pause, Task};
use crate::sim::futures::cancel_after_polls;
use crate::sim::{Oracle, Violation};

pub use holders::Holders;
pub use locks::Locks;
pub use multi_locks::MultiLocks;
pub use rw_locks::RwLocks;
pub use semaphores::Semaphores;

/// The weights with which `draw_plan` picks a way to acquire. `Try`, `Timeout` and `Cancel` each
/// have the weight 1.
#[derive(Clone, Copy)]
struct AttemptWeights {
    /// Waits without a time limit.
    waits: usize,
    /// Like `waits`, but the plan also sets `operator_interferes`.
    waits_with_deletion: usize,
}

struct AcquirePlan {
    attempt: Attempt,
    /// Whether one of the recipe's nodes is deleted during the attempt, as if by hand.
    operator_interferes: bool,
}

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
            contender.create_empty_nodes(guarded).await;
            // Repeats until faults end. The client then stays open, so that leaked nodes remain.
            contender.repeat_then_idle(Pause { max_ms: 500 }, async || round(&contender).await).await;
        });
    }
}

/// Checks that no node of a holder or a waiter is left below these parents.
fn check_all_free(parents: &[&str], oracle: &Oracle) -> Result<(), Violation> {
    check_none_left(parents.iter().flat_map(|parent| oracle.children(parent)), "no client holds or waits")
}

/// # Locks and semaphores
impl Task {
    fn draw_plan(&self, weights: AttemptWeights, max_polls_before_cancel: usize) -> AcquirePlan {
        // Draws 0 to 2 are `Try`, `Timeout` and `Cancel`. The waits with a deletion come next,
        // and the plain waits last.
        let deletion_draws = 3..3 + weights.waits_with_deletion;
        let draw = self.below(deletion_draws.end + weights.waits);
        let attempt = match draw {
            0 => Attempt::Try,
            1 => Attempt::Timeout(self.millis(1, 3_000)),
            2 => Attempt::Cancel(self.below(max_polls_before_cancel)),
            _ => Attempt::Wait,
        };
        AcquirePlan { attempt, operator_interferes: deletion_draws.contains(&draw) }
    }

    /// Awaits `call`, or cancels it if `attempt` says so. Returns the guard if it succeeds.
    ///
    /// An error must be explained by a fault, such as a refusal in the subtrees at `roots`. Lock
    /// errors convert to `SemaphoreError`, so one match covers both recipes.
    ///
    /// `stays_in_session` says that the recipe was built with `stay_in_session`. It then fails with
    /// `SessionChanged` after an expiry, instead of continuing in the next session.
    async fn acquire<G, E: Into<SemaphoreError>>(
        &self,
        roots: &[&str],
        attempt: Attempt,
        stays_in_session: bool,
        call: impl Future<Output = Result<Option<G>, E>>,
    ) -> Option<G> {
        // The run fails if `_hang_guard` still exists long after faults have ended.
        let _hang_guard = self.detect_hang(format!("to acquire {}", roots.join(", ")));
        // Records the paths and the start time, so that `check_error` can find the call's refusals.
        let scope = self.call_scope(roots);
        // The coverage counter for an attempt that gets no guard: busy, timed out or cancelled.
        let (failure_counter, max_polls) = match attempt {
            Attempt::Try => ("tried in vain", NO_POLL_LIMIT),
            Attempt::Timeout(_) | Attempt::Wait => ("not had in time", NO_POLL_LIMIT),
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
            Err(error) => self.require(self.has_client_ended(), || format!("acquiring fails: {error}")),
        }
        None
    }

    /// Drops or releases `guard`, at random. `roots` has the same meaning as for `acquire`.
    async fn drop_or_release<G>(&self, roots: &[&str], guard: G, release: impl AsyncFnOnce(G) -> Result<(), Error>) {
        if self.once_in(2) {
            drop(guard);
            self.count("dropped");
        } else {
            self.call_and_count(roots, "released", release(guard)).await;
        }
    }

    /// Deletes the first node below some parents after a pause, as an operator might. `parents` is
    /// called after the pause.
    async fn delete_first_child_after(self, pause: Pause, parents: impl FnOnce(&Self) -> Vec<&'static str>) {
        // The deletion is itself a fault, so it must not happen in the fault-free end of a run. The
        // sleep fails if the client has ended.
        if self.sleep_up_to_ms(pause.max_ms).await.is_err() || self.have_faults_ended() {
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
