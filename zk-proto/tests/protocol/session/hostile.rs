//! Servers that break the protocol, and secrets that must not appear in logs.

use allocation_counter::measure;
use bytes::{Buf, BytesMut};
use zk_testing::size::sized;

use crate::session::support::*;

// The sizes of a frame's length prefix, and of the reply header that follows it.
const LENGTH_BYTES: usize = 4;
const HEADER_BYTES: usize = 16;

/// Any zxid would do.
const ZXID: i64 = 7;

#[test]
fn an_invalid_length_causes_a_disconnect_before_the_body_arrives() {
    // The default limit of a reply is 64 MiB, or 67108864 bytes.
    let cases = [
        (-1, "Suspended(Violation(Frame(Negative(-1))))"),
        (i32::MIN, "Suspended(Violation(Frame(Negative(-2147483648))))"),
        (i32::MAX, "Suspended(Violation(Frame(TooLong { len: 2147483647, limit: 67108864 })))"),
        // The start of a TLS alert. After the handshake, the session treats it as any other length.
        (0x1503_0300, "Suspended(Violation(Frame(TooLong { len: 352518912, limit: 67108864 })))"),
        ((64 << 20) + 1, "Suspended(Violation(Frame(TooLong { len: 67108865, limit: 67108864 })))"),
    ];
    for (len, reported) in cases {
        let mut pair = Pair::connected();
        pair.deliver(&len.to_be_bytes());
        assert_eq!(pair.take_events(), [reported]);
    }
}

#[test]
fn a_frame_shorter_than_a_header_causes_a_disconnect() {
    for len in 0..HEADER_BYTES {
        let mut pair = Pair::connected();
        pair.deliver(&frame(&[0; HEADER_BYTES][..len]));
        let reported = pair.take_events();
        assert!(reported.len() == 1 && reported[0].starts_with("Suspended(Violation(Decode"), "{len}: {reported:?}");
    }
}

#[test]
fn an_event_that_ends_early_causes_a_disconnect() {
    let whole = event_frame(EventType::NodeCreated, "/a", ZXID);
    let payload = &whole[LENGTH_BYTES..];
    for len in HEADER_BYTES..payload.len() {
        let mut pair = Pair::connected();
        pair.deliver(&frame(&payload[..len]));
        assert!(pair.take_events()[0].starts_with("Suspended(Violation(Decode"), "{len}");
    }
}

#[test]
fn trailing_bytes_after_a_record_are_ignored() {
    let mut pair = Pair::connected();
    pair.watch(&AddWatch { path: "/a", mode: Default::default() }, 'a', "w");
    // A newer server might append fields. Both this reply and the event have arbitrary extra bytes.
    pair.answer_next(&[0; 40]);
    let longer = [&event_frame(EventType::NodeCreated, "/a", ZXID)[LENGTH_BYTES..], b"from the future"].concat();
    pair.deliver(&frame(&longer));
    assert_eq!(pair.take_events(), ["a: Ok", "w: NodeCreated /a"]);
}

/// A length prefix alone must not make the session allocate the whole frame, or a server could
/// exhaust its memory with a few bytes. Once the body arrives, the buffer must grow in few steps.
#[test]
fn a_large_frame_is_allocated_lazily_and_in_few_steps() {
    // Drive a session without a `Pair`, whose own allocations would distort the measurement. Send
    // one read, which gets the xid 1.
    let mut session: Session<char> = Session::new(default_config(), [0; 32]);
    let now = Instant::ORIGIN;
    session.handle_timeout(now);
    let Wants::Link { id, .. } = session.wants() else { panic!("expected the session to dial") };
    session.handle_connected(id, now);
    session.poll_transmit(id, now).expect("the connect request");
    session.handle_input(id, &mut BytesMut::from(&Handshake::default().frame()[..]), now);
    session.submit(&GetData::new("/a"), 'a', Default::default()).unwrap();
    session.poll_transmit(id, now).expect("the read");
    let large = reply(1, ZXID, ErrorCode::Ok, &data_body(&vec![0; 1 << 20]));

    let mut input = BytesMut::new();
    // The first ten bytes announce a frame of over 1 MiB.
    let claimed = measure(|| {
        input.extend_from_slice(&large[..10]);
        session.handle_input(id, &mut input, now);
    });
    // The session reserves only 64 KiB at first. The bound is loose, but far below 1 MiB.
    assert!(claimed.bytes_max < 200 << 10, "allocated {} bytes before the body arrived", claimed.bytes_max);
    let received = measure(|| {
        for piece in large[10..].chunks(64 << 10) {
            input.extend_from_slice(piece);
            session.handle_input(id, &mut input, now);
        }
    });
    // The bound allows for the frame and a few smaller buffers before it. Reallocating the buffer
    // for each of the 16 pieces would add up to over 8 MiB.
    assert!(received.bytes_total < 3 << 20, "allocated {} bytes for a 1 MiB frame", received.bytes_total);
    assert!(input.is_empty());
}

#[test]
fn a_path_of_a_million_levels_does_not_take_quadratic_time() {
    let mut pair = Pair::connected();
    pair.watch(&AddWatch { path: "/app", mode: AddWatchMode::PersistentRecursive }, 'a', "w");
    // The body of this reply does not matter.
    pair.answer_next(&stat_body());
    pair.take_events();
    // Quadratic time would show as a hang.
    let deep = "/app".to_owned() + &"/a".repeat(sized(50_000, 1_000_000));

    // The session looks for recursive watches on an event's ancestors. That must be fast both when
    // it finds one and, as for the second event, when it finds none.
    pair.deliver(&event_frame(EventType::NodeDataChanged, &deep, ZXID));
    pair.deliver(&event_frame(EventType::NodeDataChanged, &deep.replace("/app/", "/other/"), ZXID + 1));

    assert_eq!(pair.take_events(), [format!("w: NodeDataChanged {deep}")]);
}

/// A derived `Debug` on a password, digest credentials or a SASL token would leak them into logs.
#[test]
fn debug_output_contains_no_secrets() {
    // The first is the password that the server assigns in `Handshake::default()`.
    let secrets = ["session-password", "bob:hidden", "hidden"];
    let mut config = default_config();
    config.auth.push(AuthInfo::digest("bob", "hidden"));
    let mut pair = Pair::new(config.clone());
    let mut debug_lines = vec![format!("{config:?}"), format!("{:?}", pair.session())];
    pair.wait_for_dial();
    pair.open();
    let link = pair.link_id();
    let now = pair.now;
    // Format the output and the session at three stages: handshake, authentication, and connected.
    // The server's response ends each stage but the last.
    let connect_response = Handshake::default().frame();
    let auth_reply = reply(AUTH_XID, 0, ErrorCode::Ok, &[]);
    for response in [Some(connect_response), Some(auth_reply), None] {
        debug_lines.push(pair.with_session(|session| format!("{:?}", session.poll_transmit(link, now).map(log_line))));
        if let Some(response) = response {
            pair.deliver(&response);
        }
        debug_lines.push(format!("{:?} {:?}", pair.session(), pair.session().state()));
    }
    debug_lines.push(format!("{:?}", pair.session().session_ticket().expect("there is a session")));
    debug_lines.push(format!("{:?}", config_with(|config| config.credentials = pair.session().session_ticket())));

    // On a reconnect, the connect request contains the session password.
    pair.disconnect();
    pair.wait_for_dial();
    pair.open();
    let link = pair.link_id();
    debug_lines.push(pair.with_session(|session| format!("{:?}", session.poll_transmit(link, now).map(log_line))));
    // `poll_transmit` has consumed that request. Connect again to format the decoded records too.
    pair.disconnect();
    debug_lines.push(format!("{:?}", pair.start_handshake()));
    pair.deliver(&Handshake::default().frame());
    debug_lines.push(format!("{:?}", pair.take_request().record::<AuthPacket>()));

    debug_lines.push(format!("{:?}", zk_proto::sasl::Step::Send("hidden".into())));
    debug_lines.push(format!("{:?}", zk_proto::sasl::Step::SendLast("hidden".into())));

    for line in debug_lines {
        assert!(secrets.iter().all(|secret| !line.contains(secret)), "{line}");
    }
}

fn log_line(transmit: zk_proto::Transmit) -> String {
    format!("{transmit:?} of {} bytes", transmit.remaining())
}
