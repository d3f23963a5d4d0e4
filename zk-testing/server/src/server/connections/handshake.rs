//! The first message of a connection: a four-letter word, or a connect request that creates or
//! resumes a session.
//!
//! `read_only_flag` is the optional flag of the connect request. If the client omits it (`None`),
//! the response omits it too.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use zk_proto::{
    SessionId,
    code::ErrorCode,
    record::{ConnectRequest, ConnectResponse},
    wire::{Decoder, Secret, split_frame},
};

use super::{ConnectionSlot, Phase, words};
use crate::server::{
    Server, from_ms, java,
    leader::Request,
    options::{ReadOnly, Version},
    requests::answer::encode_header,
};

/// The minimum time that a connection gets to send its first message. The deadline is rounded up to
/// the next multiple of this time, so the actual limit is 10 to 20 s.
const FIRST_MESSAGE_MS: u64 = 10_000;

const PASSWORD_BYTES: usize = 16;

impl Server {
    /// Sets the deadline by which a new connection must have sent its first message.
    pub(crate) fn await_first_message(&mut self, slot: ConnectionSlot) {
        let earliest_ms = self.now_ms() + FIRST_MESSAGE_MS;
        let due_ms = (earliest_ms / FIRST_MESSAGE_MS + 1) * FIRST_MESSAGE_MS;
        self.connections.set_deadline(slot, Some(from_ms(due_ms)));
    }

    /// Handles the first message, if it is complete.
    pub(crate) fn handle_first_message(&mut self, slot: ConnectionSlot, input: &mut BytesMut) {
        let Some(first) = input.first_chunk::<4>() else { return };
        if self.refuses_clients() {
            return self.reject_without_leader(slot, input);
        }
        if let Some(word) = words::parse(*first) {
            input.clear();
            self.answer_word(slot, word);
            return;
        }
        match split_frame(input, self.options.jute_max_buffer) {
            Ok(None) => {}
            Ok(Some(frame)) => self.handle_connect_request(slot, frame),
            Err(_) => self.close_connection(slot),
        }
    }

    fn handle_connect_request(&mut self, slot: ConnectionSlot, frame: Bytes) {
        self.statistics.received += 1;
        let Ok(request) = Decoder::new(frame).get::<ConnectRequest>() else {
            return self.close_connection(slot);
        };
        if self.options.version.is_keeper() {
            return self.start_keeper_session(slot, &request);
        }
        if self.options.version == Version::V3_4 && request.passwd.0.is_none() {
            // ZooKeeper 3.4 fails internally on a null password, and never answers.
            return self.stop_serving(slot, self.options.negotiate_timeout(request.timeout_ms));
        }
        let client_accepts_mode = !self.is_read_only() || request.read_only == Some(true);
        let is_client_ahead = request.last_zxid_seen > self.zxid;
        if !client_accepts_mode || is_client_ahead {
            return self.close_connection(slot);
        }
        let timeout_ms = self.options.negotiate_timeout(request.timeout_ms);
        match request.session_id {
            SessionId(0) => self.start_session(slot, request.read_only, timeout_ms),
            _ => self.handle_resume_request(slot, &request, timeout_ms),
        }
    }

    /// Creates a new session even if the client asks to resume one, as ClickHouse Keeper does.
    fn start_keeper_session(&mut self, slot: ConnectionSlot, request: &ConnectRequest) {
        if request.passwd.as_bytes().len() != PASSWORD_BYTES {
            return self.close_connection(slot);
        }
        // Keeper's response never has the flag.
        let read_only_flag = None;
        self.start_session(slot, read_only_flag, self.options.negotiate_timeout(request.timeout_ms));
    }

    /// Creates a session. A member of an ensemble first has to ask its leader. A read-only server
    /// has no leader, so it can create only *local* sessions, which no other server knows.
    fn start_session(&mut self, slot: ConnectionSlot, read_only_flag: Option<bool>, timeout_ms: i32) {
        let is_local = match self.read_only {
            None => false,
            Some(ReadOnly::LocalSessions) => true,
            Some(ReadOnly::NoSessions) => return self.refuse_as_read_only(slot, timeout_ms),
        };
        let session = self.sessions.take_id();
        if is_local {
            self.sessions.add_local(session, timeout_ms);
        } else if self.is_in_ensemble() {
            let request = Request::CreateSession { timeout_ms };
            return self.request_session(slot, session, timeout_ms, read_only_flag, request);
        } else {
            // Creating a session cannot fail.
            _ = self.apply_txn(self.create_session_txn(session, timeout_ms));
        }
        self.accept_session(slot, session, read_only_flag, timeout_ms);
    }

    fn handle_resume_request(&mut self, slot: ConnectionSlot, request: &ConnectRequest, timeout_ms: i32) {
        let id = request.session_id;
        let session = self.sessions.get(id);
        let is_known = session.is_some();
        let other_connection = session.and_then(|session| session.connection);
        let may_be_local = match session {
            Some(session) => session.is_local,
            // An unknown id may belong to a local session of this server that has expired.
            None => self.may_be_local(id),
        };
        // A read-only server has no leader to ask, so it can resume only its local sessions.
        if self.is_read_only() && !may_be_local {
            return self.close_connection(slot);
        }
        // Real servers close the session's other connection first, even if the password turns out
        // to be wrong.
        if let Some(other) = other_connection {
            self.drop_connection(other);
        }
        // As in the Java server, the password is derived from the session id.
        let is_password_right = request.passwd.as_bytes() == java::password(id.0);
        let must_ask_leader = self.is_in_ensemble() && !self.is_read_only();
        if is_password_right && must_ask_leader {
            return self.request_session(
                slot,
                id,
                timeout_ms,
                request.read_only,
                Request::ResumeSession { timeout_ms },
            );
        }
        if !is_known || !is_password_right {
            return self.refuse_session(slot, request.read_only);
        }
        self.accept_session(slot, id, request.read_only, timeout_ms);
    }

    /// Tells the client that its session has expired, by a zero timeout and id, and disconnects.
    pub(crate) fn refuse_session(&mut self, slot: ConnectionSlot, read_only_flag: Option<bool>) {
        self.send_connect_response(slot, read_only_flag, 0, SessionId(0));
        self.close_connection(slot);
    }

    /// Binds a connection to a session that has no other connection here.
    pub(crate) fn accept_session(
        &mut self,
        slot: ConnectionSlot,
        id: SessionId,
        read_only_flag: Option<bool>,
        timeout_ms: i32,
    ) {
        let is_extended_by_leader = self.is_in_ensemble() && !self.is_read_only();
        if !is_extended_by_leader {
            self.extend_session(id, timeout_ms);
        }
        if let Some(session) = self.sessions.get_mut(id) {
            session.connection = Some(slot);
            session.timeout_ms = timeout_ms;
        }
        if let Some(connection) = self.connections.get_mut(slot) {
            connection.phase = Phase::Open { session: id, timeout_ms };
        }
        self.connections.set_deadline(slot, None);
        self.send_connect_response(slot, read_only_flag, timeout_ms, id);
    }

    fn send_connect_response(
        &mut self,
        slot: ConnectionSlot,
        read_only_flag: Option<bool>,
        timeout_ms: i32,
        id: SessionId,
    ) {
        let passwd = if id == SessionId(0) || self.options.version.is_keeper() {
            [0; PASSWORD_BYTES]
        } else {
            java::password(id.0)
        };
        let response = ConnectResponse {
            protocol_version: 0,
            timeout_ms,
            session_id: id,
            passwd: Secret::from(passwd.to_vec()),
            read_only: read_only_flag.map(|_| self.is_read_only()),
        };
        self.statistics.sent += 1;
        self.connections.send(slot, self.options.output_limit_bytes, |out| out.put(&response));
    }

    /// Refuses a session with a `NotReadOnly` reply header instead of a connect response. Then
    /// keeps the connection open and silent until the session would have expired.
    fn refuse_as_read_only(&mut self, slot: ConnectionSlot, timeout_ms: i32) {
        self.stop_serving(slot, timeout_ms);
        let zxid = self.zxid;
        self.statistics.sent += 1;
        self.connections
            .send(slot, self.options.output_limit_bytes, |out| encode_header(out, 0, zxid, ErrorCode::NotReadOnly));
    }

    /// Ignores all further input of a connection, and drops it after `timeout_ms`.
    fn stop_serving(&mut self, slot: ConnectionSlot, timeout_ms: i32) {
        if let Some(connection) = self.connections.get_mut(slot) {
            connection.phase = Phase::Ignored;
        }
        let timeout = Duration::from_millis(u64::try_from(timeout_ms).unwrap_or(0));
        self.connections.set_deadline(slot, Some(self.now + timeout));
    }
}

#[cfg(test)]
mod tests {
    use zk_proto::{Zxid, record::ReplyHeader};

    use super::*;
    use crate::server::testing::{Harness, connect_request};

    #[test]
    fn keeper_always_creates_a_new_session_and_lets_the_old_one_expire() {
        let mut harness = Harness::with(|options| options.version = Version::Keeper);
        let request = ConnectRequest { passwd: Secret::from(vec![0; PASSWORD_BYTES]), ..connect_request() };
        let (_, first) = harness.connect_with(&request);
        let first = first.unwrap();
        assert_eq!(first.read_only, None);
        assert_eq!(first.passwd.as_bytes(), &[0; PASSWORD_BYTES][..]);

        // ZooKeeper would refuse a client that is ahead of it. Keeper ignores the zxid.
        let seen = Zxid(i64::MAX);
        let again = ConnectRequest { session_id: first.session_id, last_zxid_seen: seen, ..request.clone() };
        let (_, second) = harness.connect_with(&again);

        assert_ne!(second.unwrap().session_id, first.session_id);
        assert_eq!(harness.server.sessions().len(), 2);
        // The password must still have the right length.
        let (refused, answer) = harness.connect_with(&ConnectRequest { passwd: Secret::from(Vec::new()), ..request });
        assert!(answer.is_none() && harness.wants_close(refused));
    }

    #[test]
    fn without_local_sessions_a_read_only_server_answers_a_connect_with_an_error_header() {
        let mut harness = Harness::with(|options| options.read_only = Some(ReadOnly::NoSessions));
        let connection = harness.dial();
        let request = ConnectRequest { read_only: Some(true), ..connect_request() };

        harness.input(connection, &crate::server::testing::frame(|out| out.put(&request)));

        let frames = harness.frames(connection);
        assert_eq!(frames[0].header, ReplyHeader { xid: 0, zxid: Zxid(0), err: ErrorCode::NotReadOnly });
        assert!(frames[0].body.is_empty() && !harness.wants_close(connection));
        // Any time beyond the requested session timeout of 10 s would do.
        harness.advance(Duration::from_secs(60));
        assert!(harness.wants_close(connection));
    }

    #[test]
    fn a_silent_connection_is_dropped_after_ten_to_twenty_seconds() {
        let mut harness = Harness::new();
        harness.advance(Duration::from_secs(5));
        let connection = harness.dial();

        // The connection opened at 5 s. Its deadline of 15 s is rounded up to 20 s.
        harness.advance(Duration::from_secs(14));
        assert!(!harness.wants_close(connection));
        harness.advance(Duration::from_secs(1));
        assert!(harness.wants_close(connection));
    }
}
