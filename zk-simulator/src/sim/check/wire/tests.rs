//! Tests that [`Wire`] detects protocol violations by clients and servers.
//!
//! `Wire` sees the bytes that a client writes and reads. It compares replies with its `Oracle`, the
//! history of committed transactions. `AUTH` and `SET_WATCHES` are the protocol's reserved xids.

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

use super::{AUTH, Recorder, SET_WATCHES, Wire};
use crate::server::testing::frame;
use crate::sim::{oracle::Oracle, report::Violation};

const NO_SESSION: SessionId = SessionId(0);
const SESSION: SessionId = SessionId(7);

/// A [`Wire`] that observes the successive connections of one client.
struct Tap {
    wire: Wire,
    link: u32,
    now: Instant,
}

impl Tap {
    fn new() -> Self {
        let wire = Wire { oracle: Oracle::with_history(""), ..Wire::default() };
        Self { wire, link: 0, now: Instant::ORIGIN }
    }

    fn client_writes(&mut self, bytes: &[u8]) -> Result<(), Violation> {
        let (mut coverage, mut trace) = Default::default();
        let recorder = Recorder { now: self.now, coverage: &mut coverage, trace: &mut trace };
        self.wire.sent(self.link, bytes, recorder)
    }

    fn client_reads(&mut self, bytes: &[u8]) -> Result<(), Violation> {
        let (mut coverage, mut trace) = Default::default();
        let recorder = Recorder { now: self.now, coverage: &mut coverage, trace: &mut trace };
        self.wire.read(self.link, bytes, recorder)
    }

    /// Replaces the connection, and writes a connect request on the new one. `seen` is the last
    /// zxid that the client claims to have seen.
    fn send_connect_request(&mut self, session: SessionId, seen: i64) -> Result<(), Violation> {
        self.wire.close(self.link, self.now);
        self.link += 1;
        self.wire.open(self.link, 1);
        let request = ConnectRequest { session_id: session, last_zxid_seen: Zxid(seen), ..ConnectRequest::default() };
        self.client_writes(&frame(|out| out.put(&request)))
    }

    fn accept_session(&mut self) -> Result<(), Violation> {
        let response = ConnectResponse { timeout_ms: 5_000, session_id: SESSION, ..ConnectResponse::default() };
        self.client_reads(&frame(|out| out.put(&response)))
    }

    fn connected() -> Self {
        let mut tap = Self::new();
        tap.send_connect_request(NO_SESSION, 0).unwrap();
        tap.accept_session().unwrap();
        tap
    }

    fn request(&mut self, xid: i32, op: OpCode, record: &impl Jute) -> Result<(), Violation> {
        self.client_writes(&frame(|out| {
            out.put(&RequestHeader { xid, op });
            out.put(record);
        }))
    }

    fn get(&mut self, xid: i32) -> Result<(), Violation> {
        let get = GetDataRequest { path: Some("/".into()), watch: false };
        self.request(xid, OpCode::GetData, &get)
    }

    /// Lets the client read a successful `getData` reply with an all-zero `Stat`.
    fn reply(&mut self, xid: i32, zxid: i64) -> Result<(), Violation> {
        self.client_reads(&frame(|out| {
            out.put(&ReplyHeader { xid, zxid: Zxid(zxid), err: ErrorCode::Ok });
            out.put(&GetDataResponse::default());
        }))
    }
}

fn violation_text(found: Result<(), Violation>) -> String {
    found.map_or_else(|violation| violation.what, |()| "nothing".to_owned())
}

#[test]
fn a_connect_request_must_name_the_last_zxid_of_the_replies() {
    for (seen, is_valid) in [(4, false), (5, true), (6, false)] {
        let mut tap = Tap::connected();
        tap.get(1).unwrap();
        tap.reply(1, 5).unwrap();
        assert_eq!(tap.send_connect_request(SESSION, seen).is_ok(), is_valid, "{seen}");
    }
}

#[test]
fn a_request_before_the_connect_response_is_a_violation() {
    let mut tap = Tap::new();
    tap.send_connect_request(NO_SESSION, 0).unwrap();
    assert!(violation_text(tap.get(1)).contains("before its connect request was answered"));
}

#[test]
fn replies_out_of_order_or_with_an_older_zxid_are_violations() {
    let mut tap = Tap::connected();
    tap.get(1).unwrap();
    tap.get(2).unwrap();
    assert!(violation_text(tap.reply(2, 1)).contains("out of order"));

    let mut tap = Tap::connected();
    tap.get(1).unwrap();
    tap.get(2).unwrap();
    tap.reply(1, 5).unwrap();
    assert!(violation_text(tap.reply(2, 4)).contains("is told 0x4 behind 0x5"));
}

#[test]
fn restoring_watches_from_a_zxid_that_the_client_has_not_seen_is_a_violation() {
    let mut tap = Tap::connected();
    let watches = |zxid| SetWatches { relative_zxid: Zxid(zxid), ..SetWatches::default() };
    assert!(violation_text(tap.request(SET_WATCHES, OpCode::SetWatches, &watches(9))).contains("sets watches again"));
}

#[test]
fn watches_that_were_not_set_on_the_last_connection_may_be_set_from_an_earlier_zxid() {
    let watches = |zxid| SetWatches { relative_zxid: Zxid(zxid), ..SetWatches::default() };
    for is_answered in [false, true] {
        // On the first connection, the client sees zxid 5.
        let mut tap = Tap::connected();
        tap.get(1).unwrap();
        tap.reply(1, 5).unwrap();
        // On the second, it restores its watches. If that is answered, it goes on to see zxid 7.
        // Time passes before each reconnect, so that the old connection counts as idle.
        tap.now = tap.now + Duration::from_secs(1);
        tap.send_connect_request(SESSION, 5).unwrap();
        tap.accept_session().unwrap();
        tap.request(SET_WATCHES, OpCode::SetWatches, &watches(5)).unwrap();
        if is_answered {
            tap.reply(SET_WATCHES, 7).unwrap();
            tap.get(2).unwrap();
            tap.reply(2, 7).unwrap();
        }
        // On the third, zxid 5 is valid only if the earlier `setWatches` was never answered.
        tap.now = tap.now + Duration::from_secs(1);
        tap.send_connect_request(SESSION, if is_answered { 7 } else { 5 }).unwrap();
        tap.accept_session().unwrap();

        let is_violation = tap.request(SET_WATCHES, OpCode::SetWatches, &watches(5)).is_err();
        assert_eq!(is_violation, is_answered, "{is_answered}");
    }
}

#[test]
fn credentials_must_come_first_on_every_connection() {
    let packet = |secret: &'static [u8]| AuthPacket {
        auth_type: 0,
        scheme: Some("digest".into()),
        auth: Bytes::from_static(secret).into(),
    };
    let mut tap = Tap::connected();
    tap.request(AUTH, OpCode::Auth, &packet(b"a:b")).unwrap();
    tap.send_connect_request(SESSION, 0).unwrap();
    tap.accept_session().unwrap();
    assert!(violation_text(tap.get(1)).contains("before all of its credentials"));
}

#[test]
fn replies_must_agree_with_the_committed_history() {
    let mut tap = Tap::connected();

    // In this history, zxid 1 creates `/b`, and zxid 2 creates `/a`.
    tap.wire.oracle = Oracle::with_history("+/b +/a");
    tap.get(1).unwrap();
    assert!(violation_text(tap.reply(1, 2)).contains("getData / shows"), "it has a child by now");

    // The reply to a write must name a transaction that wrote its path. There is no zxid 3.
    for (zxid, is_valid) in [(2, true), (3, false)] {
        let mut tap = Tap::connected();
        tap.wire.oracle = Oracle::with_history("+/b +/a");
        let delete = DeleteRequest { path: Some("/a".into()), version: -1 };
        tap.request(1, OpCode::Delete, &delete).unwrap();
        let header = ReplyHeader { xid: 1, zxid: Zxid(zxid), err: ErrorCode::Ok };
        assert_eq!(tap.client_reads(&frame(|out| out.put(&header))).is_ok(), is_valid, "{zxid}");
    }
}

#[test]
fn staying_with_a_silent_server_is_a_violation() {
    let tap = Tap::connected();
    let at = |ms| Instant::ORIGIN + Duration::from_millis(ms);
    let check = |ms, was_paused: bool| tap.wire.check_silence(at(ms), |_, _| was_paused).is_ok();

    // The limit is about 3.8 s: two thirds of the 5 s session timeout, plus a tolerance.
    assert!(check(3_400, false), "within the limit");
    assert!(!check(4_500, false), "past the limit");
    assert!(check(4_500, true), "past the limit, but the process was paused");
}
