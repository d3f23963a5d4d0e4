//! Classifies why one connection, or one attempt to connect, has failed.
//!
//! Event loops pass in their transport errors as text. The phrases here are those of the standard
//! library and of the systems' C libraries. Windows translates its messages, so its error numbers
//! are listed here too. An unknown error is reported as it is, and blames no party.
//!
//! The functions return `(obstacle, is_proven)`. `is_proven` is false if the same evidence could
//! also come from another obstacle.

use core::{net::IpAddr, time::Duration};

use super::report::LossCause;
use crate::{
    Server, Stage,
    session::{DisconnectReason, TurnedAway, Violation},
};

// The values of `is_proven`.
const PROVEN: bool = true;
const UNPROVEN: bool = false;

const REFUSED: &[&str] = &["connection refused", "actively refused", "os error 10061)"];
const NO_ROUTE: &[&str] =
    &["unreachable", "no route", "timed out", "is down", "os error 10051)", "os error 10060)", "os error 10065)"];
const CLOSED: &[&str] =
    &["closed", "reset", "broken pipe", "end of file", "end of stream", "not connected", "os error 10054)"];
const NO_NAME: &[&str] =
    &["name does not resolve", "name has no address", "failed to lookup", "os error 11001)", "os error 11002)"];
/// No file descriptor, port, memory or thread is left, or a firewall or sandbox forbids the socket.
const LOCAL: &[&str] = &[
    "too many open files",
    "no file descriptors",
    "assign requested address",
    "address not available",
    "address already in use",
    "address in use",
    "address family not supported",
    "no buffer space",
    "allocate memory",
    "out of memory",
    "resource temporarily unavailable",
    "permission denied",
    "operation not permitted",
    "os error 10013)",
    "os error 10024)",
    "os error 10048)",
    "os error 10049)",
    "os error 10055)",
];

/// How a connection or an attempt to connect failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Obstacle {
    /// The other end closed the connection without an answer. Servers without a leader do that, and
    /// so do balancers, servers at `maxClientCnxns`, and ports that expect TLS.
    Closed,
    /// The server said that it has no leader.
    NoLeader,
    /// The server said that it does not know the session.
    UnknownSession,
    /// There was no answer.
    Unreachable,
    /// The connection was refused.
    Refused,
    /// This step timed out: the name lookup, or a step after the TCP connect.
    Slow(Stage),
    /// The error itself says what failed.
    Error(Failed),
    /// The client closed the connection.
    Left,
}

/// What has failed, according to an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Failed {
    /// The client's own machine: see `LOCAL`.
    Machine,
    Lookup,
    Tls,
    Protocol,
    Other,
}

impl Failed {
    pub(super) fn cause(self, server: &Server) -> LossCause {
        let server = server.clone();
        match self {
            Self::Machine => LossCause::LocalFailure,
            Self::Lookup => LossCause::LookupFailed { server },
            Self::Tls => LossCause::TlsFailed { server },
            Self::Protocol => LossCause::WrongProtocol { server },
            Self::Other => LossCause::ConnectionFailed { server },
        }
    }
}

/// Returns the obstacle of an attempt that failed at `stage` after `took`, and whether the evidence
/// fits no other one.
pub(super) fn of_attempt(
    server: &Server,
    stage: Option<Stage>,
    reason: &DisconnectReason,
    took: Duration,
) -> (Obstacle, bool) {
    match reason {
        DisconnectReason::Silence => match stage {
            Some(Stage::Connect { .. }) => (Obstacle::Unreachable, PROVEN),
            // This event loop reports no steps. Unless the host is an IP address, the name lookup
            // may have hung instead.
            None => (Obstacle::Unreachable, server.host.parse::<IpAddr>().is_ok()),
            Some(stage) => (Obstacle::Slow(stage), PROVEN),
        },
        // There is no error text, so guess from the step and the time: a refusal comes quickly.
        DisconnectReason::Hangup => match stage {
            Some(Stage::Lookup) => (Obstacle::Error(Failed::Lookup), UNPROVEN),
            None | Some(Stage::Connect { .. }) if took < Duration::from_secs(1) => (Obstacle::Refused, UNPROVEN),
            None | Some(Stage::Connect { .. }) => (Obstacle::Unreachable, UNPROVEN),
            Some(_) => (closed_at(stage), UNPROVEN),
        },
        DisconnectReason::Transport(text) => of_error(text, stage),
        // ClickHouse Keeper answers with protocol version 42 while it has no leader.
        DisconnectReason::TurnedAway(TurnedAway::ReadOnly | TurnedAway::ProtocolVersion(42)) => {
            (Obstacle::NoLeader, PROVEN)
        }
        DisconnectReason::TurnedAway(TurnedAway::UnknownSession) => (Obstacle::UnknownSession, PROVEN),
        DisconnectReason::Violation(Violation::Refused { .. }) => (Obstacle::Error(Failed::Other), PROVEN),
        DisconnectReason::TurnedAway(TurnedAway::ProtocolVersion(_)) | DisconnectReason::Violation(_) => {
            (Obstacle::Error(Failed::Protocol), PROVEN)
        }
        DisconnectReason::TurnedAway(TurnedAway::Error(_) | TurnedAway::NoSession)
        | DisconnectReason::AuthFailed(_)
        | DisconnectReason::Sasl(_) => (Obstacle::Error(Failed::Other), PROVEN),
        DisconnectReason::Deferred => (Obstacle::Slow(Stage::Sasl), PROVEN),
        DisconnectReason::Left => (Obstacle::Left, PROVEN),
    }
}

/// As [`of_attempt`], for a connection that had served the session. Such a connection is past the
/// lookup, TCP and TLS, so it is classified like a failure in the handshake.
pub(super) fn of_connection(server: &Server, reason: &DisconnectReason) -> (Obstacle, bool) {
    of_attempt(server, Some(Stage::Handshake), reason, Duration::ZERO)
}

/// Classifies an error text. This library prefixes the errors of TLS with `TLS: `, and those of a
/// custom connector with `connector: `.
fn of_error(text: &str, stage: Option<Stage>) -> (Obstacle, bool) {
    let text = text.to_ascii_lowercase();
    let has = |phrases: &[&str]| phrases.iter().any(|phrase| text.contains(phrase));
    if text.starts_with("tls: ") {
        if has(&["has closed the connection"]) {
            let is_proven = stage != Some(Stage::Tls);
            return (closed_at(stage), is_proven);
        }
        let failed = if has(&["answer is http"]) { Failed::Protocol } else { Failed::Tls };
        return (Obstacle::Error(failed), PROVEN);
    }
    // The text can have one error per address. A refusal outweighs a local error, which may only
    // mean that this machine cannot use the name's IPv6 addresses.
    if has(LOCAL) && !has(REFUSED) {
        let is_proven = !text.starts_with("connector: ");
        return (Obstacle::Error(Failed::Machine), is_proven);
    }
    if has(NO_NAME) {
        // After a failed lookup, the driver dials the addresses from an earlier one. A later
        // `stage` means that those have failed too, so the lookup is not the only obstacle.
        let is_proven = matches!(stage, None | Some(Stage::Lookup));
        return (Obstacle::Error(Failed::Lookup), is_proven);
    }
    // The error may be about a proxy, and say nothing of the server.
    if text.starts_with("connector: ") {
        return (Obstacle::Error(Failed::Other), PROVEN);
    }
    if has(REFUSED) {
        return (Obstacle::Refused, PROVEN);
    }
    if has(NO_ROUTE) {
        return (Obstacle::Unreachable, PROVEN);
    }
    if has(CLOSED) {
        let is_proven = stage != Some(Stage::Tls);
        return (closed_at(stage), is_proven);
    }
    (Obstacle::Error(Failed::Other), PROVEN)
}

/// Returns the obstacle for a connection that the peer has closed in this step.
fn closed_at(stage: Option<Stage>) -> Obstacle {
    match stage {
        Some(Stage::Tls) => Obstacle::Error(Failed::Tls),
        Some(Stage::Sasl | Stage::Auth) => Obstacle::Error(Failed::Other),
        None | Some(Stage::Lookup | Stage::Connect { .. } | Stage::Handshake) => Obstacle::Closed,
    }
}
