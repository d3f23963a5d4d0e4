//! Asks a server about its state with a four-letter word, such as `srvr`.
//!
//! Servers accept these words only in place of a handshake. So each [`Question`] needs a
//! short-lived connection of its own, a [`Probe`]. The session sends probes while it looks for a
//! better server ([`Search`]), and while servers keep closing connections ([`ClosedHandshakes`]).

use alloc::vec::Vec;
use core::time::Duration;

use bytes::Bytes;

use crate::{Instant, LinkId, Server, Zxid, session::loss::ServerStatus};

pub(super) const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
const FIRST_PAUSE: Duration = Duration::from_millis(100);
const FIRST_PAUSE_FOR_PREFERRED: Duration = Duration::from_secs(10);
const LONGEST_PAUSE: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::session) enum Question {
    /// Sends `isro`, to find a writable server while the session is on a read-only one.
    IsReadOnly,
    /// Sends `srvr`, to check a preferred server before the session moves there, or to learn why
    /// all servers close the handshake. Either they have no quorum, or they are behind the
    /// session's last zxid. Only the latter can end the session.
    LastZxid,
    /// Sends `srvr` early in an outage, to tell the program why a server closes connections.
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
    Serving(Zxid),
    /// Why the server closes connections, as far as its answer shows.
    ServerStatus(ServerStatus),
    /// Another answer, or none.
    Inconclusive,
}

#[derive(Debug)]
pub(in crate::session) struct Probe {
    pub(in crate::session) id: LinkId,
    pub(in crate::session) server: Server,
    pub(in crate::session) deadline: Instant,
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
    pub(in crate::session) fn new(id: LinkId, server: Server, question: Question, now: Instant) -> Self {
        Self { id, server, deadline: now + PROBE_TIMEOUT, question, stage: Stage::Dialing }
    }

    pub(in crate::session) fn connected(&mut self) {
        if self.stage == Stage::Dialing {
            self.stage = Stage::Connected;
        }
    }

    pub(in crate::session) fn transmit(&mut self) -> Option<Bytes> {
        if self.stage != Stage::Connected {
            return None;
        }
        self.stage = Stage::Asked;
        Some(Bytes::from_static(self.question.word()))
    }

    /// Decodes the answer. Returns `None` while it is incomplete.
    pub(in crate::session) fn parse_answer(&self, input: &[u8]) -> Option<Answer> {
        match self.question {
            Question::IsReadOnly => match input {
                [] | [b'r'] => None,
                [b'r', b'w', ..] => Some(Answer::Writable),
                _ => Some(Answer::Inconclusive),
            },
            Question::LastZxid => parse_last_zxid(input),
            Question::IsServing => {
                let has = |words: &[u8]| input.windows(words.len()).any(|window| window == words);
                if has(b"not currently serving") || has(b"Mode: read-only") {
                    return Some(Answer::ServerStatus(ServerStatus::NoLeader));
                }
                parse_last_zxid(input)
            }
        }
    }

    /// Returns the result of a probe whose connection has closed early.
    pub(in crate::session) fn answer_on_close(&self) -> Answer {
        if self.question == Question::IsServing && self.stage != Stage::Dialing {
            Answer::ServerStatus(ServerStatus::Closed)
        } else {
            Answer::Inconclusive
        }
    }
}

/// Reads the zxid from an answer to `srvr`. Waits for the mode, which follows it.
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
            Some(i64::from_str_radix(zxid, 16).map_or(Answer::Inconclusive, |zxid| Answer::Serving(Zxid(zxid))))
        }
        _ if input.len() > MAX_ANSWER_BYTES => Some(Answer::Inconclusive),
        _ => None,
    }
}

/// When to probe for a writable or preferred server next. The pause doubles with each probe.
#[derive(Debug)]
pub(in crate::session) struct Search {
    pub(in crate::session) due: Instant,
    pause: Duration,
}

impl Search {
    pub(in crate::session) fn for_writable(now: Instant) -> Self {
        Self { due: now + FIRST_PAUSE, pause: FIRST_PAUSE }
    }

    /// Starts the search for a preferred server. Its first pause is longer, because the current
    /// server works, and the preferred one may still be starting.
    pub(super) fn for_preferred(now: Instant) -> Self {
        Self { due: now + FIRST_PAUSE_FOR_PREFERRED, pause: FIRST_PAUSE_FOR_PREFERRED }
    }

    pub(in crate::session) fn schedule_next(&mut self, now: Instant, caller_limit: Duration) {
        self.pause = (self.pause * 2).min(LONGEST_PAUSE).min(caller_limit);
        self.due = now + self.pause;
    }
}

/// Counts consecutive connections that servers closed without answering the handshake.
#[derive(Debug)]
pub(in crate::session) struct ClosedHandshakes {
    pub(in crate::session) count: u32,
    pub(in crate::session) since: Instant,
    /// Servers whose last zxid, according to a probe, is lower than the session's.
    pub(in crate::session) behind: Vec<Server>,
}
