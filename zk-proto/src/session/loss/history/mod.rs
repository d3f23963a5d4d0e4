//! Records the facts that explain why a connection or session was lost.
//!
//! For example: the driver (the event loop) ran 12 s late, the server hung up, and the next server
//! did not know the session. When the client reconnects or the session ends, [`reports`] turns
//! these facts into a [`SessionReport`]. Here, it concludes that the program stalled.

mod reports;

use alloc::{boxed::Box, vec::Vec};
use core::time::Duration;

use super::{
    Fact, FactKind, LostLink, ServerStatus,
    evidence::{is_unreachable_host, last_probe, server_that_keeps_closing},
    obstacle,
    report::SessionReport,
};
use crate::{
    Delivery, Instant, LinkId, Server, Stage,
    metrics::{CompactHistogram, Histogram},
    session::DisconnectReason,
};

/// The driver counts as late if it misses a deadline by at least this much.
pub(in crate::session) const MIN_LATENESS: Duration = Duration::from_millis(10);

/// The shortest lateness or clock jump that is recorded as a fact. Less cannot explain a loss.
const MIN_FACT_DURATION: Duration = Duration::from_millis(250);

/// A full log keeps its `FIRST_FACTS`, which show how an outage began, and the latest ones.
const MAX_FACTS: usize = 16;
const FIRST_FACTS: usize = 4;

#[derive(Debug, Default)]
pub(in crate::session) struct History {
    /// `None` until the first incident, to keep the session small.
    log: Option<Box<Log>>,
    /// The wall clock minus the driver's clock, at the last comparison.
    wall_offset_nanos: Option<i64>,
}

#[derive(Debug, Default)]
struct Log {
    /// For the metrics.
    driver_lateness: CompactHistogram,
    facts: Vec<Fact>,
    /// The lost connection, during an *outage*: until the client reconnects or the session ends.
    lost: Option<Box<LostLink>>,
    last_report: Option<Box<SessionReport>>,
    losses_by_cause: Vec<(&'static str, u64)>,
}

impl History {
    fn log(&mut self) -> &mut Log {
        self.log.get_or_insert_default()
    }

    /// Records that the driver ran late. `last_confirmed` is when a server is last known to have
    /// heard from the client. Earlier facts cannot explain a loss.
    pub(crate) fn record_late_driver(&mut self, by: Duration, now: Instant, last_confirmed: Option<Instant>) {
        if by < MIN_LATENESS {
            return;
        }
        let log = self.log();
        log.driver_lateness.record(u64::try_from(by.as_nanos()).unwrap_or(u64::MAX));
        if by >= MIN_FACT_DURATION {
            log.forget_harmless_facts(last_confirmed);
            log.add(now, FactKind::DriverLate(by));
        }
    }

    /// Returns the driver's total recorded lateness after `since`.
    #[cfg(feature = "recipes")]
    pub(crate) fn lateness_since(&self, since: Instant) -> Duration {
        let facts = self.log.iter().flat_map(|log| &log.facts);
        let lateness = |fact: &Fact| if let FactKind::DriverLate(by) = fact.kind { Some(by) } else { None };
        facts.filter(|fact| fact.at > since).filter_map(lateness).sum()
    }

    /// Records a fact if the wall clock (`wall`, since 1970) has jumped ahead of the monotonic one,
    /// as it does when the machine was suspended.
    pub(crate) fn record_wall_clock(&mut self, wall: Duration, now: Instant, last_confirmed: Option<Instant>) {
        let nanos = i64::try_from(wall.as_nanos()).unwrap_or(i64::MAX);
        let ahead = nanos.saturating_sub_unsigned(now.as_nanos());
        let previously_ahead = self.wall_offset_nanos.replace(ahead).unwrap_or(ahead);
        let jump = Duration::from_nanos(u64::try_from(ahead.saturating_sub(previously_ahead)).unwrap_or_default());
        if jump >= MIN_FACT_DURATION {
            let log = self.log();
            log.forget_harmless_facts(last_confirmed);
            log.add(now, FactKind::ClockJumped(jump));
        }
    }

    pub(crate) fn record_disconnect(&mut self, lost: LostLink) {
        let log = self.log();
        log.forget_harmless_facts(Some(lost.last_confirmed));
        let silent_for = lost.at.saturating_since(lost.last_heard);
        let fact =
            FactKind::Disconnected { server: lost.server.clone(), reason: lost.reason.clone(), silent: silent_for };
        log.add(lost.at, fact);
        log.lost = Some(Box::new(lost));
    }

    /// Returns the server whose connection was lost, until the outage ends.
    #[cfg(feature = "tracing")]
    pub(crate) fn lost_server(&self) -> Option<&Server> {
        Some(&self.log.as_deref()?.lost.as_deref()?.server)
    }

    /// Records whether the server's host has acknowledged, at the TCP level, the bytes sent on
    /// `link`: either the lost connection, or a later dial that has failed.
    pub(crate) fn record_delivery(&mut self, link: LinkId, delivery: Delivery) {
        let Some(Log { lost: Some(lost), facts, .. }) = self.log.as_deref_mut() else { return };
        // `lost.delivery` describes only the connection whose loss began the outage.
        if lost.link == link {
            lost.delivery = Some(delivery);
        }
        // If a host has acknowledged every byte, on any of these connections, the network works. So
        // blame the server for the silence, unless a dial has found a host unreachable.
        if delivery.is_complete() && !facts.iter().any(is_unreachable_host) {
            lost.is_acked_but_unanswered = true;
        }
    }

    /// Replaces the reason for the loss of `link` with the error of its transport.
    #[cfg(feature = "client")]
    pub(crate) fn record_transport_error(&mut self, link: LinkId, error: DisconnectReason) {
        let Some(Log { lost: Some(lost), facts, .. }) = self.log.as_deref_mut() else { return };
        if lost.link != link {
            return;
        }
        // The facts cover only this outage, so this finds the disconnect that began it.
        for fact in facts {
            if let FactKind::Disconnected { reason, .. } = &mut fact.kind {
                reason.clone_from(&error);
            }
        }
        lost.reason = error;
    }

    /// Returns a server that has repeatedly closed connections without answering.
    pub(crate) fn server_that_keeps_closing(&self) -> Option<&Server> {
        server_that_keeps_closing(&self.log.as_deref()?.facts)
    }

    /// Records the result of a `srvr` probe, unless it equals the previous one.
    pub(crate) fn record_probe(&mut self, server: Server, status: ServerStatus, now: Instant) {
        let log = self.log();
        let last_status = last_probe(&log.facts).map(|probe| probe.status);
        if last_status != Some(status) {
            log.add(now, FactKind::Probed { server, status });
        }
    }

    /// Records a failed dial. Equal failures with one server share a fact.
    pub(crate) fn record_failed_attempt(
        &mut self,
        server: &Server,
        stage: Option<Stage>,
        reason: &DisconnectReason,
        took: Duration,
        now: Instant,
    ) {
        let log = self.log();
        // Compare the classified failures, not their texts. Those differ in details, such as the
        // time at which a certificate was checked.
        let new_obstacle = obstacle::of_failed_dial(server, stage, reason, took);
        for fact in &mut log.facts {
            let FactKind::DialsFailed {
                server: known_server,
                stage: known_stage,
                reason: last_reason,
                took: last_took,
                total_time,
                times,
            } = &mut fact.kind
            else {
                continue;
            };
            let is_same_server_and_stage = known_server.same_place(server) && *known_stage == stage;
            if is_same_server_and_stage
                && obstacle::of_failed_dial(server, stage, last_reason, *last_took) == new_obstacle
            {
                last_reason.clone_from(reason);
                *last_took = took;
                *total_time += took;
                *times += 1;
                fact.at = now;
                return;
            }
        }
        log.add(
            now,
            FactKind::DialsFailed {
                server: server.clone(),
                stage,
                reason: reason.clone(),
                took,
                total_time: took,
                times: 1,
            },
        );
    }

    /// Returns the driver's lateness, for the metrics.
    pub(crate) fn late_runs(&self) -> Histogram {
        self.log.as_deref().map(|log| (&log.driver_lateness).into()).unwrap_or_default()
    }

    pub(crate) fn losses(&self) -> Vec<(&'static str, u64)> {
        self.log.as_deref().map(|log| log.losses_by_cause.clone()).unwrap_or_default()
    }
}

impl Log {
    fn add(&mut self, at: Instant, kind: FactKind) {
        if self.facts.len() >= MAX_FACTS {
            self.facts.remove(FIRST_FACTS);
        }
        self.facts.push(Fact { at, kind });
    }

    /// Forgets the facts up to `last_confirmed`. During an outage, keeps all for its report.
    fn forget_harmless_facts(&mut self, last_confirmed: Option<Instant>) {
        if let (None, Some(last_confirmed)) = (&self.lost, last_confirmed) {
            self.facts.retain(|fact| fact.at > last_confirmed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lateness_below_ten_milliseconds_is_not_recorded() {
        let mut history = History::default();
        let counts = [9, 10, 11].map(|millis| {
            history.record_late_driver(Duration::from_millis(millis), Instant::ORIGIN, None);
            history.late_runs().count()
        });

        assert_eq!(counts, [0, 1, 2]);
    }

    #[test]
    fn a_history_without_losses_is_small() {
        // The limits only catch unnoticed growth.
        let inline_bytes = size_of::<History>();
        let boxed_bytes = size_of::<Log>();
        assert!(inline_bytes <= 24 && inline_bytes + boxed_bytes <= 200, "{inline_bytes} and {boxed_bytes} bytes");
    }
}
