//! Tests that [`WireChecker`] detects protocol violations by clients and servers.
//!
//! Unless a test sets a history, only `/` exists, with an all-zero `Stat`. Because `/` never
//! changes, the reply to a read agrees with that history at any zxid.

use std::time::Duration;

use bytes::Bytes;
use zk_proto::{
    Instant, SessionId, Zxid,
    code::{ErrorCode, OpCode},
    record::{
        AuthPacket, ConnectRequest, ConnectResponse, DeleteRequest, GetDataRequest, GetDataResponse, ReplyHeader,
        RequestHeader, SetWatches,
    },
    wire::Jute,
};

use super::{AUTH_XID, Recorder, SET_WATCHES_XID, WireChecker};
use crate::sim::{oracle::Oracle, report::Violation};
use crate::test_frames::frame;

const CLIENT_PROCESS: u32 = 1;
const NO_SESSION: SessionId = SessionId(0);
/// The id of the session to which `Oracle::with_history` attributes every transaction.
const SESSION: SessionId = SessionId(7);

/// A [`WireChecker`] that observes the successive connections of one client.
struct Harness {
    checker: WireChecker,
    connection: u32,
    now: Instant,
}

impl Harness {
    fn new() -> Self {
        let checker = WireChecker { oracle: Oracle::with_history(""), ..WireChecker::default() };
        Self { checker, connection: 0, now: Instant::ORIGIN }
    }

    fn client_writes(&mut self, bytes: &[u8]) -> Result<(), Violation> {
        let (mut coverage, mut trace) = Default::default();
        let recorder = Recorder { now: self.now, coverage: &mut coverage, trace: &mut trace };
        self.checker.check_written(self.connection, bytes, recorder)
    }

    fn client_reads(&mut self, bytes: &[u8]) -> Result<(), Violation> {
        let (mut coverage, mut trace) = Default::default();
        let recorder = Recorder { now: self.now, coverage: &mut coverage, trace: &mut trace };
        self.checker.check_read(self.connection, bytes, recorder)
    }

    /// Replaces the connection, and writes a connect request on the new one. `seen` is the last
    /// zxid that the client claims to have seen.
    fn send_connect_request(&mut self, session: SessionId, seen: i64) -> Result<(), Violation> {
        self.checker.close(self.connection, self.now);
        self.connection += 1;
        self.checker.open(self.connection, CLIENT_PROCESS);
        let request = ConnectRequest { session_id: session, last_zxid_seen: Zxid(seen), ..ConnectRequest::default() };
        self.client_writes(&frame(|out| out.put(&request)))
    }

    fn accept_session(&mut self) -> Result<(), Violation> {
        let response = ConnectResponse { timeout_ms: 5_000, session_id: SESSION, ..ConnectResponse::default() };
        self.client_reads(&frame(|out| out.put(&response)))
    }

    fn connected() -> Self {
        let mut harness = Self::new();
        harness.send_connect_request(NO_SESSION, 0).unwrap();
        harness.accept_session().unwrap();
        harness
    }

    /// Advances the clock, and resumes the session on a new connection.
    fn reconnect_later(&mut self, seen: i64) {
        self.now = self.now + Duration::from_secs(1);
        self.send_connect_request(SESSION, seen).unwrap();
        self.accept_session().unwrap();
    }

    fn restore_watches(&mut self, since: i64) -> Result<(), Violation> {
        let request = SetWatches { relative_zxid: Zxid(since), ..SetWatches::default() };
        self.request(SET_WATCHES_XID, OpCode::SetWatches, &request)
    }

    fn request(&mut self, xid: i32, op: OpCode, record: &impl Jute) -> Result<(), Violation> {
        self.client_writes(&frame(|out| {
            out.put(&RequestHeader { xid, op });
            out.put(record);
        }))
    }

    /// Lets the client write a `getData` request for `/` with this xid.
    fn send_read(&mut self, xid: i32) -> Result<(), Violation> {
        let get = GetDataRequest { path: Some("/".into()), watch: false };
        self.request(xid, OpCode::GetData, &get)
    }

    /// Lets the client read a successful `getData` reply with an all-zero `Stat`. It also serves as
    /// the reply to `setWatches`, where only the header matters.
    fn reply(&mut self, xid: i32, zxid: Zxid) -> Result<(), Violation> {
        self.client_reads(&frame(|out| {
            out.put(&ReplyHeader { xid, zxid, err: ErrorCode::Ok });
            out.put(&GetDataResponse::default());
        }))
    }
}

fn violation_text(found: Result<(), Violation>) -> String {
    found.map_or_else(|violation| violation.what, |()| "no violation".to_owned())
}

/// A server refuses a client that has seen a later zxid than its own. If the client understated its
/// zxid, a lagging server could accept it and serve older state. If the client overstated it, even
/// an up-to-date server could refuse. So only the exact zxid is valid.
#[test]
fn a_connect_request_must_name_the_last_zxid_of_the_replies() {
    for (seen, is_valid) in [(4, false), (5, true), (6, false)] {
        let mut harness = Harness::connected();
        harness.send_read(1).unwrap();
        harness.reply(1, Zxid(5)).unwrap();
        assert_eq!(harness.send_connect_request(SESSION, seen).is_ok(), is_valid, "{seen}");
    }
}

#[test]
fn a_request_before_the_connect_response_is_a_violation() {
    let mut harness = Harness::new();
    harness.send_connect_request(NO_SESSION, 0).unwrap();
    assert!(violation_text(harness.send_read(1)).contains("before its connect request was answered"));
}

#[test]
fn a_reply_out_of_order_is_a_violation() {
    let mut harness = Harness::connected();
    harness.send_read(1).unwrap();
    harness.send_read(2).unwrap();
    // Replies must follow the order of the requests, but xid 1 is still unanswered.
    assert!(violation_text(harness.reply(2, Zxid(1))).contains("out of order"));
}

#[test]
fn a_reply_with_an_older_zxid_than_the_previous_one_is_a_violation() {
    let mut harness = Harness::connected();
    harness.send_read(1).unwrap();
    harness.send_read(2).unwrap();
    harness.reply(1, Zxid(5)).unwrap();
    assert!(violation_text(harness.reply(2, Zxid(4))).contains("got 0x4 after 0x5"));
}

/// `setWatches` asks for the changes after its zxid. This client has seen only zxid 0, so asking
/// from 9 would lose the events up to 9.
#[test]
fn restoring_watches_from_a_zxid_that_the_client_has_not_seen_is_a_violation() {
    let mut harness = Harness::connected();
    assert!(violation_text(harness.restore_watches(9)).contains("sets watches again"));
}

#[test]
fn an_unanswered_set_watches_may_be_repeated_from_the_same_zxid() {
    let mut harness = restoring_watches_from_zxid_5();

    harness.reconnect_later(5);

    // The first `setWatches` got no reply, so the client may repeat it with the same zxid.
    assert!(harness.restore_watches(5).is_ok());
}

#[test]
fn an_answered_set_watches_must_not_be_repeated_from_an_outdated_zxid() {
    let mut harness = restoring_watches_from_zxid_5();
    harness.reply(SET_WATCHES_XID, Zxid(7)).unwrap();
    // A client ignores the zxid of a `setWatches` reply, because further `setWatches` requests may
    // still need the old zxid. So the test needs an ordinary read to advance the client to zxid 7.
    harness.send_read(2).unwrap();
    harness.reply(2, Zxid(7)).unwrap();

    // Time must pass before the disconnect. Otherwise the checker assumes that the client may not
    // have processed the replies yet, and still allows zxid 5.
    harness.reconnect_later(7);

    // The restored watches have reported all changes up to 7. Starting at 5 could repeat events.
    assert!(harness.restore_watches(5).is_err());
}

/// Returns a client that has seen zxid 5, has reconnected, and awaits the reply to `setWatches`.
fn restoring_watches_from_zxid_5() -> Harness {
    let mut harness = Harness::connected();
    harness.send_read(1).unwrap();
    harness.reply(1, Zxid(5)).unwrap();
    harness.reconnect_later(5);
    harness.restore_watches(5).unwrap();
    harness
}

#[test]
fn credentials_must_come_first_on_every_connection() {
    let packet = |secret: &'static [u8]| AuthPacket {
        auth_type: 0,
        scheme: Some("digest".into()),
        auth: Bytes::from_static(secret).into(),
    };
    let mut harness = Harness::connected();
    harness.request(AUTH_XID, OpCode::Auth, &packet(b"a:b")).unwrap();
    harness.send_connect_request(SESSION, 0).unwrap();
    harness.accept_session().unwrap();

    // The client reads without having resent its credentials on the new connection.
    assert!(violation_text(harness.send_read(1)).contains("before all of its credentials"));
}

#[test]
fn replies_must_agree_with_the_committed_history() {
    let mut harness = Harness::connected();

    // In this history, zxid 1 creates `/b`, and zxid 2 creates `/a`.
    harness.checker.oracle = Oracle::with_history("+/b +/a");
    harness.send_read(1).unwrap();
    // The reply's all-zero `Stat` claims that `/` has no children at zxid 2.
    assert!(violation_text(harness.reply(1, Zxid(2))).contains("getData / shows"), "`/` has two children at zxid 2");
}

/// The zxid of a successful write must name a transaction in which the same session wrote the same
/// path. That catches a server which confirms a write that it never committed.
#[test]
fn the_reply_to_a_write_must_name_its_transaction() {
    let check_delete_confirmed_at = |zxid: Zxid| {
        let mut harness = Harness::connected();
        // In this history, zxid 1 creates `/b`, and zxid 2 creates `/a`.
        harness.checker.oracle = Oracle::with_history("+/b +/a");
        let delete = DeleteRequest { path: Some("/a".into()), version: -1 };
        harness.request(1, OpCode::Delete, &delete).unwrap();
        let header = ReplyHeader { xid: 1, zxid, err: ErrorCode::Ok };
        harness.client_reads(&frame(|out| out.put(&header)))
    };

    // Transaction 2 creates `/a`, yet it is accepted for this delete: the checker compares only the
    // session and the path, not the kind of write.
    assert!(check_delete_confirmed_at(Zxid(2)).is_ok(), "transaction 2 writes `/a`");
    assert!(check_delete_confirmed_at(Zxid(3)).is_err(), "there is no transaction 3");
}

/// A client must close a connection on which it reads nothing for too long, unless its process was
/// paused and could not act. Here, the last read is the connect response at time 0.
#[test]
fn staying_with_a_silent_server_is_a_violation() {
    let harness = Harness::connected();
    let at = |ms| Instant::ORIGIN + Duration::from_millis(ms);
    let check_running = |ms| harness.checker.check_silence(at(ms), |_process, _since| false);
    let check_paused = |ms| harness.checker.check_silence(at(ms), |_process, _since| true);

    // The limit is about 3.8 s: two thirds of the 5 s session timeout, plus a tolerance.
    assert!(check_running(3_400).is_ok(), "within the limit");
    assert!(check_running(4_500).is_err(), "past the limit");
    assert!(check_paused(4_500).is_ok(), "past the limit, but the process was paused");
}
