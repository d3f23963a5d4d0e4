//! Helpers for tests in which `--timeout` must expire at a certain step, or not at all.
//!
//! The option also limits connecting and each earlier request. So on a busy machine, a short value
//! can end the command before it reaches that step.

use crate::{
    exit,
    support::{Outcome, Zk},
};

/// The `--timeout` of a command that an outage interrupts between its writes. Such a command cannot
/// simply run again, so the value leaves ample time for the requests before the outage.
pub(crate) const OUTAGE_TIMEOUT: &str = "4s";

/// Calls `attempt` with ever longer values for `--timeout`. It returns `None` if the command timed
/// out too early.
#[track_caller]
pub(crate) fn with_growing_timeout<T>(attempt: impl FnMut(&'static str) -> Option<T>) -> T {
    ["300ms", "2s", "8s"].into_iter().find_map(attempt).expect("the command never reaches the step that must time out")
}

/// Runs a completion of node paths until `is_complete` accepts it, at most three times, and returns
/// the last result. `zk complete` gives up after two seconds, whatever its `--timeout`.
pub(crate) fn retry_completion<T>(mut attempt: impl FnMut() -> T, is_complete: impl Fn(&T) -> bool) -> T {
    (0..2).map(|_| attempt()).find(is_complete).unwrap_or_else(attempt)
}

impl Zk {
    /// Runs `zk complete --literal` for a typed line, and runs it again if it times out.
    pub(crate) fn complete(&self, line: &str) -> Outcome {
        retry_completion(
            || self.run_words(&["complete", "--literal", "--", line]),
            |outcome| outcome.code != Some(exit::CONNECTION),
        )
    }

    /// Asserts that a command ends at its `--timeout` with this exit code and these messages, in
    /// which `TIMEOUT` stands for the option's value. The command may run several times.
    #[track_caller]
    pub(crate) fn times_out(&self, line: &str, code: i32, messages: &[&str]) {
        let outcome = with_growing_timeout(|timeout| {
            let mut outcome = self.run(&format!("--timeout {timeout} {line}"));
            println!("{outcome}");
            outcome.stderr = outcome.stderr.replace(&format!(" {timeout}"), " TIMEOUT");
            let has_messages = messages.iter().all(|message| outcome.stderr.contains(message));
            // `wait` has its own exit code, even if its first read is too slow.
            let is_too_early =
                outcome.code == Some(exit::CONNECTION) || outcome.stderr.contains("the state of the node is unknown");
            (has_messages || !is_too_early).then_some(outcome)
        });
        outcome.fails(code, messages);
    }
}
