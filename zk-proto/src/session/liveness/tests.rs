//! Tests of [`Liveness`], for a session with a timeout of 12 s whose connect request was sent at
//! time 0. Times are milliseconds.
//!
//! A reply *confirms* that the session was alive when its request was sent. The *rule*,
//! [`ConfirmedBy`], says which replies count:
//!
//! * `AnyReply`: on an ordinary ZooKeeper server.
//! * `SyncOrWrite`: on an overloaded server that may have lost its leader.
//! * `PingOrWrite`: on ClickHouse Keeper.
//! * `Nothing`: on a read-only server.
//! * `AnyLocalReply`: on a read-only server that has created the session.
//!
//! A *holder* is a client with a lock or another guard. For safety, it loses its guards a *margin*
//! before the session can expire. The default margin is 3 s, so guards are valid for 9 s after the
//! last confirmed message.
//!
//! An idle client pings every 3 s. But only the leader expires sessions, and a follower that is cut
//! off from it keeps answering pings and reads. So a holder also sends a *periodic `sync`*. Such a
//! follower cannot answer that, nor any later request, because replies keep their order.
//! A `sync` is due every 1.5 s, half of the margin.

use super::*;

fn at(millis: u64) -> Instant {
    Instant::ORIGIN + Duration::from_millis(millis)
}

fn connected(confirmed_by: ConfirmedBy) -> Liveness {
    let default_margin = None;
    let round_trip = 0;
    connected_with(confirmed_by, default_margin, round_trip)
}

/// Returns a session that has connected in two round trips: one for TCP before time 0, and one for
/// the handshake after it.
fn connected_with(confirmed_by: ConfirmedBy, margin: Option<u64>, round_trip: u64) -> Liveness {
    let mut config = Config::new("a".parse().unwrap());
    config.session_timeout = Duration::from_secs(12);
    config.validity_margin = margin.map(Duration::from_millis);
    let mut liveness = Liveness::new(&config);
    let request_sent = at(0);
    let response_received = at(round_trip);
    let connect_time = Duration::from_millis(2 * round_trip);
    // Every test starts with a session confirmed at time 0. Its own rule applies afterwards.
    liveness.handle_handshake(request_sent, ConfirmedBy::AnyReply);
    liveness.handle_ready(Contact::new(confirmed_by, request_sent, response_received), connect_time);
    liveness
}

#[test]
fn which_replies_confirm_the_session_depends_on_the_server() {
    use {
        ConfirmedBy::*,
        ErrorCode::{NoNode, Ok, SessionExpired, SessionMoved, ThrottledOp},
        Message::*,
    };
    #[derive(Clone, Copy, Debug)]
    struct Case {
        /// The rule before the reply. The reply can change it to `after`.
        before: ConfirmedBy,
        message: Message,
        error: ErrorCode,
        confirms: bool,
        after: ConfirmedBy,
    }
    let table = [
        // Normally every reply counts, unless it rejects the session.
        Case { before: AnyReply, message: Read, error: NoNode, confirms: true, after: AnyReply },
        Case { before: AnyReply, message: Write, error: SessionMoved, confirms: false, after: AnyReply },
        Case { before: AnyReply, message: Ping, error: SessionExpired, confirms: false, after: AnyReply },
        // An overloaded server throttles (refuses) a `sync` without asking its leader. The client
        // does not rely on a caller's `sync` to check the leader, so that reply counts like any
        // other, and the rule stays.
        Case { before: AnyReply, message: Sync, error: ThrottledOp, confirms: true, after: AnyReply },
        // A throttled periodic `sync` has failed to check the leader, so the rule gets stricter.
        // This one reply still counts: the margin covers one `sync` interval without a check.
        Case { before: AnyReply, message: PeriodicSync, error: ThrottledOp, confirms: true, after: SyncOrWrite },
        // Then replies do not count until a `sync` or a write succeeds, which needs the leader.
        Case { before: SyncOrWrite, message: PeriodicSync, error: ThrottledOp, confirms: false, after: SyncOrWrite },
        Case { before: SyncOrWrite, message: Ping, error: Ok, confirms: false, after: SyncOrWrite },
        Case { before: SyncOrWrite, message: Read, error: Ok, confirms: false, after: SyncOrWrite },
        Case { before: SyncOrWrite, message: Sync, error: Ok, confirms: true, after: AnyReply },
        Case { before: SyncOrWrite, message: Write, error: Ok, confirms: true, after: AnyReply },
        // ClickHouse Keeper answers reads without telling its leader.
        Case { before: PingOrWrite, message: Read, error: Ok, confirms: false, after: PingOrWrite },
        Case { before: PingOrWrite, message: Ping, error: Ok, confirms: true, after: PingOrWrite },
        Case { before: PingOrWrite, message: Write, error: Ok, confirms: true, after: PingOrWrite },
        // A read-only server has no leader, so it cannot confirm an ordinary session.
        Case { before: Nothing, message: Ping, error: Ok, confirms: false, after: Nothing },
        // A local session exists only on that server, so it needs no leader.
        Case { before: AnyLocalReply, message: Read, error: Ok, confirms: true, after: AnyLocalReply },
    ];
    for row @ Case { before, message, error, confirms, after } in table {
        let mut liveness = connected(before);

        liveness.handle_reply(message, error, at(1_000));

        // Confirming the message sent at 1 s extends the validity by that second.
        let valid_until = if confirms { 10_000 } else { 9_000 };
        assert_eq!(liveness.valid_until(), Some(at(valid_until)), "{row:?}");
        assert_eq!(liveness.contact().unwrap().confirmed_by, after, "{row:?}");
    }
}

/// A client whose server falls silent after its connect response, which arrives at `round_trip`.
struct Silence {
    has_guards: bool,
    margin: Option<u64>,
    round_trip: u64,
}

impl Silence {
    #[track_caller]
    fn assert_leaves_at(self, millis: u64) {
        let Self { has_guards, margin, round_trip } = self;
        let liveness = Liveness { has_guards, ..connected_with(ConfirmedBy::AnyReply, margin, round_trip) };
        assert_eq!(liveness.leave_at(), Some(at(millis)));
    }
}

/// Two thirds of the timeout, which leaves one third to reconnect.
const TOLERATED_SILENCE: u64 = 8_000;

#[test]
fn a_client_without_guards_tolerates_silence_for_two_thirds_of_the_timeout() {
    for round_trip in [0, 300] {
        Silence { has_guards: false, margin: None, round_trip }.assert_leaves_at(round_trip + TOLERATED_SILENCE);
    }
}

#[test]
fn a_margin_above_the_default_shortens_the_tolerated_silence_by_the_excess() {
    let margin = Some(11_000);
    // The margin is capped at half the timeout.
    let capped_margin = 6_000;
    let default_margin = 3_000;
    let excess = capped_margin - default_margin;

    Silence { has_guards: false, margin, round_trip: 0 }.assert_leaves_at(TOLERATED_SILENCE - excess);
}

#[test]
fn a_holder_leaves_a_silent_server_in_time_to_reconnect() {
    let valid_until = 9_000;
    for round_trip in [0, 300] {
        let connect_time = 2 * round_trip;
        // A holder reserves a sixth of the timeout, plus twice the duration of its last connect.
        let reserve = 2_000 + 2 * connect_time;

        Silence { has_guards: true, margin: None, round_trip }.assert_leaves_at(valid_until - reserve);
    }
}

/// A slow connect or a large margin makes a holder leave earlier, possibly before a healthy server
/// can answer the ping sent at 3 s. So the tolerated silence has a lower bound.
#[test]
fn a_holder_tolerates_silence_for_at_least_a_third_of_the_timeout() {
    let min_silence = 4_000;

    Silence { has_guards: true, margin: None, round_trip: 1_500 }.assert_leaves_at(1_500 + min_silence);
    Silence { has_guards: true, margin: Some(5_000), round_trip: 300 }.assert_leaves_at(300 + min_silence);
}

#[test]
fn a_sync_is_due_only_for_a_holder_or_after_throttling() {
    #[derive(Clone, Copy, Debug)]
    struct Case {
        confirmed_by: ConfirmedBy,
        has_guards: bool,
        sync_at: Option<u64>,
    }
    let table = [
        // A client without guards does not need the check.
        Case { confirmed_by: ConfirmedBy::AnyReply, has_guards: false, sync_at: None },
        // A holder's interval is half of the margin.
        Case { confirmed_by: ConfirmedBy::AnyReply, has_guards: true, sync_at: Some(1_500) },
        // After throttling, any client needs a successful `sync` to make replies count again.
        Case { confirmed_by: ConfirmedBy::SyncOrWrite, has_guards: false, sync_at: Some(1_500) },
        // On ClickHouse Keeper, pings already reach the leader.
        Case { confirmed_by: ConfirmedBy::PingOrWrite, has_guards: true, sync_at: None },
        // A read-only server has no leader to ask.
        Case { confirmed_by: ConfirmedBy::Nothing, has_guards: true, sync_at: None },
    ];
    for row @ Case { confirmed_by, has_guards, sync_at } in table {
        let liveness = Liveness { has_guards, ..connected(confirmed_by) };

        assert_eq!(liveness.sync_at(), sync_at.map(at), "{row:?}");
        // In every case, a ping is due after a quarter of the timeout.
        assert_eq!(liveness.ping_at(), Some(at(3_000)), "{row:?}");
    }
}

/// `why_unconfirmed` returns the reason that the client would report if it lost its guards now.
#[test]
fn while_connected_the_reason_for_lost_guards_depends_on_the_confirmation_rule() {
    let table = [
        // Replies confirm the session, so guards can be lost only if the replies come too late.
        (ConfirmedBy::AnyReply, Lapse::Late),
        (ConfirmedBy::PingOrWrite, Lapse::Late),
        // Even prompt replies to pings confirm nothing, so the server's state is the reason.
        (ConfirmedBy::SyncOrWrite, Lapse::Throttled),
        (ConfirmedBy::Nothing, Lapse::ReadOnly),
    ];
    for (confirmed_by, lapse) in table {
        for has_guards in [false, true] {
            let liveness = Liveness { has_guards, ..connected(confirmed_by) };

            assert_eq!(liveness.why_unconfirmed(), lapse, "{confirmed_by:?}, has_guards: {has_guards}");
        }
    }
}

#[test]
fn a_second_disconnect_keeps_the_start_and_cause_of_the_outage() {
    let mut liveness = connected(ConfirmedBy::AnyReply);

    // The client leaves a server that has stopped answering. Then its next connection fails too.
    liveness.handle_disconnected(at(8_000), Lapse::Stalled);
    liveness.handle_disconnected(at(8_500), Lapse::Disconnected);

    assert_eq!(liveness.suspended_at(), Some(at(8_000)));
    assert_eq!(liveness.why_unconfirmed(), Lapse::Stalled);
    // Guards stay valid during the outage, but there is no server to ping or to leave.
    assert_eq!(liveness.valid_until(), Some(at(9_000)));
    assert_eq!(liveness.ping_at(), None);
    assert_eq!(liveness.leave_at(), None);
}
