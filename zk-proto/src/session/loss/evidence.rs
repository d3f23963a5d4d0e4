//! Queries on the facts that were recorded around a disconnect.

use alloc::{boxed::Box, string::ToString};
use core::time::Duration;

use super::{
    Fact, FactKind, LostLink, ServerStatus,
    obstacle::{self, Classified, Obstacle},
    report::LossCause,
};
use crate::{Instant, Server, session::DisconnectReason};

/// Attempts with one server that failed in the same way.
pub(super) struct FailedAttempts<'a> {
    pub(super) server: &'a Server,
    pub(super) reason: &'a DisconnectReason,
    pub(super) obstacle: Obstacle,
    /// Whether the evidence fits no other obstacle.
    pub(super) is_proven: bool,
    /// When the last one failed.
    pub(super) at: Instant,
    pub(super) total_time: Duration,
    pub(super) times: u32,
}

impl<'a> FailedAttempts<'a> {
    fn of(fact: &'a Fact) -> Option<Self> {
        let FactKind::DialsFailed { ref server, stage, ref reason, took, total_time, times } = fact.kind else {
            return None;
        };
        let Classified { obstacle, is_proven } = obstacle::of_attempt(server, stage, reason, took);
        Some(Self { server, reason, obstacle, is_proven, at: fact.at, total_time, times })
    }

    pub(super) fn since(facts: &'a [Fact], lost: &LostLink) -> impl Iterator<Item = Self> {
        let since = lost.at;
        facts.iter().filter(move |fact| fact.at >= since).filter_map(Self::of)
    }
}

/// What a server has answered to `srvr`, and when.
pub(super) struct ProbeResult<'a> {
    pub(super) server: &'a Server,
    pub(super) status: ServerStatus,
    pub(super) at: Instant,
}

pub(super) fn last_probe(facts: &[Fact]) -> Option<ProbeResult<'_>> {
    facts.iter().rev().find_map(|fact| match &fact.kind {
        FactKind::Probed { server, status } => Some(ProbeResult { server, status: *status, at: fact.at }),
        _ => None,
    })
}

/// Returns the latest error that is evidence for the cause, if it says more than the cause does.
pub(super) fn supporting_error(facts: &[Fact], lost: &LostLink, cause: &LossCause) -> Option<Box<str>> {
    let supports_cause = |obstacle, server: &Server| match (obstacle, cause) {
        (Obstacle::Error(culprit), cause) => culprit.cause(server) == *cause,
        (Obstacle::Refused, LossCause::ServersDown)
        | (Obstacle::Unreachable, LossCause::NetworkLost | LossCause::ServerUnreachable { .. })
        | (Obstacle::Closed, LossCause::HandshakesClosed) => true,
        _ => false,
    };
    let evidence =
        FailedAttempts::since(facts, lost).filter(|attempts| supports_cause(attempts.obstacle, attempts.server));
    let latest = evidence.max_by_key(|attempts| attempts.at).map(|attempts| attempts.reason);
    let is_disconnect_evidence = matches!(cause, LossCause::ServerClosed { .. })
        || supports_cause(obstacle::of_connection(&lost.server, &lost.reason).obstacle, &lost.server);
    let reason = match latest {
        Some(reason) => reason,
        None if is_disconnect_evidence => &lost.reason,
        None => return None,
    };
    match reason {
        DisconnectReason::Hangup | DisconnectReason::Silence => None,
        DisconnectReason::Transport(text) if &**text == "connection closed" => None,
        reason => Some(reason.to_string().into()),
    }
}

pub(super) fn is_unreachable_host(fact: &Fact) -> bool {
    FailedAttempts::of(fact).is_some_and(|attempts| attempts.obstacle == Obstacle::Unreachable)
}

/// Returns the latest server that has closed connections without an answer more than once.
pub(super) fn server_that_keeps_closing(facts: &[Fact]) -> Option<&Server> {
    let attempts = facts.iter().filter_map(FailedAttempts::of);
    let closed = attempts.filter(|attempts| attempts.obstacle == Obstacle::Closed && attempts.times > 1);
    closed.max_by_key(|attempts| attempts.at).map(|attempts| attempts.server)
}
