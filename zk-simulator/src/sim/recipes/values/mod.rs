//! The codec and the checks for two workloads: [`single`] shared values, and [`maps`] of them. Each
//! view must match the committed history.
//!
//! Writers sometimes store invalid data. If a node goes from `7` to `?`, the view must report that
//! the codec has rejected the data, and keep the value 7.

mod maps;
mod single;

use bytes::Bytes;
use zk_proto::{
    Zxid,
    client::Error,
    recipes::{CodecError, MapEntry, Outcome, SharedView, ValueCodec},
    record::Stat,
};

use super::task::Task;
use crate::sim::NodeState;
use crate::sim::check::refusal_log::CallScope;

pub use maps::Maps;
pub use single::Values;

/// Data that the codec rejects.
const INVALID_DATA: &[u8] = b"?";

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
        Self { set_by: entry.set_by(), value: entry.value().copied(), is_rejected: entry.rejected().is_some() }
    }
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

    /// Counts the outcome of a write. If the write was applied, increments `counter` and returns
    /// the write's output.
    fn check_and_count_write<T>(
        &self,
        scope: &CallScope,
        counter: &'static str,
        outcome: Result<Outcome<T>, Error>,
    ) -> Option<T> {
        match self.ok_or_check_error(scope, outcome)? {
            Outcome::Applied(output) => {
                self.count(counter);
                return Some(output);
            }
            Outcome::Unknown => self.count("outcome unknown"),
            Outcome::NotApplied(_) => {}
        }
        None
    }

    /// Counts the outcome of a conditional write. Returns its zxid if it was applied. After a lost
    /// reply, even an applied write may have no `Stat`, and so no known zxid.
    fn count_compare_and_set(&self, scope: &CallScope, outcome: Result<Outcome<Option<Stat>>, Error>) -> Option<Zxid> {
        self.count_if(matches!(outcome, Ok(Outcome::NotApplied(_))), "not set: it was not as expected");
        let stat_if_known = self.check_and_count_write(scope, "set as expected", outcome)?;
        stat_if_known.map(|stat| stat.mzxid)
    }
}
