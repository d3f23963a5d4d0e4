//! Checks each frame that a simulated client writes: its place in the handshake, its xid, and the
//! zxids that it claims to have seen.
//!
//! A `Link` is the checker's state for one connection, and `History` is what it remembers across
//! connections. `Recorder` writes the run's trace and coverage counters.

use std::time::Duration;

use bytes::Bytes;
use zk_proto::{
    SessionId, Zxid,
    code::OpCode,
    record::{ConnectRequest, RequestHeader},
    wire::Decoder,
};

use super::{AUTH, History, InFlight, Link, PING, Recorder, SET_WATCHES, Stage};
use crate::sim::{names, report::Violation};

impl Link {
    /// Checks a frame that the client writes.
    pub(super) fn check_request(
        &mut self,
        frame: Bytes,
        history: &mut History,
        recorder: &mut Recorder<'_>,
    ) -> Result<(), Violation> {
        match self.stage {
            Stage::New => self.check_connect_request(frame, history, recorder),
            Stage::Open(session) => self.check_operation(session, frame, history, recorder),
            Stage::FourLetterWord => Ok(()),
            Stage::Connecting(_) => Err(self.violation("writes a request before its connect request was answered")),
            Stage::OutOfOrder => Err(self.violation("writes a request on a connection whose replies are out of order")),
            Stage::Refused => Err(self.violation("writes a request behind the end of its session")),
        }
    }

    fn check_connect_request(
        &mut self,
        frame: Bytes,
        history: &History,
        recorder: &mut Recorder<'_>,
    ) -> Result<(), Violation> {
        let request: ConnectRequest = self.decode(&mut Decoder::new(frame))?;
        let session = request.session_id;
        let seen = request.last_zxid_seen;
        recorder.note(|| format!("{self} > connect request {session}, seen {seen}"));
        self.stage = Stage::Connecting(session);
        self.seen_at_connect = seen;
        self.connect_requested_at = recorder.now;
        self.requested_timeout = Duration::from_millis(request.timeout_ms.unsigned_abs().into());
        // After a reconnect, the client restores its watches with `setWatches` (a *replay*),
        // normally relative to `seen`. If a disconnect interrupted the previous replay, the client
        // may use that replay's older zxid again.
        let unfinished_replay = history.unfinished_replay.get(&self.process).copied();
        self.earliest_replay = unfinished_replay.unwrap_or(seen).min(seen);
        // `seen` must be the last zxid in the session's replies. The exception is a client that
        // comes from a local session on a read-only server: it asks for a new session, but keeps
        // the zxid that it saw there.
        let follows_local_session = session == SessionId(0) && seen == self.read_only_zxid;
        let known = history.last_reported(session);
        if seen != known && !follows_local_session {
            return Err(self.violation(format!("connects to {session} with zxid {seen}, the replies showed {known}")));
        }
        Ok(())
    }

    fn check_operation(
        &mut self,
        session: SessionId,
        frame: Bytes,
        history: &mut History,
        recorder: &mut Recorder<'_>,
    ) -> Result<(), Violation> {
        let RequestHeader { xid, op } = self.decode(&mut Decoder::new(frame.clone()))?;
        recorder.coverage.count("operation", names::operation(op));
        // Skips the header: the xid and the operation code.
        let body = frame.slice(8..);
        let path = path_of(op, &body);
        recorder.note(|| format!("{self} > #{xid} {op} {path}"));
        match (op, xid) {
            (OpCode::Ping, PING) => {
                self.pings += 1;
                return Ok(());
            }
            (OpCode::Auth, AUTH) => {
                self.auths += 1;
                self.credentials.insert(body);
                return Ok(());
            }
            (OpCode::SetWatches | OpCode::SetWatches2, SET_WATCHES) => {
                let since = Zxid(Decoder::new(body.clone()).long().unwrap_or_default());
                self.check_replay(since, history.last_reported(session))?;
            }
            (OpCode::CloseSession, _) => _ = history.closing.insert(session),
            (OpCode::Sasl, _) => {}
            _ if xid <= 0 => return Err(self.violation(format!("writes {op} with xid {xid}"))),
            _ => self.has_sent_request = true,
        }
        if xid > 0 && !self.open_xids.insert(xid) {
            return Err(self.violation(format!("writes xid {xid} again before it was answered")));
        }
        self.in_flight.push_back(InFlight { xid, op, path, body });
        Ok(())
    }

    /// Checks `since`, the zxid in a `setWatches` request. It must not be newer than what the
    /// client has seen; `reported` is the last zxid in its replies. Before the application's first
    /// request, it must also not be older than `earliest_replay`.
    fn check_replay(&self, since: Zxid, reported: Zxid) -> Result<(), Violation> {
        let known = reported.max(self.seen_at_connect);
        if since > known {
            return Err(self.violation(format!("sets watches again from {since}, the replies showed {known}")));
        }
        if !self.has_sent_request && since < self.earliest_replay {
            return Err(self.violation(format!("sets watches again from {since}, it knew {}", self.earliest_replay)));
        }
        Ok(())
    }
}

/// Returns the path of a request, or an empty string if it has none.
fn path_of(op: OpCode, body: &Bytes) -> String {
    match op {
        OpCode::Ping | OpCode::CloseSession | OpCode::Multi | OpCode::MultiRead | OpCode::WhoAmI => String::new(),
        OpCode::SetWatches | OpCode::SetWatches2 => String::new(),
        _ => Decoder::new(body.clone()).text().ok().flatten().map(String::from).unwrap_or_default(),
    }
}
