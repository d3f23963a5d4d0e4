//! Records the calls and writes of the mixed workload, to check that every call returns and that
//! every write was applied as often as its result says.
//!
//! Each write has unique data, so `Oracle::writes_of` finds the transactions that applied it.

use std::collections::BTreeMap;

use bytes::Bytes;
use zk_proto::{Instant, client::Error};

use crate::sim::{Oracle, Violation};

/// What the application knows about a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WriteOutcome {
    /// The call has not returned.
    Open,
    /// The call succeeded.
    Done,
    /// The error guarantees that the write was not applied.
    NotApplied,
    /// The write may have been applied.
    InDoubt,
}

impl WriteOutcome {
    pub(super) fn of<T>(result: &Result<T, Error>) -> Self {
        match result {
            Ok(_) => Self::Done,
            Err(error) if error.is_certainly_not_applied() => Self::NotApplied,
            Err(_) => Self::InDoubt,
        }
    }
}

#[derive(Clone, Debug)]
struct Write {
    process: u32,
    /// Describes the write in messages, such as `set /a`.
    what: String,
    outcome: WriteOutcome,
}

#[derive(Clone, Debug)]
struct PendingCall {
    process: u32,
    what: String,
    since: Instant,
}

/// All calls and writes of a run.
#[derive(Debug, Default)]
pub(crate) struct Ledger {
    /// The writes, by their unique payloads.
    writes: BTreeMap<Bytes, Write>,
    /// The calls that have not returned, by their numbers.
    pending_calls: BTreeMap<u64, PendingCall>,
    last_number: u64,
}

impl Ledger {
    /// Allocates a number that no other call or write has.
    pub(super) fn next_number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }

    /// Records that a call begins. Returns its number.
    pub(super) fn begin_call(&mut self, process: u32, what: &str, since: Instant) -> u64 {
        let call = self.next_number();
        self.pending_calls.insert(call, PendingCall { process, what: what.to_owned(), since });
        call
    }

    pub(super) fn end_call(&mut self, call: u64) {
        self.pending_calls.remove(&call);
    }

    /// Forgets the calls of a process that was killed. Its unfinished writes are now in doubt.
    pub(super) fn killed(&mut self, process: u32) {
        self.pending_calls.retain(|_, call| call.process != process);
        self.writes
            .values_mut()
            .filter(|write| write.process == process && write.outcome == WriteOutcome::Open)
            .for_each(|write| write.outcome = WriteOutcome::InDoubt);
    }

    /// Records a write with a unique payload.
    pub(super) fn begin_write(&mut self, process: u32, payload: &Bytes, what: &str) {
        self.writes.insert(payload.clone(), Write { process, what: what.to_owned(), outcome: WriteOutcome::Open });
    }

    /// Records the outcome that the application saw, and checks it against the committed history.
    pub(super) fn record_outcome(
        &mut self,
        payload: &Bytes,
        outcome: WriteOutcome,
        oracle: &Oracle,
    ) -> Result<(), Violation> {
        let Some(write) = self.writes.get_mut(payload) else { return Ok(()) };
        write.outcome = outcome;
        write.check(oracle.writes_of(payload).len())
    }

    /// Checks that each write was applied as often as its outcome says.
    pub(super) fn check(&self, oracle: &Oracle) -> Result<(), Violation> {
        self.writes.iter().try_for_each(|(payload, write)| write.check(oracle.writes_of(payload).len()))
    }

    pub(super) fn check_nothing_pending(&self) -> Result<(), Violation> {
        match self.pending_calls.values().next() {
            None => Ok(()),
            Some(PendingCall { process, what, since }) => {
                let what = format!("client P{process}: {what} is pending since {since:?}");
                Err(Violation::new("pending", what))
            }
        }
    }
}

impl Write {
    /// Checks that the outcome is right for a write that was applied `times` times.
    fn check(&self, times: usize) -> Result<(), Violation> {
        let is_valid = match self.outcome {
            WriteOutcome::Open | WriteOutcome::InDoubt => times <= 1,
            WriteOutcome::Done => times == 1,
            WriteOutcome::NotApplied => times == 0,
        };
        if is_valid {
            return Ok(());
        }
        let Self { process, what, outcome } = self;
        Err(Violation::new(
            "writes",
            format!("client P{process}: {what} has the outcome {outcome:?}, but was applied {times} times"),
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write(outcome: WriteOutcome) -> Write {
        Write { process: 1, what: "set /a".to_owned(), outcome }
    }

    #[test]
    fn a_write_must_be_applied_as_often_as_its_outcome_says() {
        // Whether each outcome is valid if the write was applied 0, 1 and 2 times.
        let table = [
            (WriteOutcome::Open, [true, true, false]),
            (WriteOutcome::Done, [false, true, false]),
            (WriteOutcome::NotApplied, [true, false, false]),
            (WriteOutcome::InDoubt, [true, true, false]),
        ];
        for (outcome, expected) in table {
            for (times, is_valid) in expected.into_iter().enumerate() {
                assert_eq!(write(outcome).check(times).is_ok(), is_valid, "{outcome:?} {times}");
            }
        }
    }

    #[test]
    fn a_call_that_has_not_ended_is_pending() {
        let mut ledger = Ledger::default();
        let first = ledger.begin_call(1, "get /a", Instant::ORIGIN);
        ledger.begin_call(2, "get /b", Instant::ORIGIN);
        ledger.end_call(first);

        assert!(ledger.check_nothing_pending().unwrap_err().what.contains("P2: get /b"));
        // A killed process can never finish its call, so that call must not count as hanging.
        ledger.killed(2);
        assert_eq!(ledger.check_nothing_pending(), Ok(()));
    }
}
