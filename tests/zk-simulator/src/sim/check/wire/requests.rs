//! Checks each frame that a simulated client writes: its place in the handshake, its xid, and the
//! zxids that it claims to have seen.

use std::time::Duration;

use bytes::Bytes;
use zk_proto::{
    SessionId, Zxid,
    code::OpCode,
    record::{ConnectRequest, RequestHeader},
    wire::Decoder,
};

use super::{AUTH_XID, ClientRecords, ConnectionChecker, InFlight, PING_XID, Recorder, SET_WATCHES_XID, Stage};
use crate::sim::{names, report::Violation};

impl ConnectionChecker {
    pub(super) fn check_request(
        &mut self,
        frame: Bytes,
        clients: &mut ClientRecords,
        recorder: &mut Recorder<'_>,
    ) -> Result<(), Violation> {
        match self.stage {
            Stage::New => self.check_connect_request(frame, clients, recorder),
            Stage::Open(session) => self.check_operation(session, frame, clients, recorder),
            // The connection carries a command such as `srvr`, and has no session to check.
            Stage::FourLetterWord => Ok(()),
            Stage::Connecting(_) => Err(self.violation("writes a request before its connect request was answered")),
            // The client has seen that a reply is missing, so it must close this connection.
            Stage::OutOfOrder => Err(self.violation("writes a request on a connection whose replies are out of order")),
            Stage::Refused => Err(self.violation("writes a request after the server has refused its session")),
        }
    }

    fn check_connect_request(
        &mut self,
        frame: Bytes,
        clients: &ClientRecords,
        recorder: &mut Recorder<'_>,
    ) -> Result<(), Violation> {
        let request: ConnectRequest = self.decode(&mut Decoder::new(frame))?;
        let session = request.session_id;
        let claimed = request.last_zxid_seen;
        recorder.trace_line(|| format!("{self} > connect request {session}, seen {claimed}"));
        self.stage = Stage::Connecting(session);
        self.zxids.claimed = claimed;
        self.timing.connect_requested_at = recorder.now;
        self.timing.requested_timeout = Duration::from_millis(request.timeout_ms.unsigned_abs().into());
        self.zxids.min_set_watches = self.oldest_zxid_to_restore_from(claimed, clients);
        self.check_last_zxid_seen(session, claimed, clients)
    }

    /// Returns the oldest zxid that `setWatches` may use on this connection.
    fn oldest_zxid_to_restore_from(&self, claimed: Zxid, clients: &ClientRecords) -> Zxid {
        match clients.interrupted_set_watches.get(&self.process) {
            // The last connection may have ended before its watches were restored. Events older
            // than `claimed` may then be missing, so the client may ask from the earlier zxid
            // again.
            Some(&interrupted_zxid) => interrupted_zxid.min(claimed),
            None => claimed,
        }
    }

    /// Checks that a connect request has the last zxid from the session's replies. With a lower
    /// zxid, a lagging server could accept the client and show it older data. With a higher one, an
    /// up-to-date server could reject it.
    fn check_last_zxid_seen(
        &self,
        session: SessionId,
        claimed: Zxid,
        clients: &ClientRecords,
    ) -> Result<(), Violation> {
        // A session that began on a read-only server cannot be resumed elsewhere. The client then
        // asks for a new one, but may keep the last zxid that it saw on a read-only server.
        let is_new_session = session == SessionId(0);
        let keeps_read_only_zxid = is_new_session && claimed == self.zxids.earlier_read_only;
        // Zero for a session that has had no reply.
        let received = clients.last_reply_zxid_of(session);
        if claimed != received && !keeps_read_only_zxid {
            return Err(self.violation(format!("connects to {session} with zxid {claimed}, but last saw {received}")));
        }
        Ok(())
    }

    /// Checks the xid of a request after the handshake, and records that a reply is due. Pings,
    /// auth packets and `setWatches` have fixed negative xids. An application request needs a
    /// positive xid that no unanswered request has.
    fn check_operation(
        &mut self,
        session: SessionId,
        frame: Bytes,
        clients: &mut ClientRecords,
        recorder: &mut Recorder<'_>,
    ) -> Result<(), Violation> {
        let RequestHeader { xid, op } = self.decode(&mut Decoder::new(frame.clone()))?;
        recorder.coverage.count("operation", names::operation(op));
        self.has_sent_request = true;
        self.has_logged_in |= !matches!(op, OpCode::Sasl | OpCode::Auth);
        if may_create_ephemeral(op, &frame) {
            clients.logins.record_possible_ephemeral(session);
        }
        // Skips the header: the xid and the operation code.
        let body = frame.slice(8..);
        let path = path_of(op, &body);
        recorder.trace_line(|| format!("{self} > #{xid} {op} {path}"));
        match (op, xid) {
            // The replies to pings and auth packets are recognized by their fixed xids, so a count
            // is enough to detect an unsolicited one. All other requests join `in_flight` below.
            (OpCode::Ping, PING_XID) => {
                self.unanswered_pings += 1;
                return Ok(());
            }
            (OpCode::Auth, AUTH_XID) => {
                self.unanswered_auths += 1;
                // A client must send its known credentials before any application request. Record
                // these, so that the caller of `check_request` can check that rule.
                self.credentials.presented.insert(body);
                return Ok(());
            }
            (OpCode::SetWatches | OpCode::SetWatches2, SET_WATCHES_XID) => {
                let since = Zxid(Decoder::new(body.clone()).long().unwrap_or_default());
                self.check_set_watches(since, clients.last_reply_zxid_of(session))?;
            }
            // The session sends these two itself, so they do not count as application requests.
            // `closing` tells other checks not to treat the end of this session as an expiry.
            (OpCode::CloseSession, _) => _ = clients.closing.insert(session),
            (OpCode::Sasl, _) => {}
            _ if xid <= 0 => return Err(self.violation(format!("writes {op} with xid {xid}"))),
            _ => self.has_sent_application_request = true,
        }
        if xid > 0 && !self.open_xids.insert(xid) {
            return Err(self.violation(format!("writes xid {xid} again before it was answered")));
        }
        self.in_flight.push_back(InFlight { xid, op, path, body });
        Ok(())
    }

    /// Checks `since`, the zxid after which a `setWatches` asks for changes. If `since` is newer
    /// than what the client has seen, events are lost. If it is too old, they are reported twice.
    ///
    /// The lower bound applies only to the watches restored after a reconnect, which precede the
    /// application's first request. Later, the client also uses `setWatches` for single watches,
    /// with zxids such as a node's `pzxid`, which can be arbitrarily old.
    fn check_set_watches(&self, since: Zxid, last_reply_zxid: Zxid) -> Result<(), Violation> {
        // A zxid kept from a read-only server may be newer than any reply of this session.
        let received = last_reply_zxid.max(self.zxids.claimed);
        if since > received {
            return Err(self.violation(format!("sets watches again from {since}, but has seen only {received}")));
        }
        if !self.has_sent_application_request && since < self.zxids.min_set_watches {
            return Err(self.violation(format!(
                "sets watches again from {since}, expected at least {}",
                self.zxids.min_set_watches
            )));
        }
        Ok(())
    }
}

/// Returns whether a request is a create of an ephemeral node, or a multi, which may contain one.
fn may_create_ephemeral(op: OpCode, frame: &[u8]) -> bool {
    const EPHEMERAL: u8 = 1;
    const EPHEMERAL_SEQUENTIAL: u8 = 3;
    match op {
        // These requests end with their mode.
        OpCode::Create | OpCode::Create2 => matches!(frame.last(), Some(&(EPHEMERAL | EPHEMERAL_SEQUENTIAL))),
        _ => op == OpCode::Multi,
    }
}

/// Returns the string with which a request's body starts, which is the path for operations on a
/// node. Returns an empty string if there is none.
fn path_of(op: OpCode, body: &Bytes) -> String {
    match op {
        OpCode::Ping | OpCode::CloseSession | OpCode::Multi | OpCode::MultiRead | OpCode::WhoAmI => String::new(),
        OpCode::SetWatches | OpCode::SetWatches2 => String::new(),
        _ => Decoder::new(body.clone()).text().ok().flatten().map(String::from).unwrap_or_default(),
    }
}
