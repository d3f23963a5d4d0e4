//! Servers that lag, crash, or are cut off, and the writes that followers forward to the leader.

use std::time::Duration;

use zk_proto::{
    code::{CreateMode, ErrorCode, OpCode},
    record::{ConnectRequest, GetDataRequest, WhoAmIResponse},
};

use super::{Harness, MAX_SERVER_LATENCY, set};
use crate::{
    server::ReadOnly,
    sim::ensemble::EnsembleOptions,
    test_frames::{NO_BODY, connect_request, create, text},
};

/// Long enough for an election, and for all servers to join.
const ELECTION_AND_JOIN: Duration = Duration::from_secs(1);

/// Long enough for a server that is cut off to give up its leader.
const PAST_SYNC_LIMIT: Duration = Duration::from_secs(3);

#[test]
fn a_server_that_lags_shows_old_data_until_a_sync() {
    let mut harness = Harness::new();
    let leader = harness.leader();
    let follower = harness.followers()[0];
    let writer = harness.connect(leader);
    let reader = harness.connect(follower);
    harness.create(writer, "/a", CreateMode::Persistent);
    harness.set(writer, "/a", "old");
    harness.sync(reader);
    harness.ensemble.set_lag(follower, Duration::from_millis(900));

    harness.set(writer, "/a", "new");

    assert_eq!(harness.committed_data("/a").as_deref(), Some("new"));
    assert_eq!(harness.read_data(writer, "/a").as_deref(), Some("new"));
    assert_eq!(harness.read_data(reader, "/a").as_deref(), Some("old"));
    // With the long lag, the sync's round trip would exceed the 1 s that the harness waits.
    harness.ensemble.set_lag(follower, MAX_SERVER_LATENCY);
    assert_eq!(harness.sync(reader), ErrorCode::Ok);
    assert_eq!(harness.read_data(reader, "/a").as_deref(), Some("new"));
}

/// Two followers each forward a create, and the leader is deposed when only one has arrived. Both
/// clients see the same disconnect, but only the committed node may exist afterwards.
#[test]
fn a_failing_leader_loses_writes_in_transit_but_no_committed_ones() {
    let mut harness = Harness::new();
    let fast_follower = harness.followers()[0];
    let slow_follower = harness.followers()[1];
    let fast_client = harness.connect(fast_follower);
    let slow_client = harness.connect(slow_follower);
    harness.ensemble.set_lag(fast_follower, Duration::from_millis(100));
    harness.ensemble.set_lag(slow_follower, Duration::from_millis(500));
    harness.send(fast_client, OpCode::Create, &create("/committed", CreateMode::Persistent));
    harness.send(slow_client, OpCode::Create, &create("/lost", CreateMode::Persistent));
    // Long enough for only the fast follower's write to reach the leader.
    harness.advance(Duration::from_millis(100));
    assert!(harness.committed_data("/committed").is_some());

    harness.ensemble.change_leader(harness.now);

    // The commit has not yet got back to the fast follower.
    assert_eq!(harness.frames(fast_client), vec![], "the create must not be answered");
    assert_eq!(harness.frames(slow_client), vec![], "the create must not be answered");
    assert!(harness.is_closed(fast_client) && harness.is_closed(slow_client));
    // End the lag, so that it does not delay the requests below.
    harness.ensemble.set_lag(slow_follower, MAX_SERVER_LATENCY);
    harness.advance(ELECTION_AND_JOIN);
    for server in 0..3 {
        let client = harness.connect(server);
        let found = [harness.read_data(client, "/committed").is_some(), harness.read_data(client, "/lost").is_some()];
        assert_eq!(found, [true, false], "server {server}");
    }
}

#[test]
fn another_server_becomes_leader_and_begins_an_epoch() {
    let mut harness = Harness::new();
    let old = harness.leader();
    let follower = harness.followers()[0];
    let client = harness.connect(follower);
    harness.create(client, "/a", CreateMode::Persistent);

    harness.ensemble.change_leader(harness.now);
    assert_eq!(harness.ensemble.leader(), None);
    for server in 0..3 {
        let (client, answer) = harness.connect_with(server, &connect_request());
        assert!(answer.is_none() && harness.is_closed(client), "server {server} serves during the election");
    }
    harness.advance(ELECTION_AND_JOIN);

    assert_ne!(harness.ensemble.leader(), Some(old));
    // The epoch is the upper half of a zxid. An ensemble begins with epoch 1.
    assert_eq!(harness.ensemble.zxid().0, 2 << 32);
    let client = harness.connect(follower);
    let reply = harness.call(client, OpCode::SetData, &set("/a", "x"));
    assert_eq!(reply.header.err, ErrorCode::Ok);
    // The new session took the epoch's first zxid, and this write its second.
    assert_eq!(reply.header.zxid.0, (2 << 32) + 2);
}

#[test]
fn a_new_leader_gives_sessions_their_full_timeout() {
    let mut harness = Harness::new();
    let follower = harness.followers()[0];
    let (client, session) = harness.connect_with(follower, &connect_request());
    harness.create(client, "/e", CreateMode::Ephemeral);
    harness.advance(Duration::from_secs(9));

    harness.ensemble.change_leader(harness.now);
    harness.advance(Duration::from_secs(9));

    // The client has been silent for 18 s, but for less than its timeout under each leader.
    assert!(harness.committed_data("/e").is_some());
    assert!(harness.resume_session(follower, &session.unwrap()).1.is_some_and(|answer| answer.timeout_ms > 0));
}

#[test]
fn a_crashed_server_accepts_no_connections_and_the_others_keep_serving() {
    let mut harness = Harness::new();
    let one = harness.followers()[0];
    let other = harness.followers()[1];
    let lost = harness.connect(one);
    let kept = harness.connect(other);

    harness.ensemble.crash(one, harness.now);

    assert!(harness.is_closed(lost) && harness.ensemble.wants_drop(lost));
    assert_eq!(harness.dial(one), None);
    assert_eq!(harness.create(kept, "/a", CreateMode::Persistent), ErrorCode::Ok);
}

#[test]
fn without_a_majority_no_client_is_served_and_no_session_expires() {
    let mut harness = Harness::new();
    let leader = harness.leader();
    let followers = harness.followers();
    let (client, session) = harness.connect_with(leader, &connect_request());

    harness.ensemble.crash(followers[0], harness.now);
    assert_eq!(harness.create(client, "/e", CreateMode::Ephemeral), ErrorCode::Ok);
    harness.ensemble.crash(followers[1], harness.now);

    assert!(harness.is_closed(client));
    harness.advance(Duration::from_secs(100));
    assert_eq!(harness.ensemble.leader(), None);
    harness.ensemble.restart(followers[1], harness.now);
    harness.advance(ELECTION_AND_JOIN);
    let (client, _) = harness.resume_session(followers[1], &session.unwrap());
    assert!(harness.read_data(client, "/e").is_some());
}

#[test]
fn a_server_that_is_cut_off_serves_stale_reads_until_the_sync_limit() {
    let mut harness = Harness::new();
    let leader = harness.leader();
    let follower = harness.followers()[0];
    let writer = harness.connect(leader);
    let client = harness.connect(follower);
    harness.create(writer, "/a", CreateMode::Persistent);
    harness.sync(client);

    harness.ensemble.isolate(follower, harness.now);
    harness.set(writer, "/a", "new");
    harness.advance(Duration::from_millis(2000));
    assert_eq!(harness.read_data(client, "/a").as_deref(), Some("data"));
    // It still answers a ping (`call` asserts a reply), but a write cannot reach the leader.
    harness.call(client, OpCode::Ping, &NO_BODY);
    harness.send(client, OpCode::SetData, &set("/a", "lost"));
    // This completes the sync limit of 2.5 s.
    harness.advance(Duration::from_millis(500));

    assert!(harness.is_closed(client) && harness.frames(client).is_empty());
    assert!(harness.connect_response(follower, &connect_request()).is_none());
    harness.ensemble.rejoin(follower, harness.now);
    harness.advance(ELECTION_AND_JOIN);
    let client = harness.connect(follower);
    assert_eq!(harness.read_data(client, "/a").as_deref(), Some("new"));
    assert_eq!(harness.committed_data("/a").as_deref(), Some("new"));
}

#[test]
fn a_server_that_is_cut_off_for_a_moment_keeps_its_clients() {
    let mut harness = Harness::new();
    let follower = harness.followers()[0];
    let client = harness.connect(follower);
    harness.ensemble.isolate(follower, harness.now);
    harness.send(client, OpCode::Create, &create("/a", CreateMode::Persistent));
    harness.advance(Duration::from_secs(2));
    assert_eq!(harness.committed_data("/a"), None);

    harness.ensemble.rejoin(follower, harness.now);
    harness.advance(MAX_SERVER_LATENCY * 2);

    assert_eq!(harness.frames(client).pop().map(|frame| frame.header.err), Some(ErrorCode::Ok));
    assert!(harness.committed_data("/a").is_some());
}

/// Only the leader expires sessions, and it never learns of these pings. So the session expires
/// while its client is still connected and gets replies.
#[test]
fn pings_that_a_cut_off_server_answers_do_not_keep_a_session_alive() {
    // With this limit, the server keeps its client for the whole test.
    let mut harness = Harness::with(|options| options.sync_limit = Duration::from_secs(30));
    let follower = harness.followers()[0];
    let client = harness.connect(follower);
    harness.ensemble.isolate(follower, harness.now);

    // For longer than the session timeout.
    for _ in 0..11 {
        harness.advance(Duration::from_secs(1));
        harness.call(client, OpCode::Ping, &NO_BODY);
    }

    assert!(harness.ensemble.sessions().is_empty() && !harness.is_closed(client));
}

#[test]
fn a_leader_that_is_cut_off_commits_nothing_and_is_replaced() {
    let mut harness = Harness::new();
    let old = harness.leader();
    let follower = harness.followers()[0];
    let client = harness.connect(old);
    let other = harness.connect(follower);
    harness.ensemble.isolate(old, harness.now);

    harness.send(client, OpCode::Create, &create("/a", CreateMode::Persistent));
    harness.send(other, OpCode::Create, &create("/b", CreateMode::Persistent));
    // 1 ms short of the sync limit.
    harness.advance(Duration::from_millis(2499));
    assert!(!harness.is_closed(client) && !harness.is_closed(other));
    harness.advance(ELECTION_AND_JOIN);

    assert!(harness.is_closed(client) && harness.is_closed(other));
    assert_eq!(harness.committed_data("/a"), None);
    assert_eq!(harness.committed_data("/b"), None);
    // `followers` lists every server that does not lead, even if it is cut off.
    assert!(harness.followers().contains(&old));
    // `connect` panics on a refusal. The follower accepts clients again, but the old leader refuses
    // them until it rejoins.
    harness.connect(follower);
    assert!(harness.connect_response(old, &connect_request()).is_none());
    harness.ensemble.rejoin(old, harness.now);
    harness.advance(ELECTION_AND_JOIN);
    harness.connect(old);
}

#[test]
fn a_leader_that_rejoins_in_time_stays_leader() {
    let mut harness = Harness::new();
    let leader = harness.leader();
    let client = harness.connect(leader);
    harness.ensemble.isolate(leader, harness.now);
    harness.send(client, OpCode::Create, &create("/a", CreateMode::Persistent));
    harness.advance(Duration::from_secs(2));

    harness.ensemble.rejoin(leader, harness.now);
    harness.advance(Duration::from_secs(5));

    assert_eq!(harness.ensemble.leader(), Some(leader));
    // No new epoch has begun.
    assert_eq!(harness.ensemble.zxid().0 >> 32, 1);
    assert!(harness.committed_data("/a").is_some() && !harness.is_closed(client));
}

/// In read-only mode, a server creates *local* sessions, which no other server knows. It cannot
/// resume a *global* session, which needs the leader. Local sessions end when the server rejoins.
#[test]
fn a_server_that_is_cut_off_may_serve_read_only_clients() {
    let enable_read_only = |options: &mut EnsembleOptions| options.read_only = Some(ReadOnly::LocalSessions);
    let mut harness = Harness::with(enable_read_only);
    let leader = harness.leader();
    let follower = harness.followers()[0];
    let (writer, global) = harness.connect_with(leader, &connect_request());
    harness.create(writer, "/a", CreateMode::Persistent);
    // Lets the follower apply the create before it is cut off.
    harness.advance(MAX_SERVER_LATENCY);
    harness.ensemble.isolate(follower, harness.now);
    harness.advance(PAST_SYNC_LIMIT);

    assert!(harness.connect_response(follower, &connect_request()).is_none(), "the `read_only` flag is required");
    let read_only_request = ConnectRequest { read_only: Some(true), ..connect_request() };
    let (reader, answer) = harness.connect_with(follower, &read_only_request);
    let session = answer.unwrap();
    assert_eq!(session.read_only, Some(true));
    assert!(harness.read_data(reader, "/a").is_some());
    assert_eq!(harness.set(reader, "/a", "x"), ErrorCode::NotReadOnly);
    // The server can resume its own local session, but not one of the ensemble.
    let resume_local =
        ConnectRequest { session_id: session.session_id, passwd: session.passwd.clone(), ..read_only_request.clone() };
    assert!(harness.connect_response(follower, &resume_local).is_some_and(|answer| answer.timeout_ms > 0));
    let global = global.unwrap();
    let resume_global = ConnectRequest { session_id: global.session_id, passwd: global.passwd, ..read_only_request };
    assert!(harness.connect_response(follower, &resume_global).is_none(), "a global session is disconnected");

    harness.ensemble.rejoin(follower, harness.now);
    assert!(harness.is_closed(reader));
    harness.advance(ELECTION_AND_JOIN);
    // As a follower again, the server resumes only the sessions that the ensemble knows.
    assert_eq!(
        harness.connect_response(follower, &resume_local).map(|answer| answer.timeout_ms),
        Some(0),
        "the local session must be reported as expired"
    );
}

#[test]
fn a_local_session_expires_at_its_own_server() {
    let mut harness = Harness::with(|options| options.read_only = Some(ReadOnly::LocalSessions));
    let follower = harness.followers()[0];
    harness.ensemble.isolate(follower, harness.now);
    harness.advance(PAST_SYNC_LIMIT);
    let read_only_request = ConnectRequest { read_only: Some(true), ..connect_request() };
    let (reader, answer) = harness.connect_with(follower, &read_only_request);
    let session = answer.unwrap();

    // For longer than the session timeout.
    harness.advance(Duration::from_secs(12));

    assert!(harness.is_closed(reader));
    let resume_local = ConnectRequest { session_id: session.session_id, passwd: session.passwd, ..read_only_request };
    assert_eq!(harness.connect_response(follower, &resume_local).map(|answer| answer.timeout_ms), Some(0));
}

#[test]
fn four_letter_words_show_whether_a_server_has_a_leader() {
    let mut harness = Harness::new();
    struct Case {
        is_serving: bool,
        word: &'static str,
        expected: &'static str,
    }
    let cases = [
        Case { is_serving: true, word: "isro", expected: "rw" },
        Case { is_serving: false, word: "isro", expected: "null" },
        Case { is_serving: false, word: "ruok", expected: "imok" },
    ];
    for Case { is_serving, word, expected } in cases {
        if !is_serving {
            // Begins an election, during which no server has a leader.
            harness.ensemble.change_leader(harness.now);
        }
        let client = harness.dial(0).unwrap();
        harness.input(client, word.as_bytes());
        let answer = harness.ensemble.poll_transmit(client).unwrap();
        assert_eq!(&answer[..], expected.as_bytes(), "{word}");
        assert!(harness.is_closed(client), "{word}");
        harness.advance(ELECTION_AND_JOIN);
    }
}

#[test]
fn a_forwarded_write_keeps_the_identities_of_its_client() {
    let mut harness = Harness::new();
    let follower = harness.followers()[0];
    let client = harness.connect(follower);
    let packet = zk_proto::record::AuthPacket {
        auth_type: 0,
        scheme: text("digest"),
        auth: zk_proto::wire::Secret::from("ann:secret"),
    };
    harness.send(client, OpCode::Auth, &packet);
    let mut request = create("/private", CreateMode::Persistent);
    request.acl = Some(zk_proto::record::Acl::creator_all());

    assert_eq!(harness.call(client, OpCode::Create, &request).header.err, ErrorCode::Ok);

    let read = GetDataRequest { path: text("/private"), watch: false };
    let stranger = harness.connect(follower);
    assert_eq!(harness.call(stranger, OpCode::GetData, &read).header.err, ErrorCode::NoAuth);
    assert_eq!(harness.call(stranger, OpCode::SetData, &set("/private", "x")).header.err, ErrorCode::NoAuth);
    assert_eq!(harness.set(client, "/private", "x"), ErrorCode::Ok);
    let known = harness.call(client, OpCode::WhoAmI, &NO_BODY).decode::<WhoAmIResponse>();
    // The client's IP address, and its digest.
    assert_eq!(known.client_info.map(|info| info.len()), Some(2));
}
