//! The workloads of locks and semaphores, and the steps that they share: acquire in a random way,
//! write to a node that the lock protects, lose or release the lock, and begin again.

mod holders;
mod locks;
mod multi_locks;
mod rw_locks;
mod semaphores;

use std::future::Future;

use zk_proto::client::{Error, ErrorKind};

use super::counter;
use super::script::{Worker, check_none_left};
use super::task::{Attempt, NO_POLL_LIMIT, Pause, Task};
use crate::sim::futures::cancel_after_polls;
use crate::sim::{Oracle, Violation};

pub use holders::Holders;
pub use locks::Locks;
pub use multi_locks::MultiLocks;
pub use rw_locks::RwLocks;
pub use semaphores::Semaphores;

/// How likely `draw_plan` is to pick a wait without a time limit. `Try`, `Timeout` and `Cancel`
/// each have the weight 1.
#[derive(Clone, Copy)]
struct WaitWeights {
    undisturbed: usize,
    with_deletion: usize,
}

struct AcquirePlan {
    attempt: Attempt,
    /// Whether an operator deletes one of the recipe's nodes during the attempt.
    with_deletion: bool,
}

/// Selects the node below which an operator deletes a child.
#[derive(Clone, Copy)]
enum Parent {
    Random(&'static [&'static str]),
    FirstNonEmpty(&'static [&'static str]),
}

/// Starts up to `max_tasks` tasks. Each creates the `data_nodes`, to which holders write, and then
/// repeats `round`.
fn spawn_contenders<S: 'static>(
    worker: &Worker<S>,
    max_tasks: usize,
    data_nodes: &'static [&'static str],
    round: impl AsyncFn(&Worker<S>) + Copy + 'static,
) {
    for _ in 0..worker.random_between(1, max_tasks) {
        let contender = worker.clone();
        worker.spawn(async move {
            contender.create_empty_nodes(data_nodes).await;
            contender.repeat_then_idle(Pause { max_ms: 500 }, async || round(&contender).await).await;
        });
    }
}

/// Checks that no node of a holder or a waiter is left below these parents.
fn check_all_free(parents: &[&str], oracle: &Oracle) -> Result<(), Violation> {
    check_none_left(parents.iter().flat_map(|parent| oracle.children(parent)), "no client holds or waits")
}

impl Task {
    /// Draws a way to acquire. Five of eight attempts wait without a time limit.
    fn draw_attempt(&self, max_polls_before_cancel: usize) -> Attempt {
        self.draw_plan(WaitWeights { undisturbed: 5, with_deletion: 0 }, max_polls_before_cancel).attempt
    }

    /// Draws a way to acquire, and whether an operator disturbs it.
    fn draw_plan(&self, weights: WaitWeights, max_polls_before_cancel: usize) -> AcquirePlan {
        // Draws 0 to 2 are `Try`, `Timeout` and `Cancel`. The waits with a deletion come next,
        // and the undisturbed ones last.
        let deletion_draws = 3..3 + weights.with_deletion;
        let draw = self.random_below(deletion_draws.end + weights.undisturbed);
        let attempt = match draw {
            0 => Attempt::Try,
            1 => Attempt::Timeout(self.random_millis(1, 3_000)),
            2 => Attempt::Cancel(self.random_below(max_polls_before_cancel)),
            _ => Attempt::Wait,
        };
        AcquirePlan { attempt, with_deletion: deletion_draws.contains(&draw) }
    }

    /// Awaits `call`, and returns its guard. Returns `None` if the recipe was busy, or the call
    /// timed out, was cancelled or failed.
    ///
    /// `call` must use the recipe's method for `attempt`, such as `acquire_now` for `Try`. Only the
    /// cancelling of `Attempt::Cancel` is done here.
    ///
    /// An error must be explained by a fault, such as a refusal in the subtrees at `roots`.
    ///
    /// `stays_in_session` says that the recipe was built with `stay_in_session`. It then fails with
    /// `SessionChanged` after an expiry, instead of continuing in the next session.
    async fn await_attempt<G>(
        &self,
        roots: &[&str],
        attempt: Attempt,
        stays_in_session: bool,
        call: impl Future<Output = Result<Option<G>, Error>>,
    ) -> Option<G> {
        let _hang_guard = self.detect_hang(format!("to acquire {}", roots.join(", ")));
        let scope = self.call_scope(roots);
        let max_polls = match attempt {
            Attempt::Cancel(polls) => polls,
            Attempt::Try | Attempt::Timeout(_) | Attempt::Wait => NO_POLL_LIMIT,
        };
        let no_guard_counter = match attempt {
            Attempt::Try => counter::TRY_GOT_NOTHING,
            // A `Wait` ends with a guard or an error, so its counter is never used. It is listed
            // here only to complete the match.
            Attempt::Timeout(_) | Attempt::Wait => counter::TIMED_OUT,
            Attempt::Cancel(_) => counter::ACQUIRE_CANCELLED,
        };
        // A cancelled call counts as one that got no guard.
        let outcome = cancel_after_polls(call, max_polls).await.unwrap_or(Ok(None));
        match outcome {
            Ok(Some(guard)) => return Some(guard),
            Ok(None) => self.count(no_guard_counter),
            // No server has shown a rival in time.
            Err(error)
                if matches!(error.kind(), ErrorKind::TimedOut { .. }) && matches!(attempt, Attempt::Timeout(_)) =>
            {
                self.count(no_guard_counter)
            }
            Err(error) if *error.kind() == ErrorKind::SessionChanged && stays_in_session => {
                self.count(counter::ACQUIRE_ENDED_WITH_SESSION)
            }
            Err(error) => self.check_error(&scope, &error),
        }
        None
    }

    /// Drops or releases `guard`, at random. A refusal in the subtrees at `roots` excuses an error.
    async fn drop_or_release<G>(&self, roots: &[&str], guard: G, release: impl AsyncFnOnce(G) -> Result<(), Error>) {
        if self.once_in(2) {
            drop(guard);
            self.count("dropped");
        } else {
            self.call_and_count(roots, "released", release(guard)).await;
        }
    }

    /// Deletes the first child of a node after a pause, as an operator might.
    async fn delete_first_child_after(self, pause: Pause, parent: Parent) {
        // The deletion is itself a fault, so it must not happen in the fault-free end of a run. The
        // sleep fails if the client has ended.
        if self.sleep_up_to_ms(pause.max_ms).await.is_err() || self.have_faults_ended() {
            return;
        }
        let parents = match parent {
            Parent::Random(paths) => vec![self.choose(paths)],
            Parent::FirstNonEmpty(paths) => paths.to_vec(),
        };
        let first = |oracle: &Oracle| parents.iter().find_map(|path| oracle.children(path).next().map(str::to_owned));
        if let Some(found) = self.oracle(first) {
            self.note(|| format!("deletes {found}"));
            _ = self.client.delete(&found).await;
        }
    }
}
