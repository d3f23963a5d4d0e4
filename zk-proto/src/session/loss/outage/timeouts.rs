//! Diagnoses an outage in which dials got no answer.
//!
//! A dial has several steps, such as the lookup, the TCP connect and the handshake. If connects
//! fail (`Unreachable`), the network is the likely cause. If another step times out (`Slow`), the
//! cause is that step, or in the case of the handshake a hung server. `unreachable_time` and
//! `slow_time` add up the durations of each kind of dial.
//!
//! A dial *proves* its obstacle if no other fits. A timeout in an unknown step, for example, does
//! not prove that a named host is unreachable: its lookup may have hung.
//!
//! `lost` is the connection whose loss began the outage. `lost.is_server_silent` means that a
//! server's host acknowledged all bytes while the server answered nothing. So the network worked.

use super::{Outage, count_distinct};
use crate::{
    Instant, Stage,
    session::loss::{LossCause, Verdict, evidence::FailedAttempts, obstacle::Obstacle},
};

impl Outage<'_> {
    pub(super) fn blame_network(&self) -> Option<Verdict> {
        // A hung server seems unreachable too, once its accept queue is full.
        let is_server_hung = self.lost.is_server_silent && self.any_failed_with(Obstacle::Slow(Stage::Handshake));
        // Without a route, attempts fail at once, so the unreachable time may be zero.
        let is_mostly_unreachable = self.unreachable_time() > self.slow_time() || self.slow_time().is_zero();
        if self.any_failed_with(Obstacle::Unreachable) && is_mostly_unreachable && !is_server_hung {
            let is_certain = self.attempts_prove_network_loss() || self.lost_packets_prove_network_loss();
            return Some(Verdict { cause: LossCause::NetworkLost, is_certain });
        }
        None
    }

    /// Returns whether dials found every server unreachable. That proves nothing if there is only
    /// one, because its host may be down.
    fn attempts_prove_network_loss(&self) -> bool {
        let are_all_unreachable = self.all_dials_prove(Obstacle::Unreachable) && self.has_tried_all_servers();
        are_all_unreachable && self.lost.server_count > 1 && !self.lost.is_server_silent
    }

    /// The same proof, but unanswered TCP retransmissions on the lost connection
    /// (`has_lost_packets`) stand in for a dial of that server.
    fn lost_packets_prove_network_loss(&self) -> bool {
        // Servers may be slow for a moment when the network works again, so tolerate slow dials for
        // up to a quarter of the unreachable time.
        let is_slow_time_minor = self.slow_time() * 4 <= self.unreachable_time();
        let proven = self.failed_with(Obstacle::Unreachable).filter(|dials| dials.is_proven);
        let unreachable_servers = count_distinct(proven.map(|dials| dials.server).chain([&self.lost.server]));
        let are_all_unreachable = unreachable_servers >= self.lost.server_count;
        self.has_lost_packets() && is_slow_time_minor && are_all_unreachable && unreachable_servers > 1
    }

    /// Blames the step whose timeouts took longest, in an outage that lasted up to `until`. This is
    /// the last diagnosis to be tried, so it also handles an outage without a slow step.
    pub(super) fn blame_slow_step(&self, until: Instant) -> Verdict {
        let lost = self.lost;
        // Whether the lost connection timed out, as opposed to being closed.
        let began_with_silence = !self.initial_silence.is_zero();
        let slow = self.failures.iter().filter(|dials| matches!(dials.obstacle, Obstacle::Slow(_)));
        let slowest = slow.max_by_key(|dials| dials.total_time);
        let Some(&FailedAttempts { server, obstacle: Obstacle::Slow(stage), total_time, .. }) = slowest else {
            let cause = if began_with_silence { self.blame_lost_connection().cause } else { LossCause::Unclear };
            return Verdict::likely(cause);
        };
        let cause = if stage != Stage::Handshake {
            LossCause::StepTooSlow { stage, waited: total_time }
        } else if began_with_silence || server.same_place(&lost.server) {
            // The lost server fell silent first, or hung in a handshake itself. That explains other
            // servers' silence too: if it is the leader, its followers cannot answer.
            LossCause::ServerSilent { server: lost.server.clone(), silent: until.saturating_since(lost.last_heard) }
        } else {
            LossCause::ServerSilent { server: server.clone(), silent: total_time }
        };
        Verdict { cause, is_certain: self.all_dials_prove(Obstacle::Slow(stage)) }
    }
}
