//! Checks each frame that a simulated client reads from a server.
//!
//! Replies must come in the order of their requests, their zxids must not decrease, and their
//! contents must agree with the committed history. Facts that outlast a connection go into
//! `ClientRecords`, for later checks.

use std::time::Duration;

use bytes::Bytes;
use zk_proto::{
    SessionId,
    code::{ErrorCode, OpCode},
    record::{ConnectResponse, ReplyHeader, WatcherEvent},
    wire::{Decoder, Jute},
};

use super::{
    AUTH_XID, ClientRecords, ConnectionChecker, InFlight, NOTIFICATION_XID, PING_XID, Recorder, SET_WATCHES_XID, Stage,
    consistency::Reply,
};
use crate::sim::{check::refusal_log::Refused, oracle::Oracle, report::Violation};

impl ConnectionChecker {
    pub(super) fn check_reply(
        &mut self,
        frame: Bytes,
        oracle: &Oracle,
        clients: &mut ClientRecords,
        recorder: &mut Recorder<'_>,
    ) -> Result<(), Violation> {
        match self.stage {
            Stage::Connecting(requested) => self.check_connect_response(requested, frame, clients, recorder),
            Stage::Open(session) => self.check_session_frame(session, frame, oracle, clients, recorder),
            // An injected fault has dropped a reply, so later ones cannot be matched to requests.
            Stage::OutOfOrder => Ok(()),
            // No frame is due: there was no connect request, or the server has refused it.
            Stage::New | Stage::FourLetterWord | Stage::Refused => {
                Err(self.violation("reads a frame although no reply is due"))
            }
        }
    }

    /// `requested` is the session id in the connect request, which is 0 for a new session.
    fn check_connect_response(
        &mut self,
        requested: SessionId,
        frame: Bytes,
        clients: &mut ClientRecords,
        recorder: &mut Recorder<'_>,
    ) -> Result<(), Violation> {
        // A read-only server without local sessions refuses the client by sending only a reply
        // header, instead of a connect response.
        if frame.len() == ReplyHeader::MIN_BYTES {
            recorder.trace_line(|| format!("{self} < turned away"));
            recorder.coverage.count("connect response", "turned away");
            self.stage = Stage::Refused;
            return Ok(());
        }
        let response: ConnectResponse = self.decode(&mut Decoder::new(frame))?;
        let session = response.session_id;
        let timeout_ms = response.timeout_ms;
        recorder.trace_line(|| format!("{self} < connect response {session}, {timeout_ms} ms"));
        self.is_read_only = response.read_only == Some(true);
        let is_refused = timeout_ms <= 0;
        let outcome = if self.is_read_only {
            "read-only"
        } else if is_refused {
            "refused"
        } else if session == requested {
            "resumed"
        } else {
            "new"
        };
        recorder.coverage.count("connect response", outcome);
        if is_refused {
            self.stage = Stage::Refused;
            return Ok(());
        }
        self.stage = Stage::Open(session);
        // The client restores its watches anew, so throttling on its last connection is irrelevant.
        clients.throttled_set_watches.remove(&self.process);
        self.timing.negotiated_timeout = Duration::from_millis(timeout_ms.unsigned_abs().into());
        if session != requested {
            // A new session starts from the zxid in its connect request. That is nonzero if the
            // client comes from a local session on a read-only server.
            clients.last_reply_zxid.insert(session, self.zxids.claimed);
        }
        Ok(())
    }

    /// Checks a watch event or a reply on an established session.
    fn check_session_frame(
        &mut self,
        session: SessionId,
        frame: Bytes,
        oracle: &Oracle,
        clients: &mut ClientRecords,
        recorder: &mut Recorder<'_>,
    ) -> Result<(), Violation> {
        let mut input = Decoder::new(frame.clone());
        let ReplyHeader { xid, zxid, err } = self.decode::<ReplyHeader>(&mut input)?;
        match xid {
            NOTIFICATION_XID => {
                let event: WatcherEvent = self.decode(&mut input)?;
                let path = event.path.as_ref().map_or("", |path| path.as_str());
                recorder.trace_line(|| format!("{self} < event {} {path} at {zxid}", event.event_type));
            }
            PING_XID => {
                recorder.trace_line(|| format!("{self} < pong"));
                self.unanswered_pings = self
                    .unanswered_pings
                    .checked_sub(1)
                    .ok_or_else(|| self.violation("reads an unsolicited ping reply"))?;
            }
            AUTH_XID => {
                recorder.trace_line(|| format!("{self} < auth: {err}"));
                self.unanswered_auths = self
                    .unanswered_auths
                    .checked_sub(1)
                    .ok_or_else(|| self.violation("reads an unsolicited auth reply"))?;
            }
            _ => self.check_reply_to_request(session, frame, oracle, clients, recorder)?,
        }
        Ok(())
    }

    /// Matches a reply to its request, and records any injected refusal. Then checks the reply's
    /// zxid against earlier replies, and its contents against the committed history.
    fn check_reply_to_request(
        &mut self,
        session: SessionId,
        frame: Bytes,
        oracle: &Oracle,
        clients: &mut ClientRecords,
        recorder: &mut Recorder<'_>,
    ) -> Result<(), Violation> {
        let mut input = Decoder::new(frame.clone());
        let header: ReplyHeader = self.decode(&mut input)?;
        let ReplyHeader { xid, zxid, err } = header;
        let Some(request) = self.take_in_flight(xid, err) else {
            // A mismatch is expected if the simulator has dropped an earlier reply in transit.
            if self.has_dropped_reply {
                self.stage = Stage::OutOfOrder;
                return Ok(());
            }
            return Err(self.violation(format!("reads the reply to xid {xid} out of order")));
        };
        // Other checks must accept the errors that injected throttling, quotas and ACLs cause.
        for (path, code) in request.refusals(err, &frame.slice(ReplyHeader::MIN_BYTES..)) {
            clients.refusal_log.handle_refusal(Refused {
                process: self.process,
                session,
                op: request.op,
                path,
                code,
                at: recorder.now,
            });
        }
        let InFlight { op, path, .. } = request;
        recorder.trace_line(|| format!("{self} < #{xid} {op} {path}: {err}, {zxid}"));
        if (xid, err) == (SET_WATCHES_XID, ErrorCode::ThrottledOp) {
            clients.throttled_set_watches.insert(self.process);
        }
        // A SASL reply has no meaningful zxid.
        if op == OpCode::Sasl {
            return Ok(());
        }
        self.check_zxid_order(session, &header, clients)?;
        let reply = Reply { op, path: &path, session, zxid, err, oracle };
        reply.check_consistency(input).map_err(|what| self.violation(what))
    }

    /// Checks that the zxids in a session's replies never decrease, even across connections, and
    /// records the highest. A decrease would show the client older state than it has already seen.
    fn check_zxid_order(
        &self,
        session: SessionId,
        header: &ReplyHeader,
        clients: &mut ClientRecords,
    ) -> Result<(), Violation> {
        let ReplyHeader { xid, zxid, .. } = *header;
        let last = clients.last_reply_zxid.entry(session).or_default();
        let has_zxid = zxid.0 > 0;
        if has_zxid && zxid < *last {
            return Err(
                self.violation(format!("reply zxids must not decrease, but the client got {zxid} after {last}"))
            );
        }
        // The client does not advance its last seen zxid on a `setWatches` reply, because further
        // `setWatches` frames may still need the old one.
        if xid != SET_WATCHES_XID {
            *last = zxid.max(*last);
        }
        Ok(())
    }

    /// Takes the request that a reply answers. It must be the oldest one, unless the server answers
    /// such requests ahead of others.
    ///
    /// Returns `None` if no request has this xid, or if the reply has wrongly overtaken another.
    fn take_in_flight(&mut self, xid: i32, err: ErrorCode) -> Option<InFlight> {
        let index = self.in_flight.iter().position(|request| request.xid == xid)?;
        // The server sends these replies without passing the request through its whole pipeline,
        // where earlier requests may still be waiting.
        let may_overtake = err == ErrorCode::Unimplemented
            || (err == ErrorCode::NotReadOnly && self.is_read_only)
            || self.in_flight[index].op == OpCode::Sasl;
        if index > 0 && !may_overtake {
            return None;
        }
        self.open_xids.remove(&xid);
        self.in_flight.remove(index)
    }
}
