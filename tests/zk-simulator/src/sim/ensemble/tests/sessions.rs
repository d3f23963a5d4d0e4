//! Sessions that move between servers, and expire.

use std::time::Duration;

use zk_proto::{
    SessionId, Zxid,
    code::{CreateMode, ErrorCode, OpCode},
    wire::Secret,
};

use super::{Harness, MAX_SERVER_LATENCY};
use crate::test_frames::{NO_BODY, connect_request, create};

/// To resume a session, a follower asks the leader whether the session is alive. If the answer
/// overtook the transaction that creates the session, the follower would not know the session yet.
/// So the two must arrive in order.
#[test]
fn a_session_can_be_resumed_at_a_server_that_has_not_applied_its_creation() {
    let mut harness = Harness::new();
    let leader = harness.leader();
    let follower = harness.followers()[0];
    // The leader grants the session while the transaction is still in transit to the follower.
    let (old, session) = harness.connect_with(leader, &connect_request());
    harness.ensemble.handle_disconnected(old);
    // A change of lag affects only new messages. So the transaction stays delayed, and the leader's
    // answer would overtake it unless the ensemble keeps them in order.
    harness.ensemble.set_lag(follower, Duration::ZERO);

    let (new, answer) = harness.resume_session(follower, session.as_ref().unwrap());

    assert_eq!(answer.unwrap().session_id, session.unwrap().session_id);
    assert_eq!(harness.create(new, "/e", CreateMode::Ephemeral), ErrorCode::Ok);
}

/// The session moves from follower `one` to follower `other`, while its old connection stays open.
/// `one` still answers reads locally. It closes the connection when the leader refuses a write.
#[test]
fn a_server_drops_the_writes_and_connection_of_a_session_that_has_moved() {
    let mut harness = Harness::new();
    let one = harness.followers()[0];
    let other = harness.followers()[1];
    let (old, session) = harness.connect_with(one, &connect_request());
    let (new, _) = harness.resume_session(other, &session.unwrap());
    assert!(harness.read_data(old, "/zookeeper").is_some(), "reads still work");
    let before = harness.ensemble.zxid();

    harness.send(old, OpCode::Create, &create("/a", CreateMode::Persistent));
    // Time for the write to reach the leader, and for the refusal to come back.
    harness.advance(MAX_SERVER_LATENCY * 2);

    assert_eq!(harness.frames(old), []);
    assert!(harness.is_closed(old) && !harness.is_closed(new));
    assert_eq!(harness.committed_data("/a"), None);
    // The refused write still takes a zxid.
    assert_eq!(harness.ensemble.zxid(), Zxid(before.0 + 1));
    assert_eq!(harness.create(new, "/a", CreateMode::Persistent), ErrorCode::Ok);
}

#[test]
fn writes_in_transit_are_refused_when_the_session_moves() {
    let mut harness = Harness::new();
    let one = harness.followers()[0];
    let other = harness.followers()[1];
    let (old, session) = harness.connect_with(one, &connect_request());
    // The create is slow to reach the leader, so the handshake at `other` overtakes it.
    harness.ensemble.set_lag(one, Duration::from_millis(900));
    harness.ensemble.set_lag(other, Duration::from_millis(1));
    harness.send(old, OpCode::Create, &create("/a", CreateMode::Persistent));
    harness.ensemble.handle_disconnected(old);

    let (new, _) = harness.resume_session(other, &session.unwrap());
    harness.advance(Duration::from_secs(2));

    assert_eq!(harness.committed_data("/a"), None);
    assert!(!harness.is_closed(new));
}

#[test]
fn an_expired_session_ends_on_all_servers() {
    let mut harness = Harness::new();
    let one = harness.followers()[0];
    let other = harness.followers()[1];
    let (old, session) = harness.connect_with(one, &connect_request());
    let session = session.unwrap();
    harness.create(old, "/e", CreateMode::Ephemeral);
    let (new, _) = harness.resume_session(other, &session);
    let witness = harness.connect(one);

    // The expiry is committed at once. `witness` reads from a follower, which applies it later.
    assert!(harness.ensemble.expire(session.session_id));
    assert_eq!(harness.committed_data("/e"), None);
    assert!(harness.read_data(witness, "/e").is_some(), "the follower must still have the node");
    harness.advance(MAX_SERVER_LATENCY);

    assert!(harness.is_closed(old) && harness.is_closed(new) && !harness.is_closed(witness));
    assert_eq!(harness.read_data(witness, "/e"), None);
    for server in 0..harness.ensemble.len() {
        let (_, answer) = harness.resume_session(server, &session);
        // Session id 0 means that the server refuses the session.
        assert_eq!(answer.unwrap().session_id, SessionId(0), "server {server}");
    }
    assert!(!harness.ensemble.expire(session.session_id));
}

#[test]
fn a_follower_reports_a_heartbeat_to_the_leader_within_half_a_tick() {
    let mut harness = Harness::new();
    let leader = harness.leader();
    let follower = harness.followers()[0];
    for (server, is_known_at_once) in [(leader, true), (follower, false)] {
        let (client, session) = harness.connect_with(server, &connect_request());
        let session = session.unwrap().session_id;
        harness.advance(Duration::from_secs(2));
        let before = harness.ensemble.expiry(session);

        harness.call(client, OpCode::Ping, &NO_BODY);
        let has_expiry_moved = harness.ensemble.expiry(session) > before;
        assert_eq!(has_expiry_moved, is_known_at_once, "server {server}");
        // The follower reports within half a tick (250 ms). The report then has to reach the
        // leader.
        harness.advance(Duration::from_millis(250) + MAX_SERVER_LATENCY);

        assert!(harness.ensemble.expiry(session) > before, "server {server}");
    }
}

#[test]
fn a_crashing_follower_loses_the_heartbeats_that_it_has_not_reported() {
    let mut harness = Harness::new();
    let follower = harness.followers()[0];
    let (client, session) = harness.connect_with(follower, &connect_request());
    // Wait long enough that the ping would move the expiry if the leader heard of it. Followers
    // report pings at multiples of half a tick (250 ms). The extra 10 ms are meant to put the ping
    // between two reports, so that it is still unreported at the crash.
    harness.advance(Duration::from_millis(5010));
    let before = harness.ensemble.expiry(session.clone().unwrap().session_id);
    harness.call(client, OpCode::Ping, &NO_BODY);

    harness.ensemble.crash(follower, harness.now);
    harness.advance(Duration::from_secs(1));

    assert_eq!(harness.ensemble.expiry(session.unwrap().session_id), before);
}

#[test]
fn a_wrong_password_is_refused_without_asking_the_leader() {
    let mut harness = Harness::new();
    let one = harness.followers()[0];
    let other = harness.followers()[1];
    let (client, session) = harness.connect_with(one, &connect_request());
    let mut session = session.unwrap();
    session.passwd = Secret::from(vec![1; 16]);
    let before = harness.now;

    let (refused, answer) = harness.resume_session(other, &session);

    assert_eq!(answer.unwrap().timeout_ms, 0);
    // Asking the leader would have taken virtual time.
    assert_eq!(harness.now, before);
    assert!(harness.is_closed(refused) && !harness.is_closed(client));
}

#[test]
fn the_last_of_two_connections_to_one_server_gets_the_session() {
    let mut harness = Harness::new();
    let follower = harness.followers()[0];
    let (first, session) = harness.connect_with(follower, &connect_request());
    let (second, answer) = harness.resume_session(follower, &session.unwrap());

    assert!(answer.is_some_and(|answer| answer.timeout_ms > 0));
    assert!(harness.is_closed(first) && !harness.is_closed(second));
    assert_eq!(harness.create(second, "/a", CreateMode::Persistent), ErrorCode::Ok);
}
