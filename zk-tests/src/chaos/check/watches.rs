//! Watches: they report every change, and before any reply that shows it.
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
            Observation::OneShotWatch { path, left, read, fired, what, .. } => {
                compared += 1;
                if !fired && left != read {
                    let what = format!("{path} has changed since a watch was left on its {what}, which is silent");
                    violations.push(Violation::of_observation("watches", what, observation));
                }
            }
            _ => {}
        }
    }
    compared
}

#[cfg(test)]
mod tests {
    use super::super::history_builder::{HistoryBuilder, assert_violations};
    use super::*;

    fn watched(from: i32, to: i32, before: i32, events: i32) -> Observation {
        Observation::PersistentWatch {
            client_id: 1,
            at: 1,
            session: 1,
            path: "/a".to_owned(),
            recursive: false,
            from,
            to,
            before,
            events,
        }
    }

    fn once(left: (i64, i64), read: (i64, i64), fired: bool) -> Observation {
        Observation::OneShotWatch {
            client_id: 1,
            at: 1,
            session: 1,
            path: "/a".to_owned(),
            what: "data".to_owned(),
            left,
            read,
            fired,
        }
    }

    #[test]
    fn a_watch_that_tells_every_change_is_fine() {
        let mut history = HistoryBuilder::default();
        history.observation(watched(3, 3, 0, 0)).observation(watched(3, 5, 2, 2)).observation(watched(3, 7, 3, 6));
        history.observation(once((1, 1), (1, 1), false)).observation(once((1, 1), (1, 2), true)).observation(once(
            (0, 0),
            (0, 0),
            true,
        ));

        assert_violations(0, check, &history);
    }

    #[test]
    fn a_persistent_watch_that_misses_a_change_is_noticed() {
        let mut history = HistoryBuilder::default();
        history.observation(watched(3, 5, 0, 1));

        assert_violations(1, check, &history);
    }

    #[test]
    fn a_persistent_watch_that_tells_a_change_twice_is_noticed() {
        let mut history = HistoryBuilder::default();
        history.observation(watched(3, 5, 3, 3));

        assert_violations(1, check, &history);
    }

    #[test]
    fn a_one_shot_watch_that_stays_silent_is_noticed() {
        let mut history = HistoryBuilder::default();
        history.observation(once((1, 1), (1, 2), false));

        assert_violations(1, check, &history);
    }
}
