//! Looks for a better server while the session is connected: a writable one instead of a read-only
//! one, or a preferred one instead of a fallback. Each step sends a [`Probe`] to one candidate.

use alloc::boxed::Box;
use core::time::Duration;

use super::{PROBE_TIMEOUT, Probe, Question};
use crate::{
    Instant, Server,
    session::{
        Session,
        link::{phase::Phase, time_left::TimeLeft},
    },
};

const FIRST_PAUSE: Duration = Duration::from_millis(100);
const FIRST_PAUSE_FOR_PREFERRED: Duration = Duration::from_secs(10);
const LONGEST_PAUSE: Duration = Duration::from_secs(60);

/// When to probe for a writable or preferred server next. The pause doubles with each probe.
#[derive(Debug)]
pub(in crate::session) struct Search {
    pub(crate) due: Instant,
    pause: Duration,
}

impl Search {
    pub(crate) fn for_writable(now: Instant) -> Self {
        Self { due: now + FIRST_PAUSE, pause: FIRST_PAUSE }
    }

    /// Starts the search for a preferred server. Its first pause is longer, because the current
    /// server works, and the preferred one may still be starting.
    pub(crate) fn for_preferred(now: Instant) -> Self {
        Self { due: now + FIRST_PAUSE_FOR_PREFERRED, pause: FIRST_PAUSE_FOR_PREFERRED }
    }

    fn schedule_next(&mut self, now: Instant, max_pause: Duration) {
        self.pause = (self.pause * 2).min(max_pause);
        self.due = now + self.pause;
    }
}

impl<T, W: Clone> Session<T, W> {
    /// Asks one server whether it is read-only, and schedules the next probe.
    pub(in crate::session) fn search_writable(&mut self) {
        let now = self.now;
        let max_pause = self.max_probe_pause();
        let Phase::Ready(ready) = &mut self.phase else { return };
        if let Some(search) = &mut ready.writable_search {
            search.schedule_next(now, LONGEST_PAUSE.min(max_pause));
        }
        // Without a server to ask, the search stays scheduled, because the server list may change.
        let Some(server) = self.rotation.next_writable_probe() else { return };
        let id = self.new_link_id();
        let mut probe = Probe::new(id, server, Question::IsReadOnly, now);
        // Only one probe runs at a time, so a silent server must not hold up the next probe.
        probe.deadline = now + PROBE_TIMEOUT.min(max_pause);
        self.probe = Some(Box::new(probe));
    }

    /// Asks one preferred server for its last zxid, and schedules the next probe.
    pub(in crate::session) fn search_preferred(&mut self) {
        let now = self.now;
        let Phase::Ready(ready) = &mut self.phase else { return };
        if let Some(search) = &mut ready.preferred_search {
            // There is no hurry, because the current server keeps the session alive.
            search.schedule_next(now, LONGEST_PAUSE);
        }
        let Some(server) = self.rotation.next_preferred_probe() else { return };
        // A server that lags behind the session would refuse the handshake, so ask before moving.
        self.start_probe(server, Question::LastZxid);
    }

    /// Returns the longest pause between two probes for a writable server.
    ///
    /// A read-only server is cut off from the quorum, so heartbeats to it do not stop the leader
    /// from expiring the session. A writable server must be found before that. There is no hurry if
    /// only the read-only server knows the session (`!is_resumable`).
    fn max_probe_pause(&self) -> Duration {
        let other_servers = self.rotation.writable_probe_targets();
        let Some(identity) = &self.identity else { return Duration::MAX };
        if !identity.is_resumable || other_servers == 0 {
            return Duration::MAX;
        }
        // The leader counts the timeout from the last request that reached it. If none is known to
        // have, assume the worst case: the earliest time.
        let last_confirmed = self.liveness.confirmed();
        let outage_start = last_confirmed.unwrap_or(Instant::ORIGIN);
        let Some(time_left) = TimeLeft::new(identity.timeout, last_confirmed, outage_start, self.now) else {
            // The timeout has passed, but the ensemble may have been down. After a restart, it
            // keeps the session for one more timeout, so probe twice in that time.
            return identity.timeout / 2;
        };
        // Aims to probe all other servers within a fixed part of the timeout.
        time_left.max_probe_pause(other_servers)
    }

    /// Moves to `server` as soon as no requests are in flight.
    pub(super) fn move_to_probed(&mut self, server: &Server) {
        self.rotation.override_next(server);
        self.begin_leaving();
        self.leave_if_idle();
    }
}
