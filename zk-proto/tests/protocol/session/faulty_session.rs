//! Drives an idle session through a schedule of faults in virtual time, until it reports why it
//! lost its connection. The tests in `verdicts.rs` compare that report with the faults.
//!
//! Faults and servers follow the wall clock. The session's timers follow the monotonic clock, which
//! stops while the machine is suspended. The session also gets readings of the wall clock, so that
//! it can detect a suspension.

use std::ops::Range;

use bytes::{Buf, BytesMut};
use zk_proto::{Delivery, session::SessionReport, wire::split_frame};

use crate::session::support::*;
use crate::session_random::model::Rng;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Fault {
    /// The program does not run the client.
    Stall,
    /// The machine is suspended, and with it the monotonic clock.
    Suspension,
    /// All servers keep and accept connections, and say nothing.
    SilentServers,
    /// No packet comes through.
    NoNetwork,
    /// The servers are stopped.
    Stopped,
    /// The servers have no leader.
    NoLeader,
    /// Name servers do not answer. The connection is closed too, because the client only looks up
    /// names when it reconnects.
    NoDns,
    /// An operator closes the session.
    Killed,
    /// A load balancer closes the connection.
    Closed,
}

impl Fault {
    pub(super) const ALL: [Self; 9] = [
        Self::Stall,
        Self::Suspension,
        Self::SilentServers,
        Self::NoNetwork,
        Self::Stopped,
        Self::NoLeader,
        Self::NoDns,
        Self::Killed,
        Self::Closed,
    ];

    /// Returns the causes that a `SessionReport` may name for this fault.
    pub(super) fn correct_causes(self) -> &'static [&'static str] {
        match self {
            Self::Stall => &["program-stalled"],
            Self::Suspension => &["machine-suspended"],
            Self::SilentServers => &["server-silent"],
            Self::NoNetwork => &["network-lost", "server-unreachable"],
            Self::Stopped => &["servers-down"],
            Self::NoLeader => &["no-quorum", "election-too-long"],
            // The slow step of the connection attempt is the name lookup.
            Self::NoDns => &["step-too-slow"],
            Self::Killed => &["ended-by-server"],
            Self::Closed => &["server-closed"],
        }
    }
}

/// The wall-clock interval during which a fault is active.
#[derive(Clone, Copy, Debug)]
struct FaultPeriod {
    fault: Fault,
    from: Duration,
    to: Duration,
}

/// A session, a minimal model of its servers, and a schedule of faults.
pub(super) struct FaultySession {
    session: Session<(), ()>,
    timeout: Duration,
    periods: Vec<FaultPeriod>,
    wall_time: Duration,
    time_suspended: Duration,
    link: Option<Link>,
    /// The servers expire the session one timeout after this wall-clock time, normally that of the
    /// client's last message. A new leader restarts the timeout, so during an election this time is
    /// in the future, at the election's scheduled end.
    timeout_start: Duration,
    is_killed: bool,
    /// Whether the operating system reports which bytes were acknowledged.
    pub(super) reports_tcp_acks: bool,
    /// How many TCP retransmissions the operating system reports during `NoNetwork`.
    pub(super) retransmissions: u32,
}

/// The session's current connection or connection attempt.
struct Link {
    id: LinkId,
    /// False until the dial has succeeded.
    is_open: bool,
    is_handshake_done: bool,
    to_server: BytesMut,
}

impl FaultySession {
    /// Schedules `faults` in order. `seed` picks their timing, the session timeout and the number
    /// of servers.
    pub(super) fn new(faults: &[Fault], seed: u64) -> Self {
        let mut rng = Rng::new(seed);
        let timeout = MS * u32::try_from(4_000 + rng.below(26_000)).unwrap();
        let mut config = Config::new(servers(rng.choose(&["a,b", "a,b,c", "a,b,c,d,e"])));
        config.session_timeout = timeout;
        // The first fault begins after 1 to 2 session timeouts. Each lasts 1.1 to 3 timeouts.
        let mut from = timeout + random_percent_of(timeout, 0..100, &mut rng);
        let mut periods = Vec::new();
        for fault in faults {
            let length = random_percent_of(timeout, 110..300, &mut rng);
            periods.push(FaultPeriod { fault: *fault, from, to: from + length });
            // The next one begins in the second half of this one, or at its end.
            from += random_percent_of(length, 50..101, &mut rng);
        }
        let mut session_seed = [0; 32];
        session_seed[..8].copy_from_slice(&seed.to_le_bytes());
        Self {
            session: Session::new(config, session_seed),
            timeout,
            periods,
            wall_time: Duration::ZERO,
            time_suspended: Duration::ZERO,
            link: None,
            timeout_start: Duration::ZERO,
            is_killed: false,
            // Not every system reports TCP acknowledgements, so half of the runs do without.
            reports_tcp_acks: seed.is_multiple_of(2),
            retransmissions: 3,
        }
    }

    /// Returns the first period of any of `faults` that is active now.
    fn active_period(&self, faults: &[Fault]) -> Option<FaultPeriod> {
        let is_active = |period: &FaultPeriod| (period.from..period.to).contains(&self.wall_time);
        self.periods.iter().copied().find(|period| faults.contains(&period.fault) && is_active(period))
    }

    fn is_active(&self, fault: Fault) -> bool {
        self.active_period(&[fault]).is_some()
    }

    fn is_server_responsive(&self) -> bool {
        !self.is_active(Fault::SilentServers) && !self.is_active(Fault::NoNetwork)
    }

    /// Reads the monotonic clock.
    fn now(&self) -> Instant {
        Instant::ORIGIN + (self.wall_time - self.time_suspended)
    }

    /// Runs until the session has lost a connection, and has then reconnected or ended. Returns the
    /// report of that loss, or `None` if the run ends first.
    pub(super) fn run(&mut self) -> Option<SessionReport> {
        // Allow ample time to reconnect after the last fault.
        let end = self.periods.last()?.to + 3 * self.timeout;
        while self.wall_time < end {
            self.run_until_idle();
            while self.session.poll_event().is_some() {}
            let is_outage_over = matches!(self.session.state(), State::Connected { .. } | State::Ended(_));
            match self.session.last_loss() {
                Some(report) if is_outage_over => return Some(report),
                _ => self.advance(self.next_event_time().unwrap_or(end)),
            }
        }
        None
    }

    /// Returns the wall-clock time of the next session deadline, or start or end of a fault.
    fn next_event_time(&self) -> Option<Duration> {
        let deadline =
            self.session.poll_timeout().map(|due| self.time_suspended + due.saturating_since(Instant::ORIGIN));
        let bounds = self.periods.iter().flat_map(|period| [period.from, period.to]);
        bounds.chain(deadline).filter(|at| *at > self.wall_time).min()
    }

    /// Advances to `to`, and further to the end of any stall or suspension.
    fn advance(&mut self, to: Duration) {
        self.wall_time = to;
        self.start_due_faults();
        if self.is_active(Fault::NoLeader) {
            self.postpone_timeout_until_elected();
        }
        self.skip_client_pauses();
        if self.is_server_responsive() {
            self.let_server_catch_up();
        }
    }

    /// A new leader gives each session its whole timeout again. As a simplification, the model
    /// counts that timeout from the end of the last election in the schedule.
    fn postpone_timeout_until_elected(&mut self) {
        let last_election = self.periods.iter().rfind(|period| period.fault == Fault::NoLeader).unwrap();
        self.timeout_start = last_election.to;
    }

    /// Restarts the session timeout, unless an election has postponed its start beyond now.
    fn restart_timeout(&mut self) {
        self.timeout_start = self.timeout_start.max(self.wall_time);
    }

    /// Closes the connection or the session for the faults that begin exactly now.
    ///
    /// This misses a fault that begins during a stall or suspension, because `advance` skips that
    /// time. Such a fault only affects later connection attempts and requests.
    fn start_due_faults(&mut self) {
        for period in self.periods.clone() {
            if period.from != self.wall_time {
                continue;
            }
            match period.fault {
                Fault::Killed => {
                    self.is_killed = true;
                    // Before the handshake, the server does not know whose connection this is. It
                    // will answer that handshake with "session expired" instead.
                    if self.is_handshake_done() {
                        self.close_from_server();
                    }
                }
                Fault::Stopped | Fault::NoLeader | Fault::NoDns | Fault::Closed => self.close_from_server(),
                // These faults cause only silence, so the connection stays open.
                Fault::Stall | Fault::Suspension | Fault::SilentServers | Fault::NoNetwork => {}
            }
        }
    }

    /// Jumps to the end of any stall or suspension, because the client does not run during those.
    fn skip_client_pauses(&mut self) {
        while let Some(pause) = self.active_period(&[Fault::Stall, Fault::Suspension]) {
            if pause.fault == Fault::Suspension {
                self.time_suspended += pause.to - self.wall_time;
            }
            self.wall_time = pause.to;
        }
    }

    /// Closes the connection if the session has expired meanwhile. Otherwise, answers the requests
    /// that are waiting.
    fn let_server_catch_up(&mut self) {
        if self.is_expired() && self.is_handshake_done() {
            self.close_from_server();
        }
        if let Some(Link { id, is_open: true, .. }) = self.link {
            self.answer_requests(id, self.now());
        }
    }

    fn is_handshake_done(&self) -> bool {
        self.link.as_ref().is_some_and(|link| link.is_handshake_done)
    }

    fn is_expired(&self) -> bool {
        self.is_killed || self.wall_time.saturating_sub(self.timeout_start) > self.timeout
    }

    fn close_from_server(&mut self) {
        if let Some(link) = self.link.take_if(|link| link.is_open) {
            self.session.handle_disconnected(link.id, self.now());
        }
    }

    /// Fires timers, dials and exchanges messages until the session has nothing more to send.
    fn run_until_idle(&mut self) {
        loop {
            let now = self.now();
            if self.session.poll_timeout().is_some_and(|due| due <= now) {
                self.session.handle_wall_clock(self.wall_time, now);
                self.session.handle_timeout(now);
                self.report_delivery();
            }
            let Wants::Link { id, .. } = self.session.wants() else { return };
            let is_dialed = self.link.as_ref().is_some_and(|link| link.id == id);
            if !is_dialed {
                self.link = Some(Link { id, is_open: false, is_handshake_done: false, to_server: BytesMut::new() });
                self.session.handle_wall_clock(self.wall_time, now);
                self.dial(id, now);
            }
            let Some(mut bytes) = self.session.poll_transmit(id, now) else { return };
            let Some(link) = &mut self.link else { return };
            link.to_server.extend_from_slice(&bytes.copy_to_bytes(bytes.remaining()));
            self.answer_requests(id, now);
        }
    }

    /// To the session, a silent server and a lost network look alike, but only a silent server
    /// acknowledges TCP segments. So once the session has abandoned a connection, this plays the
    /// operating system, and reports whether the last bytes were acknowledged.
    fn report_delivery(&mut self) {
        let Some(Link { id, is_handshake_done: true, .. }) = self.link else { return };
        let is_wanted = matches!(self.session.wants(), Wants::Link { id: wanted, .. } if wanted == id);
        if is_wanted || !self.reports_tcp_acks {
            return;
        }
        // Without a network, assume that three pings of 12 bytes each are unacknowledged.
        let (unacknowledged, retransmissions) =
            if self.is_active(Fault::NoNetwork) { (3 * 12, self.retransmissions) } else { (0, 0) };
        // The time since the last TCP acknowledgement. The model uses a fixed, plausible value.
        let last_acknowledged = self.timeout / 3;
        self.session.handle_delivery(id, Delivery { unacknowledged, retransmissions, last_acknowledged });
    }

    /// Reports the stages of a connection attempt to the session. Returning early leaves the
    /// attempt hanging at that stage.
    fn dial(&mut self, id: LinkId, now: Instant) {
        self.session.handle_stage(id, Stage::Lookup, now);
        if self.is_active(Fault::NoDns) {
            return;
        }
        self.session.handle_stage(id, Stage::Connect { addresses: 1 }, now);
        if self.is_active(Fault::NoNetwork) {
            return;
        }
        if self.is_active(Fault::Stopped) {
            return self.session.handle_disconnected(id, now);
        }
        self.session.handle_connected(id, now);
        self.link.as_mut().unwrap().is_open = true;
    }

    /// Plays the server: answers each complete frame, which restarts the session timeout. An
    /// unresponsive server leaves the frames waiting, and one without a leader disconnects.
    fn answer_requests(&mut self, id: LinkId, now: Instant) {
        // Answering a frame restarts the session timeout, which would hide an earlier expiry. So
        // check for expiry before the loop.
        let is_expired = self.is_expired();
        if !self.is_server_responsive() {
            return;
        }
        if self.is_active(Fault::NoLeader) {
            return self.session.handle_disconnected(id, now);
        }
        while let Some(link) = &mut self.link {
            let Ok(Some(_)) = split_frame(&mut link.to_server, usize::MAX) else { return };
            // A client without an id asks for a new session, which cannot have expired.
            let resumes_expired_session = is_expired && self.session.id().is_some();
            let answer = if link.is_handshake_done {
                // After the handshake, this idle session sends only pings.
                reply(PING_XID, 0, ErrorCode::Ok, &[])
            } else if resumes_expired_session {
                Handshake::session_expired().frame()
            } else {
                let timeout_ms = i32::try_from(self.timeout.as_millis()).unwrap();
                Handshake { timeout_ms, ..Handshake::default() }.frame()
            };
            link.is_handshake_done = true;
            self.restart_timeout();
            self.session.handle_input(id, &mut BytesMut::from(&answer[..]), now);
        }
    }
}

fn random_percent_of(whole: Duration, percents: Range<usize>, rng: &mut Rng) -> Duration {
    let percent = percents.start + rng.below(percents.len());
    whole * u32::try_from(percent).unwrap() / 100
}
