//! Classifies why one connection, or one dial (attempt to connect), has failed.
//!
//! The kind of failure is an *obstacle*. For example, the error "connection refused" proves the
//! obstacle `Refused`. If a TCP connect fails at once without an error text, `Refused` is only a
//! guess. `Client::last_loss` explains an outage from these results.

mod error_text;

use core::{net::IpAddr, time::Duration};

use super::report::LossCause;
use crate::{
    Server, Stage,
    session::{DisconnectReason, TurnedAway, Violation},
};

/// A TCP connect that fails sooner, without an error text, was probably refused.
const MAX_REFUSAL_TIME: Duration = Duration::from_secs(1);

/// The protocol version with which ClickHouse Keeper answers while it has no leader.
const KEEPER_HAS_NO_LEADER: i32 = 42;

/// How a connection or a dial failed.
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
    /// This stage timed out. It is the name lookup, or a stage after the TCP connect.
    Slow(Stage),
    /// Any other error, by where it arose.
    Error(ErrorSource),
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
pub(super) enum ErrorSource {
    LocalMachine,
    Lookup,
    Tls,
    Protocol,
    Other,
}

impl ErrorSource {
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

/// Classifies a dial that failed in `stage`, which is `None` if the event loop reports none.
pub(super) fn of_failed_dial(
    server: &Server,
    stage: Option<Stage>,
    reason: &DisconnectReason,
    took: Duration,
) -> Classified {
    match reason {
        DisconnectReason::Silence => of_timeout(server, stage),
        // The transport has failed, and the event loop gave no error text.
        DisconnectReason::Hangup => guessed(guess_from_stage(stage, took)),
        DisconnectReason::Transport(text) => error_text::classify(text, stage),
        // A server is read-only only while it has no leader.
        DisconnectReason::TurnedAway(TurnedAway::ReadOnly | TurnedAway::ProtocolVersion(KEEPER_HAS_NO_LEADER)) => {
            proven(Obstacle::NoLeader)
        }
        DisconnectReason::TurnedAway(TurnedAway::UnknownSession) => proven(Obstacle::UnknownSession),
        // The server speaks the protocol, but has refused a ping or the watches.
        DisconnectReason::Violation(Violation::Refused { .. }) => proven(Obstacle::Error(ErrorSource::Other)),
        DisconnectReason::TurnedAway(TurnedAway::ProtocolVersion(_)) | DisconnectReason::Violation(_) => {
            proven(Obstacle::Error(ErrorSource::Protocol))
        }
        DisconnectReason::TurnedAway(TurnedAway::Error(_) | TurnedAway::NoSession)
        | DisconnectReason::AuthFailed(_)
        | DisconnectReason::Sasl(_) => proven(Obstacle::Error(ErrorSource::Other)),
        // The client's own SASL mechanism did not produce its token in time.
        DisconnectReason::Deferred => proven(Obstacle::Slow(Stage::Sasl)),
        DisconnectReason::Left => proven(Obstacle::Left),
    }
}

/// Classifies the loss of an established connection like a failed handshake, because lookup, TCP
/// and TLS have succeeded in both cases. The duration is ignored in that stage.
pub(super) fn of_lost_connection(server: &Server, reason: &DisconnectReason) -> Classified {
    of_failed_dial(server, Some(Stage::Handshake), reason, Duration::ZERO)
}

fn of_timeout(server: &Server, stage: Option<Stage>) -> Classified {
    match stage {
        Some(Stage::Connect { .. }) => proven(Obstacle::Unreachable),
        // This event loop reports no stages. Unless the host is an IP address, the name lookup
        // may have hung instead.
        None => Classified { obstacle: Obstacle::Unreachable, is_proven: server.host.parse::<IpAddr>().is_ok() },
        Some(stage) => proven(Obstacle::Slow(stage)),
    }
}

fn guess_from_stage(stage: Option<Stage>, took: Duration) -> Obstacle {
    match stage {
        Some(Stage::Lookup) => Obstacle::Error(ErrorSource::Lookup),
        None | Some(Stage::Connect { .. }) if took < MAX_REFUSAL_TIME => Obstacle::Refused,
        None | Some(Stage::Connect { .. }) => Obstacle::Unreachable,
        Some(_) => closed_by_peer(stage).obstacle,
    }
}

fn closed_by_peer(stage: Option<Stage>) -> Classified {
    match stage {
        // The peer may have closed for a reason other than TLS.
        Some(Stage::Tls) => guessed(Obstacle::Error(ErrorSource::Tls)),
        // `Closed` means "closed without an answer", but this server answered the connect request.
        Some(Stage::Sasl | Stage::Auth) => proven(Obstacle::Error(ErrorSource::Other)),
        None | Some(Stage::Lookup | Stage::Connect { .. } | Stage::Handshake) => proven(Obstacle::Closed),
    }
}
