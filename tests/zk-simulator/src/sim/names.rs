//! The names under which [`Coverage`](super::Coverage) counts operations, errors and events, and
//! the list of those that are [`expected`] to occur over many seeds.
//!
//! When `zk-proto` gains an operation, error or event, it is counted as `UNCLASSIFIED`, and tests
//! fail. Give it a name here, and add it to [`expected`] unless it cannot occur in a simulation.

use super::{
    faults::{Fault, Refusal},
    workload::Workload,
};
use zk_proto::{
    client,
    code::{ErrorCode, OpCode},
    session::{End, Sent, WatchedEventKind},
};

/// The name of anything that the functions below do not classify. It must never be counted.
pub(crate) const UNCLASSIFIED: &str = "undecided";

/// The name of operations that no client sends.
const NEVER_SENT: &str = "never";

/// Expands each `A to B` to `("A", "B", "A to B")`.
macro_rules! named_transitions {
    ($($from:ident to $to:ident,)+) => {
        &[$((stringify!($from), stringify!($to), concat!(stringify!($from), " to ", stringify!($to)))),+]
    };
}

/// The state transitions of a connection, as `(from, to, name)`. `Ended to Offline` occurs when the
/// client replaces an ended session.
const NAMED_TRANSITIONS: &[(&str, &str, &str)] = named_transitions! {
    Offline to Dialing,
    Offline to Ended,
    Dialing to Handshake,
    Dialing to Offline,
    Dialing to Ended,
    Handshake to Sasl,
    Handshake to Auth,
    Handshake to Ready,
    Handshake to Offline,
    Handshake to Ended,
    Sasl to Auth,
    Sasl to Ready,
    Sasl to Offline,
    Sasl to Ended,
    Auth to Ready,
    Auth to Offline,
    Auth to Ended,
    Ready to Offline,
    Ready to Ended,
    Ended to Offline,
};

pub(crate) fn transition(from: &str, to: &str) -> &'static str {
    NAMED_TRANSITIONS.iter().find(|(a, b, _)| (*a, *b) == (from, to)).map_or(UNCLASSIFIED, |(_, _, name)| *name)
}

pub(crate) fn operation(op: OpCode) -> &'static str {
    match op {
        OpCode::Create => "create",
        OpCode::Delete => "delete",
        OpCode::Exists => "exists",
        OpCode::GetData => "getData",
        OpCode::SetData => "setData",
        OpCode::GetAcl => "getACL",
        OpCode::SetAcl => "setACL",
        OpCode::GetChildren => "getChildren",
        OpCode::Sync => "sync",
        OpCode::Ping => "ping",
        OpCode::GetChildren2 => "getChildren2",
        OpCode::Multi => "multi",
        OpCode::Create2 => "create2",
        OpCode::Reconfig => "reconfig",
        OpCode::CheckWatches => "checkWatches",
        OpCode::RemoveWatches => "removeWatches",
        OpCode::CreateContainer => "createContainer",
        OpCode::CreateTtl => "createTTL",
        OpCode::MultiRead => "multiRead",
        OpCode::Auth => "auth",
        OpCode::SetWatches => "setWatches",
        OpCode::Sasl => "sasl",
        OpCode::GetEphemerals => "getEphemerals",
        OpCode::GetAllChildrenNumber => "getAllChildrenNumber",
        OpCode::SetWatches2 => "setWatches2",
        OpCode::AddWatch => "addWatch",
        OpCode::WhoAmI => "whoAmI",
        OpCode::CloseSession => "closeSession",
        OpCode::Unknown(_) => "unknown to servers",
        OpCode::Notification | OpCode::Check | OpCode::DeleteContainer | OpCode::Error | OpCode::CreateSession => {
            NEVER_SENT
        }
        _ => UNCLASSIFIED,
    }
}

pub(crate) fn error(error: &client::Error) -> &'static str {
    match error.kind() {
        client::ErrorKind::Server(_) => "Server",
        client::ErrorKind::NoChroot(_) => "NoChroot",
        client::ErrorKind::Multi(_) => "Multi",
        client::ErrorKind::Lost => "Lost",
        client::ErrorKind::TimedOut { sent: Sent::No } => "TimedOut, not sent",
        client::ErrorKind::TimedOut { sent: Sent::Perhaps } => "TimedOut, perhaps carried out",
        client::ErrorKind::SessionChanged => "SessionChanged",
        client::ErrorKind::AuthFailed(_) => "AuthFailed",
        client::ErrorKind::Ended { sent: Sent::No, .. } => "Ended, not sent",
        client::ErrorKind::Ended { sent: Sent::Perhaps, .. } => "Ended, perhaps carried out",
        client::ErrorKind::Full => "Full",
        client::ErrorKind::TooManyWatches { .. } => "TooManyWatches",
        client::ErrorKind::TooLarge { .. } => "TooLarge",
        client::ErrorKind::ReplyTooLarge { .. } => "ReplyTooLarge",
        client::ErrorKind::Invalid(_) => "Invalid",
        client::ErrorKind::Modes(..) => "Modes",
        client::ErrorKind::Malformed(_) => "Malformed",
        client::ErrorKind::Watch(_) => "Watch",
        client::ErrorKind::Connect(_) => "Connect",
        client::ErrorKind::ConnectString(_) => "ConnectString",
        _ => UNCLASSIFIED,
    }
}

/// Names the server error codes that must occur. The rest share one name, and fail no test.
pub(crate) fn code(code: ErrorCode) -> &'static str {
    match code {
        ErrorCode::NoNode => "NoNode",
        ErrorCode::NoAuth => "NoAuth",
        ErrorCode::BadVersion => "BadVersion",
        ErrorCode::NoChildrenForEphemerals => "NoChildrenForEphemerals",
        ErrorCode::NodeExists => "NodeExists",
        ErrorCode::NotEmpty => "NotEmpty",
        ErrorCode::InvalidAcl => "InvalidAcl",
        ErrorCode::NotReadOnly => "NotReadOnly",
        ErrorCode::NoWatcher => "NoWatcher",
        ErrorCode::ReconfigDisabled => "ReconfigDisabled",
        ErrorCode::ThrottledOp => "ThrottledOp",
        ErrorCode::QuotaExceeded => "QuotaExceeded",
        _ => "another",
    }
}

pub(crate) fn event(kind: WatchedEventKind) -> &'static str {
    match kind {
        WatchedEventKind::NodeCreated => "NodeCreated",
        WatchedEventKind::NodeDeleted => "NodeDeleted",
        WatchedEventKind::NodeDataChanged => "NodeDataChanged",
        WatchedEventKind::NodeChildrenChanged => "NodeChildrenChanged",
        _ => UNCLASSIFIED,
    }
}

pub(crate) fn end(end: End) -> &'static str {
    match end {
        End::Closed => "Closed",
        End::Expired => "Expired",
        End::AuthFailed => "AuthFailed",
        End::Rejected => "Rejected",
    }
}

/// Returns the coverage counters, as `(class, name)`, that a workload must hit over many seeds.
///
/// Only a workload that makes every call of the client ([`Workload::is_thorough`]) must hit all
/// operations, errors, states and events.
pub fn expected(workload: &dyn Workload) -> Vec<(&'static str, &'static str)> {
    let mut expected = Vec::new();
    let mut expect =
        |class: &'static str, names: &[&'static str]| expected.extend(names.iter().map(|name| (class, *name)));
    // A load test has slow connections and servers instead of faults.
    if !workload.is_load_test() {
        expect("fault", &Fault::ALL.map(Fault::name));
        expect("fault", &Refusal::ALL.iter().map(|refusal| refusal.name()).collect::<Vec<_>>());
    }
    expect("workload", workload.counters());
    if workload.is_thorough() {
        expect_protocol_coverage(&mut expect);
        expect_watch_events(&mut expect);
    }
    expected
}

fn expect_protocol_coverage(expect: &mut impl FnMut(&'static str, &[&'static str])) {
    expect("link", &NAMED_TRANSITIONS.iter().map(|(_, _, name)| *name).collect::<Vec<_>>());
    let operations: Vec<_> = OpCode::NAMED.iter().map(|op| operation(*op)).filter(|name| *name != NEVER_SENT).collect();
    expect("operation", &operations);
    expect("operation", &["unknown to servers"]);
    // `Malformed` is not expected, because servers send only valid replies. Nor are `Watch`,
    // `Connect` and `ConnectString`, because no call of a client fails with them.
    // `NoChroot`, `AuthFailed` and `ReplyTooLarge` are counted if they occur, but are not required.
    expect(
        "error",
        &["Server", "Multi", "Lost", "TimedOut, not sent", "TimedOut, perhaps carried out", "SessionChanged"],
    );
    expect(
        "error",
        &["Ended, not sent", "Ended, perhaps carried out", "Full", "TooManyWatches", "TooLarge", "Invalid", "Modes"],
    );
    expect(
        "code",
        &["NoNode", "NoAuth", "BadVersion", "NoChildrenForEphemerals", "NodeExists", "NotEmpty", "InvalidAcl"],
    );
    expect("code", &["NotReadOnly", "NoWatcher", "ReconfigDisabled", "ThrottledOp", "QuotaExceeded"]);
    // "refused" is a connect response that grants no session. "turned away" is the bare reply
    // header that a read-only server sends if it has no local sessions.
    expect("connect response", &["new", "resumed", "refused", "read-only", "turned away"]);
    // Four-letter words.
    expect("word", &["isro", "srvr"]);
    expect(
        "state",
        &[
            "Connecting",
            "Connected",
            "Connected, resumed",
            "Connected, read-only",
            "Suspended",
            "PresumedLost",
            "Ended",
        ],
    );
    // `Rejected` means that all servers are behind what the client has seen. It is not expected,
    // because no simulated ensemble loses what it has committed.
    expect("end", &["Closed", "Expired", "AuthFailed"]);
}

/// Lists the events that each kind of watch must report. The kind is the counter's class.
/// `Unsupported` is not expected, because all simulated servers support persistent watches.
fn expect_watch_events(expect: &mut impl FnMut(&'static str, &[&'static str])) {
    const SESSION_ENDED: &str = "its session is over";
    expect("data", &["NodeDataChanged", "NodeDeleted", SESSION_ENDED]);
    // This class covers only missing nodes, because `exists` sets a data watch on an existing one.
    expect("exists", &["NodeCreated", SESSION_ENDED]);
    expect("children", &["NodeChildrenChanged", "NodeDeleted", SESSION_ENDED]);
    let changes = ["NodeCreated", "NodeDeleted", "NodeDataChanged", "Resync", SESSION_ENDED];
    expect("persistent", &changes);
    expect("persistent", &["NodeChildrenChanged"]);
    expect("recursive", &changes);
}

#[cfg(test)]
mod tests {
    use zk_proto::internal::TRANSITIONS;

    use super::*;

    #[test]
    fn every_operation_is_either_expected_or_never_sent() {
        for op in OpCode::NAMED {
            assert_ne!(operation(*op), UNCLASSIFIED, "{op}");
        }
    }

    #[test]
    fn every_state_transition_of_a_connection_has_a_name() {
        let named: Vec<_> = NAMED_TRANSITIONS.iter().map(|(from, to, _)| (*from, *to)).collect();
        assert!(TRANSITIONS.iter().eq(named.iter()));
    }
}
