//! Asks a server about its state with a four-letter word, such as `srvr`.
//!
//! Servers accept these words only in place of a handshake. So each [`Question`] needs a
//! short-lived connection of its own, a [`Probe`].
//!
//! | situation | question | purpose |
//! |---|---|---|
//! | the server is read-only | `IsReadOnly` | [`search`] for a writable one |
//! | the server is not a preferred one | `LastZxid` | [`search`] for a preferred one |
//! | a server keeps closing connections | `IsServing` | report its [`status`] |
//! | all servers keep closing handshakes | `LastZxid` | detect [`servers_behind`] the session |
//!
//! A server closes a handshake without a response if it has no leader, or if it is *behind*: its
//! last zxid is older than the session's. Only a probe tells these apart.

mod search;
mod servers_behind;
mod status;

use alloc::boxed::Box;
use core::time::Duration;

use bytes::Bytes;

use super::phase::Phase;
use crate::{
    Instant, LinkId, Server, Zxid,
    session::{Session, loss::ServerStatus},
};
pub(super) use search::Search;
pub(in crate::session) use servers_behind::ClosedHandshakes;

const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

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

#[derive(Debug)]
pub(in crate::session) struct Probe {
    pub(crate) id: LinkId,
    pub(crate) server: Server,
    pub(crate) deadline: Instant,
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
        Self { id, server, deadline: now + PROBE_TIMEOUT, question, stage: Stage::Dialing }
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
