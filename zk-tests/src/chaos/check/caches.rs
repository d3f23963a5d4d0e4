//! Checks that caches match the servers' tree once the writes have stopped.

use std::collections::BTreeMap;

use super::Violation;
use crate::chaos::history::{History, Observation};

/// Compares the czxid and mzxid of each cached node with the final state. Returns the number of
/// caches checked.
pub(super) fn check(history: &History, violations: &mut Vec<Violation>) -> usize {
    let Some(final_state) = &history.final_state else { return 0 };
    let mut compared = 0;
    for observation in &history.observations {
        let Observation::CacheContents { cache: root, nodes, .. } = observation else { continue };
        compared += 1;
        let is_below =
            |path: &str| path.strip_prefix(root.as_str()).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'));
        let expected: BTreeMap<&str, (i64, i64)> = final_state
            .nodes
            .iter()
            .filter(|(path, _)| is_below(path))
            .map(|(path, revision)| (path.as_str(), (revision.czxid, revision.mzxid)))
            .collect();
        let shown: BTreeMap<&str, (i64, i64)> = nodes.iter().map(|(path, node)| (path.as_str(), *node)).collect();
        let differs = |path: &&&str| expected.get(**path) != shown.get(**path);
        let mut paths: Vec<&str> = expected.keys().chain(shown.keys()).filter(differs).copied().collect();
        paths.sort_unstable();
        paths.dedup();
        if !paths.is_empty() {
            let lines = paths.iter().map(|path| {
                format!("{path}: it is {:?}, and is shown as {:?} (created, set)", expected.get(path), shown.get(path))
            });
            let mut violation =
                Violation::of_observation("caches", format!("the cache of {root} is wrong"), observation);
            violation.evidence = lines.collect();
            violations.push(violation);
        }
    }
    compared
}
