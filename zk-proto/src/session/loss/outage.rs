//! Diagnoses an outage from how the connection ended, and how the dials since then have failed.
//!
//! | how dials fail (their [`Obstacle`]) | usual cause |
//! |---|---|
//! | with an error, such as from TLS or DNS | that error |
//! | servers close the handshake | no leader |
//! | servers refuse the connection | they are down |
//! | hosts are unreachable | the network |
//! | another step times out | that step, or a hung server |
//!
//! The first row that fits wins. A [`Verdict`] is *certain*, and an obstacle is *proven*, if the
//! recorded [`Fact`]s allow no other explanation.

use alloc::vec::Vec;
use core::time::Duration;

use super::{
    Fact, FactKind, LostLink, ServerStatus, Verdict,
    evidence::{FailedAttempts, last_probe},
    obstacle::{self, Classified, Obstacle},
    report::LossCause,
};
use crate::{
    Instant, Server, Stage,
    session::{DisconnectReason, End},
};

pub(super) struct Outage<'a> {
    lost: &'a LostLink,
    /// The failed dials, grouped by server and by how they failed.
    failures: Vec<FailedAttempts<'a>>,
    has_reconnected: bool,
    lasted: Duration,
    /// How long the client waited on the lost connection before it gave up.
    initial_silence: Duration,
}

impl<'a> Outage<'a> {
    pub(super) fn new(facts: &'a [Fact], lost: &'a LostLink, end: Option<End>, until: Instant) -> Self {
        let is_failure =
            |dials: &FailedAttempts<'_>| !matches!(dials.obstacle, Obstacle::UnknownSession | Obstacle::Left);
        Self {
            lost,
            failures: FailedAttempts::since(facts, lost).filter(is_failure).collect(),
            has_reconnected: end.is_none() && lost.is_outage_over,
            lasted: until.saturating_since(lost.at),
            initial_silence: match lost.reason {
                DisconnectReason::Silence => lost.at.saturating_since(lost.last_heard),
                _ => Duration::ZERO,
            },
        }
    }

    pub(super) fn diagnose(&self, facts: &[Fact], until: Instant) -> Verdict {
        if self.failures.is_empty() || self.is_limited_to_lost_server() {
            return self.blame_lost_connection();
        }
        // A single closed handshake adds nothing: the fault that closed the lost connection may
        // have closed it too.
        if self.has_reconnected && self.closed_count() == 1 && self.failures.len() == 1 {
            return Verdict::likely(self.blame_lost_connection().cause);
        }
        if !self.was_mostly_waiting() {
            let quick_failure = self
                .blame_explicit_error()
                .or_else(|| self.blame_closed_handshakes(facts))
                .or_else(|| self.blame_refused_connections());
            if let Some(verdict) = quick_failure {
                return verdict;
            }
        }
        self.blame_network().unwrap_or_else(|| self.blame_slow_step(until))
    }

    /// Returns whether only the lost server has failed, which proves nothing about the others.
    fn is_limited_to_lost_server(&self) -> bool {
        let no_other_failed = self.failures.iter().all(|dials| dials.server.same_place(&self.lost.server));
        self.has_reconnected && no_other_failed && self.lost.server_count > 1
    }

    /// Returns whether waiting for answers took more than half of the outage. If attempts fail at
    /// once, most of the time passes in back-offs instead.
    fn was_mostly_waiting(&self) -> bool {
        let waited = self.initial_silence + self.slow_time() + self.unreachable_time();
        waited * 2 > self.initial_silence + self.lasted
    }

    /// Applies if an explicit error, such as from TLS or DNS, is the most frequent failure.
    fn blame_explicit_error(&self) -> Option<Verdict> {
        let errors = self.failures.iter().filter(|dials| matches!(dials.obstacle, Obstacle::Error(_)));
        let commonest = errors.max_by_key(|dials| self.count(dials.obstacle))?;
        let Obstacle::Error(culprit) = commonest.obstacle else { return None };
        let closed_or_refused = self.closed_count() + self.count(Obstacle::Refused);
        // Servers are dialled in turn, so a lead of one attempt may only reflect their order.
        let is_dominant = closed_or_refused == 0 || self.count(commonest.obstacle) > closed_or_refused + 1;
        if !is_dominant {
            return None;
        }
        if self.has_reconnected && !self.has_tried_all_servers() {
            return Some(self.blame_lost_connection());
        }
        Some(Verdict { cause: culprit.cause(commonest.server), is_certain: self.all_prove(commonest.obstacle) })
    }

    fn blame_closed_handshakes(&self, facts: &[Fact]) -> Option<Verdict> {
        // With two of three servers down, each round of attempts has two refusals and one close.
        // Require about one close per round, because a single close may only be from a shutdown.
        let closed = self.closed_count();
        let closes_each_round = closed > 0 && closed * self.lost.server_count >= self.count(Obstacle::Refused);
        if !closes_each_round {
            return None;
        }
        if !self.is_missing_leader_likely(facts) {
            return Some(Verdict::likely(LossCause::HandshakesClosed));
        }
        // By default, a lock counts as lost after three quarters of the session timeout.
        let has_outlasted_locks = self.lasted >= self.lost.timeout * 3 / 4;
        // Never certain: servers that this client does not reach or list may have a leader.
        if self.has_reconnected && has_outlasted_locks {
            return Some(Verdict::likely(LossCause::ElectionTooLong { lasted: self.lasted }));
        }
        Some(Verdict::likely(LossCause::NoQuorum { lasted: self.lasted }))
    }

    fn is_missing_leader_likely(&self, facts: &[Fact]) -> bool {
        if self.has(Obstacle::NoLeader) {
            return true;
        }
        // A probe asks a server for its status, with `srvr`.
        let Some(probe) = last_probe(facts) else {
            // A connection that has worked rules out wrong settings.
            let was_connected = facts.iter().any(|fact| matches!(fact.kind, FactKind::Disconnected { .. }));
            return self.lost.server_count > 1 && was_connected;
        };
        match probe.status {
            ServerStatus::NoLeader => true,
            ServerStatus::Closed => false,
            // The election may just have ended. Then the server closes no further connection.
            ServerStatus::Serving | ServerStatus::Behind => {
                let mut closed = self.failed_with(Obstacle::Closed);
                !closed.any(|dials| dials.server.same_place(probe.server) && dials.at > probe.at)
            }
        }
    }

    fn blame_refused_connections(&self) -> Option<Verdict> {
        if self.count(Obstacle::Refused) == 0 {
            return None;
        }
        let servers_down = count_distinct(self.failed_with(Obstacle::Refused).map(|dials| dials.server));
        if servers_down >= self.lost.server_count {
            return Some(Verdict { cause: LossCause::ServersDown, is_certain: self.all_prove(Obstacle::Refused) });
        }
        let is_majority_down = servers_down * 2 > self.lost.server_count;
        let is_brief = self.lasted < self.lost.timeout / 3;
        if is_majority_down && !is_brief {
            return Some(Verdict::likely(LossCause::NoQuorum { lasted: self.lasted }));
        }
        if self.has_reconnected {
            return Some(self.blame_lost_connection());
        }
        Some(Verdict::likely(LossCause::ServersDown))
    }

    /// Applies if servers are unreachable rather than slow.
    fn blame_network(&self) -> Option<Verdict> {
        // A hung server seems unreachable too, once its accept queue is full.
        let is_server_hung = self.lost.is_server_silent && self.has(Obstacle::Slow(Stage::Handshake));
        // Without a route, attempts fail at once, so the unreachable time may be zero.
        let is_mostly_unreachable = self.unreachable_time() > self.slow_time() || self.slow_time().is_zero();
        if self.has(Obstacle::Unreachable) && is_mostly_unreachable && !is_server_hung {
            let is_certain = self.attempts_prove_network_loss() || self.lost_packets_prove_network_loss();
            return Some(Verdict { cause: LossCause::NetworkLost, is_certain });
        }
        None
    }

    fn attempts_prove_network_loss(&self) -> bool {
        let are_all_unreachable = self.all_prove(Obstacle::Unreachable) && self.has_tried_all_servers();
        are_all_unreachable && self.lost.server_count > 1 && !self.lost.is_server_silent
    }

    fn lost_packets_prove_network_loss(&self) -> bool {
        // Servers may be slow for a moment when the network works again.
        let is_slow_time_minor = self.slow_time() * 4 <= self.unreachable_time();
        let proven = self.failed_with(Obstacle::Unreachable).filter(|dials| dials.is_proven);
        let unreachable_servers = count_distinct(proven.map(|dials| dials.server).chain([&self.lost.server]));
        let are_all_unreachable = unreachable_servers >= self.lost.server_count;
        self.has_lost_packets() && is_slow_time_minor && are_all_unreachable && unreachable_servers > 1
    }

    /// Blames the slowest step of connecting, if any was slow.
    fn blame_slow_step(&self, until: Instant) -> Verdict {
        let lost = self.lost;
        let began_with_silence = !self.initial_silence.is_zero();
        let slow = self.failures.iter().filter(|dials| matches!(dials.obstacle, Obstacle::Slow(_)));
        let slowest = slow.max_by_key(|dials| dials.total_time);
        let Some(&FailedAttempts { server, obstacle: Obstacle::Slow(stage), total_time, .. }) = slowest else {
            return Verdict::likely(if began_with_silence {
                self.blame_lost_connection().cause
            } else {
                LossCause::Unclear
            });
        };
        let cause = if stage != Stage::Handshake {
            LossCause::StepTooSlow { stage, waited: total_time }
        } else if began_with_silence || server.same_place(&lost.server) {
            // The others may only be waiting for the lost server, if it is their leader.
            LossCause::ServerSilent { server: lost.server.clone(), silent: until.saturating_since(lost.last_heard) }
        } else {
            LossCause::ServerSilent { server: server.clone(), silent: total_time }
        };
        Verdict { cause, is_certain: self.all_prove(Obstacle::Slow(stage)) }
    }

    /// Considers only the lost connection, and attempts at the same server.
    fn blame_lost_connection(&self) -> Verdict {
        let lost = self.lost;
        let server = lost.server.clone();
        let silent = lost.at.saturating_since(lost.last_heard);
        let Classified { obstacle, is_proven } = obstacle::of_connection(&server, &lost.reason);
        match obstacle {
            Obstacle::Slow(_) => self.blame_silence(server, silent),
            Obstacle::Closed => Verdict { cause: LossCause::ServerClosed { server }, is_certain: is_proven },
            // This machine may have lost its network instead.
            Obstacle::Unreachable => Verdict::likely(LossCause::ServerUnreachable { server, silent }),
            Obstacle::Error(culprit) => Verdict { cause: culprit.cause(&server), is_certain: is_proven },
            Obstacle::Left => Verdict::certain(LossCause::Moved),
            Obstacle::Refused | Obstacle::NoLeader | Obstacle::UnknownSession => {
                Verdict::likely(LossCause::ConnectionFailed { server })
            }
        }
    }

    /// Distinguishes a hung server from an unreachable one.
    fn blame_silence(&self, server: Server, silent: Duration) -> Verdict {
        let accepts_connections =
            self.failed_with(Obstacle::Slow(Stage::Handshake)).any(|dials| dials.server.same_place(&server));
        if self.has_lost_packets() && !accepts_connections {
            return Verdict::certain(LossCause::ServerUnreachable { server, silent });
        }
        let has_acked_all = self.lost.delivery.is_some_and(|delivery| delivery.is_complete());
        Verdict { cause: LossCause::ServerSilent { server, silent }, is_certain: accepts_connections || has_acked_all }
    }

    /// Returns whether TCP failed to deliver bytes on the lost connection.
    fn has_lost_packets(&self) -> bool {
        self.lost.delivery.is_some_and(|delivery| delivery.is_cut_off())
    }

    fn failed_with(&self, obstacle: Obstacle) -> impl Iterator<Item = &FailedAttempts<'a>> {
        self.failures.iter().filter(move |dials| dials.obstacle == obstacle)
    }

    fn has(&self, obstacle: Obstacle) -> bool {
        self.failures.iter().any(|dials| dials.obstacle == obstacle)
    }

    fn all_prove(&self, obstacle: Obstacle) -> bool {
        self.failures.iter().all(|dials| dials.obstacle == obstacle && dials.is_proven)
    }

    fn has_tried_all_servers(&self) -> bool {
        count_distinct(self.failures.iter().map(|dials| dials.server)) >= self.lost.server_count
    }

    fn count(&self, obstacle: Obstacle) -> usize {
        self.failed_with(obstacle).map(|dials| dials.times as usize).sum()
    }

    fn closed_count(&self) -> usize {
        self.count(Obstacle::Closed) + self.count(Obstacle::NoLeader)
    }

    fn slow_time(&self) -> Duration {
        let slow = self.failures.iter().filter(|dials| matches!(dials.obstacle, Obstacle::Slow(_)));
        slow.map(|dials| dials.total_time).sum()
    }

    fn unreachable_time(&self) -> Duration {
        self.failed_with(Obstacle::Unreachable).map(|dials| dials.total_time).sum()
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
