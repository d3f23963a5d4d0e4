//! Diagnoses an outage from how the connection ended, and how the dials since then have failed.
//!
//! For example, a server closes the connection. If the next dial succeeds, that server is the
//! cause. If every server refuses, they are all down ([`quick_failures`]). If no TCP connect gets
//! an answer, the network is lost ([`timeouts`]).
//!
//! An [`Obstacle`] is how a dial or the lost connection failed: `Unreachable` if TCP got no answer,
//! `Slow` for any other timeout. It is *proven* if the evidence fits no other one.

mod quick_failures;
mod timeouts;

use alloc::vec::Vec;
use core::time::Duration;

use super::{
    Fact, LostLink, Verdict,
    evidence::FailedDials,
    obstacle::{self, Classified, Obstacle},
    report::LossCause,
};
use crate::{
    Instant, Server, Stage,
    session::{DisconnectReason, End},
};

pub(super) struct Outage<'a> {
    lost_link: &'a LostLink,
    /// The failed dials, grouped by server and by how they failed.
    failure_groups: Vec<FailedDials<'a>>,
    has_reconnected: bool,
    /// The time since the disconnect.
    lasted: Duration,
    /// How long the client waited on the lost connection before it gave up.
    initial_silence: Duration,
}

impl<'a> Outage<'a> {
    /// Describes the outage up to `until`. An outage is over when the client reconnects, or when
    /// the session ends, in which case `end` is set.
    pub(super) fn new(facts: &'a [Fact], lost: &'a LostLink, end: Option<End>, until: Instant) -> Self {
        // Neither can explain the outage: a server that answers `UnknownSession` is working, and
        // `Left` means that the client abandoned the dial.
        let is_relevant =
            |failure: &FailedDials<'_>| !matches!(failure.obstacle, Obstacle::UnknownSession | Obstacle::Left);
        Self {
            lost_link: lost,
            failure_groups: FailedDials::since(facts, lost).filter(is_relevant).collect(),
            has_reconnected: end.is_none() && lost.is_outage_over,
            lasted: until.saturating_since(lost.at),
            initial_silence: match lost.reason {
                DisconnectReason::Silence => lost.at.saturating_since(lost.last_heard),
                _ => Duration::ZERO,
            },
        }
    }

    pub(super) fn diagnose(&self, facts: &[Fact], until: Instant) -> Verdict {
        if self.failure_groups.is_empty() || self.is_limited_to_lost_server() {
            return self.blame_lost_connection();
        }
        // If just one handshake was closed before the reconnect, it probably has the same cause as
        // the disconnect. The verdict is uncertain, because a brief election looks the same.
        let is_single_closed_handshake = self.closed_or_leaderless_count() == 1 && self.failure_groups.len() == 1;
        if self.has_reconnected && is_single_closed_handshake {
            return Verdict::likely(self.blame_lost_connection().cause);
        }
        // Some dials may fail quickly while others time out. Blame the kind that took more time.
        if !self.was_mostly_waiting() {
            // The most specific evidence comes first. If none fits, try the timeouts after all.
            let quick_failure = self
                .blame_explicit_error()
                .or_else(|| self.blame_closed_handshakes(facts))
                .or_else(|| self.blame_refused_connections());
            if let Some(verdict) = quick_failure {
                return verdict;
            }
        }
        self.blame_network().unwrap_or_else(|| self.blame_slow_stage(until))
    }

    /// Returns whether the client has reconnected, and all failed dials went to the server that it
    /// had lost. If there are other servers, such dials say nothing about the ensemble.
    fn is_limited_to_lost_server(&self) -> bool {
        let no_other_failed =
            self.failure_groups.iter().all(|failure| failure.server.same_place(&self.lost_link.server));
        self.has_reconnected && no_other_failed && self.lost_link.server_count > 1
    }

    /// Returns whether waiting for answers took more than half of the outage. If dials fail at
    /// once, most of the time passes in back-offs instead.
    fn was_mostly_waiting(&self) -> bool {
        let waited = self.initial_silence + self.slow_time() + self.unreachable_time();
        let total = self.initial_silence + self.lasted;
        waited * 2 > total
    }

    /// Considers only the lost connection, and dials of the same server.
    fn blame_lost_connection(&self) -> Verdict {
        let lost = self.lost_link;
        let server = lost.server.clone();
        let silent = lost.at.saturating_since(lost.last_heard);
        let Classified { obstacle, is_proven } = obstacle::of_lost_connection(&server, &lost.reason);
        match obstacle {
            Obstacle::Slow(_) => self.blame_silence(server, silent),
            Obstacle::Closed => Verdict { cause: LossCause::ServerClosed { server }, is_certain: is_proven },
            // Uncertain, because the client's host may have lost its network instead.
            Obstacle::Unreachable => Verdict::likely(LossCause::ServerUnreachable { server, silent }),
            Obstacle::Error(error_source) => Verdict { cause: error_source.cause(&server), is_certain: is_proven },
            Obstacle::Left => Verdict::certain(LossCause::Moved),
            // These describe failed dials, and give no cause for an established connection.
            Obstacle::Refused | Obstacle::NoLeader | Obstacle::UnknownSession => {
                Verdict::likely(LossCause::ConnectionFailed { server })
            }
        }
    }

    /// Distinguishes a hung server from an unreachable one. The kernel of a hung server still
    /// accepts connections and acknowledges bytes, so either proves that the network works.
    fn blame_silence(&self, server: Server, silent: Duration) -> Verdict {
        let accepts_connections =
            self.failed_with(Obstacle::Slow(Stage::Handshake)).any(|failure| failure.server.same_place(&server));
        if self.was_link_cut_off() && !accepts_connections {
            return Verdict::certain(LossCause::ServerUnreachable { server, silent });
        }
        let has_acked_all = self.lost_link.delivery.is_some_and(|delivery| delivery.is_complete());
        Verdict { cause: LossCause::ServerSilent { server, silent }, is_certain: accepts_connections || has_acked_all }
    }

    /// Returns whether TCP's counters, if known, show retransmissions and unacknowledged bytes.
    fn was_link_cut_off(&self) -> bool {
        self.lost_link.delivery.is_some_and(|delivery| delivery.is_cut_off())
    }

    fn failed_with(&self, obstacle: Obstacle) -> impl Iterator<Item = &FailedDials<'a>> {
        self.failure_groups.iter().filter(move |failure| failure.obstacle == obstacle)
    }

    fn any_failed_with(&self, obstacle: Obstacle) -> bool {
        self.failed_with(obstacle).next().is_some()
    }

    fn all_failures_prove(&self, obstacle: Obstacle) -> bool {
        self.failure_groups.iter().all(|failure| failure.obstacle == obstacle && failure.is_proven)
    }

    fn have_all_servers_failed(&self) -> bool {
        count_distinct(self.failure_groups.iter().map(|failure| failure.server)) >= self.lost_link.server_count
    }

    fn count(&self, obstacle: Obstacle) -> usize {
        self.failed_with(obstacle).map(|failure| failure.times as usize).sum()
    }

    /// A server that says that it has no leader closes the connection too.
    fn closed_or_leaderless_count(&self) -> usize {
        self.count(Obstacle::Closed) + self.count(Obstacle::NoLeader)
    }

    fn slow_time(&self) -> Duration {
        let slow = self.failure_groups.iter().filter(|failure| matches!(failure.obstacle, Obstacle::Slow(_)));
        slow.map(|failure| failure.total_time).sum()
    }

    fn unreachable_time(&self) -> Duration {
        self.failed_with(Obstacle::Unreachable).map(|failure| failure.total_time).sum()
    }
}

fn count_distinct<'a>(all: impl Iterator<Item = &'a Server>) -> usize {
    let mut servers: Vec<&Server> = Vec::new();
    for server in all {
        if !servers.iter().any(|known| known.same_place(server)) {
            servers.push(server);
        }
    }
    servers.len()
}
