//! The codec and the checks for two workloads: [`single`] shared values, and [`maps`] of them. Each
//! view must match the committed history.
//!
//! Writers sometimes store invalid data. If a node goes from `7` to `?`, the view must report that
//! the codec has rejected the data, and keep the value 7.
//!
//! Half of the writes have a unique value, by which a [`Ledger`] checks their reported outcomes.

mod maps;
mod single;

use std::cell::{Cell, RefCell};

use bytes::Bytes;
use zk_proto::{
    Zxid,
    client::Error,
    recipes::{CodecError, MapEntry, SharedView, ValueCodec},
    record::Stat,
};

use super::task::Task;
use super::writes::{Cause, Reported};
use crate::sim::check::refusal_log::CallScope;
use crate::sim::{NodeState, Oracle, Violation, report::ensure};

pub use maps::Maps;
pub use single::Values;

/// Data that the codec rejects.
const INVALID_DATA: &[u8] = b"?";

const NOT_SET_FROM_REJECTED_VIEW: &str = "not set: the view was rejected";

/// Numbers in decimal.
#[derive(Clone, Copy, Debug)]
struct Decimal;

impl ValueCodec for Decimal {
    type Value = u64;

    fn read(&self, data: &Bytes) -> Result<u64, CodecError> {
        let text = std::str::from_utf8(data).map_err(CodecError::new)?;
        text.parse().map_err(CodecError::new)
    }

    fn write(&self, value: &u64) -> Bytes {
        value.to_string().into()
    }
}

/// What a view shows of a node that exists.
#[derive(Clone, Copy, Debug)]
struct Seen {
    /// The node's `mzxid`.
    set_by: Zxid,
    /// The last value that the codec has accepted.
    value: Option<u64>,
    /// Whether the codec has rejected the node's current data.
    is_rejected: bool,
}

impl Seen {
    /// Returns `None` if the view shows no node.
    fn of_value(view: &SharedView<u64>) -> Option<Self> {
        Some(Self { set_by: view.set_by()?, value: view.value().copied(), is_rejected: view.rejected().is_some() })
    }

    fn of_entry(entry: &MapEntry<u64>) -> Self {
        Self { set_by: entry.set_by(), value: Some(*entry.value()), is_rejected: entry.rejected().is_some() }
    }
}

/// Values below this repeat, so that clients sometimes write the same data. The others are unique.
const REPEATED_VALUES: u64 = 5;

/// Hands out the values to write, and checks what the recipe reports about the unique ones.
#[derive(Default)]
struct Ledger {
    unique_values: Cell<u64>,
    /// The values whose write was reported as certainly not applied.
    not_applied: RefCell<Vec<u64>>,
}

impl Ledger {
    fn draw_value(&self, task: &Task) -> u64 {
        if task.once_in(2) {
            return task.random_below(REPEATED_VALUES as usize) as u64;
        }
        REPEATED_VALUES + self.unique_values.replace(self.unique_values.get() + 1)
    }

    /// Counts and checks the result of writing `value`. Increments `counter` if it was applied.
    fn record(&self, task: &Task, value: u64, counter: &'static str, reported: Reported) {
        task.count_write(counter, reported);
        if value < REPEATED_VALUES {
            return;
        }
        if reported.is_not_applied() {
            self.not_applied.borrow_mut().push(value);
        }
        let is_committed = task.oracle(|oracle| !oracle.writes_of(&Decimal.write(&value)).is_empty());
        let is_wrong = if is_committed { reported.is_not_applied() } else { reported == Reported::Applied };
        task.ensure(!is_wrong, "outcome", || {
            format!("the write of {value} was reported as {reported:?}, but is_committed is {is_committed}")
        });
    }

    /// Checks that no write was committed after its call had reported it as not applied.
    fn check_at_rest(&self, oracle: &Oracle) -> Result<(), Violation> {
        self.not_applied.borrow().iter().try_for_each(|value| {
            let commits = oracle.writes_of(&Decimal.write(value));
            ensure(commits.is_empty(), "outcome", || {
                format!("the write of {value} was reported as not applied, but committed at {commits:?}")
            })
        })
    }

    /// As `record`, for a conditional write. Returns its zxid if it was applied. After a lost
    /// reply, even an applied write may have no `Stat`, and so no known zxid.
    fn record_compare_and_set(
        &self,
        task: &Task,
        scope: &CallScope,
        value: u64,
        result: Result<Option<Stat>, Error>,
    ) -> Option<Zxid> {
        let reported = task.judge_write(scope, &result);
        task.count_if(reported.is_not_applied(), "not set: it was not as expected");
        self.record(task, value, "set as expected", reported);
        Some(result.ok()??.mzxid)
    }

    /// As `record`, for a conditional write whose view does not show the node's data.
    fn record_write_from_rejected_view(&self, task: &Task, value: u64, result: &Result<Option<Stat>, Error>) {
        let reported = Reported::of(result);
        task.require(reported == Reported::NotApplied(Cause::Other), || {
            format!("compare-and-set returned {result:?} for a view that does not show the data")
        });
        task.count(NOT_SET_FROM_REJECTED_VIEW);
        self.record(task, value, "set as expected", reported);
    }
}

fn is_invalid(node: Option<&NodeState>) -> bool {
    node.is_some_and(|node| node.data.as_deref() == Some(INVALID_DATA))
}

/// Returns whether a node has data. Maps treat an empty node as absent.
fn has_value(node: &NodeState) -> bool {
    node.data.as_ref().is_some_and(|data| !data.is_empty())
}

/// # Shared values and maps
impl Task {
    /// Checks a view against the committed history and the previous view.
    ///
    /// The node must have existed at the view's zxid. If its data was valid then, the view must
    /// show that value. If it was `INVALID_DATA`, the view must report a rejection. `previous` is
    /// `None` if the previous view did not show the node.
    fn check_viewed_value(&self, path: &str, previous: Option<Seen>, seen: Seen) {
        let report =
            |problem: &str| self.report_violation(format!("{path}: {problem}: now {seen:?}, previously {previous:?}"));
        let data = self.oracle(|oracle| oracle.node_at(path, seen.set_by).and_then(|node| node.data.clone()));
        if data.is_none() {
            report("the view shows a node that did not exist at its zxid");
        }
        let is_invalid = data.as_deref() == Some(INVALID_DATA);
        if seen.is_rejected != is_invalid {
            report("the view rejects valid data, or accepts invalid data");
        }
        // Reads never go backwards, even across sessions.
        if previous.is_some_and(|previous| seen.set_by < previous.set_by) {
            report("the view is older than the previous one");
        }
        if !seen.is_rejected {
            self.count("seen");
            if seen.value.map(|value| Decimal.write(&value)) != data {
                report("the view's value differs from the committed data");
            }
            return;
        }

        // A view that rejects the current data should still show an older value.
        match (seen.value, previous) {
            // A subscriber can skip views, and so miss a valid write. The older value may therefore
            // differ from `previous.value`, and any value is accepted.
            (Some(_), _) => self.count("seen rejected, with an older value"),
            (None, Some(previous)) if previous.value.is_some() => {
                // The value is gone. A view forgets its value when the node is deleted or, in a
                // map, emptied. So this is a bug unless that happened between the two views.
                let may_forget_value = self.was_ever_absent_or_empty(path, previous.set_by, seen.set_by);
                if !may_forget_value {
                    report("the view lost its last valid value when it rejected new data");
                }
            }
            // The previous view had no value to keep.
            (None, _) => {}
        }
    }

    fn was_ever_absent_or_empty(&self, path: &str, from: Zxid, to: Zxid) -> bool {
        self.oracle(|oracle| {
            oracle.states(path, from, to).into_iter().any(|node| node.is_none_or(|node| !has_value(node)))
        })
    }

    /// As `judge_write`, for a call that returns whether it had to change anything.
    fn judge_write_of_state(&self, scope: &CallScope, result: &Result<bool, Error>) -> Reported {
        if *result == Ok(false) { Reported::NotApplied(Cause::Declined) } else { self.judge_write(scope, result) }
    }

    /// Counts the outcome of a write: `counter` if it was applied.
    fn count_write(&self, counter: &'static str, reported: Reported) {
        self.count_if(reported == Reported::Applied, counter);
        self.count_if(reported == Reported::Unknown, "outcome unknown");
    }
}
