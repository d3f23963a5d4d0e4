//! The send queue (*backlog*): its order, its limits, and withdrawing requests from it.

use std::{
    assert_matches,
    panic::{AssertUnwindSafe, catch_unwind},
};

use allocation_counter::measure;
use zk_proto::{
    acl::Perms,
    record::Acl,
    request::{InvalidRequest, SetAcl},
    wire::{DecodeError, Encoder},
};

use crate::session::support::*;

#[test]
fn queued_requests_survive_lost_links_and_keep_their_order() {
    let mut pair = Pair::new(default_config());
    pair.submit(&GetData::new("/1"), '1');
    pair.wait_for_dial();
    pair.submit(&GetData::new("/2"), '2');
    pair.disconnect();
    pair.submit(&GetData::new("/3"), '3');
    // The connect request gets no answer. `reconnect` cuts that link, and completes a new
    // handshake.
    pair.start_handshake();
    pair.reconnect();
    // This one also stays queued: the pair transmits only when the test flushes or takes requests.
    pair.submit(&GetData::new("/4"), '4');
    pair.reconnect();

    assert_eq!(pair.take_requests().iter().map(|request| request.path()).collect::<Vec<_>>(), ["/1", "/2", "/3", "/4"]);
    // The server has answered nothing, so a `Reply` event could only report a failure.
    let events = pair.take_raw_events();
    assert!(!events.iter().any(|event| matches!(event, Event::Reply { .. })), "no request may have failed");
}

#[test]
fn requests_in_flight_fail_in_the_same_way_however_the_link_is_lost() {
    let ways: [(&str, Action); 3] = [
        ("Hangup", Pair::disconnect),
        // The session gives up a silent link after at most two thirds of its timeout.
        ("Silence", |pair| pair.advance(Duration::from_secs(20))),
        // A reply to an auth packet (xid -4) that the session never sent.
        ("Violation(Unasked(-4))", |pair| pair.deliver(&reply(AUTH_XID, 0, ErrorCode::Ok, &[]))),
    ];
    for (cause, lose) in ways {
        let mut pair = Pair::connected();
        pair.submit(&GetData::new("/1"), '1');
        pair.submit(&SetData { path: "/2", data: Default::default(), version: Version::Any }, '2');
        // Puts requests 1 and 2 in flight. Request 3 stays queued, so it must survive.
        pair.flush();
        pair.submit(&GetData::new("/3"), '3');

        lose(&mut pair);

        assert_eq!(pair.take_events(), ["1: Lost", "2: Lost", &format!("Suspended({cause})")]);
        pair.connect(&Handshake::default());
        assert_eq!(pair.take_request().path(), "/3");
    }
}

#[test]
fn a_request_can_be_withdrawn_until_it_is_sent() {
    let mut pair = Pair::connected();
    let ids: Vec<_> = ['1', '2', '3'].into_iter().map(|tag| pair.submit(&GetData::new("/a"), tag)).collect();
    assert_eq!(withdraw(&mut pair, ids[1]), Some('2'));
    assert_eq!(withdraw(&mut pair, ids[1]), None, "already withdrawn");

    let sent = pair.take_requests();
    assert_eq!(sent.len(), 2);
    assert_eq!(withdraw(&mut pair, ids[0]), None, "already sent");

    sent.iter().for_each(|request| pair.answer(request, &data_body(b"")));
    assert_eq!(pair.take_events(), ["1: Ok", "3: Ok"]);
}

#[test]
fn backlog_requests_limits_the_queue() {
    let mut pair = Pair::connected_with(config_with(|config| config.limits.backlog_requests = 3));
    let ids: Vec<_> = ['1', '2', '3'].into_iter().map(|tag| pair.submit(&GetData::new("/a"), tag)).collect();

    assert_full(&mut pair);
    withdraw(&mut pair, ids[0]);
    pair.submit(&GetData::new("/a"), '4');
    assert_full(&mut pair);
    // Requests in flight do not count towards this limit.
    assert_eq!(pair.take_requests().len(), 3);
    pair.submit(&GetData::new("/a"), '5');
    assert_eq!(pair.session().backlog_len(), 1);
}

#[test]
fn backlog_bytes_limits_the_queue_but_admits_one_request_of_any_size() {
    let mut pair = Pair::connected_with(config_with(|config| config.limits.backlog_bytes = 1000));
    let large = vec![0; 5000];
    let first = pair.submit(&SetData { path: "/a", data: (&large).into(), version: Version::Any }, '1');
    assert_full(&mut pair);
    withdraw(&mut pair, first);

    // The length, the header, the path with its length, and the watch flag.
    let request_bytes = 4 + 8 + 4 + 2 + 1;
    for _ in 0..1000 / request_bytes {
        pair.submit(&GetData::new("/a"), 'x');
    }
    assert_full(&mut pair);
    pair.flush();
    // There is room again: `submit` would panic if the request were refused.
    pair.submit(&GetData::new("/a"), 'y');
}

#[test]
fn a_request_of_just_the_limit_is_sent_and_one_byte_more_is_refused() {
    // The default of `send_frame_bytes`, and of the servers' `jute.maxbuffer`.
    let limit = 1_048_575;
    // Nothing is answered here, so flow control must not hold back the later requests.
    let mut pair = Pair::connected_with(without_adaptive_window());
    // The header, the path, the length of the data, and the version.
    let max_data_bytes = limit - 8 - (4 + 2) - 4 - 4;
    // The session copies borrowed data into the frame, but keeps large owned data in its own
    // buffer. Both count towards the frame limit.
    for is_owned in [false, true] {
        let payload = |len: usize| if is_owned { vec![7; len].into() } else { (&[7; 1 << 20][..len]).into() };
        pair.submit(&SetData { path: "/a", data: payload(max_data_bytes), version: Version::Any }, 'a');
        assert_eq!(pair.next_frame().map(|frame| frame.len()), Some(limit));

        let over = SetData { path: "/a", data: payload(max_data_bytes + 1), version: Version::Any };
        let refused = pair.submit_with(&over, 'b', Default::default()).unwrap_err();
        assert_eq!((refused.tag, refused.reason), ('b', SubmitErrorKind::TooLarge { bytes: limit + 1, limit }));
    }
    assert_eq!(pair.session().backlog_len(), 0);
    pair.submit(&GetData::new("/b"), 'c');
    assert_eq!(pair.take_request().path(), "/b", "the refused request left no bytes");
}

#[test]
fn an_acl_is_refused_if_its_auth_entries_could_expand_past_twice_the_frame_limit() {
    // In its transaction log, a server replaces each ACL entry of the scheme `auth` with the
    // client's ids. It cannot restart from a log with a transaction of more than twice the frame
    // limit, so the session refuses a request that could grow that large.
    const FIXED_BYTES: usize = 26; // The setACL request without its entries.
    const ENTRY_BYTES: usize = 16;
    const ID_BYTES: usize = 256; // The growth that the session assumes for each entry.
    let logged_bytes_of_two_entries = FIXED_BYTES + 2 * (ENTRY_BYTES + ID_BYTES);
    let smallest_frame_limit = logged_bytes_of_two_entries / 2;

    submit_auth_acl(2, smallest_frame_limit).unwrap();
    submit_auth_acl(2, smallest_frame_limit - 1).unwrap_err();
}

#[test]
fn the_expansion_of_a_single_auth_entry_is_not_checked() {
    // The session checks the expansion only for two or more `auth` entries. So it accepts this
    // request, although its estimate (26 + 16 + 256 = 298 bytes) would be over twice the limit.
    submit_auth_acl(1, 100).unwrap();
}

fn submit_auth_acl(entries: usize, frame_limit: usize) -> Result<(), SubmitErrorKind> {
    let mut pair = Pair::connected_with(config_with(|config| config.limits.send_frame_bytes = frame_limit));
    let acl = vec![Acl::creator(Perms::ALL); entries];
    let request = SetAcl { path: "/a", acl: &acl, version: Version::Any };
    pair.submit_with(&request, 'a', Default::default()).map(drop).map_err(|refused| refused.reason)
}

#[test]
fn a_watch_is_refused_if_its_path_is_too_long_for_set_watches() {
    let mut pair = Pair::connected();
    // The longest path that fits in a getData frame: the frame limit minus the header, the length
    // of the path, its slash and the watch flag. It would not fit in the setWatches frame that
    // restores the watch after a reconnect.
    let path = format!("/{}", "x".repeat(1_048_575 - 8 - 4 - 1 - 1));
    pair.submit(&GetData::new(&path), 'a');
    let watched = |pair: &mut Pair| {
        pair.with_session(|session| session.submit_watched(&GetData::new(&path), 'b', "w", Default::default()))
    };
    assert_matches!(watched(&mut pair).unwrap_err().reason, SubmitErrorKind::TooLarge { .. });
    assert_eq!(pair.session().watch_count(), 0);
}

#[test]
fn a_watch_that_is_refused_by_a_full_queue_leaves_no_trace() {
    let mut pair = Pair::connected_with(config_with(|config| config.limits.backlog_bytes = 1));
    pair.submit(&GetData::new("/first"), 'f');
    let persistent = AddWatch { path: "/a", mode: AddWatchMode::Persistent };

    let result = pair.with_session(|session| session.submit_watched(&persistent, 'p', "refused", Default::default()));

    let refused = result.unwrap_err();
    assert_eq!((refused.tag, refused.reason), ('p', SubmitErrorKind::Full));
    assert_eq!(pair.session().watch_count(), 0);
    pair.answer_next(&data_body(b""));
    // A read that relied on the persistent watch would omit its watch flag, and miss its event.
    pair.watch(&GetData::new("/a"), 'o', "once");
    assert!(pair.expect_request(OpCode::GetData).record::<GetDataRequest>().watch);
}

#[test]
fn limits_of_zero_let_one_request_pass_at_a_time() {
    let mut pair = Pair::connected_with(config_with(|config| {
        config.limits.events = 0;
        config.limits.in_flight_requests = 0;
        config.limits.min_in_flight_requests = 0;
        config.limits.helping_bytes = 0;
    }));
    pair.submit(&GetData::new("/a"), 'a');
    pair.submit(&GetData::new("/b"), 'b');

    for expected in ["a: Ok", "b: Ok"] {
        pair.answer_next(&data_body(b""));
        assert_eq!(pair.take_events(), [expected]);
    }
}

#[test]
fn in_flight_requests_limits_the_unanswered_requests() {
    let mut pair = Pair::connected_with(config_with(|config| config.limits.in_flight_requests = 3));
    for _ in 0..5 {
        pair.submit(&GetData::new("/a"), 'a');
    }

    let sent = pair.take_requests();
    assert_eq!(sent.len(), 3);
    assert_eq!(pair.session().in_flight_len(), 3);
    assert_eq!(pair.session().backlog_len(), 2);
    assert!(!pair.session().has_output());

    pair.answer(&sent[0], &data_body(b""));
    assert_eq!(pair.take_requests().len(), 1);
}

/// Transmits are kept small, because after a disconnect, every unanswered request that the
/// transport already had may or may not have been applied.
#[test]
fn a_transmit_exceeds_its_target_size_by_at_most_one_request() {
    let mut pair = Pair::connected_with(config_with(|config| {
        config.limits.helping_bytes = 10_000;
        // Let all requests be sent without waiting for replies.
        config.limits.min_in_flight_requests = usize::MAX;
    }));
    // The session copies small borrowed data, but not large owned data. Both count.
    let small_borrowed = || SetData { path: "/a", data: (&[0; 100]).into(), version: Version::Any };
    let large_owned = || SetData { path: "/a", data: vec![0; 5000].into(), version: Version::Any };
    for _ in 0..20 {
        pair.submit(&small_borrowed(), 'a');
        pair.submit(&large_owned(), 'a');
    }
    for _ in 0..20 {
        pair.submit(&large_owned(), 'a');
    }
    let link = pair.link_id();
    while let Some(written) = pair.flush_one_transmit(link) {
        // A transmit may exceed the target by its last request, which has under 5,100 bytes.
        assert!((1..10_000 + 5100).contains(&written), "{written} bytes");
    }
    assert_eq!(pair.take_requests().len(), 60);
}

/// The session never connects, so each small read stays queued. It must not keep alive the memory
/// of the large, withdrawn write before it.
#[test]
fn withdrawn_requests_hold_no_memory() {
    let mut session: Session<u32> = Session::new(default_config(), [1; 32]);
    let large = vec![0; 100_000];
    let measured = measure(|| {
        for tag in 0..2_000 {
            let request = SetData { path: "/a", data: (&large).into(), version: Version::Any };
            let id = session.submit(&request, tag, Default::default()).unwrap();
            session.submit(&GetData::new("/a"), tag, Default::default()).unwrap();
            session.withdraw(id);
        }
    });
    assert_eq!(session.backlog_len(), 2_000);
    // A loose bound: the withdrawn requests had 200 MB in total.
    assert!(measured.bytes_current < 2 << 20, "{} bytes kept for 2,000 small requests", measured.bytes_current);
}

#[test]
fn the_memory_of_a_burst_is_released_when_the_link_is_idle() {
    let mut pair = Pair::connected_with(without_adaptive_window());
    let measured = measure(|| {
        for _ in 0..1_000 {
            pair.submit(&GetData::new("/a"), 'a');
        }
        for request in pair.take_requests() {
            pair.answer(&request, &[]);
        }
        assert_eq!(pair.take_raw_events().len(), 1_000);
        // Stay idle until a heartbeat is due.
        pair.advance(Duration::from_secs(10));
        assert_eq!(pair.take_ops(), [OpCode::Ping]);
    });
    // The bound is 40 bytes for each request, less than a queue that kept its capacity would hold.
    assert!(measured.bytes_current < 40_000, "{} bytes kept of {}", measured.bytes_current, measured.bytes_max);
}

/// Bytes left over from a half-encoded request would corrupt the frames after it.
#[test]
fn a_panic_during_encoding_leaves_no_bytes_in_the_queue() {
    struct PanicsWhileEncoded;

    impl Request for PanicsWhileEncoded {
        type Reply = ();

        fn op(&self) -> OpCode {
            OpCode::GetData
        }

        fn validate(&self) -> Result<(), InvalidRequest> {
            Ok(())
        }

        fn encode(&self, out: &mut Encoder<'_>) {
            out.text("/half");
            panic!("on purpose");
        }

        fn decode(_: &mut Decoder) -> Result<(), DecodeError> {
            Ok(())
        }
    }

    let mut pair = Pair::connected();
    pair.submit(&GetData::new("/a"), 'a');
    catch_unwind(AssertUnwindSafe(|| pair.submit(&PanicsWhileEncoded, 'x'))).unwrap_err();
    pair.submit(&GetData::new("/b"), 'b');

    let paths: Vec<String> = pair.take_requests().iter().map(|request| request.path()).collect();
    assert_eq!(paths, ["/a", "/b"]);
}

#[test]
fn an_invalid_path_is_refused_and_leaves_nothing_in_the_queue() {
    let mut pair = Pair::connected();
    for path in ["", "a", "/a/", "/a//b", "/a/../b", "/\0"] {
        let refused = pair.submit_with(&GetData::new(path), 'a', Default::default()).unwrap_err();
        assert_matches!(refused.reason, SubmitErrorKind::Invalid(_), "{path:?}");
        let refused =
            pair.with_session(|session| session.submit_watched(&GetData::new(path), 'a', "w", Default::default()));
        assert!(refused.is_err());
    }
    assert_eq!(pair.session().backlog_len(), 0);
    assert_eq!(pair.session().watch_count(), 0);
    assert_eq!(pair.take_ops(), [] as [OpCode; 0]);
}

fn withdraw(pair: &mut Pair, request: RequestId) -> Option<char> {
    pair.with_session(|session| session.withdraw(request))
}

fn assert_full(pair: &mut Pair) {
    let refused = pair.submit_with(&GetData::new("/a"), 'f', Default::default()).unwrap_err();
    assert_eq!((refused.tag, refused.reason), ('f', SubmitErrorKind::Full));
}
