//! Checks that watches report every change, and do so before any reply shows that change.
//!
//! If two reads of a node show versions 4 and 7, a persistent watch must have reported at most 3
//! changes when the second read began, and at least 3 when it ended. Clients record no observation
//! for a period in which the watch said that it may have missed changes.
//!
//! A one-shot watch must have fired by the time a read shows other zxids than when it was set.

use super::Violation;
use crate::chaos::history::{History, Observation};

/// Compares watch events with reads. Returns the number of comparisons.
pub(super) fn check(history: &History, violations: &mut Vec<Violation>) -> usize {
    let mut compared = 0;
    for observation in &history.observations {
        match observation {
            Observation::PersistentWatch {
                path,
                first_version,
                second_version,
                events_before_read,
                events_after_read,
                ..
            } => {
                compared += 1;
                let changes = second_version.wrapping_sub(*first_version);
                if *events_after_read < changes {
                    let what = format!(
                        "missing events: {path} changed {changes} times, but the watch reported {events_after_read}"
                    );
                    violations.push(Violation::of_observation("watches", what, observation));
                }
                if *events_before_read > changes {
                    let what = format!(
                        "extra events: {path} changed {changes} times, but the watch had reported {events_before_read}"
                    );
                    violations.push(Violation::of_observation("watches", what, observation));
                }
            }
            Observation::OneShotWatch { path, zxids_when_set, zxids_when_read, fired, watch_kind, .. } => {
                compared += 1;
                if !fired && zxids_when_set != zxids_when_read {
                    let what = format!("{path} has changed, but its one-shot {watch_kind} watch has not fired");
                    violations.push(Violation::of_observation("watches", what, observation));
                }
            }
            _ => {}
        }
    }
    compared
}
