//! Checks that the bytes which simulated clients write and read obey ZooKeeper's protocol.
//!
//! * [`WireChecker::check_written`] checks requests against what the client has read before. For
//!   example, a connect request must carry the last zxid of the session's replies.
//! * [`WireChecker::check_read`] checks replies against their requests and the committed history.
//!
//! After a reconnect, a client *restores* its watches: it sends `setWatches` with a zxid, and the
//! server reports the changes since then. That is normally the zxid of the connect request, because
//! an older one could repeat events. But if the previous restore may not have finished, events may
//! still be missing, so the client may start from the same zxid as it did then.

mod consistency;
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

use super::{heartbeats::Heartbeats, logins::Logins, refusal_log::RefusalLog};
use crate::sim::{
    oracle::Oracle,
    report::{Coverage, Trace, Violation},
};

const MAX_FRAME_BYTES: usize = 64 << 20;

const NOTIFICATION_XID: i32 = -1;
const PING_XID: i32 = -2;
const AUTH_XID: i32 = -4;
const SET_WATCHES_XID: i32 = -8;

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
    /// The client has sent a four-letter word instead of a connect request.
    FourLetterWord,
    /// The server has refused the session.
    Refused,
    /// A reply was lost, and the client has read a later one.
    OutOfOrder,
}

/// The times that show whether a client keeps a silent connection for too long.
#[derive(Debug, Default)]
struct Timing {
    connect_requested_at: Instant,
    /// The session timeout in the connect request.
    requested_timeout: Duration,
    /// The session timeout in the connect response.
    negotiated_timeout: Duration,
    last_read_at: Instant,
}

/// The auth packets of one connection.
#[derive(Debug, Default)]
struct Credentials {
    /// The packets that the process has sent on earlier connections. It must resend them before any
    /// application request.
    required: BTreeSet<Bytes>,
    /// The packets sent on this connection so far.
    presented: BTreeSet<Bytes>,
}

/// The zxids needed to check a connection's connect request and its `setWatches` requests.
#[derive(Debug, Default)]
struct Zxids {
    /// The last zxid that the client claimed to have seen, in its connect request.
    claimed: Zxid,
    /// The lowest zxid from which the client may restore its watches: `claimed`, or the minimum of
    /// an unfinished earlier restore.
    min_set_watches: Zxid,
    /// The last zxid that the process had seen on read-only servers when it opened the connection.
    ///
    /// A session that began on such a server cannot be resumed elsewhere, so the client asks for a
    /// new one. The client may still remember this zxid, so its connect request may carry it
    /// although the new session has had no reply.
    earlier_read_only: Zxid,
}

/// The state of one connection. `check_request` and `check_reply` update it with each frame.
#[derive(Debug, Default)]
struct ConnectionChecker {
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
    unanswered_pings: usize,
    unanswered_auths: usize,
    timing: Timing,
    credentials: Credentials,
    zxids: Zxids,
    /// Whether the client has written anything after its connect request.
    has_sent_request: bool,
    /// Whether it has written a request that must wait for SASL and the credentials.
    has_logged_in: bool,
    /// Whether the client has written a request other than the session's own: pings, auth, SASL,
    /// `closeSession`, and those that restore watches.
    has_sent_application_request: bool,
    is_read_only: bool,
    /// Whether a reply was dropped in transit, so that later ones do not match.
    has_dropped_reply: bool,
}

impl Display for ConnectionChecker {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "P{} C{}", self.process, self.id)
    }
}

impl ConnectionChecker {
    fn violation(&self, what: impl Display) -> Violation {
        Violation::new("wire", format!("client P{}, connection C{}: {what}", self.process, self.id))
    }

    /// Records what the end of this connection at `now` shows about its login. A read-only server
    /// renews no session, so a failure there does not count.
    fn record_login(&self, logins: &mut Logins, now: Instant) {
        let Stage::Open(session) = self.stage else { return };
        let Timing { negotiated_timeout, connect_requested_at, last_read_at, .. } = self.timing;
        if self.has_logged_in {
            logins.record_disconnect(session, now);
        } else if self.unanswered_auths > 0 {
            logins.record_unanswered_auth(session);
        } else if !self.has_sent_request && !self.is_read_only && now == last_read_at {
            logins.record_failure(session, negotiated_timeout, connect_requested_at, now);
        }
    }

    /// Returns how long the client may keep this connection without reading anything.
    fn allowed_silence(&self) -> Duration {
        const MIN_HANDSHAKE_ALLOWANCE: Duration = Duration::from_secs(5);
        // Until its credentials are answered, the client is still in the handshake. It may wait
        // there for the requested session timeout, or for 5 s if that is longer.
        if self.unanswered_auths > 0 {
            return self.timing.requested_timeout.max(MIN_HANDSHAKE_ALLOWANCE);
        }
        // ZooKeeper's usual read timeout.
        self.timing.negotiated_timeout * 2 / 3
    }

    /// Returns whether the client may still have watches to restore or set. The wire does not show
    /// that directly, so any connection that is not idle counts.
    fn may_be_restoring_watches(&self, now: Instant) -> bool {
        // The client may not have handled these bytes yet, and they may cause it to set a watch.
        let has_just_read = self.timing.last_read_at == now;
        !self.in_flight.is_empty() || self.unanswered_auths > 0 || !self.partial_request.is_empty() || has_just_read
    }

    /// Enters `Stage::FourLetterWord` if the client's first bytes are such a word.
    fn detect_four_letter_word(&mut self, recorder: &mut Recorder<'_>) {
        for word in ["isro", "srvr"] {
            if self.partial_request.starts_with(word.as_bytes()) {
                self.stage = Stage::FourLetterWord;
                recorder.coverage.count("word", word);
                recorder.trace_line(|| format!("{self} > {word}"));
            }
        }
    }

    /// Checks that a process presents all its earlier credentials before any application request.
    /// Servers keep credentials per connection, so a request that overtook them could fail with
    /// `NoAuth`.
    fn check_and_record_credentials(&self, clients: &mut ClientRecords) -> Result<(), Violation> {
        let Credentials { required, presented } = &self.credentials;
        if self.has_sent_application_request && !required.is_subset(presented) {
            return Err(self.violation("writes a request before all of its credentials"));
        }
        if !presented.is_empty() {
            clients.credentials.entry(self.process).or_default().extend(presented.iter().cloned());
        }
        Ok(())
    }

    fn decode<T: Jute>(&self, input: &mut Decoder) -> Result<T, Violation> {
        input.get().map_err(|error| self.violation(error))
    }
}

#[derive(Debug, Default)]
pub(crate) struct WireChecker {
    /// The open connections, by the `id` that the methods take. Bytes of closed ones are ignored.
    connections: BTreeMap<u32, ConnectionChecker>,
    pub(crate) oracle: Oracle,
    /// The heartbeats that have reached servers.
    pub(crate) heartbeats: Heartbeats,
    clients: ClientRecords,
}

/// What is known about each session and process across connections.
#[derive(Debug, Default)]
struct ClientRecords {
    /// The last transaction that a session's clients have seen in replies.
    last_reply_zxid: BTreeMap<SessionId, Zxid>,
    /// The credentials that each process has ever presented.
    credentials: BTreeMap<u32, BTreeSet<Bytes>>,
    /// The last transaction that each process has seen on read-only servers.
    last_read_only_zxid: BTreeMap<u32, Zxid>,
    /// The sessions that a client has asked to close.
    closing: BTreeSet<SessionId>,
    /// For each process whose last restore may not have finished, the `min_set_watches` of that
    /// connection.
    interrupted_set_watches: BTreeMap<u32, Zxid>,
    /// The processes whose `setWatches` was throttled on their latest connection.
    throttled_set_watches: BTreeSet<u32>,
    /// The errors that servers have sent. Other checks allow a recipe to fail only with these.
    refusal_log: RefusalLog,
    logins: Logins,
}

impl ClientRecords {
    fn last_reply_zxid_of(&self, session: SessionId) -> Zxid {
        self.last_reply_zxid.get(&session).copied().unwrap_or_default()
    }
}

/// The time, and where events are recorded.
pub(crate) struct Recorder<'a> {
    pub(crate) now: Instant,
    /// Counts the cases that the run has exercised.
    pub(crate) coverage: &'a mut Coverage,
    pub(crate) trace: &'a mut Trace,
}

impl Recorder<'_> {
    fn trace_line(&mut self, line: impl FnOnce() -> String) {
        self.trace.add_line(self.now, line);
    }
}

impl WireChecker {
    pub(crate) fn check_written(&mut self, id: u32, bytes: &[u8], mut recorder: Recorder<'_>) -> Result<(), Violation> {
        let Self { connections, clients, .. } = self;
        let Some(connection) = connections.get_mut(&id) else { return Ok(()) };
        connection.partial_request.extend_from_slice(bytes);
        recorder.trace.hash_write(id, bytes, recorder.now);
        if matches!(connection.stage, Stage::New) {
            connection.detect_four_letter_word(&mut recorder);
        }
        if matches!(connection.stage, Stage::FourLetterWord) {
            return Ok(());
        }
        while let Some(frame) = split_frame(&mut connection.partial_request, MAX_FRAME_BYTES)
            .map_err(|error| connection.violation(error))?
        {
            connection.check_request(frame, clients, &mut recorder)?;
            connection.check_and_record_credentials(clients)?;
        }
        Ok(())
    }

    pub(crate) fn check_read(&mut self, id: u32, bytes: &[u8], mut recorder: Recorder<'_>) -> Result<(), Violation> {
        let Self { connections, oracle, heartbeats, clients } = self;
        let Some(connection) = connections.get_mut(&id) else { return Ok(()) };
        recorder.trace.hash_read(id, bytes.len(), recorder.now);
        if matches!(connection.stage, Stage::FourLetterWord) {
            return Ok(());
        }
        connection.partial_reply.extend_from_slice(bytes);
        connection.timing.last_read_at = recorder.now;
        while let Some(frame) =
            split_frame(&mut connection.partial_reply, MAX_FRAME_BYTES).map_err(|error| connection.violation(error))?
        {
            let was_open = matches!(connection.stage, Stage::Open(_));
            connection.check_reply(frame, oracle, clients, &mut recorder)?;
            let Stage::Open(session) = &connection.stage else { continue };
            if !was_open {
                if oracle.process_of(*session).is_some_and(|earlier| earlier != connection.process) {
                    clients.logins.record_possible_ephemeral(*session);
                }
                oracle.set_process(*session, connection.process);
                // This frame was the connect response. The connect request counts as a heartbeat.
                heartbeats.connected(
                    *session,
                    connection.timing.negotiated_timeout,
                    connection.timing.connect_requested_at,
                );
            }
            if connection.is_read_only {
                clients.last_read_only_zxid.insert(connection.process, clients.last_reply_zxid_of(*session));
            }
        }
        Ok(())
    }

    pub(crate) fn open(&mut self, id: u32, process: u32) {
        let mut connection = ConnectionChecker { id, process, ..ConnectionChecker::default() };
        connection.zxids.earlier_read_only =
            self.clients.last_read_only_zxid.get(&process).copied().unwrap_or_default();
        connection.credentials.required = self.clients.credentials.get(&process).cloned().unwrap_or_default();
        self.connections.insert(id, connection);
    }

    /// Records that a client has closed a connection, or has seen that it is lost.
    pub(crate) fn close(&mut self, id: u32, now: Instant) {
        let Some(connection) = self.connections.remove(&id) else { return };
        connection.record_login(&mut self.clients.logins, now);
        match connection.stage {
            // An unanswered handshake suggests a stalled server, which may apply a write long after
            // the client has disconnected. Log the handshake, so that other checks tolerate such
            // writes.
            Stage::Connecting(session) => {
                self.clients.refusal_log.handle_unanswered_handshake(session, now);
            }
            Stage::Open(_) | Stage::OutOfOrder => self.record_restore_progress(&connection, now),
            Stage::New | Stage::FourLetterWord | Stage::Refused => {}
        }
    }

    /// Records whether a closed connection may have left watches unrestored, because it was closed
    /// too early or the server throttled `setWatches`.
    fn record_restore_progress(&mut self, closed: &ConnectionChecker, now: Instant) {
        let was_throttled = self.was_set_watches_throttled(closed.process);
        if closed.may_be_restoring_watches(now) || was_throttled {
            // Events may still be missing, so let the next restore start from the same zxid.
            self.clients.interrupted_set_watches.insert(closed.process, closed.zxids.min_set_watches);
        } else {
            self.clients.interrupted_set_watches.remove(&closed.process);
        }
    }

    /// Records that a reply was dropped in transit.
    pub(crate) fn drop_reply(&mut self, id: u32) {
        if let Some(connection) = self.connections.get_mut(&id) {
            connection.has_dropped_reply = true;
        }
    }

    /// Checks that no client stays connected to a server that has been silent for too long.
    ///
    /// A process is exempt if it was paused after its last read: `was_paused(process, since)`.
    pub(crate) fn check_silence(
        &self,
        now: Instant,
        was_paused: impl Fn(u32, Instant) -> bool,
    ) -> Result<(), Violation> {
        let is_overdue = |connection: &ConnectionChecker| {
            // Allows for a client clock that is 10 % slow, plus a margin.
            let limit = connection.allowed_silence() * 11 / 10 + Duration::from_millis(100);
            let is_open = matches!(connection.stage, Stage::Open(_));
            is_open
                && now.saturating_since(connection.timing.last_read_at) > limit
                && !was_paused(connection.process, connection.timing.last_read_at)
        };
        match self.connections.iter().find(|(_, connection)| is_overdue(connection)) {
            None => Ok(()),
            Some((id, connection)) => Err(Violation::new(
                "silence",
                format!(
                    "client P{} should have closed C{id}, which has been silent since {:?}",
                    connection.process, connection.timing.last_read_at
                ),
            )),
        }
    }

    pub(crate) fn refusal_log(&self) -> &RefusalLog {
        &self.clients.refusal_log
    }

    pub(crate) fn logins(&self) -> &Logins {
        &self.clients.logins
    }

    pub(crate) fn logins_mut(&mut self) -> &mut Logins {
        &mut self.clients.logins
    }

    /// Returns whether a client has written `closeSession` for this session.
    pub(crate) fn is_closing(&self, session: SessionId) -> bool {
        self.clients.closing.contains(&session)
    }

    /// Returns whether a server has throttled `setWatches` on the latest connection of a process.
    pub(crate) fn was_set_watches_throttled(&self, process: u32) -> bool {
        self.clients.throttled_set_watches.contains(&process)
    }

    /// Returns whether the client has written its connect request, but not read the response.
    pub(crate) fn awaits_connect_response(&self, id: u32) -> bool {
        self.connections.get(&id).is_some_and(|connection| matches!(connection.stage, Stage::Connecting(_)))
    }

    /// Records that bytes have reached a server. Any bytes count as a heartbeat of the session.
    pub(crate) fn record_heartbeat(&mut self, id: u32, server: usize, now: Instant) {
        if let Some(ConnectionChecker { stage: Stage::Open(session), .. }) = self.connections.get(&id) {
            self.heartbeats.record_heartbeat(*session, server, now);
        }
    }
}
