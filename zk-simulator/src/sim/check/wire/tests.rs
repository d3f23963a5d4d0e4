//! The tap finds clients and servers that break the protocol.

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

use super::{AUTH, Notes, SET_WATCHES, Wire};
use crate::server::testing::frame;
use crate::sim::{oracle::Oracle, report::Violation};

const SESSION: SessionId = SessionId(7);

/// A tap with one connection after the other.
struct Bench {
    wire: Wire,
    link: u32,
    now: Instant,
}

impl Bench {
    fn new() -> Self {
        let wire = Wire { oracle: Oracle::with_history(true, ""), ..Wire::default() };
        Self { wire, link: 0, now: Instant::ORIGIN }
    }

    fn sent(&mut self, bytes: &[u8]) -> Result<(), Violation> {
        let (mut coverage, mut trace) = Default::default();
        let notes = Notes { now: self.now, coverage: &mut coverage, trace: &mut trace };
        self.wire.sent(self.link, bytes, notes)
    }

    fn read(&mut self, bytes: &[u8]) -> Result<(), Violation> {
        let (mut coverage, mut trace) = Default::default();
        let notes = Notes { now: self.now, coverage: &mut coverage, trace: &mut trace };
        self.wire.read(self.link, bytes, notes)
    }

    /// Opens a connection and does the handshake on it.
    fn send_connect_request(&mut self, session: SessionId, seen: i64) -> Result<(), Violation> {
        self.wire.close(self.link, self.now);
        self.link += 1;
        self.wire.open(self.link, 1);
        let request = ConnectRequest { session_id: session, last_zxid_seen: Zxid(seen), ..ConnectRequest::default() };
        self.sent(&frame(|out| out.put(&request)))
    }

    fn accept_session(&mut self) -> Result<(), Violation> {
        let accept_session = ConnectResponse { timeout_ms: 5_000, session_id: SESSION, ..ConnectResponse::default() };
        self.read(&frame(|out| out.put(&accept_session)))
    }

    fn connected() -> Self {
        let mut bench = Self::new();
        bench.send_connect_request(SessionId(0), 0).unwrap();
        bench.accept_session().unwrap();
        bench
    }

    fn ask(&mut self, xid: i32, op: OpCode, record: &impl Jute) -> Result<(), Violation> {
        self.sent(&frame(|out| {
            out.put(&RequestHeader { xid, op });
            out.put(record);
        }))
    }

    fn get(&mut self, xid: i32) -> Result<(), Violation> {
        let get = GetDataRequest { path: Some("/".into()), watch: false };
        self.ask(xid, OpCode::GetData, &get)
    }

    fn reply(&mut self, xid: i32, zxid: i64) -> Result<(), Violation> {
        self.read(&frame(|out| {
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
    for (seen, is_right) in [(4, false), (5, true), (6, false)] {
        let mut bench = Bench::connected();
        bench.get(1).unwrap();
        bench.reply(1, 5).unwrap();
        assert_eq!(bench.send_connect_request(SESSION, seen).is_ok(), is_right, "{seen}");
    }
}

#[test]
fn a_request_before_the_connect_response_is_a_violation() {
    let mut bench = Bench::new();
    bench.send_connect_request(SessionId(0), 0).unwrap();
    assert!(violation_text(bench.get(1)).contains("before its connect request was answered"));
}

#[test]
fn replies_out_of_order_or_with_an_older_zxid_are_violations() {
    let mut bench = Bench::connected();
    bench.get(1).unwrap();
    bench.get(2).unwrap();
    assert!(violation_text(bench.reply(2, 1)).contains("out of order"));

    let mut bench = Bench::connected();
    bench.get(1).unwrap();
    bench.get(2).unwrap();
    bench.reply(1, 5).unwrap();
    assert!(violation_text(bench.reply(2, 4)).contains("is told 0x4 behind 0x5"));
}

#[test]
fn watches_must_be_set_again_from_the_zxid_of_the_connect_request() {
    let mut bench = Bench::connected();
    let watches = |zxid| SetWatches { relative_zxid: Zxid(zxid), ..SetWatches::default() };
    assert!(violation_text(bench.ask(SET_WATCHES, OpCode::SetWatches, &watches(9))).contains("sets watches again"));
}

#[test]
fn watches_that_were_not_set_on_the_last_connection_may_be_set_from_an_earlier_zxid() {
    let watches = |zxid| SetWatches { relative_zxid: Zxid(zxid), ..SetWatches::default() };
    for (is_answered, is_right) in [(false, true), (true, false)] {
        let mut bench = Bench::connected();
        bench.get(1).unwrap();
        bench.reply(1, 5).unwrap();
        bench.now = bench.now + Duration::from_secs(1);
        bench.send_connect_request(SESSION, 5).unwrap();
        bench.accept_session().unwrap();
        bench.ask(SET_WATCHES, OpCode::SetWatches, &watches(5)).unwrap();
        if is_answered {
            bench.reply(SET_WATCHES, 7).unwrap();
            bench.get(2).unwrap();
            bench.reply(2, 7).unwrap();
        }
        bench.now = bench.now + Duration::from_secs(1);
        bench.send_connect_request(SESSION, if is_answered { 7 } else { 5 }).unwrap();
        bench.accept_session().unwrap();

        assert_eq!(bench.ask(SET_WATCHES, OpCode::SetWatches, &watches(5)).is_ok(), is_right, "{is_answered}");
    }
}

#[test]
fn credentials_must_come_first_on_every_connection() {
    let packet = |secret: &'static [u8]| AuthPacket {
        auth_type: 0,
        scheme: Some("digest".into()),
        auth: Bytes::from_static(secret).into(),
    };
    let mut bench = Bench::connected();
    bench.ask(AUTH, OpCode::Auth, &packet(b"a:b")).unwrap();
    bench.send_connect_request(SESSION, 0).unwrap();
    bench.accept_session().unwrap();
    assert!(violation_text(bench.get(1)).contains("before all of its credentials"));
}

#[test]
fn replies_must_agree_with_the_committed_history() {
    let mut bench = Bench::connected();

    bench.wire.oracle = Oracle::with_history(true, "+/b +/a");
    bench.get(1).unwrap();
    assert!(violation_text(bench.reply(1, 2)).contains("getData / shows"), "it has a child by now");

    for (zxid, is_right) in [(2, true), (3, false)] {
        let mut bench = Bench::connected();
        bench.wire.oracle = Oracle::with_history(true, "+/b +/a");
        let delete = DeleteRequest { path: Some("/a".into()), version: -1 };
        bench.ask(1, OpCode::Delete, &delete).unwrap();
        let header = ReplyHeader { xid: 1, zxid: Zxid(zxid), err: ErrorCode::Ok };
        assert_eq!(bench.read(&frame(|out| out.put(&header))).is_ok(), is_right, "{zxid}");
    }
}

#[test]
fn staying_with_a_silent_server_is_a_violation() {
    let bench = Bench::connected();
    let at = |ms| Instant::ORIGIN + Duration::from_millis(ms);
    let check = |ms, is_excused: bool| bench.wire.check_silence(at(ms), |_, _| is_excused).is_ok();

    assert_eq!([check(3_400, false), check(4_500, false), check(4_500, true)], [true, false, true]);
}
