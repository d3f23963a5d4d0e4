//! Checks what a client reads, against its requests and against the committed history.
//!
//! A `Link` is one connection. `oracle` holds the committed transactions, which `deed` looks up by
//! zxid. `history` is something else: what each client has seen on its connections so far.

use std::time::Duration;

use bytes::Bytes;
use zk_proto::{
    SessionId, Zxid,
    code::{ErrorCode, OpCode},
    record::{
        ConnectResponse, Create2Response, CreateResponse, GetChildren2Response, GetDataResponse, ReplyHeader, Stat,
        WatcherEvent,
    },
    wire::{Decoder, Jute},
};

use super::{AUTH, History, InFlight, Link, NOTIFICATION, PING, Recorder, SET_WATCHES, Stage};
use crate::sim::{check::exceptions::Refused, oracle::Oracle, report::Violation};

impl Link {
    /// Checks a frame that the client reads.
    pub(super) fn check_reply(
        &mut self,
        frame: Bytes,
        oracle: &Oracle,
        history: &mut History,
        recorder: &mut Recorder<'_>,
    ) -> Result<(), Violation> {
        match self.stage {
            Stage::Connecting(requested) => self.check_connect_response(requested, frame, history, recorder),
            Stage::Open(session) => self.check_session_frame(session, frame, oracle, history, recorder),
            // An injected fault has dropped a reply, so later ones cannot be matched to requests.
            Stage::OutOfOrder => Ok(()),
            Stage::New | Stage::FourLetterWord | Stage::Refused => {
                Err(self.violation("was told something that it did not ask"))
            }
        }
    }

    fn check_connect_response(
        &mut self,
        requested: SessionId,
        frame: Bytes,
        history: &mut History,
        recorder: &mut Recorder<'_>,
    ) -> Result<(), Violation> {
        // A read-only server without local sessions refuses by a bare header.
        if frame.len() == ReplyHeader::MIN_BYTES {
            recorder.note(|| format!("{self} < turned away"));
            recorder.coverage.count("connect response", "turned away");
            self.stage = Stage::Refused;
            return Ok(());
        }
        let response: ConnectResponse = self.decode(&mut Decoder::new(frame))?;
        let session = response.session_id;
        let timeout_ms = response.timeout_ms;
        recorder.note(|| format!("{self} < connect response {session}, {timeout_ms} ms"));
        self.is_read_only = response.read_only == Some(true);
        let is_refused = timeout_ms <= 0;
        let name = if self.is_read_only {
            "read-only"
        } else if is_refused {
            "refused"
        } else if session == requested {
            "resumed"
        } else {
            "new"
        };
        recorder.coverage.count("connect response", name);
        if is_refused {
            self.stage = Stage::Refused;
            return Ok(());
        }
        self.stage = Stage::Open(session);
        // `deferred` has the clients whose `setWatches` was throttled on their latest connection.
        history.deferred.remove(&self.process);
        self.timeout = Duration::from_millis(timeout_ms.unsigned_abs().into());
        if session != requested {
            // A new session starts from the zxid in its connect request. That is nonzero if the
            // client comes from a local session on a read-only server.
            history.reported.insert(session, self.seen_at_connect);
        }
        Ok(())
    }

    /// Checks a watch event or a reply on an established session.
    fn check_session_frame(
        &mut self,
        session: SessionId,
        frame: Bytes,
        oracle: &Oracle,
        history: &mut History,
        recorder: &mut Recorder<'_>,
    ) -> Result<(), Violation> {
        let mut input = Decoder::new(frame.clone());
        let header: ReplyHeader = self.decode(&mut input)?;
        let ReplyHeader { xid, zxid, err } = header;
        // Events, pings and auth packets have no entry in `in_flight`.
        match xid {
            NOTIFICATION => {
                let event: WatcherEvent = self.decode(&mut input)?;
                let path = event.path.as_ref().map_or("", |path| path.as_str());
                recorder.note(|| format!("{self} < event {} {path} at {zxid}", event.event_type));
                return Ok(());
            }
            PING => {
                recorder.note(|| format!("{self} < pong"));
                self.pings = self.pings.checked_sub(1).ok_or_else(|| self.violation("an unasked pong"))?;
                return Ok(());
            }
            AUTH => {
                recorder.note(|| format!("{self} < auth: {err}"));
                self.auths = self.auths.checked_sub(1).ok_or_else(|| self.violation("an unasked auth"))?;
                return Ok(());
            }
            _ => {}
        }
        let Some(request) = self.take_in_flight(xid, err) else {
            if self.has_dropped_reply {
                self.stage = Stage::OutOfOrder;
                return Ok(());
            }
            return Err(self.violation(format!("a reply to xid {xid} out of order")));
        };
        // Records errors from injected throttling, quotas and ACLs, so that other checks accept
        // them.
        for (path, code) in request.refusals(err, &frame.slice(ReplyHeader::MIN_BYTES..)) {
            history.refusal_log.handle_refusal(Refused {
                process: self.process,
                session,
                path,
                code,
                at: recorder.now,
            });
        }
        let InFlight { op, path, .. } = request;
        recorder.note(|| format!("{self} < #{xid} {op} {path}: {err}, {zxid}"));
        if (xid, err) == (SET_WATCHES, ErrorCode::ThrottledOp) {
            history.deferred.insert(self.process);
        }
        // A SASL reply has no meaningful zxid.
        if op == OpCode::Sasl {
            return Ok(());
        }
        self.check_zxid_order(session, &header, history)?;
        check_against_history(op, &path, &header, session, input, oracle).map_err(|what| self.violation(what))
    }

    /// Checks that a session's zxids do not decrease, and records the latest.
    fn check_zxid_order(
        &self,
        session: SessionId,
        header: &ReplyHeader,
        history: &mut History,
    ) -> Result<(), Violation> {
        let ReplyHeader { xid, zxid, .. } = *header;
        let last = history.reported.entry(session).or_default();
        let has_zxid = zxid.0 > 0;
        if has_zxid && zxid < *last {
            return Err(self.violation(format!("is told {zxid} behind {last}")));
        }
        // The client does not advance its last seen zxid on a `setWatches` reply.
        if xid != SET_WATCHES {
            *last = zxid.max(*last);
        }
        Ok(())
    }

    /// Takes the request that a reply answers. It must be the oldest one, unless the server answers
    /// such requests ahead of others.
    fn take_in_flight(&mut self, xid: i32, err: ErrorCode) -> Option<InFlight> {
        let index = self.in_flight.iter().position(|request| request.xid == xid)?;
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

/// Checks a reply against the committed history, which `oracle` holds. A read must show the node as
/// it was at the reply's zxid. A write must agree with the transaction of that zxid.
fn check_against_history(
    op: OpCode,
    path: &str,
    header: &ReplyHeader,
    session: SessionId,
    mut input: Decoder,
    oracle: &Oracle,
) -> Result<(), String> {
    let ReplyHeader { zxid, err, .. } = *header;
    let node = oracle.node_at(path, zxid);
    let is_create = matches!(op, OpCode::Create | OpCode::Create2 | OpCode::CreateContainer | OpCode::CreateTtl);
    let is_write = is_create || matches!(op, OpCode::Delete | OpCode::SetData | OpCode::SetAcl);
    let malformed = |error: zk_proto::wire::DecodeError| error.to_string();
    let check_stat = |stat: &Stat| match node {
        Some(node) if node.is_shown_by(stat) => Ok(()),
        Some(_) | None => Err(format!("{op} {path} shows {stat:?} at {zxid}, there is {node:?}")),
    };
    match (op, err) {
        // A throttled request has no transaction: the zxid is that of an earlier one.
        (_, ErrorCode::ThrottledOp) => {}
        (OpCode::GetData, ErrorCode::Ok) => {
            let reply: GetDataResponse = input.get().map_err(malformed)?;
            check_stat(&reply.stat)?;
            if node.is_some_and(|node| node.data != reply.data) {
                return Err(format!("{op} {path} shows other data at {zxid} than there were"));
            }
        }
        (OpCode::Exists, ErrorCode::Ok) => check_stat(&input.get::<Stat>().map_err(malformed)?)?,
        (OpCode::GetChildren2, ErrorCode::Ok) => {
            let reply: GetChildren2Response = input.get().map_err(malformed)?;
            check_stat(&reply.stat)?;
            check_children(op, path, reply, zxid, oracle)?;
        }
        (OpCode::GetData | OpCode::Exists | OpCode::GetChildren2 | OpCode::GetAcl, ErrorCode::NoNode)
            if node.is_some() =>
        {
            return Err(format!("{op} {path}: there is such a node at {zxid}"));
        }
        (_, ErrorCode::Ok) if is_create => {
            let created = match op {
                OpCode::Create => input.get::<CreateResponse>().map_err(malformed)?.path,
                _ => input.get::<Create2Response>().map_err(malformed)?.path,
            };
            let created = created.map(|path| path.as_str().to_owned()).unwrap_or_default();
            // A sequential node's path has a number appended.
            if !created.starts_with(path) {
                return Err(format!("{op} {path} is answered by {created}"));
            }
            check_committed(oracle, zxid, session, &created)?;
        }
        (_, ErrorCode::Ok) if is_write => check_committed(oracle, zxid, session, path)?,
        // A failed write must have had no effect.
        _ if is_write && has_taken_effect(oracle, zxid, session) => {
            return Err(format!("{op} {path} is answered by {err}, but {zxid} did something"));
        }
        _ => {}
    }
    Ok(())
}

/// Checks the listed children against those that `path` had at `zxid`.
fn check_children(
    op: OpCode,
    path: &str,
    reply: GetChildren2Response,
    zxid: Zxid,
    oracle: &Oracle,
) -> Result<(), String> {
    let node = oracle.node_at(path, zxid);
    let names: Vec<_> = reply.children.into_iter().flatten().flatten().collect();
    let prefix = if path == "/" { "" } else { path };
    let unknown_child =
        names.iter().find(|name| oracle.node_at(&format!("{prefix}/{}", name.as_str()), zxid).is_none());
    if let Some(name) = unknown_child {
        return Err(format!("{op} {path} lists {} at {zxid}, which is not there", name.as_str()));
    }
    if node.is_some_and(|node| usize::try_from(node.children) != Ok(names.len())) {
        return Err(format!("{op} {path} lists {} children at {zxid}", names.len()));
    }
    Ok(())
}

fn has_taken_effect(oracle: &Oracle, zxid: Zxid, session: SessionId) -> bool {
    oracle.deed(zxid).is_some_and(|transaction| transaction.session == session && transaction.is_effective)
}

/// Checks that transaction `zxid` belongs to `session` and has written `path`.
fn check_committed(oracle: &Oracle, zxid: Zxid, session: SessionId, path: &str) -> Result<(), String> {
    match oracle.deed(zxid) {
        Some(transaction) if transaction.session == session && transaction.paths.contains(path) => Ok(()),
        transaction => {
            Err(format!("a write of {path} was answered with {zxid}, of which the history says {transaction:?}"))
        }
    }
}
