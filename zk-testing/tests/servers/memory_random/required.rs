//! The outcomes and events that must occur in every run.

use zk_testing::server::Version;

use crate::memory_random::coverage::{
    Coverage, DAMAGES, EVENTS, HANDSHAKES, MULTI_OPERATIONS, OPERATIONS, WATCH_REQUESTS,
};

/// An outcome that occurs less often than this could be missing from another run.
const RARE: u64 = 12;

/// Every outcome of every operation that a single server can return.
///
/// Not included: reconfiguration and sessions that move, which need an ensemble; read-only servers,
/// which have a run of their own; local sessions; and throttling.
const OUTCOMES: [(&str, &[&str]); 28] = [
    ("create", &CREATE),
    ("create2", &CREATE),
    ("createContainer", &CREATE),
    ("createTTL", &CREATE),
    ("delete", &["Ok", MALFORMED, "BadArguments", "NoNode", "NoAuth", "BadVersion", "NotEmpty", UNAUTHENTICATED]),
    ("setData", &["Ok", MALFORMED, "BadArguments", "NoNode", "NoAuth", "BadVersion", "QuotaExceeded", UNAUTHENTICATED]),
    ("setACL", &["Ok", MALFORMED, "BadArguments", "NoNode", "NoAuth", "BadVersion", "InvalidAcl", UNAUTHENTICATED]),
    ("exists", &["Ok", MALFORMED, "BadArguments", "NoNode", UNAUTHENTICATED]),
    ("getData", &["Ok", MALFORMED, "NoNode", "NoAuth", UNAUTHENTICATED]),
    ("getChildren", &["Ok", MALFORMED, "NoNode", "NoAuth", UNAUTHENTICATED]),
    ("getChildren2", &["Ok", MALFORMED, "NoNode", "NoAuth", UNAUTHENTICATED]),
    ("getACL", &["Ok", MALFORMED, "NoNode", "NoAuth", UNAUTHENTICATED]),
    ("getAllChildrenNumber", &["Ok", MALFORMED, "NoNode", "NoAuth", UNAUTHENTICATED]),
    ("getEphemerals", &["Ok", MALFORMED, UNAUTHENTICATED]),
    ("sync", &["Ok", MALFORMED, UNAUTHENTICATED]),
    ("whoAmI", &["Ok", UNAUTHENTICATED]),
    ("ping", &["Ok", UNAUTHENTICATED]),
    ("multi", &["Ok", MALFORMED, UNAUTHENTICATED]),
    ("multiRead", &["Ok", MALFORMED, UNAUTHENTICATED]),
    ("addWatch", &["Ok", MALFORMED, UNAUTHENTICATED]),
    ("checkWatches", &["Ok", MALFORMED, "NoWatcher", UNAUTHENTICATED]),
    ("removeWatches", &["Ok", MALFORMED, "NoWatcher", UNAUTHENTICATED]),
    ("setWatches", &["Ok", MALFORMED, UNAUTHENTICATED]),
    ("setWatches2", &["Ok", MALFORMED, UNAUTHENTICATED]),
    ("auth", &["Ok", "AuthFailed"]),
    ("sasl", &["Ok"]),
    ("closeSession", &["Ok", UNAUTHENTICATED]),
    ("reconfig", &["ReconfigDisabled", "Unimplemented", MALFORMED]),
];

const MALFORMED: &str = "MarshallingError";
/// The outcome for clients that have not authenticated as required.
const UNAUTHENTICATED: &str = "SessionClosedRequireSaslAuth";

const CREATE: [&str; 11] = [
    "Ok",
    MALFORMED,
    "BadArguments",
    "Unimplemented",
    "NoNode",
    "NoAuth",
    "NodeExists",
    "NoChildrenForEphemerals",
    "InvalidAcl",
    "QuotaExceeded",
    UNAUTHENTICATED,
];

/// The outcomes within a multi and a multiRead.
const PART_OUTCOMES: [(&str, &[&str]); 9] = [
    ("create", &CREATE_PART),
    ("create2", &CREATE_PART),
    ("createContainer", &["Ok", "BadArguments", "NoNode", "NoAuth", "NodeExists", "InvalidAcl", "undone", SKIPPED]),
    ("createTTL", &["Ok", "BadArguments", "NoNode", "NoAuth", "NodeExists", "InvalidAcl", "undone", SKIPPED]),
    ("delete", &["Ok", "BadArguments", "NoNode", "NoAuth", "BadVersion", "NotEmpty", "undone", SKIPPED]),
    ("setData", &["Ok", "BadArguments", "NoNode", "NoAuth", "BadVersion", "undone", SKIPPED]),
    ("check", &["Ok", "BadArguments", "NoNode", "NoAuth", "BadVersion", "undone", SKIPPED]),
    ("getData", &["Ok", "NoNode", "NoAuth"]),
    ("getChildren", &["Ok", "NoNode", "NoAuth"]),
];

const SKIPPED: &str = "RuntimeInconsistency";

const CREATE_PART: [&str; 9] = [
    "Ok",
    "BadArguments",
    "NoNode",
    "NoAuth",
    "NodeExists",
    "NoChildrenForEphemerals",
    "InvalidAcl",
    "undone",
    SKIPPED,
];

/// The events that each kind of watch can get.
const WATCH_EVENTS: [(&str, &[&str]); 5] = [
    ("data", &["node created", "node deleted", "node data changed"]),
    ("children", &["node deleted", "node children changed"]),
    ("persistent", &["node created", "node deleted", "node data changed", "node children changed"]),
    ("persistent recursive", &["node created", "node deleted", "node data changed"]),
    ("catching up", &["node created", "node deleted", "node data changed", "node children changed"]),
];

const KINDS: [&str; 6] = ["children", "data", "any", "persistent", "persistent recursive", "unknown"];

/// Returns the outcomes and events that occurred rarely or never.
pub(crate) fn rare(coverage: &Coverage, version: Version) -> Vec<(String, u64)> {
    let mut required: Vec<(&str, String, &str)> = Vec::new();
    for (table, rows) in [(OPERATIONS, &OUTCOMES[..]), (MULTI_OPERATIONS, &PART_OUTCOMES), (EVENTS, &WATCH_EVENTS)] {
        required
            .extend(rows.iter().flat_map(|(row, cells)| cells.iter().map(move |cell| (table, row.to_string(), *cell))));
    }
    for kind in KINDS {
        let outcomes: &[&str] = match kind {
            "unknown" => &[MALFORMED],
            "persistent" | "persistent recursive" if version < Version::V3_9 => &[MALFORMED],
            _ => &["Ok", "NoWatcher"],
        };
        for verb in ["checked", "removed"] {
            required.extend(outcomes.iter().map(|outcome| (WATCH_REQUESTS, format!("{verb}: {kind}"), *outcome)));
        }
    }
    let of_version: &[(&str, &str)] = if version < Version::V3_9 {
        &[("check", "BadVersion"), ("check", "NoNode"), ("check", "BadArguments"), ("check", "NoAuth")]
    } else {
        &[("check", "Unimplemented"), ("exists", "NoAuth")]
    };
    required.extend(of_version.iter().map(|(op, outcome)| (OPERATIONS, op.to_string(), *outcome)));
    for op in ["notification", "error", "unknown (99)"] {
        required.push((OPERATIONS, op.to_owned(), "Unimplemented"));
    }
    for damage in ["cut", "lengthened"] {
        let damaged =
            OUTCOMES.iter().map(|(op, _)| op).filter(|op| !matches!(**op, "whoAmI" | "ping" | "closeSession"));
        required.extend(damaged.map(|op| (DAMAGES, op.to_string(), damage)));
    }
    required.extend(["accepted", "refused", "hung up"].map(|outcome| (HANDSHAKES, "handshake".to_owned(), outcome)));
    let counts = required.into_iter().map(|(table, row, cell)| {
        let count = coverage.count_of(table, &row, cell);
        (format!("{table}: {row}: {cell}"), count)
    });
    counts.filter(|(_, count)| *count < RARE).collect()
}
