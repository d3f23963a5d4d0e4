//! Checks what a client writes.

use std::time::Duration;

use bytes::Bytes;
use zk_proto::{
    SessionId, Zxid,
    code::OpCode,
    record::{ConnectRequest, RequestHeader},
    wire::Decoder,
};

use super::{AUTH, Asked, History, Link, Notes, PING, SET_WATCHES, Stage};
use crate::sim::{names, report::Violation};

impl Link {
    /// Checks a frame that the client writes.
    pub(super) fn take_request(
        &mut self,
        frame: Bytes,
        history: &mut History,
        notes: &mut Notes<'_>,
    ) -> Result<(), Violation> {
        match self.stage {
            Stage::New => self.take_connect_request(frame, history, notes),
            Stage::Open(session) => self.take_operation(session, frame, history, notes),
            Stage::FourLetterWord => Ok(()),
            Stage::Connecting(_) => Err(self.wrong("writes a request before its connect request was answered")),
            Stage::OutOfOrder => Err(self.wrong("writes a request on a connection whose replies are out of order")),
            Stage::Over => Err(self.wrong("writes a request behind the end of its session")),
        }
    }

    fn take_connect_request(
        &mut self,
        frame: Bytes,
        history: &History,
        notes: &mut Notes<'_>,
    ) -> Result<(), Violation> {
        let request: ConnectRequest = self.decode(&mut Decoder::new(frame))?;
        let session = request.session_id;
        let seen = request.last_zxid_seen;
        notes.note(|| format!("{self} > connect request {session}, seen {seen}"));
        self.stage = Stage::Connecting(session);
        self.seen_at_connect = seen;
        self.connect_requested_at = notes.now;
        self.asked_timeout = Duration::from_millis(request.timeout_ms.unsigned_abs().into());
        let unset = history.unset.get(&self.process).copied();
        self.earliest = unset.unwrap_or(seen).min(seen);
        // Other servers do not know a local session of a read-only server, but the client must keep
        // the last zxid that it has seen there.
        let is_local = session == SessionId(0) && seen == self.local;
        let known = history.last_reported(session);
        if seen != known && !is_local {
            return Err(self.wrong(format!("connects to {session} with zxid {seen}, the replies showed {known}")));
        }
        Ok(())
    }

    fn take_operation(
        &mut self,
        session: SessionId,
        frame: Bytes,
        history: &mut History,
        notes: &mut Notes<'_>,
    ) -> Result<(), Violation> {
        let RequestHeader { xid, op } = self.decode(&mut Decoder::new(frame.clone()))?;
        notes.coverage.count("operation", names::operation(op));
        let body = frame.slice(8..);
        let path = path_of(op, &body);
        notes.note(|| format!("{self} > #{xid} {op} {path}"));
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
            _ if xid <= 0 => return Err(self.wrong(format!("writes {op} with xid {xid}"))),
            _ => self.has_asked = true,
        }
        if xid > 0 && !self.open_xids.insert(xid) {
            return Err(self.wrong(format!("writes xid {xid} again before it was answered")));
        }
        self.asked.push_back(Asked { xid, op, path, body });
        Ok(())
    }

    /// Checks the transaction from which the client sets its watches again. `reported` is the last
    /// one that the replies have shown.
    fn check_replay(&self, since: Zxid, reported: Zxid) -> Result<(), Violation> {
        if since > reported.max(self.seen_at_connect) {
            let known = reported.max(self.seen_at_connect);
            return Err(self.wrong(format!("sets watches again from {since}, the replies showed {known}")));
        }
        if !self.has_asked && since < self.earliest {
            return Err(self.wrong(format!("sets watches again from {since}, it knew {}", self.earliest)));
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
