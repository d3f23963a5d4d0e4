//! Sessions that move between servers, and expire.

use std::time::Duration;

use zk_proto::{
    SessionId, Zxid,
    code::{CreateMode, ErrorCode, OpCode},
    wire::Secret,
};

use super::{Bench, LAG};
use crate::server::testing::{NOTHING, connect_request, create};

#[test]
fn a_session_can_be_resumed_at_a_server_that_has_not_applied_its_creation() {
    let mut bench = Bench::new();
    let leader = bench.leader();
    let at = bench.followers()[0];
    let (old, session) = bench.connect_with(leader, &connect_request());
    bench.ensemble.handle_disconnected(old);
    bench.ensemble.set_lag(at, Duration::ZERO);

    let (new, answer) = bench.resume_session(at, session.as_ref().unwrap());

    assert_eq!(answer.unwrap().session_id, session.unwrap().session_id);
    assert_eq!(bench.create(new, "/e", CreateMode::Ephemeral), ErrorCode::Ok);
}

#[test]
fn a_server_drops_the_writes_and_connection_of_a_session_that_has_moved() {
    let mut bench = Bench::new();
    let one = bench.followers()[0];
    let other = bench.followers()[1];
    let (old, session) = bench.connect_with(one, &connect_request());
    let (new, _) = bench.resume_session(other, &session.unwrap());
    assert!(bench.data(old, "/zookeeper").is_some(), "reads go on");
    let before = bench.ensemble.zxid();

    bench.send(old, OpCode::Create, &create("/a", CreateMode::Persistent));
    bench.advance(LAG * 2);

    assert_eq!(bench.frames(old), []);
    assert!(bench.is_dropped(old) && !bench.is_dropped(new));
    assert_eq!((bench.committed("/a"), bench.ensemble.zxid()), (None, Zxid(before.0 + 1)));
    assert_eq!(bench.create(new, "/a", CreateMode::Persistent), ErrorCode::Ok);
}

#[test]
fn writes_in_transit_are_refused_when_the_session_moves() {
    let mut bench = Bench::new();
    let one = bench.followers()[0];
    let other = bench.followers()[1];
    let (old, session) = bench.connect_with(one, &connect_request());
    bench.ensemble.set_lag(one, Duration::from_millis(900));
    bench.ensemble.set_lag(other, Duration::from_millis(1));
    bench.send(old, OpCode::Create, &create("/a", CreateMode::Persistent));
    bench.ensemble.handle_disconnected(old);

    let (new, _) = bench.resume_session(other, &session.unwrap());
    bench.advance(Duration::from_secs(2));

    assert_eq!((bench.committed("/a"), bench.is_dropped(new)), (None, false));
}

#[test]
fn an_expired_session_ends_on_all_servers() {
    let mut bench = Bench::new();
    let one = bench.followers()[0];
    let other = bench.followers()[1];
    let (old, session) = bench.connect_with(one, &connect_request());
    let session = session.unwrap();
    bench.create(old, "/e", CreateMode::Ephemeral);
    let (new, _) = bench.resume_session(other, &session);
    let witness = bench.connect(one);

    assert!(bench.ensemble.expire(session.session_id));
    assert_eq!(bench.committed("/e"), None);
    assert!(bench.data(witness, "/e").is_some(), "not everywhere at once");
    bench.advance(LAG);

    assert!(bench.is_dropped(old) && bench.is_dropped(new) && !bench.is_dropped(witness));
    assert_eq!(bench.data(witness, "/e"), None);
    for server in 0..bench.ensemble.len() {
        let (_, answer) = bench.resume_session(server, &session);
        assert_eq!(answer.unwrap().session_id, SessionId(0), "server {server}");
    }
    assert!(!bench.ensemble.expire(session.session_id));
}

#[test]
fn the_leader_learns_of_a_heartbeat_half_a_tick_late() {
    let mut bench = Bench::new();
    let leader = bench.leader();
    let at = bench.followers()[0];
    for (server, is_known_at_once) in [(leader, true), (at, false)] {
        let (client, session) = bench.connect_with(server, &connect_request());
        let session = session.unwrap().session_id;
        bench.advance(Duration::from_secs(2));
        let before = bench.ensemble.expiry(session);

        bench.call(client, OpCode::Ping, &NOTHING);
        assert_eq!(bench.ensemble.expiry(session) > before, is_known_at_once, "server {server}");
        bench.advance(Duration::from_millis(250) + LAG);

        assert!(bench.ensemble.expiry(session) > before, "server {server}");
    }
}

#[test]
fn a_crashing_follower_loses_the_heartbeats_that_it_has_not_reported() {
    let mut bench = Bench::new();
    let at = bench.followers()[0];
    let (client, session) = bench.connect_with(at, &connect_request());
    bench.advance(Duration::from_millis(5010));
    let before = bench.ensemble.expiry(session.clone().unwrap().session_id);
    bench.call(client, OpCode::Ping, &NOTHING);

    bench.ensemble.crash(at, bench.now);
    bench.advance(Duration::from_secs(1));

    assert_eq!(bench.ensemble.expiry(session.unwrap().session_id), before);
}

#[test]
fn a_wrong_password_is_refused_without_asking_the_leader() {
    let mut bench = Bench::new();
    let one = bench.followers()[0];
    let other = bench.followers()[1];
    let (client, session) = bench.connect_with(one, &connect_request());
    let mut session = session.unwrap();
    session.passwd = Secret::from(vec![1; 16]);
    let before = bench.now;

    let (refused, answer) = bench.resume_session(other, &session);

    assert_eq!((answer.unwrap().timeout_ms, bench.now), (0, before));
    assert!(bench.is_dropped(refused) && !bench.is_dropped(client));
}

#[test]
fn the_last_of_two_connections_to_one_server_gets_the_session() {
    let mut bench = Bench::new();
    let at = bench.followers()[0];
    let (first, session) = bench.connect_with(at, &connect_request());
    let (second, answer) = bench.resume_session(at, &session.unwrap());

    assert!(answer.is_some_and(|answer| answer.timeout_ms > 0));
    assert!(bench.is_dropped(first) && !bench.is_dropped(second));
    assert_eq!(bench.create(second, "/a", CreateMode::Persistent), ErrorCode::Ok);
}
