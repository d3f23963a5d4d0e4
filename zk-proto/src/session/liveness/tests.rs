//! Tables for a session of 12 s whose connect request was sent at 0. Times are milliseconds.

use super::*;

fn at(millis: u64) -> Instant {
    Instant::ORIGIN + Duration::from_millis(millis)
}

fn connected(proof: Proof, margin: Option<u64>, connect_time: u64) -> Liveness {
    let mut config = Config::new("a".parse().unwrap());
    config.session_timeout = Duration::from_secs(12);
    config.validity_margin = margin.map(Duration::from_millis);
    let mut liveness = Liveness::new(&config);
    liveness.handle_handshake(at(0), Proof::Replies);
    liveness.handle_ready(Contact::new(proof, at(0), at(connect_time / 2)), Duration::from_millis(connect_time));
    liveness
}

#[test]
fn a_reply_confirms_the_session_only_if_the_leader_hears_of_its_request() {
    use {ErrorCode::*, Message::*, Proof::*};
    let table = [
        (Replies, Read, NoNode, true, Replies),
        (Replies, Write, SessionMoved, false, Replies),
        (Replies, Ping, SessionExpired, false, Replies),
        (Replies, Sync, ThrottledOp, true, Replies),
        (Replies, PeriodicSync, ThrottledOp, true, Throttled),
        (Throttled, PeriodicSync, ThrottledOp, false, Throttled),
        (Throttled, Ping, Ok, false, Throttled),
        (Throttled, Read, Ok, false, Throttled),
        (Throttled, Sync, Ok, true, Replies),
        (Throttled, Write, Ok, true, Replies),
        (PingsAndWrites, Read, Ok, false, PingsAndWrites),
        (PingsAndWrites, Ping, Ok, true, PingsAndWrites),
        (PingsAndWrites, Write, Ok, true, PingsAndWrites),
        (ReadOnly, Ping, Ok, false, ReadOnly),
        (Local, Read, Ok, true, Local),
    ];
    for row @ (before, message, error, confirms, after) in table {
        let mut liveness = connected(before, None, 0);

        liveness.handle_reply(message, error, at(1_000));

        assert_eq!(liveness.valid_until(), Some(at(if confirms { 10_000 } else { 9_000 })), "{row:?}");
        assert_eq!(liveness.contact().unwrap().proof, after, "{row:?}");
    }
}

#[test]
fn a_holder_leaves_a_silent_server_in_time_for_the_move() {
    let table = [
        (false, None, 0, 8_000),
        (false, None, 600, 8_300),
        (true, None, 0, 7_000),
        (true, None, 600, 5_800),
        (true, None, 3_000, 5_500),
        (true, Some(5_000), 600, 4_300),
        (false, Some(11_000), 0, 5_000),
    ];
    for row @ (has_holders, margin, connect_time, leave) in table {
        let liveness = Liveness { has_holders, ..connected(Proof::Replies, margin, connect_time) };

        assert_eq!(liveness.leave_at(), Some(at(leave)), "{row:?}");
    }
}

#[test]
fn a_sync_is_due_only_where_it_shows_something() {
    let table = [
        (Proof::Replies, false, None, Lapse::Late),
        (Proof::Replies, true, Some(1_500), Lapse::Late),
        (Proof::Throttled, false, Some(1_500), Lapse::Throttled),
        (Proof::PingsAndWrites, true, None, Lapse::Late),
        (Proof::ReadOnly, true, None, Lapse::ReadOnly),
    ];
    for row @ (proof, has_holders, sync, lapse) in table {
        let liveness = Liveness { has_holders, ..connected(proof, None, 0) };

        assert_eq!(liveness.sync_at(), sync.map(at), "{row:?}");
        assert_eq!((liveness.ping_at(), liveness.why_unconfirmed()), (Some(at(3_000)), lapse), "{row:?}");
    }
}

#[test]
fn an_outage_keeps_its_beginning_and_its_cause() {
    let mut liveness = connected(Proof::Replies, None, 0);

    liveness.handle_disconnected(at(8_000), true);
    liveness.handle_disconnected(at(8_500), false);

    assert_eq!((liveness.suspended_at(), liveness.why_unconfirmed()), (Some(at(8_000)), Lapse::Stalled));
    assert_eq!((liveness.valid_until(), liveness.ping_at(), liveness.leave_at()), (Some(at(9_000)), None, None));
}
