//! Diagnoses an outage in which dials got no answer.
//!
//! An outage begins with a lost connection, `lost_link`. Its cause depends on the stage in which
//! the following dials timed out, which their [`Obstacle`] records:
//!
//! * `Unreachable`: the TCP connect. The network is the likely cause.
//! * `Slow`: any other stage, such as the name lookup. A slow handshake points to a hung server.
//!
//! An outage can have both. If dials waited 8 s for TCP connects and 2 s for handshakes, the longer
//! wait decides, and the network is the cause.
//!
//! A verdict is certain only if its obstacles are *proven*: they have no other explanation. For
//! example, a timeout in an unknown stage is unproven for a host name, whose lookup may have hung.

use super::{Outage, count_distinct};
use crate::{
    Instant, Stage,
    session::loss::{LossCause, Verdict, evidence::FailedDials, obstacle::Obstacle},
};

impl Outage<'_> {
    pub(super) fn blame_network(&self) -> Option<Verdict> {
        // Without a route to the host, dials fail at once, so both times can be 0. That tie must
        // not count as mostly slow.
        let is_mostly_slow = !self.slow_time().is_zero() && self.slow_time() >= self.unreachable_time();
        if !self.any_failed_with(Obstacle::Unreachable) || is_mostly_slow {
            return None;
        }
        // TCP connects also time out if a hung server's accept queue is full, so they do not
        // implicate the network then.
        if self.is_server_hung() {
            return None;
        }
        let is_certain = self.dials_prove_network_loss() || self.lost_packets_prove_network_loss();
        Some(Verdict { cause: LossCause::NetworkLost, is_certain })
    }

    /// Returns whether TCP acknowledged all bytes on the lost connection, but no reply came.
    fn host_seems_up(&self) -> bool {
        self.lost_link.is_acked_but_unanswered
    }

    fn is_server_hung(&self) -> bool {
        self.host_seems_up() && self.any_failed_with(Obstacle::Slow(Stage::Handshake))
    }

    /// Returns whether dials found every server unreachable. That proves nothing if there is only
    /// one, because its host may be down.
    fn dials_prove_network_loss(&self) -> bool {
        let are_all_unreachable = self.all_failures_prove(Obstacle::Unreachable) && self.have_all_servers_failed();
        are_all_unreachable && self.lost_link.server_count > 1 && !self.host_seems_up()
    }

    /// Returns whether TCP failed to deliver bytes on the lost connection, so that its server
    /// counts as unreachable, and dials found all others unreachable. One server proves nothing.
    fn lost_packets_prove_network_loss(&self) -> bool {
        // Servers may be slow for a moment when the network works again. So tolerate slow dials, as
        // long as the unreachable time clearly dominates.
        const MIN_UNREACHABLE_TO_SLOW_RATIO: u32 = 4;
        let is_slow_time_minor = self.slow_time() * MIN_UNREACHABLE_TO_SLOW_RATIO <= self.unreachable_time();

        let proven = self.failed_with(Obstacle::Unreachable).filter(|failure| failure.is_proven);
        let unreachable_servers = count_distinct(proven.map(|failure| failure.server).chain([&self.lost_link.server]));
        let are_all_unreachable = unreachable_servers >= self.lost_link.server_count;
        self.was_link_cut_off() && is_slow_time_minor && are_all_unreachable && unreachable_servers > 1
    }

    /// Blames the server or stage whose slow dials took longest, in an outage up to `until`. This
    /// is the last diagnosis to be tried, so it also handles an outage without slow dials.
    pub(super) fn blame_slow_stage(&self, until: Instant) -> Verdict {
        let lost_link = self.lost_link;
        let has_link_timed_out = !self.initial_silence.is_zero();
        let slow = self.failure_groups.iter().filter(|failure| matches!(failure.obstacle, Obstacle::Slow(_)));
        let slowest = slow.max_by_key(|failure| failure.total_time);
        let Some(&FailedDials { server, obstacle: Obstacle::Slow(stage), total_time, .. }) = slowest else {
            // No dial was slow, so the only timeout left to blame is that of the lost connection.
            // It does not explain why dials failed too, so the verdict is uncertain.
            let cause = if has_link_timed_out { self.blame_lost_connection().cause } else { LossCause::Unclear };
            return Verdict::likely(cause);
        };

        let cause = match stage {
            // Blame the server of the lost connection, even if the slowest handshake was with
            // another one: if the silent server is the leader, its followers cannot answer either.
            Stage::Handshake if has_link_timed_out || server.same_place(&lost_link.server) => {
                let silent = until.saturating_since(lost_link.last_heard);
                LossCause::ServerSilent { server: lost_link.server.clone(), silent }
            }
            Stage::Handshake => LossCause::ServerSilent { server: server.clone(), silent: total_time },
            _ => LossCause::StepTooSlow { stage, waited: total_time },
        };
        Verdict { cause, is_certain: self.all_failures_prove(Obstacle::Slow(stage)) }
    }
}
