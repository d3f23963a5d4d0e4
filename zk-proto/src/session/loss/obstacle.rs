//! Classifies why one connection, or one attempt to connect, has failed.
//!
//! `Client::last_loss` explains an outage from these results, and says whether it is certain.
//!
//! Event loops pass in their transport errors as text. The phrases here are those of the standard
//! library and of the systems' C libraries. Windows translates its messages, so its error numbers
//! are listed here too. An unknown error is reported as it is, and blames no party.

use core::{net::IpAddr, time::Duration};

use super::report::LossCause;
use crate::{
    Server, Stage,
    session::{DisconnectReason, TurnedAway, Violation},
};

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
    Refused,
    /// This stage timed out: the name lookup, or one after the TCP connect.
    Slow(Stage),
    /// The error itself says what failed.
    Error(Culprit),
    /// The client closed the connection.
    Left,
}

#[derive(PartialEq, Eq)]
pub(super) struct Classified {
    pub(super) obstacle: Obstacle,
    /// Whether the evidence fits no other obstacle.
    pub(super) is_proven: bool,
}

fn proven(obstacle: Obstacle) -> Classified {
    Classified { obstacle, is_proven: true }
}

fn guessed(obstacle: Obstacle) -> Classified {
    Classified { obstacle, is_proven: false }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Culprit {
    LocalMachine,
    Lookup,
    Tls,
    Protocol,
    Other,
}

impl Culprit {
    pub(super) fn cause(self, server: &Server) -> LossCause {
        let server = server.clone();
        match self {
            Self::LocalMachine => LossCause::LocalFailure,
            Self::Lookup => LossCause::LookupFailed { server },
            Self::Tls => LossCause::TlsFailed { server },
            Self::Protocol => LossCause::WrongProtocol { server },
            Self::Other => LossCause::ConnectionFailed { server },
        }
    }
}

pub(super) fn of_attempt(
    server: &Server,
    stage: Option<Stage>,
    reason: &DisconnectReason,
    took: Duration,
) -> Classified {
    match reason {
        DisconnectReason::Silence => match stage {
            Some(Stage::Connect { .. }) => proven(Obstacle::Unreachable),
            // This event loop reports no stages. Unless the host is an IP address, the name lookup
            // may have hung instead.
            None => Classified { obstacle: Obstacle::Unreachable, is_proven: server.host.parse::<IpAddr>().is_ok() },
            Some(stage) => proven(Obstacle::Slow(stage)),
        },
        // There is no error text, so guess from the stage and the time: a refusal comes quickly.
        DisconnectReason::Hangup => match stage {
            Some(Stage::Lookup) => guessed(Obstacle::Error(Culprit::Lookup)),
            None | Some(Stage::Connect { .. }) if took < Duration::from_secs(1) => guessed(Obstacle::Refused),
            None | Some(Stage::Connect { .. }) => guessed(Obstacle::Unreachable),
            Some(_) => guessed(closed_by_peer(stage).obstacle),
        },
        DisconnectReason::Transport(text) => of_error(text, stage),
        // ClickHouse Keeper answers with protocol version 42 while it has no leader.
        DisconnectReason::TurnedAway(TurnedAway::ReadOnly | TurnedAway::ProtocolVersion(42)) => {
            proven(Obstacle::NoLeader)
        }
        DisconnectReason::TurnedAway(TurnedAway::UnknownSession) => proven(Obstacle::UnknownSession),
        DisconnectReason::Violation(Violation::Refused { .. }) => proven(Obstacle::Error(Culprit::Other)),
        DisconnectReason::TurnedAway(TurnedAway::ProtocolVersion(_)) | DisconnectReason::Violation(_) => {
            proven(Obstacle::Error(Culprit::Protocol))
        }
        DisconnectReason::TurnedAway(TurnedAway::Error(_) | TurnedAway::NoSession)
        | DisconnectReason::AuthFailed(_)
        | DisconnectReason::Sasl(_) => proven(Obstacle::Error(Culprit::Other)),
        DisconnectReason::Deferred => proven(Obstacle::Slow(Stage::Sasl)),
        DisconnectReason::Left => proven(Obstacle::Left),
    }
}

/// As [`of_attempt`], for a connection that had served the session. Such a connection is past the
/// lookup, TCP and TLS, so it is classified like a failure in the handshake.
pub(super) fn of_connection(server: &Server, reason: &DisconnectReason) -> Classified {
    of_attempt(server, Some(Stage::Handshake), reason, Duration::ZERO)
}

/// Classifies an error text. This library prefixes the errors of TLS with `TLS: `, and those of a
/// custom connector with `connector: `.
fn of_error(text: &str, stage: Option<Stage>) -> Classified {
    let text = text.to_ascii_lowercase();
    let has = |phrases: &[&str]| phrases.iter().any(|phrase| text.contains(phrase));
    if text.starts_with("tls: ") {
        if has(&["has closed the connection"]) {
            return closed_by_peer(stage);
        }
        let culprit = if has(&["answer is http"]) { Culprit::Protocol } else { Culprit::Tls };
        return proven(Obstacle::Error(culprit));
    }
    let may_be_about_proxy = text.starts_with("connector: ");
    // The text can have one error per address. A refusal outweighs a local error, which may only
    // mean that this machine cannot use the name's IPv6 addresses.
    if has(LOCAL) && !has(REFUSED) {
        return Classified { obstacle: Obstacle::Error(Culprit::LocalMachine), is_proven: !may_be_about_proxy };
    }
    if has(NO_NAME) {
        // After a failed lookup, the driver dials the addresses from an earlier one. A later
        // `stage` means that those have failed too, so the lookup is not the only obstacle.
        let is_proven = matches!(stage, None | Some(Stage::Lookup));
        return Classified { obstacle: Obstacle::Error(Culprit::Lookup), is_proven };
    }
    if may_be_about_proxy {
        return proven(Obstacle::Error(Culprit::Other));
    }
    if has(REFUSED) {
        return proven(Obstacle::Refused);
    }
    if has(NO_ROUTE) {
        return proven(Obstacle::Unreachable);
    }
    if has(CLOSED) {
        return closed_by_peer(stage);
    }
    proven(Obstacle::Error(Culprit::Other))
}

fn closed_by_peer(stage: Option<Stage>) -> Classified {
    match stage {
        // The peer may have closed for a reason other than TLS.
        Some(Stage::Tls) => guessed(Obstacle::Error(Culprit::Tls)),
        Some(Stage::Sasl | Stage::Auth) => proven(Obstacle::Error(Culprit::Other)),
        None | Some(Stage::Lookup | Stage::Connect { .. } | Stage::Handshake) => proven(Obstacle::Closed),
    }
}
