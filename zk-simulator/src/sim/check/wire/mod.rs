//! A tap at the client's side of each connection, which checks everything that a client writes and
//! reads.
//!
//! It decodes the protocol by its records alone. `requests` checks requests against what the client
//! has read before. `replies` checks replies against the requests, and against what the ensemble
//! has committed. Begin with [`Wire::sent`] and [`Wire::read`].
//!
//! A *process* is one simulated client. A *replay* is the `setWatches` request with which a client
//! restores its watches after reconnecting. It names a zxid, and the server sends the events that
//! the client has missed since then.

mod refusals;
mod replies;
mod requests;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt::{self, Display, Formatter};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use zk_proto::{
    Instant, SessionId, Zxid,
    code::OpCode,
    wire::{Decoder, Jute, split_frame},
};

use super::{exceptions::RefusalLog, heartbeats::Heartbeats};
use crate::sim::{
    oracle::Oracle,
    report::{Coverage, Trace, Violation},
};

/// The maximum frame size.
const MAX_FRAME_BYTES: usize = 64 << 20;

/// The trace hashes all traffic, so that runs can be compared. These tags mark the direction.
const WRITE_TAG: u64 = 1;
const READ_TAG: u64 = 2;

/// The reserved xids.
const NOTIFICATION: i32 = -1;
const PING: i32 = -2;
const AUTH: i32 = -4;
const SET_WATCHES: i32 = -8;

/// A request whose reply the client has not read yet.
#[derive(Clone, Debug)]
struct InFlight {
    xid: i32,
    op: OpCode,
    path: String,
    body: Bytes,
}

#[derive(Debug, Default)]
enum Stage {
    /// The client has written nothing.
    #[default]
    New,
    /// The client has written its connect request, for this session; zero for a new one.
    Connecting(SessionId),
    /// The server has accepted the session.
    Open(SessionId),
    /// The client has sent a four-letter word instead.
    FourLetterWord,
    /// The server has refused the session.
    Refused,
    /// A reply was lost, and the client has read a later one.
    OutOfOrder,
}

/// One connection.
#[derive(Debug, Default)]
struct Link {
    id: u32,
    process: u32,
    stage: Stage,
    /// Bytes that the client has written, and that are not yet a whole frame.
    partial_request: BytesMut,
    /// Bytes that the client has read, and that are not yet a whole frame.
    partial_reply: BytesMut,
    in_flight: VecDeque<InFlight>,
    /// The positive xids in `in_flight`, to detect a duplicate without scanning thousands of them.
    open_xids: BTreeSet<i32>,
    /// The number of unanswered pings.
    pings: usize,
    /// The number of unanswered auth packets.
    auths: usize,
    /// When the connect request was written.
    connect_requested_at: Instant,
    /// The session timeout that it asks for.
    requested_timeout: Duration,
    /// When the client last read something.
    read_at: Instant,
    /// The negotiated session timeout.
    timeout: Duration,
    /// The credentials that the client must present before any request.
    due_credentials: BTreeSet<Bytes>,
    /// The credentials that the client has presented.
    credentials: BTreeSet<Bytes>,
    /// Whether the client has written a request of the application.
    has_sent_request: bool,
    /// The last seen zxid of the connect request.
    seen_at_connect: Zxid,
    /// The lowest zxid that a replay on this connection may name.
    earliest_replay: Zxid,
    /// The last transaction that the process has seen on read-only servers.
    read_only_zxid: Zxid,
    /// Whether the server is read-only.
    is_read_only: bool,
    /// Whether a reply was dropped in transit, so that later ones do not match.
    has_dropped_reply: bool,
}

impl Display for Link {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "P{} C{}", self.process, self.id)
    }
}

impl Link {
    fn violation(&self, what: impl Display) -> Violation {
        Violation::new("wire", format!("client P{}, connection C{}: {what}", self.process, self.id))
    }

    /// Returns how long the client may keep this connection without reading anything.
    fn allowed_silence(&self) -> Duration {
        let awaits_auth_reply = self.auths > 0;
        if awaits_auth_reply { self.requested_timeout.max(Duration::from_secs(5)) } else { self.timeout * 2 / 3 }
    }

    /// Enters `Stage::FourLetterWord` if the client's first bytes are such a word.
    fn detect_four_letter_word(&mut self, recorder: &mut Recorder<'_>) {
        for word in ["isro", "srvr"] {
            if self.partial_request.starts_with(word.as_bytes()) {
                self.stage = Stage::FourLetterWord;
                recorder.coverage.count("word", word);
                recorder.note(|| format!("{self} > {word}"));
            }
        }
    }

    fn decode<T: Jute>(&self, input: &mut Decoder) -> Result<T, Violation> {
        input.get().map_err(|error| self.violation(error))
    }
}

/// All connections, and what is known about each session and process.
#[derive(Debug, Default)]
pub(crate) struct Wire {
    links: BTreeMap<u32, Link>,
    /// The committed history.
    pub(crate) oracle: Oracle,
    /// The heartbeats that have reached servers.
    pub(crate) heartbeats: Heartbeats,
    history: History,
}

/// What is known about each session and process across connections.
#[derive(Debug, Default)]
struct History {
    /// The last transaction that a session's clients have seen in replies.
    reported: BTreeMap<SessionId, Zxid>,
    /// The credentials that each process has ever presented.
    credentials: BTreeMap<u32, BTreeSet<Bytes>>,
    /// The last transaction that each process has seen on read-only servers.
    read_only_zxid: BTreeMap<u32, Zxid>,
    /// The sessions that a client has asked to close.
    closing: BTreeSet<SessionId>,
    /// If a connection may have ended during its replay, the next one may repeat that replay with
    /// the same zxid. This keeps the old connection's `earliest_replay`, by process.
    unfinished_replay: BTreeMap<u32, Zxid>,
    /// The processes whose replay was throttled on their latest connection.
    deferred: BTreeSet<u32>,
    refusal_log: RefusalLog,
}

/// The time, and where events are recorded.
pub(crate) struct Recorder<'a> {
    pub(crate) now: Instant,
    pub(crate) coverage: &'a mut Coverage,
    pub(crate) trace: &'a mut Trace,
}

impl Recorder<'_> {
    /// Adds a line to the trace.
    fn note(&mut self, line: impl FnOnce() -> String) {
        self.trace.note(self.now, line);
    }
}

impl History {
    /// Returns the last transaction that a session's clients have seen in replies.
    fn last_reported(&self, session: SessionId) -> Zxid {
        self.reported.get(&session).copied().unwrap_or_default()
    }
}

impl Wire {
    /// Records that a process has opened a connection.
    pub(crate) fn open(&mut self, id: u32, process: u32) {
        let read_only_zxid = self.history.read_only_zxid.get(&process).copied().unwrap_or_default();
        let due_credentials = self.history.credentials.get(&process).cloned().unwrap_or_default();
        self.links.insert(id, Link { id, process, read_only_zxid, due_credentials, ..Link::default() });
    }

    /// Records that a client has closed a connection, or has seen that it is lost.
    pub(crate) fn close(&mut self, id: u32, now: Instant) {
        let Some(link) = self.links.remove(&id) else { return };
        if let Stage::Connecting(session) = link.stage {
            self.history.refusal_log.handle_unanswered_handshake(session, now);
        }
        if let Stage::Open(_) | Stage::OutOfOrder = link.stage {
            // The replay is certainly complete only if the connection was idle. A read at this very
            // instant counts as activity, because the client may react to it by setting a watch.
            let is_busy =
                !link.in_flight.is_empty() || link.auths > 0 || !link.partial_request.is_empty() || link.read_at == now;
            if is_busy || self.history.deferred.contains(&link.process) {
                self.history.unfinished_replay.insert(link.process, link.earliest_replay);
            } else {
                self.history.unfinished_replay.remove(&link.process);
            }
        }
    }

    /// Records that a reply was dropped in transit.
    pub(crate) fn drop_reply(&mut self, id: u32) {
        if let Some(link) = self.links.get_mut(&id) {
            link.has_dropped_reply = true;
        }
    }

    /// Checks that no client stays connected to a server that has been silent for too long.
    ///
    /// A process is exempt if it was paused after its last read: `was_paused(process, read_at)`.
    pub(crate) fn check_silence(
        &self,
        now: Instant,
        was_paused: impl Fn(u32, Instant) -> bool,
    ) -> Result<(), Violation> {
        let is_late = |link: &Link| {
            // Allows for a client clock that is 10 % slow, plus a margin.
            let limit = link.allowed_silence() * 11 / 10 + Duration::from_millis(100);
            let is_open = matches!(link.stage, Stage::Open(_));
            is_open && now.saturating_since(link.read_at) > limit && !was_paused(link.process, link.read_at)
        };
        match self.links.iter().find(|(_, link)| is_late(link)) {
            None => Ok(()),
            Some((id, link)) => Err(Violation::new(
                "silence",
                format!("client P{} has heard nothing on C{id} since {:?}, and keeps it", link.process, link.read_at),
            )),
        }
    }

    /// Returns what servers have refused.
    pub(crate) fn refusal_log(&self) -> &RefusalLog {
        &self.history.refusal_log
    }

    /// Returns whether a client has asked to close a session.
    pub(crate) fn is_closing(&self, session: SessionId) -> bool {
        self.history.closing.contains(&session)
    }

    /// Returns whether a server has throttled the replay on the latest connection of a process.
    pub(crate) fn has_deferred_watches(&self, process: u32) -> bool {
        self.history.deferred.contains(&process)
    }

    /// Records that bytes have reached a server.
    pub(crate) fn record_heartbeat(&mut self, id: u32, server: usize, now: Instant) {
        if let Some(Link { stage: Stage::Open(session), .. }) = self.links.get(&id) {
            self.heartbeats.record_heartbeat(*session, server, now);
        }
    }

    /// Checks bytes that a client writes.
    pub(crate) fn sent(&mut self, id: u32, bytes: &[u8], mut recorder: Recorder<'_>) -> Result<(), Violation> {
        let Self { links, history, .. } = self;
        let Some(link) = links.get_mut(&id) else { return Ok(()) };
        link.partial_request.extend_from_slice(bytes);
        recorder.trace.mix([WRITE_TAG, u64::from(id), bytes.len() as u64, recorder.now.as_nanos()]);
        recorder.trace.mix_bytes(bytes);
        if matches!(link.stage, Stage::New) {
            link.detect_four_letter_word(&mut recorder);
        }
        if matches!(link.stage, Stage::FourLetterWord) {
            return Ok(());
        }
        while let Some(frame) =
            split_frame(&mut link.partial_request, MAX_FRAME_BYTES).map_err(|error| link.violation(error))?
        {
            link.check_request(frame, history, &mut recorder)?;
            if link.has_sent_request && !link.due_credentials.is_subset(&link.credentials) {
                return Err(link.violation("writes a request before all of its credentials"));
            }
            if !link.credentials.is_empty() {
                history.credentials.entry(link.process).or_default().extend(link.credentials.iter().cloned());
            }
        }
        Ok(())
    }

    /// Checks bytes that a client reads.
    pub(crate) fn read(&mut self, id: u32, bytes: &[u8], mut recorder: Recorder<'_>) -> Result<(), Violation> {
        let Self { links, oracle, heartbeats, history } = self;
        let Some(link) = links.get_mut(&id) else { return Ok(()) };
        recorder.trace.mix([READ_TAG, u64::from(id), bytes.len() as u64, recorder.now.as_nanos()]);
        if matches!(link.stage, Stage::FourLetterWord) {
            return Ok(());
        }
        link.partial_reply.extend_from_slice(bytes);
        link.read_at = recorder.now;
        while let Some(frame) =
            split_frame(&mut link.partial_reply, MAX_FRAME_BYTES).map_err(|error| link.violation(error))?
        {
            let was_open = matches!(link.stage, Stage::Open(_));
            link.check_reply(frame, oracle, history, &mut recorder)?;
            let Stage::Open(session) = &link.stage else { continue };
            if !was_open {
                heartbeats.connected(*session, link.timeout, link.connect_requested_at);
            }
            if link.is_read_only {
                history.read_only_zxid.insert(link.process, history.last_reported(*session));
            }
        }
        Ok(())
    }
}
