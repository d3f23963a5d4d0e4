//! Checks what a client reads.

use std::time::Duration;

use bytes::Bytes;
use zk_proto::{
    SessionId,
    code::{ErrorCode, OpCode},
    record::{ConnectResponse, ReplyHeader, WatcherEvent},
    wire::Decoder,
};

use super::{
    History, Notes,
    contents::compare,
    link::{AUTH, Asked, Link, NOTIFICATION, PING, SET_WATCHES, Stage},
};
use crate::sim::{oracle::Oracle, trace::Violation};

impl Link {
    /// Checks a frame that the client reads.
    pub(super) fn take_reply(
        &mut self,
        frame: Bytes,
        oracle: &Oracle,
        history: &mut History,
        notes: &mut Notes<'_>,
    ) -> Result<(), Violation> {
        match self.stage {
            Stage::Connecting(asked) => self.take_connect_response(asked, frame, history, notes),
            Stage::Open(session) => self.take_answer(session, frame, oracle, history, notes),
            Stage::OutOfOrder => Ok(()),
            Stage::New | Stage::FourLetterWord | Stage::Over => {
                Err(self.wrong("was told something that it did not ask"))
            }
        }
    }

    fn take_connect_response(
        &mut self,
        asked: SessionId,
        frame: Bytes,
        history: &mut History,
        notes: &mut Notes<'_>,
    ) -> Result<(), Violation> {
        // A read-only server without local sessions refuses by a bare header.
        if frame.len() == 16 {
            notes.note(|| format!("{self} < turned away"));
            notes.coverage.count("connect response", "turned away");
            self.stage = Stage::Over;
            return Ok(());
        }
        let response: ConnectResponse = self.decode(&mut Decoder::new(frame))?;
        let (session, timeout_ms) = (response.session_id, response.timeout_ms);
        notes.note(|| format!("{self} < connect response {session}, {timeout_ms} ms"));
        self.is_read_only = response.read_only == Some(true);
        let is_refused = timeout_ms <= 0;
        let name = match (self.is_read_only, is_refused, session == asked) {
            (true, _, _) => "read-only",
            (false, true, _) => "refused",
            (false, false, true) => "resumed",
            (false, false, false) => "new",
        };
        notes.coverage.count("connect response", name);
        if is_refused {
            self.stage = Stage::Over;
            return Ok(());
        }
        self.stage = Stage::Open(session);
        history.deferred.remove(&self.process);
        self.timeout = Duration::from_millis(timeout_ms.unsigned_abs().into());
        if session != asked {
            // The last zxid of a local session applies to the session that follows it.
            history.reported.insert(session, self.seen_at_connect);
        }
        Ok(())
    }

    fn take_answer(
        &mut self,
        session: SessionId,
        frame: Bytes,
        oracle: &Oracle,
        history: &mut History,
        notes: &mut Notes<'_>,
    ) -> Result<(), Violation> {
        let mut input = Decoder::new(frame);
        let header: ReplyHeader = self.decode(&mut input)?;
        let ReplyHeader { xid, zxid, err } = header;
        match xid {
            NOTIFICATION => {
                let event: WatcherEvent = self.decode(&mut input)?;
                let path = event.path.as_ref().map_or("", |path| path.as_str());
                notes.note(|| format!("{self} < event {} {path} at {zxid}", event.event_type));
                return Ok(());
            }
            PING => {
                notes.note(|| format!("{self} < pong"));
                self.pings = self.pings.checked_sub(1).ok_or_else(|| self.wrong("an unasked pong"))?;
                return Ok(());
            }
            AUTH => {
                notes.note(|| format!("{self} < auth: {err}"));
                self.auths = self.auths.checked_sub(1).ok_or_else(|| self.wrong("an unasked auth"))?;
                return Ok(());
            }
            _ => {}
        }
        let Some(Asked { op, path, .. }) = self.take_asked(xid, err) else {
            if self.has_dropped_reply {
                self.stage = Stage::OutOfOrder;
                return Ok(());
            }
            return Err(self.wrong(format!("a reply to xid {xid} out of order")));
        };
        notes.note(|| format!("{self} < #{xid} {op} {path}: {err}, {zxid}"));
        if (xid, err) == (SET_WATCHES, ErrorCode::ThrottledOp) {
            history.deferred.insert(self.process);
        }
        if op == OpCode::Sasl {
            return Ok(());
        }
        let last = history.reported.entry(session).or_default();
        if zxid < *last && zxid.0 > 0 {
            return Err(self.wrong(format!("is told {zxid} behind {last}")));
        }
        if xid != SET_WATCHES {
            *last = zxid.max(*last);
        }
        compare(op, &path, &header, session, input, oracle).map_err(|what| self.wrong(what))
    }

    /// Takes the request that a reply answers. It must be the oldest one, unless the server answers
    /// such requests ahead of others.
    fn take_asked(&mut self, xid: i32, err: ErrorCode) -> Option<Asked> {
        let index = self.asked.iter().position(|asked| asked.xid == xid)?;
        let may_overtake = err == ErrorCode::Unimplemented
            || (err == ErrorCode::NotReadOnly && self.is_read_only)
            || self.asked[index].op == OpCode::Sasl;
        if index > 0 && !may_overtake {
            return None;
        }
        self.asked.remove(index)
    }
}
