//! Checks the session's *verdict* on a lost connection: the cause in its [`SessionReport`]. The
//! tests simulate each cause, alone and in pairs, with random durations, timeouts and numbers of
//! servers.
//!
//! ```text
//! VERDICTS=300 cargo test -p zk-proto --all-features --test protocol verdicts -- --nocapture
//! ```
//!
//! prints how often each cause was reported, in 300 runs for each fault, and every wrong report.

use std::collections::BTreeMap;

use bytes::{Buf, BytesMut};
use zk_proto::{Delivery, session::SessionReport, wire::split_frame};

use crate::session::support::*;
use crate::session_random::model::Rng;
use crate::size::sized;

/// Something that goes wrong.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Fault {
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
    /// Connections are closed, and name servers do not answer.
    NoDns,
    /// An operator closes the session.
    Killed,
    /// A load balancer closes the connection.
    Closed,
}

impl Fault {
    const ALL: [Self; 9] = [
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

    /// Returns the names of the causes that are right.
    fn correct_causes(self) -> &'static [&'static str] {
        match self {
            Self::Stall => &["program-stalled"],
            Self::Suspension => &["machine-suspended"],
            Self::SilentServers => &["server-silent"],
            Self::NoNetwork => &["network-lost", "server-unreachable"],
            Self::Stopped => &["servers-down"],
            Self::NoLeader => &["no-quorum", "election-too-long"],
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
struct FaultySession {
    session: Session<(), ()>,
    timeout: Duration,
    periods: Vec<FaultPeriod>,
    /// Wall-clock time since the start. Unlike the monotonic `now()`, it includes suspensions.
    wall: Duration,
    /// How long the machine was suspended so far.
    asleep: Duration,
    link: Option<Link>,
    /// When a server last received a message from the client.
    last_contact: Duration,
    is_killed: bool,
    /// Whether the operating system reports which bytes were acknowledged.
    knows_delivery: bool,
    /// How many TCP retransmissions the operating system reports during `NoNetwork`.
    retransmissions: u32,
}

/// The current connection.
struct Link {
    id: LinkId,
    is_open: bool,
    /// Whether the server has answered the handshake.
    has_session: bool,
    sent: BytesMut,
}

impl FaultySession {
    fn new(faults: &[Fault], seed: u64) -> Self {
        let mut rng = Rng::new(seed);
        let timeout = MS * u32::try_from(4_000 + rng.below(26_000)).unwrap();
        let mut config = Config::new(servers(rng.choose(&["a,b", "a,b,c", "a,b,c,d,e"])));
        config.session_timeout = timeout;
        // The first fault begins after 1 to 2 session timeouts. Each lasts 1.1 to 3 timeouts.
        let mut from = timeout + timeout * u32::try_from(rng.below(100)).unwrap() / 100;
        let mut periods = Vec::new();
        for fault in faults {
            let length = timeout * u32::try_from(110 + rng.below(190)).unwrap() / 100;
            periods.push(FaultPeriod { fault: *fault, from, to: from + length });
            // The next one begins in the middle of this one, or when it is over.
            from += length * u32::try_from(50 + rng.below(51)).unwrap() / 100;
        }
        let mut bytes = [0; 32];
        bytes[..8].copy_from_slice(&seed.to_le_bytes());
        Self {
            session: Session::new(config, bytes),
            timeout,
            periods,
            wall: Duration::ZERO,
            asleep: Duration::ZERO,
            link: None,
            last_contact: Duration::ZERO,
            is_killed: false,
            knows_delivery: seed % 2 == 0,
            retransmissions: 3,
        }
    }

    /// Returns the first period of any of `faults` that is active now.
    fn active_period(&self, faults: &[Fault]) -> Option<FaultPeriod> {
        let is_active = |period: &FaultPeriod| (period.from..period.to).contains(&self.wall);
        self.periods.iter().copied().find(|period| faults.contains(&period.fault) && is_active(period))
    }

    fn has(&self, fault: Fault) -> bool {
        self.active_period(&[fault]).is_some()
    }

    fn is_server_responsive(&self) -> bool {
        !self.has(Fault::SilentServers) && !self.has(Fault::NoNetwork)
    }

    fn now(&self) -> Instant {
        Instant::ORIGIN + (self.wall - self.asleep)
    }

    /// Runs until the session has lost a connection, and has then reconnected or ended. Returns its
    /// report.
    fn run(&mut self) -> Option<SessionReport> {
        let end = self.periods.last()?.to + 3 * self.timeout;
        while self.wall < end {
            self.run_once();
            while self.session.poll_event().is_some() {}
            let is_settled = matches!(self.session.state(), State::Connected { .. } | State::Ended(_));
            match self.session.last_loss() {
                Some(report) if is_settled => return Some(report),
                _ => self.advance(self.next_event_time().unwrap_or(end)),
            }
        }
        None
    }

    /// Returns the wall-clock time of the next session deadline, or start or end of a fault.
    fn next_event_time(&self) -> Option<Duration> {
        let deadline = self.session.poll_timeout().map(|due| self.asleep + due.saturating_since(Instant::ORIGIN));
        let bounds = self.periods.iter().flat_map(|period| [period.from, period.to]);
        bounds.chain(deadline).filter(|at| *at > self.wall).min()
    }

    /// Advances to `to`, and further to the end of any stall or suspension.
    fn advance(&mut self, to: Duration) {
        let before = self.wall;
        self.wall = to;
        self.start_due_faults();
        if self.has(Fault::NoLeader) {
            // A new leader gives each session its whole timeout again.
            self.last_contact = self.periods.iter().rfind(|period| period.fault == Fault::NoLeader).unwrap().to;
        }
        self.skip_client_pauses();
        if self.wall != before && self.is_server_responsive() {
            self.let_server_catch_up();
        }
    }

    fn start_due_faults(&mut self) {
        for period in self.periods.clone() {
            if period.from != self.wall {
                continue;
            }
            match period.fault {
                Fault::Killed => {
                    self.is_killed = true;
                    if self.has_session() {
                        self.close();
                    }
                }
                Fault::Stopped | Fault::NoLeader | Fault::NoDns | Fault::Closed => self.close(),
                Fault::Stall | Fault::Suspension | Fault::SilentServers | Fault::NoNetwork => {}
            }
        }
    }

    fn skip_client_pauses(&mut self) {
        while let Some(pause) = self.active_period(&[Fault::Stall, Fault::Suspension]) {
            if pause.fault == Fault::Suspension {
                self.asleep += pause.to - self.wall;
            }
            self.wall = pause.to;
        }
    }

    fn let_server_catch_up(&mut self) {
        if self.is_expired() && self.has_session() {
            self.close();
        }
        if let Some(Link { id, is_open: true, .. }) = self.link {
            // What was sent meanwhile is answered now.
            self.serve(id, self.now());
        }
    }

    fn has_session(&self) -> bool {
        self.link.as_ref().is_some_and(|link| link.has_session)
    }

    fn is_expired(&self) -> bool {
        self.is_killed || self.wall.saturating_sub(self.last_contact) > self.timeout
    }

    /// Closes the connection from the server's side, if it is open.
    fn close(&mut self) {
        if let Some(link) = self.link.take_if(|link| link.is_open) {
            self.session.handle_disconnected(link.id, self.now());
        }
    }

    /// Runs one iteration of the event loop.
    fn run_once(&mut self) {
        loop {
            let now = self.now();
            if self.session.poll_timeout().is_some_and(|due| due <= now) {
                self.session.handle_wall_clock(self.wall, now);
                self.session.handle_timeout(now);
                self.report_delivery();
            }
            let Wants::Link { id, .. } = self.session.wants() else { return };
            let is_dialed = self.link.as_ref().is_some_and(|link| link.id == id);
            if !is_dialed {
                self.link = Some(Link { id, is_open: false, has_session: false, sent: BytesMut::new() });
                self.session.handle_wall_clock(self.wall, now);
                self.dial(id, now);
            }
            let Some(mut bytes) = self.session.poll_transmit(id, now) else { return };
            let Some(link) = &mut self.link else { return };
            link.sent.extend_from_slice(&bytes.copy_to_bytes(bytes.remaining()));
            self.serve(id, now);
        }
    }

    /// After the session has abandoned a connection, reports whether TCP delivered its last bytes.
    fn report_delivery(&mut self) {
        let Some(Link { id, has_session: true, .. }) = self.link else { return };
        let is_wanted = matches!(self.session.wants(), Wants::Link { id: wanted, .. } if wanted == id);
        if is_wanted || !self.knows_delivery {
            return;
        }
        // Without a network, TCP keeps retransmitting pings. 36 bytes are three of them.
        let (unacknowledged, retransmissions) =
            if self.has(Fault::NoNetwork) { (36, self.retransmissions) } else { (0, 0) };
        let last_acknowledged = self.timeout / 3;
        self.session.handle_delivery(id, Delivery { unacknowledged, retransmissions, last_acknowledged });
    }

    /// Reports the stages of a connection attempt to the session. Returning early leaves the
    /// attempt hanging at that stage.
    fn dial(&mut self, id: LinkId, now: Instant) {
        self.session.handle_stage(id, Stage::Lookup, now);
        if self.has(Fault::NoDns) {
            return;
        }
        self.session.handle_stage(id, Stage::Connect { addresses: 1 }, now);
        if self.has(Fault::NoNetwork) {
            return;
        }
        if self.has(Fault::Stopped) {
            return self.session.handle_disconnected(id, now);
        }
        self.session.handle_connected(id, now);
        self.link.as_mut().unwrap().is_open = true;
    }

    /// The server reads what has arrived.
    fn serve(&mut self, id: LinkId, now: Instant) {
        let is_expired = self.is_expired();
        if !self.is_server_responsive() {
            return;
        }
        if self.has(Fault::NoLeader) {
            return self.session.handle_disconnected(id, now);
        }
        while let Some(link) = &mut self.link {
            let Ok(Some(_)) = split_frame(&mut link.sent, usize::MAX) else { return };
            let handshake = if is_expired && self.session.id().is_some() {
                Handshake::refused()
            } else {
                Handshake { timeout_ms: i32::try_from(self.timeout.as_millis()).unwrap(), ..Handshake::default() }
            };
            // After the handshake, this idle session sends only pings.
            let answer = if link.has_session { reply(PING_XID, 0, ErrorCode::Ok, &[]) } else { handshake.frame() };
            link.has_session = true;
            self.last_contact = self.last_contact.max(self.wall);
            self.session.handle_input(id, &mut BytesMut::from(&answer[..]), now);
        }
    }
}

/// Counts of the reports for one combination of faults.
#[derive(Default)]
struct Tally {
    /// How often each cause was reported.
    named: BTreeMap<&'static str, u32>,
    right: u32,
    /// Reports that name a wrong cause although they have `is_certain` set.
    wrong_with_certainty: u32,
    total: u32,
}

/// Returns the number of runs for each fault: by default 10, or 100 in CI. Pairs of faults get a
/// tenth.
fn runs_per_fault() -> u64 {
    std::env::var("VERDICTS").map_or(sized(10, 100), |runs| runs.parse().expect("VERDICTS is a number"))
}

fn simulate(faults: &[Fault], runs: u64) -> Tally {
    let mut tally = Tally::default();
    for seed in 0..runs {
        let Some(report) = FaultySession::new(faults, seed).run() else { continue };
        let name = report.cause.name();
        let is_right = faults.iter().any(|fault| fault.correct_causes().contains(&name));
        tally.total += 1;
        *tally.named.entry(name).or_default() += 1;
        if is_right {
            tally.right += 1;
        } else {
            tally.wrong_with_certainty += u32::from(report.is_certain);
            println!("{faults:?}, seed {seed}: {report:#}\n");
        }
    }
    tally
}

fn print(faults: &[Fault], tally: &Tally) {
    let names: Vec<String> = faults.iter().map(|fault| format!("{fault:?}")).collect();
    let named: Vec<String> = tally.named.iter().map(|(name, count)| format!("{name} {count}")).collect();
    println!("| {} | {} of {} | {} |", names.join(" + "), tally.right, tally.total, named.join(", "));
}

#[test]
fn verdicts_name_the_cause_that_was_made_to_happen() {
    println!("| what went wrong | named | as |\n|---|---|---|");
    for fault in Fault::ALL {
        let tally = simulate(&[fault], runs_per_fault());
        print(&[fault], &tally);
        assert!(
            u64::from(tally.total) * 100 >= runs_per_fault() * 95,
            "{fault:?} causes a disconnect: {}",
            tally.total
        );
        assert!(tally.right * 100 >= tally.total * 95, "{fault:?}");
        assert_eq!(tally.wrong_with_certainty, 0, "{fault:?}");
    }
}

#[test]
fn verdicts_name_one_of_two_causes() {
    println!("| what went wrong | named | as |\n|---|---|---|");
    let mut overall = Tally::default();
    for first in Fault::ALL {
        for second in Fault::ALL.into_iter().filter(|second| *second != first) {
            let tally = simulate(&[first, second], runs_per_fault().div_ceil(10));
            print(&[first, second], &tally);
            overall.total += tally.total;
            overall.right += tally.right;
            overall.wrong_with_certainty += tally.wrong_with_certainty;
        }
    }
    println!("{} of {}, {} wrong with certainty", overall.right, overall.total, overall.wrong_with_certainty);
    assert!(overall.right * 100 >= overall.total * 95);
    assert_eq!(overall.wrong_with_certainty, 0);
}

#[test]
fn unacknowledged_bytes_without_retransmissions_change_no_verdict() {
    for seed in 0..20 {
        let verdict = |knows_delivery| {
            let report =
                FaultySession { knows_delivery, retransmissions: 0, ..FaultySession::new(&[Fault::NoNetwork], seed) }
                    .run();
            report.map(|report| (report.cause.name(), report.is_certain))
        };

        assert_eq!(verdict(true), verdict(false), "seed {seed}");
    }
}

#[test]
fn a_report_says_probably_only_if_it_is_not_certain() {
    let mut report = FaultySession::new(&[Fault::Stopped], 0).run().unwrap();
    for is_certain in [true, false] {
        report.is_certain = is_certain;

        assert_eq!(report.to_string().contains("probably"), !is_certain, "{report}");
    }
}
