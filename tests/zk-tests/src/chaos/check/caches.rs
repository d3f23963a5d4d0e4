//! Checks that caches match the servers' tree once the writes have stopped.

use std::collections::{BTreeMap, BTreeSet};

use super::Violation;
use crate::chaos::history::{FinalState, History, Observation};

/// The czxid and mzxid of each node.
type ZxidsByPath = BTreeMap<String, (i64, i64)>;

/// Compares the czxid and mzxid of each cached node with the final state. Returns the number of
/// caches checked.
pub(super) fn check(history: &History, violations: &mut Vec<Violation>) -> usize {
    let Some(final_state) = &history.final_state else { return 0 };
    let mut compared = 0;
    for observation in &history.observations {
        let Observation::CacheContents { cache: root, nodes, .. } = observation else { continue };
        compared += 1;
        let evidence = differences(&final_subtree(final_state, root), nodes);
        if !evidence.is_empty() {
            violations.push(Violation { guarantee: "caches", what: format!("the cache of {root} is wrong"), evidence });
        }
    }
    compared
}

fn final_subtree(final_state: &FinalState, root: &str) -> ZxidsByPath {
    let prefix = format!("{root}/");
    let subtree = final_state.nodes.iter().filter(|(path, _)| path.as_str() == root || path.starts_with(&prefix));
    subtree.map(|(path, revision)| (path.clone(), (revision.czxid, revision.mzxid))).collect()
}

fn differences(on_server: &ZxidsByPath, in_cache: &ZxidsByPath) -> Vec<String> {
    let paths: BTreeSet<&String> = on_server.keys().chain(in_cache.keys()).collect();
    let mut lines = Vec::new();
    for path in paths {
        let expected = on_server.get(path);
        let cached = in_cache.get(path);
        if expected != cached {
            lines.push(format!("{path}: (czxid, mzxid) is {expected:?} on the servers, but {cached:?} in the cache"));
        }
    }
    lines
}
