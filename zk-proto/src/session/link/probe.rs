//! Asks a server about its state with a four-letter word, such as `srvr`.
//!
//! Servers accept these words only in place of a handshake. So each [`Question`] needs a
//! short-lived connection of its own, a [`Probe`].
//!
//! | situation | question | purpose |
//! |---|---|---|
//! | the server is read-only | `IsReadOnly` | search for a writable one |
//! | the server is not a preferred one | `LastZxid` | search for a preferred one |
//! | a server keeps closing connections | `IsServing` | report its status |
//! | all servers keep closing handshakes | `LastZxid` | detect servers behind the session |
//!
//! A server closes a handshake without a response if it has no leader, or if it is behind the
//! session's last zxid. Only a probe tells these apart.
//!
//! # Confirming a rejection
//!
//! When an ensemble was wiped or restored from an old backup, every server stays behind, and the
//! client must notice (ZOOKEEPER-832, ZOOKEEPER-4508). Counting closed handshakes is not enough,
//! because an ensemble that was down for a long time resumes every session when it comes back.
//!
//! So after three rounds over the server list, and at least a session timeout, the session sends
//! each server the four-letter word `srvr`. If every server serves clients and is behind, the
//! session ends as `End::Rejected`. A server that is down or does not answer proves nothing,
//! because it may have the data. The session then keeps trying, until `give_up_after` if that is
//! set.
//!
//! If the list has only one name, the session asks each of its addresses. If an address accepts no
//! connection, the session asks the next address instead, and does not wait for the first. It
//! cannot tell a server that is down from an unused IPv6 address, which would never answer. So
//! behind one name, a server that is down does not prevent a rejection.

use alloc::{boxed::Box, vec::Vec};
use core::time::Duration;

use bytes::Bytes;

use super::{phase::Phase, time_left::TimeLeft};
use crate::{
    Instant, LinkId, Server, Zxid,
    session::{Session, error::End, loss::ServerStatus},
};

const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

/// The first pause of a `Search` for a writable server.
const FIRST_PAUSE: Duration = Duration::from_millis(100);
const FIRST_PAUSE_FOR_PREFERRED: Duration = Duration::from_secs(10);
const LONGEST_PAUSE: Duration = Duration::from_secs(60);

/// Servers are asked whether they are behind after this many rounds with only closed handshakes.
const MIN_ROUNDS: usize = 3;

/// The budget of probes for one outage.
const MAX_STATUS_PROBES: u8 = 3;

#[derive(Debug)]
pub(in crate::session) struct Probe {
    pub(crate) id: LinkId,
    pub(crate) server: Server,
    pub(crate) deadline: Instant,
    /// Whether the loop has reported that it uses TLS on this link.
    pub(crate) is_encrypted: bool,
    pub(super) question: Question,
    stage: Stage,
}

#[derive(Debug, PartialEq, Eq)]
enum Stage {
    Dialing,
    Connected,
    Asked,
}

impl Probe {
    pub(crate) fn new(id: LinkId, server: Server, question: Question, now: Instant) -> Self {
        Self { id, server, deadline: now + PROBE_TIMEOUT, is_encrypted: false, question, stage: Stage::Dialing }
    }

    pub(crate) fn connected(&mut self) {
        if self.stage == Stage::Dialing {
            self.stage = Stage::Connected;
        }
    }

    pub(crate) fn transmit(&mut self) -> Option<Bytes> {
        if self.stage != Stage::Connected {
            return None;
        }
        self.stage = Stage::Asked;
        Some(Bytes::from_static(self.question.word()))
    }

    /// Decodes the answer. Returns `None` while it is incomplete.
    pub(crate) fn parse_answer(&self, input: &[u8]) -> Option<Answer> {
        match self.question {
            // The answer is `rw` or `ro`.
            Question::IsReadOnly => match input {
                [] | [b'r'] => None,
                [b'r', b'w', ..] => Some(Answer::Writable),
                _ => Some(Answer::Inconclusive),
            },
            Question::LastZxid => parse_last_zxid(input),
            Question::IsServing => {
                let has = |words: &[u8]| input.windows(words.len()).any(|window| window == words);
                // A server becomes read-only when it has lost its leader.
                if has(b"not currently serving") || has(b"Mode: read-only") {
                    return Some(Answer::ServerStatus(ServerStatus::NoLeader));
                }
                // With a leader, the server may still be behind the session, so get its zxid.
                parse_last_zxid(input)
            }
        }
    }

    /// Returns the result of a probe whose connection ended before a complete answer.
    pub(crate) fn answer_on_close(&self) -> Answer {
        let was_accepted = self.stage != Stage::Dialing;
        if self.question == Question::IsServing && was_accepted {
            // Even a leaderless server answers, so suspect a load balancer or a connection limit.
            Answer::ServerStatus(ServerStatus::Closed)
        } else {
            Answer::Inconclusive
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::session) enum Question {
    IsReadOnly,
    LastZxid,
    IsServing,
}

impl Question {
    fn word(self) -> &'static [u8; 4] {
        match self {
            Self::IsReadOnly => b"isro",
            Self::LastZxid | Self::IsServing => b"srvr",
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::session) enum Answer {
    Writable,
    /// The server serves clients, and this is its last transaction.
    LastZxid(Zxid),
    /// Why the server closes connections, as far as its answer shows.
    ServerStatus(ServerStatus),
    /// Another answer, or none.
    Inconclusive,
}

/// Parses the zxid in an answer to `srvr`. Returns `None` until the later `Mode` line has arrived.
fn parse_last_zxid(input: &[u8]) -> Option<Answer> {
    const MAX_ANSWER_BYTES: usize = 64 * 1024;
    let text = core::str::from_utf8(input).unwrap_or_default();
    let field = |name: &str| {
        let mut lines = text.split_inclusive('\n').filter_map(|line| line.strip_suffix('\n'));
        lines.find_map(|line| line.strip_prefix(name))
    };
    match (field("Zxid: 0x"), field("Mode: ")) {
        // A read-only server may be far behind the quorum.
        (_, Some("read-only")) => Some(Answer::Inconclusive),
        (Some(zxid), Some(_)) => {
            Some(i64::from_str_radix(zxid, 16).map_or(Answer::Inconclusive, |zxid| Answer::LastZxid(Zxid(zxid))))
        }
        _ if input.len() > MAX_ANSWER_BYTES => Some(Answer::Inconclusive),
        _ => None,
    }
}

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

/// Counts consecutive connections that servers closed without answering the handshake.
#[derive(Debug)]
pub(in crate::session) struct ClosedHandshakes {
    pub(crate) count: u32,
    pub(crate) since: Instant,
    /// Servers whose last zxid, according to a probe, is lower than the session's.
    pub(crate) behind: Vec<Server>,
}

impl ClosedHandshakes {
    fn is_known_behind(&self, target: &Server, servers_per_name: usize) -> bool {
        let address_index = |server: &Server| server.first_address(servers_per_name);
        self.behind.iter().any(|known| known.same_place(target) && address_index(known) == address_index(target))
    }
}

impl<T, W: Clone> Session<T, W> {
    fn start_probe(&mut self, server: Server, question: Question) {
        let id = self.new_link_id();
        self.probe = Some(Box::new(Probe::new(id, server, question, self.now)));
    }

    pub(in crate::session) fn handle_probe_answer(&mut self, answer: Answer) {
        let Some(probe) = self.probe.take() else { return };
        self.record_server_status(&probe.server, answer);
        // An `IsServing` probe is purely diagnostic, so recording its answer is enough.
        if probe.question == Question::IsServing {
            return;
        }
        let is_connected = matches!(self.phase, Phase::Ready(_));
        match answer {
            Answer::Writable => self.move_to_probed(&probe.server),
            // This server would refuse the session, so no search may move there. If all servers are
            // behind, the session ends.
            Answer::LastZxid(zxid) if zxid < self.last_zxid => self.handle_server_behind(probe.server),
            Answer::LastZxid(_) if self.seeks_preferred_server() => self.move_to_probed(&probe.server),
            // Without a connection, the probe tests whether all servers are behind. This server may
            // not be, so the test starts over.
            Answer::LastZxid(_) | Answer::Inconclusive if !is_connected => self.closed_handshakes = None,
            // No better server was found, so keep the current connection.
            Answer::LastZxid(_) | Answer::Inconclusive | Answer::ServerStatus(_) => {}
        }
    }

    fn seeks_preferred_server(&self) -> bool {
        matches!(&self.phase, Phase::Ready(ready) if ready.preferred_search.is_some())
    }
}

/// Looks for a better server while the session is connected: a writable one instead of a read-only
/// one, or a preferred one instead of a fallback. Each step sends a probe to one candidate.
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
    fn move_to_probed(&mut self, server: &Server) {
        self.rotation.override_next(server);
        self.begin_leaving();
        self.leave_if_idle();
    }
}

/// Ends the session if all servers are behind its last zxid, as after a restore from a backup.
///
/// Each host name in the server list (`rotation`) counts as one server. But a sole name may stand
/// for the whole ensemble, so each of its addresses then counts (`servers_per_name`).
impl<T, W: Clone> Session<T, W> {
    /// Counts a closed handshake, and probes `target` if handshakes keep being closed.
    pub(in crate::session) fn record_closed_handshake(&mut self, target: Server) {
        // No server can be behind a session that has seen no transaction.
        if self.last_zxid.0 <= 0 {
            return;
        }
        let now = self.now;
        let closed = self
            .closed_handshakes
            .get_or_insert_with(|| Box::new(ClosedHandshakes { count: 0, since: now, behind: Vec::new() }));
        closed.count += 1;

        let rounds = closed.count as usize / self.rotation.len();
        let is_known_behind = closed.is_known_behind(&target, self.rotation.servers_per_name());
        let has_lasted_a_timeout = now.saturating_since(closed.since) >= self.timeout();
        // A leader election closes handshakes too, but only briefly, so do not probe at once.
        if rounds >= MIN_ROUNDS && has_lasted_a_timeout && !is_known_behind && self.probe.is_none() {
            self.start_probe(target, Question::LastZxid);
        }
    }

    /// Records a probe's answer that `target` is behind, and ends the session if all servers are.
    fn handle_server_behind(&mut self, target: Server) {
        let Some(closed) = &mut self.closed_handshakes else { return };
        closed.behind.push(target);
        let server_count = self.rotation.len() * self.rotation.servers_per_name();
        if closed.behind.len() >= server_count {
            self.end(End::Rejected);
        }
    }
}

/// Finds out why a server keeps closing connections, for the `SessionReport`.
///
/// The server may have no leader, or be behind. Or a load balancer or a connection limit is the
/// cause. A probe between two rounds tells these apart.
impl<T, W: Clone> Session<T, W> {
    pub(in crate::session) fn probe_server_status(&mut self) {
        let is_due = self.status_probes < MAX_STATUS_PROBES || self.is_status_recheck_due();
        if !is_due || self.probe.is_some() || !self.is_round_over(self.rotation.len()) {
            return;
        }
        let Some(server) = self.history.server_that_keeps_closing().cloned() else { return };
        self.status_probes = self.status_probes.saturating_add(1);
        self.start_probe(server, Question::IsServing);
    }

    pub(in crate::session) fn reset_status_probes(&mut self) {
        self.status_probes = 0;
    }

    /// A server that had no leader may turn out to be behind later, when the budget is used up. So
    /// the session probes again after 4, 8, 16, … rounds.
    fn is_status_recheck_due(&self) -> bool {
        let servers = self.rotation.len();
        // If all servers close handshakes, `record_closed_handshake` probes them, so no recheck is
        // needed.
        let have_all_closed = self.closed_handshakes.as_ref().is_some_and(|closed| closed.count as usize >= servers);
        let rounds = self.dials_since_stable as usize / servers;
        // No server can be behind a session that has seen no transaction.
        let has_seen_transaction = self.last_zxid.0 > 0;
        has_seen_transaction && !have_all_closed && rounds >= 4 && rounds.is_power_of_two()
    }

    /// Records the answer to any probe, including those that search for a better server.
    fn record_server_status(&mut self, server: &Server, answer: Answer) {
        let status = match answer {
            Answer::ServerStatus(status) => status,
            // The session is connected, so there is no outage for this answer to explain.
            Answer::LastZxid(_) if matches!(self.phase, Phase::Ready(_)) => return,
            Answer::LastZxid(zxid) if zxid < self.last_zxid => ServerStatus::Behind,
            Answer::LastZxid(_) => ServerStatus::Serving,
            // Neither says why a server closes connections.
            Answer::Writable | Answer::Inconclusive => return,
        };
        // The report now has a status, so use up the budget. Only rechecks can follow.
        self.status_probes = MAX_STATUS_PROBES;
        self.history.record_probe(server.clone(), status, self.now);
    }
}
