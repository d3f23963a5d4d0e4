//! A leader that applies commits after its followers.

use super::*;

/// Returns an ensemble with the node `/a`, whose leader is much slower than its followers.
fn with_slow_leader() -> (Harness, Endpoint) {
    let mut harness = Harness::with(|options| options.has_lagging_leader = true);
    let on_leader = harness.connect(harness.leader());
    assert_eq!(harness.create(on_leader, "/a", CreateMode::Persistent), ErrorCode::Ok);
    harness.ensemble.set_lag(harness.leader(), MAX_SERVER_LATENCY * 8);
    (harness, on_leader)
}

#[test]
fn its_sync_misses_the_completed_write_of_another_session_but_a_write_does_not() {
    let (mut harness, on_leader) = with_slow_leader();
    let on_follower = harness.connect(harness.followers()[0]);
    assert_eq!(harness.set(on_follower, "/a", "new"), ErrorCode::Ok);

    assert_eq!(harness.sync(on_leader), ErrorCode::Ok);
    assert_eq!(harness.read_data(on_leader, "/a").as_deref(), Some("data"));

    assert_eq!(harness.set(on_leader, "/missing", ""), ErrorCode::NoNode);
    assert_eq!(harness.read_data(on_leader, "/a").as_deref(), Some("new"));
}

#[test]
fn its_sync_waits_for_what_the_same_session_has_written_on_another_server() {
    let (mut harness, _) = with_slow_leader();
    let (on_follower, response) = harness.connect_with(harness.followers()[0], &connect_request());
    assert_eq!(harness.set(on_follower, "/a", "new"), ErrorCode::Ok);

    let (on_leader, _) = harness.resume_session(harness.leader(), &response.unwrap());

    assert_eq!(harness.sync(on_leader), ErrorCode::Ok);
    assert_eq!(harness.read_data(on_leader, "/a").as_deref(), Some("new"));
}
