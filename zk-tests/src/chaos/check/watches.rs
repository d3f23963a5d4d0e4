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
            Observation::PersistentWatch {
                path,
                from: old_version,
                to: new_version,
                before: events_before_read,
                events: events_after_read,
                ..
            } => {
                compared += 1;
                let changes = new_version.wrapping_sub(*old_version);
                if *events_after_read < changes {
                    let what =
                        format!("{path} has changed {changes} times, and the watch has reported {events_after_read}");
                    violations.push(Violation::of_observation("watches", what, observation));
                }
                if *events_before_read > changes {
                    let what = format!(
                        "{path} has changed {changes} times, and the watch had reported {events_before_read} before"
                    );
                    violations.push(Violation::of_observation("watches", what, observation));
                }
            }
            Observation::OneShotWatch {
                path,
                left: zxids_when_set,
                read: zxids_when_read,
                fired,
                what: watch_kind,
                ..
            } => {
                compared += 1;
                if !fired && zxids_when_set != zxids_when_read {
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
