//! A *probe* is a short-lived second connection (*link*) on which the session sends a server a
//! four-letter word.
//!
//! There are three kinds of probes, one for each [`Question`].

use alloc::vec::Vec;
use core::time::Duration;

use bytes::Bytes;

use crate::{Instant, LinkId, Server, Zxid, session::loss::ServerStatus};

/// How long a server may take to answer.
pub(super) const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
/// The delay between the probes of a [`Search`] doubles from a first value up to the longest.
const FIRST_PAUSE: Duration = Duration::from_millis(100);
const FIRST_PAUSE_FOR_PREFERRED: Duration = Duration::from_secs(10);
const LONGEST_PAUSE: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::session) enum Question {
    /// Sends `isro`, to find a writable server while the session is on a read-only one.
    IsReadOnly,
    /// Sends `srvr`, to learn a server's last transaction.
    ///
    /// A server closes a handshake without a response in two cases: it has no quorum, or it has not
    /// reached the session's last zxid. Only the second can end the session. So when all servers
    /// close, the session asks which case it is. It also asks a preferred server before it moves
    /// there.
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

    /// Returns what it means that the connection has ended before the answer.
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

/// When to probe for a writable or preferred server next: soon at first, then less and less often.
#[derive(Debug)]
pub(in crate::session) struct Search {
    pub(in crate::session) due: Instant,
    pause: Duration,
}

impl Search {
    pub(in crate::session) fn new(now: Instant) -> Self {
        Self { due: now + FIRST_PAUSE, pause: FIRST_PAUSE }
    }

    /// Starts the search for a preferred server. Its first pause is longer, because the current
    /// server works, and the preferred one may still be starting.
    pub(super) fn for_preferred(now: Instant) -> Self {
        Self { due: now + FIRST_PAUSE_FOR_PREFERRED, pause: FIRST_PAUSE_FOR_PREFERRED }
    }

    /// Notes that a server is asked now. The next one is asked after a pause of at most `longest`.
    pub(in crate::session) fn schedule_next(&mut self, now: Instant, longest: Duration) {
        self.pause = (self.pause * 2).min(LONGEST_PAUSE).min(longest);
        self.due = now + self.pause;
    }
}

/// Links in a row that were closed during the handshake without a response.
#[derive(Debug)]
pub(in crate::session) struct ClosedHandshakes {
    pub(in crate::session) count: u32,
    pub(in crate::session) since: Instant,
    /// Servers that have since reported a last transaction before the session's.
    pub(in crate::session) behind: Vec<Server>,
}
