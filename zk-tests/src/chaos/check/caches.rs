//! Caches: once nothing changes any more, they show the tree of the servers.

use std::collections::BTreeMap;

use super::Violation;
use crate::chaos::history::{History, Observation};

/// Compares each cache with the final state. A cache has the name of the node that it follows.
pub(super) fn check(history: &History, violations: &mut Vec<Violation>) -> usize {
    let Some(final_state) = &history.final_state else { return 0 };
    let mut compared = 0;
    for observation in &history.observations {
        let Observation::CacheContents { cache, nodes, .. } = observation else { continue };
        compared += 1;
        let is_below = |path: &str| {
            path.strip_prefix(cache.as_str())
                .is_some_and(|final_state| final_state.is_empty() || final_state.starts_with('/'))
        };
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
                Violation::of_observation("caches", format!("the cache of {cache} is wrong"), observation);
            violation.evidence = lines.collect();
            violations.push(violation);
        }
    }
    compared
}

#[cfg(test)]
mod tests {
    use super::super::history_builder::{HistoryBuilder, assert_violations, revision};
    use super::*;

    fn cached(nodes: &[(&str, i64)]) -> HistoryBuilder {
        let mut history = HistoryBuilder::default();
        let nodes = nodes.iter().map(|(path, mzxid)| ((*path).to_owned(), (1, *mzxid))).collect();
        history.observation(Observation::CacheContents { client_id: 1, cache: "/tree".to_owned(), nodes });
        history.final_state(&[
            ("/tree", revision(1, 0, 0)),
            ("/tree/a", revision(5, 1, 1)),
            ("/trees", revision(9, 0, 0)),
        ]);
        history
    }

    #[test]
    fn a_cache_that_matches_the_tree_passes() {
        assert_violations(0, check, &cached(&[("/tree", 1), ("/tree/a", 5)]));
    }

    #[test]
    fn a_cache_that_lacks_or_keeps_or_confuses_something_is_noticed() {
        assert_violations(1, check, &cached(&[("/tree", 1)]));
        assert_violations(1, check, &cached(&[("/tree", 1), ("/tree/a", 4)]));
        assert_violations(1, check, &cached(&[("/tree", 1), ("/tree/a", 5), ("/tree/b", 6)]));
    }
}
