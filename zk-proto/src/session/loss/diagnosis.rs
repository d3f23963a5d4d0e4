//! Finds out why a connection or session was lost, for the report that the user sees.
//!
//! The servers' answers may show the cause, such as a restore from a backup. Otherwise, the cause
//! is whichever took the most time: a suspended machine, a stalled program, or the servers and the
//! network. For example, no server heard from the client for 15 s, and the event loop ran 12 s
//! late. The cause is then the program.

use core::time::Duration;

use super::{
    Fact, FactKind, LostLink, ServerStatus, Verdict,
    evidence::{FailedDials, last_probe},
    obstacle::Obstacle,
    outage::Outage,
    report::LossCause,
};
use crate::{
    Instant,
    session::{DisconnectReason, End},
};

/// Explains the period from a disconnect to `until`. `end` is how the session has ended, if it has.
pub(super) fn diagnose(facts: &[Fact], lost: &LostLink, end: Option<End>, until: Instant) -> Verdict {
    // Every server is behind the session's last zxid, as after a restore from a backup.
    if end == Some(End::Rejected) {
        return Verdict::certain(LossCause::Restored);
    }
    let expiry_reports = ExpiryReports::new(facts, lost);
    // ClickHouse Keeper refuses to resume even a live session. So its answer is no evidence of an
    // expiry, and only ends the outage, as a reconnect does.
    let has_reached_keeper = lost.is_keeper_like && !expiry_reports.is_empty();
    let end = if has_reached_keeper { None } else { end };
    // The client can also declare the session expired by itself (`Config::give_up_after`). Count
    // only an expiry that a server has reported.
    let is_expired = end == Some(End::Expired) && !expiry_reports.is_empty();
    let has_reconnected = end.is_none() && lost.is_outage_over;

    // A server that is behind the session suggests a restored ensemble. But a reconnect or a
    // reported expiry shows that some server has accepted the session's zxid. The probed server was
    // then only lagging.
    let is_server_behind = last_probe(facts).is_some_and(|probe| probe.status == ServerStatus::Behind);
    if is_server_behind && !is_expired && !has_reconnected {
        return Verdict::likely(LossCause::Restored);
    }

    let silence = Silence::new(facts, lost, until);
    if is_expired && silence.awake + silence.asleep < silence.min_time_to_expire() {
        // The session cannot have timed out. If the server of the lost connection reports the
        // expiry, the session was closed. If only other servers do, they may never have known the
        // session (`localSessionsEnabled`).
        let was_ended = expiry_reports.include_own_server(lost);
        return Verdict::likely(if was_ended { LossCause::EndedByServer } else { LossCause::LocalSession });
    }
    silence
        .blame_suspended_machine(is_expired)
        .or_else(|| silence.blame_stalled_program())
        .unwrap_or_else(|| Outage::new(facts, lost, end, until).diagnose(facts, until))
}

/// Which servers have answered a dial with "session expired". They are told apart by name and port.
struct ExpiryReports {
    /// Whether one has the same name as the server of the lost connection.
    from_same_name: bool,
    from_other_name: bool,
}

impl ExpiryReports {
    fn new(facts: &[Fact], lost: &LostLink) -> Self {
        let reports = || FailedDials::since(facts, lost).filter(|dials| dials.obstacle == Obstacle::UnknownSession);
        Self {
            from_same_name: reports().any(|report| report.server.same_place(&lost.server)),
            from_other_name: reports().any(|report| !report.server.same_place(&lost.server)),
        }
    }

    fn is_empty(&self) -> bool {
        !self.from_same_name && !self.from_other_name
    }

    /// Returns whether the server of the lost connection is among them.
    fn include_own_server(&self, lost: &LostLink) -> bool {
        match lost.reason {
            // After a deliberate move, the old name may lead to another server, so its report alone
            // proves nothing. But after a report from another name, the client asks the exact
            // address that it has left. So require both.
            DisconnectReason::Left => self.from_same_name && self.from_other_name,
            _ => self.from_same_name,
        }
    }
}

/// The time since a server last heard from the client, and what it was spent on.
struct Silence {
    /// The length by the monotonic clock.
    awake: Duration,
    /// By how much the event loop has missed its deadlines.
    late: Duration,
    /// By how much the wall clock has jumped ahead, as it does after the machine was suspended.
    asleep: Duration,
    timeout: Duration,
}

impl Silence {
    fn new(facts: &[Fact], lost: &LostLink, until: Instant) -> Self {
        let mut late = Duration::ZERO;
        let mut asleep = Duration::ZERO;
        for fact in facts.iter().filter(|fact| fact.at > lost.last_confirmed) {
            match fact.kind {
                FactKind::DriverLate(by) => late += by,
                FactKind::ClockJumped(by) => asleep += by,
                _ => {}
            }
        }
        Self { awake: until.saturating_since(lost.last_confirmed), late, asleep, timeout: lost.timeout }
    }

    fn blame_suspended_machine(&self, is_expired: bool) -> Option<Verdict> {
        let asleep = self.asleep;
        // A jump of the wall clock may only mean that the clock was set. But if the session expired
        // too early by the monotonic clock, the time has really passed.
        let is_certain = is_expired && self.awake < self.min_time_to_expire();
        let is_longest = asleep > self.late.max(self.remote());
        let is_cause = asleep >= self.heartbeat_interval() && (is_certain || is_longest);
        is_cause.then_some(Verdict { cause: LossCause::MachineSuspended { asleep }, is_certain })
    }

    fn blame_stalled_program(&self) -> Option<Verdict> {
        let late = self.late;
        let is_cause = late >= self.heartbeat_interval() && late >= self.remote();
        // Certainty needs a clear lead over the other possible cause.
        let is_certain = self.remote() <= late / 2;
        is_cause.then_some(Verdict { cause: LossCause::ProgramStalled { late }, is_certain })
    }

    /// Returns the silence that neither a late event loop nor the normal gap between heartbeats
    /// explains. The servers or the network have caused this rest.
    fn remote(&self) -> Duration {
        self.awake.saturating_sub(self.late).saturating_sub(self.heartbeat_interval())
    }

    fn heartbeat_interval(&self) -> Duration {
        self.timeout / 4
    }

    /// Returns the session timeout less 10 %, because the servers' clocks differ from the client's.
    fn min_time_to_expire(&self) -> Duration {
        self.timeout * 9 / 10
    }
}

/// Returns whether an event loop that ran `late` explains most of the `silence`.
pub(in crate::session) fn is_program_stalled(late: Duration, silence: Duration, timeout: Duration) -> bool {
    Silence { awake: silence, late, asleep: Duration::ZERO, timeout }.blame_stalled_program().is_some()
}
