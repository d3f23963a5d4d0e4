//! Heartbeats, and when a silent server is given up.

use crate::session::support::*;

#[test]
fn a_ping_is_sent_after_a_quarter_of_the_timeout_without_a_request() {
    let mut pair = Pair::connected();

    pair.pass(30 * SECOND / 4 - MOMENT);
    assert_eq!(pair.ops(), []);
    pair.pass(MOMENT);

    let ping = pair.ask();
    assert_eq!((ping.xid, ping.op, ping.body.len()), (-2, OpCode::Ping, 0));
    assert_eq!(pair.ops(), [], "one is enough");
}

#[test]
fn a_request_postpones_the_ping() {
    let mut pair = Pair::connected();
    pair.pass(7 * SECOND);
    pair.complete_read("/a", 'a');

    pair.pass(30 * SECOND / 4 - MOMENT);
    assert_eq!(pair.ops(), []);
    pair.pass(MOMENT);
    assert_eq!(pair.ops(), [OpCode::Ping]);
}

#[test]
fn a_steady_stream_of_replies_does_not_replace_the_ping() {
    let mut pair = Pair::connected();
    (0..30).for_each(|_| _ = pair.submit(&GetData::new("/a"), 'a'));
    let mut pings = 0;

    for asked in pair.asked() {
        pair.pass(SECOND);
        pair.answer(&asked, &data(b""));
        let pinged = pair.ops();
        pings += pinged.len();
        (0..pinged.len()).for_each(|_| pair.pong());
    }

    assert_eq!(pings, 3);
}

#[test]
fn a_ping_goes_ahead_of_requests_that_wait_for_room() {
    let mut pair = Pair::connected_with(settings_with(|config| config.limits.helping_bytes = 4096));
    for _ in 0..10 {
        pair.submit(&SetData { path: "/a", data: vec![0; 4000].into(), version: Version::Any }, 'a');
    }
    let link = pair.link_id();
    pair.flush_once(link);

    pair.pass(10 * SECOND);
    pair.flush_once(link);
    assert_eq!(pair.session().backlog_len(), 6, "two helpings of two requests");

    let pings: Vec<_> = pair.ops().iter().map(|op| *op == OpCode::Ping).collect();
    assert_eq!(pings[..4], [false, false, true, false]);
}

#[test]
fn credentials_do_not_keep_the_session_alive() {
    // The server does not count them: if a client sent nothing else, its session would expire.
    let mut pair = Pair::connected();
    for password in ["1", "2", "3"] {
        pair.pass(4 * SECOND);
        pair.app(|session| session.add_auth(AuthInfo::digest("bob", password), 'x').unwrap());
        let asked = pair.asked();
        pair.send(&reply(-4, 0, ErrorCode::Ok, &[]));
        if asked.iter().any(|asked| asked.op == OpCode::Ping) {
            return;
        }
    }
    panic!("no ping in 12 s, with a timeout of 30 s");
}

#[test]
fn the_first_ping_counts_from_the_greeting_however_late_its_answer() {
    let mut pair = Pair::new(settings_with(|config| config.link_timeout = Some(15 * SECOND)));
    pair.knock();
    pair.pass(7 * SECOND);
    pair.send(&Handshake::default().frame());
    assert_eq!(pair.ops(), []);

    pair.pass(SECOND / 2);

    assert_eq!(pair.ops(), [OpCode::Ping]);
}

#[test]
fn a_server_that_is_silent_for_two_thirds_of_the_timeout_is_given_up() {
    let mut pair = Pair::connected();

    pair.pass_quietly(20 * SECOND);

    assert_eq!(pair.reported(), ["Suspended(Silence)"]);
}

#[test]
fn a_silent_server_is_noticed_in_every_phase_before_the_session_is_up() {
    let phases: [(&str, Option<Stage>, Act); 6] = [
        ("dialing", None, |pair| _ = pair.dial()),
        ("lookup", Some(Stage::Lookup), |pair| enter(pair, Stage::Lookup)),
        ("connecting", Some(Stage::Connect { addresses: 1 }), |pair| enter(pair, Stage::Connect { addresses: 1 })),
        ("tls", Some(Stage::Tls), |pair| enter(pair, Stage::Tls)),
        ("greeting", Some(Stage::Handshake), |pair| _ = pair.knock()),
        ("auth", Some(Stage::Auth), |pair| {
            pair.connect(&Handshake::default());
            assert_eq!(pair.ops(), [OpCode::Auth]);
        }),
    ];
    for (phase, stage, enter) in phases {
        let mut pair = Pair::new(with_auth());
        enter(&mut pair);

        // With one server, the limit is a quarter of the timeout.
        pair.pass(30 * SECOND / 4 - MOMENT);
        assert_eq!(pair.reported(), [""; 0], "{phase}");
        pair.pass(MOMENT);

        assert_eq!(pair.reported(), ["LinkFailed a:2181 Silence"], "{phase}");
        assert_eq!(pair.session().stalled_at(), stage, "{phase}");
    }
}

/// Starts to dial, and reports the step that the link has reached.
fn enter(pair: &mut Pair, stage: Stage) {
    pair.dial();
    let link = pair.link_id();
    let now = pair.now;
    pair.app(|session| session.handle_stage(link, stage, now));
}

#[test]
fn a_frame_that_makes_progress_keeps_the_link() {
    let mut pair = Pair::connected();
    let asked = pair.send_read("/a", 'a');
    let large = reply(asked.xid, 7, ErrorCode::Ok, &data(&[0; 60_000]));

    for piece in large.chunks(16 << 10).take(3) {
        pair.pass(15 * SECOND);
        pair.send(piece);
        pair.assert_quiet();
    }

    pair.pass(20 * SECOND);
    assert_eq!(pair.reported()[..2], ["a: Lost", "Suspended(Silence)"]);
}

#[test]
fn a_frame_that_begins_behind_another_one_is_waited_for_as_well() {
    let mut pair = Pair::connected();
    pair.submit(&GetData::new("/a"), 'a');
    pair.submit(&GetData::new("/b"), 'b');
    let asked = pair.asked();
    let small = reply(asked[0].xid, 7, ErrorCode::Ok, &data(&[]));
    let large = reply(asked[1].xid, 7, ErrorCode::Ok, &data(&[0; 60_000]));

    pair.send(&[&small[..], &large[..20_000]].concat());
    for piece in large[20_000..].chunks(16 << 10) {
        pair.pass(15 * SECOND);
        pair.send(piece);
    }

    assert_eq!(pair.reported(), ["a: Ok", "b: Ok"]);
}

#[test]
fn a_frame_that_arrives_a_byte_at_a_time_does_not_keep_the_link() {
    let mut pair = Pair::connected();
    let asked = pair.send_read("/a", 'a');
    let reply = reply(asked.xid, 7, ErrorCode::Ok, &data(&[0; 60]));

    // The first byte arrives after a second. After twenty more, the limit for silence is reached.
    for byte in reply.chunks(1).take(20) {
        pair.pass(SECOND);
        pair.send(byte);
        pair.assert_quiet();
    }
    pair.pass(SECOND);

    assert_eq!(pair.reported()[..2], ["a: Lost", "Suspended(Silence)"]);
}

#[test]
fn after_a_pause_of_the_process_bytes_in_the_socket_prove_that_the_server_is_alive() {
    let mut pair = Pair::connected();
    let asked = pair.send_read("/a", 'a');

    pair.pause(1000 * SECOND);
    pair.answer(&asked, &data(b""));

    assert_eq!(pair.reported(), ["a: Ok"]);
    assert_eq!(pair.ops(), [OpCode::Ping]);
}

#[test]
fn a_paused_process_does_not_blame_the_server_for_what_it_has_not_read_of_a_frame() {
    let mut pair = Pair::connected();
    let asked = pair.send_read("/a", 'a');
    let reply = reply(asked.xid, 7, ErrorCode::Ok, &data(b""));

    // First the beginning of the frame arrives, then more of it, then the rest.
    for piece in [&reply[..10], &reply[10..20], &reply[20..]] {
        pair.assert_quiet();
        pair.pause(1000 * SECOND);
        pair.send(piece);
        pair.tick();
    }

    assert_eq!(pair.reported(), ["a: Ok"]);
}

#[test]
fn a_late_heartbeat_gets_half_of_the_time_that_the_session_has_left() {
    let mut pair = Pair::connected();
    pair.pause(22 * SECOND);
    pair.pass(4 * SECOND - MOMENT);
    assert_eq!(pair.ops(), [OpCode::Ping]);
    pair.assert_quiet();
    pair.pass(MOMENT);
    assert_eq!(pair.reported()[0], "Suspended(Silence)");
}

#[test]
fn a_paused_process_that_finds_nothing_to_read_lets_the_link_go() {
    let mut pair = Pair::connected();
    pair.pause(1000 * SECOND);
    pair.tick();
    assert_eq!(pair.reported(), ["Suspended(Silence)", "PresumedLost"]);
}

#[test]
fn while_the_event_queue_is_full_frames_wait_silence_does_not_count_and_pings_go_out() {
    let mut pair = full_queue();
    assert!(!pair.session().wants_input() && pair.left_over() > 0);

    for _ in 0..10 {
        pair.pass(10 * SECOND);
        assert_eq!(pair.ops(), [OpCode::Ping]);
    }

    assert_eq!(pair.reported(), ["w: NodeDataChanged /a"; 4], "room for four");
    assert!(pair.session().wants_input());
    pair.send(&[]);
    assert_eq!(pair.reported(), ["w: NodeDataChanged /a"; 4]);
    pair.send(&[]);
    assert_eq!(pair.reported(), ["w: NodeDataChanged /a"; 2], "nothing is lost");
    assert_eq!(pair.left_over(), 0);
}

#[test]
fn silence_counts_again_once_the_queue_has_room() {
    let mut pair = full_queue();
    pair.pass(100 * SECOND);
    (0..3).for_each(|_| {
        pair.reported();
        pair.send(&[]);
    });
    pair.assert_quiet();

    pair.pass_quietly(20 * SECOND);
    assert_eq!(pair.reported()[0], "Suspended(Silence)");
}

#[test]
fn a_queue_that_was_full_once_does_not_hide_a_later_silence() {
    let mut pair = full_queue();
    (0..3).for_each(|_| {
        pair.reported();
        pair.send(&[]);
    });
    pair.pass(5 * SECOND);
    pair.send(&event(EventType::NodeDataChanged, "/a", 9));
    pair.reported();

    pair.pass(20 * SECOND);

    assert_eq!(pair.reported()[0], "Suspended(Silence)");
}

/// Returns a session with a queue for four events, after ten have arrived at once.
fn full_queue() -> Pair {
    let mut pair = Pair::connected_with(settings_with(|config| config.limits.events = 4));
    pair.watch(&AddWatch { path: "/a", mode: Default::default() }, 'a', "w");
    pair.answer_next(&[0; 4]);
    assert_eq!(pair.reported(), ["a: Ok"]);
    pair.send(&event(EventType::NodeDataChanged, "/a", 9).repeat(10));
    pair
}

fn with_auth() -> Config {
    settings_with(|config| config.auth.push(AuthInfo::digest("bob", "secret")))
}
