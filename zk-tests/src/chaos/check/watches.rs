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
            Observation::OneShotWatch { path, left: when_set, read: when_read, fired, what, .. } => {
                compared += 1;
                if !fired && when_set != when_read {
                    let what = format!("{path} has changed since a watch was left on its {what}, which is silent");
                    violations.push(Violation::of_observation("watches", what, observation));
                }
            }
            _ => {}
        }
    }
    compared
}
