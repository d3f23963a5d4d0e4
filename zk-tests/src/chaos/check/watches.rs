//! Checks that watches report every change, and before any reply that shows it.
//!
//! Between two reads of a node, a watch must have reported as many changes as the versions differ
//! by, unless it said that it may have missed some. The next read must show each reported change.

use super::Violation;
use crate::chaos::history::{History, Observation};

/// Compares the events of persistent, recursive and one-shot watches with the reads.
pub(super) fn check(history: &History, violations: &mut Vec<Violation>) -> usize {
    let mut compared = 0;
    for observation in &history.observations {
        match observation {
            // `from` and `to` are the node's versions at two reads. The watch had reported `before`
            // changes when the second read began, and `events` when it ended.
            Observation::PersistentWatch { path, from, to, before, events, .. } => {
                compared += 1;
                let changes = to.wrapping_sub(*from);
                if *events < changes {
                    let what = format!("{path} has changed {changes} times, and the watch has reported {events}");
                    violations.push(Violation::of_observation("watches", what, observation));
                }
                if *before > changes {
                    let what =
                        format!("{path} has changed {changes} times, and the watch had reported {before} before");
                    violations.push(Violation::of_observation("watches", what, observation));
                }
            }
            // `when_set` and `when_read` are the node's zxids when the watch was set, and at a
            // later read.
            Observation::OneShotWatch { path, left: when_set, read: when_read, fired, what: watch_kind, .. } => {
                compared += 1;
                if !fired && when_set != when_read {
                    let what =
                        format!("{path} has changed since a watch was left on its {watch_kind}, which is silent");
                    violations.push(Violation::of_observation("watches", what, observation));
                }
            }
            _ => {}
        }
    }
    compared
}
