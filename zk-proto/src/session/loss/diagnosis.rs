//! Finds out why a connection or session was lost, for the report that the user sees.
//!
//! The input is the session's log of [`Fact`]s, such as failed dials and missed deadlines. Unless
//! the servers' answers show the cause, it is whichever of these took the most time:
//!
//! * `late`: the program did not run the client's event loop;
//! * `asleep`: the machine was suspended;
//! * `remote`: the servers or the network did not respond.

use core::time::Duration;

use super::{
    Fact, FactKind, LostLink, ServerStatus, Verdict,
    evidence::{FailedAttempts, last_probe},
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
    let timeout = lost.timeout;
    let silence = until.saturating_since(lost.last_confirmed);
    let LocalDelays { late, asleep } = LocalDelays::since(facts, lost.last_confirmed);
    let remote = remote_share(late, silence, timeout);

    // Count only an expiry that a server has reported, not one due to `give_up_after`.
    let unknown_to = SessionUnknownTo::new(facts, lost);
    let is_expired = end == Some(End::Expired) && (unknown_to.last_server || unknown_to.other_server);
    let has_reconnected = end.is_none() && lost.is_outage_over;

    // A server that is behind the session suggests a restored ensemble. But if a handshake was
    // answered in the end, that server was only lagging.
    let is_server_behind = last_probe(facts).is_some_and(|probe| probe.status == ServerStatus::Behind);
    if is_server_behind && !is_expired && !has_reconnected {
        return Verdict::likely(LossCause::Restored);
    }

    // The servers measure the session timeout with their own clocks, which differ slightly.
    let min_time_to_expire = timeout * 9 / 10;
    if is_expired && silence + asleep < min_time_to_expire {
        return Verdict::likely(cause_of_early_expiry(&unknown_to, lost));
    }

    // A jump of the wall clock may only mean that the clock was set. But if the session expired too
    // early by the monotonic clock, the time has really passed.
    let is_sleep_proven = is_expired && silence < min_time_to_expire;
    if asleep >= timeout / 4 && (is_sleep_proven || asleep > late.max(remote)) {
        return Verdict { cause: LossCause::MachineSuspended { asleep }, is_certain: is_sleep_proven };
    }
    if is_program_stalled(late, silence, timeout) {
        return Verdict { cause: LossCause::ProgramStalled { late }, is_certain: remote <= late / 2 };
    }
    Outage::new(facts, lost, end, until).diagnose(facts, until)
}

/// Explains why servers did not know the session although its timeout had not passed.
fn cause_of_early_expiry(unknown_to: &SessionUnknownTo, lost: &LostLink) -> LossCause {
    // If the client left on purpose, the same host name may since have led to another server.
    let may_be_other_server = lost.reason == DisconnectReason::Left && !unknown_to.other_server;
    if unknown_to.last_server && !may_be_other_server {
        return LossCause::EndedByServer;
    }
    // With `localSessionsEnabled`, only the server that created a session may know it.
    LossCause::LocalSession
}

/// Returns whether a driver that ran `late` explains most of the time in which no server heard it.
pub(in crate::session) fn is_program_stalled(late: Duration, silence: Duration, timeout: Duration) -> bool {
    late >= timeout / 4 && late >= remote_share(late, silence, timeout)
}

/// Returns the part of `silence` that the servers or the network have caused.
fn remote_share(late: Duration, silence: Duration, timeout: Duration) -> Duration {
    // A quarter of the timeout is the heartbeat interval, so that much silence is normal.
    silence.saturating_sub(late).saturating_sub(timeout / 4)
}

/// The time that was lost on the client's own machine.
struct LocalDelays {
    /// By how much the event loop has missed its deadlines.
    late: Duration,
    /// By how much the wall clock has jumped ahead.
    asleep: Duration,
}

impl LocalDelays {
    fn since(facts: &[Fact], since: Instant) -> Self {
        let mut delays = Self { late: Duration::ZERO, asleep: Duration::ZERO };
        for fact in facts.iter().filter(|fact| fact.at > since) {
            match fact.kind {
                FactKind::DriverLate(by) => delays.late += by,
                FactKind::ClockJumped(by) => delays.asleep += by,
                _ => {}
            }
        }
        delays
    }
}

/// Which servers have said that they do not know the session.
struct SessionUnknownTo {
    last_server: bool,
    other_server: bool,
}

impl SessionUnknownTo {
    fn new(facts: &[Fact], lost: &LostLink) -> Self {
        let refusals =
            || FailedAttempts::since(facts, lost).filter(|attempts| attempts.obstacle == Obstacle::UnknownSession);
        Self {
            last_server: refusals().any(|refusal| refusal.server.same_place(&lost.server)),
            other_server: refusals().any(|refusal| !refusal.server.same_place(&lost.server)),
        }
    }
}
