//! Code that the queue workloads share: it puts and takes items, and cancels calls at random.
//!
//! In `plain`, a take deletes the item's node. In `work`, a take only reserves the item, and the
//! consumer acknowledges it later. `jobs` uses the runner. `closes` checks what a closing client
//! leaves behind.
//!
//! Each item has unique data, such as `<3-17>` for an item of process 3. So the committed history
//! shows how often it was put, and which session deleted it.

/// Evaluates an expression with the queue inside an `AnyQueue`, an enum that `plain` and `work`
/// each define. The list must name all its variants:
/// `with_queue!(queue, Plain | Ids, inner => inner.take().await)`.
macro_rules! with_queue {
    ($queue:expr, $($kind:ident)|+, $inner:ident => $do:expr) => {
        match $queue {
            $(AnyQueue::$kind($inner) => $do,)+
        }
    };
}

/// Like `with_queue!`, but wraps the result in the same variant of `AnyQueue` again.
macro_rules! map_queue {
    ($queue:expr, $($kind:ident)|+, $inner:ident => $do:expr) => {
        match $queue {
            $(AnyQueue::$kind($inner) => AnyQueue::$kind($do),)+
        }
    };
}

mod closes;
mod jobs;
mod plain;
mod work;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::future::Future;
use std::time::Duration;

use zk_proto::{
    SessionId,
    client::{Error, ErrorKind, States},
    code::ErrorCode,
    recipes::ensure_path,
    session::State,
};

use super::counter;
use super::registry::Registry;
use super::task::{Attempt, ClientEnded, Pause, Task};
use crate::sim::check::exceptions::Exception;
use crate::sim::futures::{cancel_after_polls, inspect_polls, until_phase};
use crate::sim::{Phase, Violation, report::ensure};

pub use closes::Closes;
pub use jobs::Jobs;
pub use plain::Queues;
pub use work::WorkQueues;

/// The choices for `keep_list_above`, the queue length above which a consumer reuses its child
/// list. Most are low, because simulated queues are short. 0 is listed twice to make it more
/// likely.
const KEEP_LIST_THRESHOLDS: [usize; 4] = [0, 0, 2, 100];

/// How long a burst of takes lasts, and how often one begins.
const BURST_MS: u64 = 400;
const BURST_INTERVAL_MS: u64 = 5_000;

/// A child that the recipe did not create and must ignore.
const FOREIGN_CHILD: &str = "stranger";

/// The length of the counter at the end of a sequential node's name.
const SEQUENCE_DIGITS: usize = 10;

/// How a take has ended, unless it has failed.
enum TakeOutcome<T> {
    Got(T),
    /// The call has returned `None`, which says that it has found no free item.
    NoItem,
    /// An `Attempt::Timeout` has given up in an outage, or after losing its races.
    TimedOut,
    /// The call was dropped: for `Attempt::Cancel`, or because the run has ended.
    Cancelled,
}

/// Paces and runs the takes of all processes, and records what the final checks need.
#[derive(Default)]
struct Processes {
    /// Whether consumers let items pile up, and then all take at once.
    take_in_bursts: bool,
    /// The queue name of each take that waits without a time limit. The final checks fail if a take
    /// still waits although its queue has an item for it.
    waiting_takes: Registry<&'static str>,
    /// The sessions that each process has had, in order, by process number.
    sessions: RefCell<BTreeMap<u32, Vec<SessionId>>>,
    /// The messages of the takes that have failed, by process number.
    take_errors: RefCell<BTreeMap<u32, Vec<String>>>,
}

impl Processes {
    /// Records the sessions of a process until its client ends.
    async fn record_sessions(&self, process: u32, mut states: States) {
        while let Some(state) = states.next().await {
            if let State::Connected { session, .. } = state {
                let mut all = self.sessions.borrow_mut();
                let sessions = all.entry(process).or_default();
                if sessions.last() != Some(&session) {
                    sessions.push(session);
                }
            }
        }
    }

    fn sessions_of(&self, process: u32) -> Vec<SessionId> {
        self.sessions.borrow().get(&process).cloned().unwrap_or_default()
    }

    /// Sleeps between two takes: for a random time, or until the next burst.
    async fn sleep_between_takes(&self, task: &Task, pause: Pause) -> Result<(), ClientEnded> {
        if !self.take_in_bursts {
            return task.sleep_up_to_ms(pause.max_ms).await;
        }
        let now_ms = task.now().as_nanos() / 1_000_000;
        let since_burst_start_ms = now_ms % BURST_INTERVAL_MS;
        let is_in_burst = since_burst_start_ms < BURST_MS;
        let sleep_ms = if is_in_burst { 1 } else { BURST_INTERVAL_MS - since_burst_start_ms };
        task.sleep(Duration::from_millis(sleep_ms)).await
    }

    /// Awaits `call`, which takes an item, or cancels it as `attempt` says. Counts the outcome.
    ///
    /// With `Attempt::Wait`, calls `on_poll` before each poll of `call`, for example so that the
    /// workload can count the polls. Other attempts ignore `on_poll`.
    async fn run_take<T>(
        &self,
        task: &Task,
        queue: &'static str,
        attempt: Attempt,
        call: impl Future<Output = Result<Option<T>, Error>>,
        on_poll: impl FnMut(),
    ) -> Result<TakeOutcome<T>, Error> {
        let finished = match attempt {
            // These calls end by themselves: `call` already includes the timeout.
            Attempt::Try | Attempt::Timeout(_) => Some(call.await),
            Attempt::Cancel(polls) => {
                until_phase(task, Phase::Leaving, cancel_after_polls(call, polls)).await.flatten()
            }
            Attempt::Wait => {
                // The take stays in `waiting_takes` until this guard is dropped.
                let _waiting = self.waiting_takes.add(task, queue);
                until_phase(task, Phase::Leaving, inspect_polls(call, on_poll)).await
            }
        };
        let Some(result) = finished else {
            if matches!(attempt, Attempt::Cancel(_)) {
                task.count(counter::TAKE_CANCELLED);
            }
            return Ok(TakeOutcome::Cancelled);
        };
        let is_timed_out = result.as_ref().is_err_and(|error| matches!(error.kind(), ErrorKind::TimedOut { .. }));
        let has_lost_races = result.as_ref().is_err_and(|error| error.to_string().contains("other consumers"));
        let is_explained = has_lost_races || !task.client.state().is_connected();
        if is_timed_out && matches!(attempt, Attempt::Timeout(_)) && is_explained {
            return Ok(TakeOutcome::TimedOut);
        }
        if let Err(error) = &result {
            self.take_errors.borrow_mut().entry(task.process_number()).or_default().push(error.to_string());
        }
        match (result?, attempt) {
            (Some(item), Attempt::Try) => {
                task.count(counter::TRY_SUCCEEDED);
                Ok(TakeOutcome::Got(item))
            }
            (Some(item), _) => Ok(TakeOutcome::Got(item)),
            (None, Attempt::Try) => {
                task.count(counter::TRY_GOT_NOTHING);
                Ok(TakeOutcome::NoItem)
            }
            (None, _) => {
                task.count(counter::TIMED_OUT);
                Ok(TakeOutcome::NoItem)
            }
        }
    }

    /// Returns whether two takes of the task's process may have failed at the entry at `path`. The
    /// error of a refused divert names the dead letters instead.
    fn may_have_set_aside(&self, task: &Task, path: &str) -> bool {
        let name = zk_proto::path::name(path);
        let all_errors = self.take_errors.borrow();
        let errors = all_errors.get(&task.process_number()).into_iter().flatten();
        let failures = errors.filter(|error| error.contains(name) || error.contains("-dead")).count();
        task.allow_if(failures >= 2, Exception::SetAside)
    }
}

impl Task {
    /// Returns whether the client still takes items: until `Phase::Leaving` begins, or the client
    /// has ended.
    fn should_keep_taking(&self) -> bool {
        self.phase() < Phase::Leaving && !self.has_client_ended()
    }

    /// Draws how to take the next item. Once faults have ended, consumers always wait: repeated
    /// attempts would keep the run from coming to rest.
    fn draw_take(&self) -> Attempt {
        if self.have_faults_ended() {
            return Attempt::Wait;
        }
        match self.random_below(8) {
            0 | 1 => Attempt::Try,
            2 => Attempt::Timeout(self.random_millis(1, 2_000)),
            // The number of polls selects the await at which the take is dropped.
            3 => Attempt::Cancel(self.random_below(14)),
            _ => Attempt::Wait,
        }
    }

    /// Awaits `call`, which puts an item, and counts the outcome. Returns `None` if `call` was
    /// cancelled: after `max_polls` polls, or when `Phase::Leaving` begins.
    ///
    /// `roots` are the subtrees that `call` uses.
    async fn run_put(
        &self,
        roots: &[&str],
        call: impl Future<Output = Result<(), Error>>,
        max_polls: usize,
    ) -> Option<Result<(), Error>> {
        let scope = self.call_scope(roots);
        let outcome = until_phase(self, Phase::Leaving, cancel_after_polls(call, max_polls)).await.flatten();
        match &outcome {
            Some(Ok(())) => self.count("put"),
            Some(Err(error)) => match error.kind() {
                ErrorKind::Lost => self.count(counter::PUT_UNKNOWN),
                ErrorKind::QueueFull => self.count("put refused: full"),
                _ => self.check_error(&scope, error),
            },
            None => self.count(counter::PUT_CANCELLED),
        }
        outcome
    }

    /// Creates a child in a container once faults have ended. Servers delete an empty container,
    /// and a waiting take recreates it. Without the child, this would repeat forever, and the run
    /// would never come to rest.
    async fn prevent_container_deletion(self, container: String) {
        self.reached(Phase::Settling).await;
        let child = format!("{container}/{FOREIGN_CHILD}");
        while !self.has_client_ended() {
            let container_exists = ensure_path(&self.client, &container, None).await.is_ok();
            let child_exists = match self.client.create(&child, b"").await {
                Ok(_) => true,
                Err(error) => error.code() == Some(ErrorCode::NodeExists),
            };
            if container_exists && child_exists {
                break;
            }
            if let Err(ClientEnded) = self.sleep(Duration::from_millis(100)).await {
                break;
            }
        }
        self.wait_for_shutdown().await;
    }
}

/// Checks that the outcome of a put agrees with the number of nodes created for the item `text`.
fn check_put(text: &str, outcome: Option<&Result<(), Error>>, created_nodes: usize) -> Result<(), Violation> {
    let is_wrong = match outcome {
        Some(Ok(())) => created_nodes == 0,
        Some(Err(error)) => error.is_certainly_not_applied() && created_nodes > 0,
        // A put that has not returned promises nothing.
        None => false,
    };
    ensure(!is_wrong, "put", || format!("the put of {text} returned {outcome:?}, but created {created_nodes} nodes"))
}

/// Extracts an item's text, such as `<3-17>`, from the data of its node. The angle brackets set it
/// apart from the bytes that Curator's format adds.
fn item_text(data: &[u8]) -> String {
    let start = data.iter().position(|byte| *byte == b'<').unwrap_or(data.len());
    let text = &data[start..];
    let end = text.iter().position(|byte| *byte == b'>').map_or(text.len(), |end| end + 1);
    String::from_utf8_lossy(&text[..end]).into_owned()
}
