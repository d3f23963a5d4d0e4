//! Reads with `SubmitOptions::resend`, which are resent if the connection is lost before the reply.

use zk_proto::request::{MultiRead, ReadOp};

use crate::session::support::*;

#[test]
fn resent_reads_go_first_and_keep_their_order_and_xids() {
    let mut pair = Pair::connected();
    pair.submit_with(&GetData::new("/1"), '1', with_resend()).unwrap();
    pair.submit(&SetData { path: "/2", data: Default::default(), version: Version::Any }, '2');
    pair.submit_with(&GetData::new("/3"), '3', with_resend()).unwrap();
    let first = pair.take_requests();
    // These two are still unsent when the connection is lost.
    pair.submit(&GetData::new("/4"), '4');
    pair.submit_with(&GetData::new("/5"), '5', with_resend()).unwrap();

    pair.reconnect();

    // The write may have been applied, so it is not resent.
    assert_eq!(pair.take_events(), ["2: Lost", "Suspended(Hangup)", "Connected resumed"]);
    let second = pair.take_requests();
    assert_eq!(second.iter().map(|request| request.path()).collect::<Vec<_>>(), ["/1", "/3", "/4", "/5"]);
    assert_eq!((second[0].xid, &second[0].body), (first[0].xid, &first[0].body));
    second.iter().for_each(|request| pair.answer(request, &data_body(b"")));
    assert_eq!(pair.take_events(), ["1: Ok", "3: Ok", "4: Ok", "5: Ok"]);
}

/// A rolling restart of five servers can disconnect a client five times, and must not fail a read.
#[test]
fn a_read_survives_five_disconnects() {
    let mut pair = Pair::connected();
    pair.submit_with(&GetData::new("/1"), '1', with_resend()).unwrap();
    for _ in 0..5 {
        assert_eq!(pair.take_requests().len(), 1);
        pair.reconnect();
    }
    pair.answer_next(&data_body(b""));
    assert_eq!(pair.take_events().last().map(String::as_str), Some("1: Ok"));
}

/// A huge reply may have crashed the server, and could crash the next server too. So the session
/// gets the nodes' sizes with `exists` before it resends the read. Up to 32 nodes
/// (`MAX_UNMEASURED_NODES`) need no check: even at 1 MB each, their reply is harmless.
#[test]
fn a_lost_read_of_more_than_32_nodes_asks_for_their_sizes_first() {
    for (nodes, expected_ops) in [(32, vec![OpCode::MultiRead]), (33, vec![OpCode::Exists; 33])] {
        let mut pair = Pair::connected();
        let reads = MultiRead { ops: vec![ReadOp::GetData(GetData::new("/a")); nodes] };
        pair.submit_with(&reads, 'm', with_resend()).unwrap();
        pair.expect_request(OpCode::MultiRead);

        pair.reconnect();

        assert_eq!(pair.take_ops(), expected_ops, "{nodes} nodes");
    }
}

/// The session assumes 32 bytes for each name, and gives up at a reply of 32 MiB.
#[test]
fn a_lost_read_of_child_lists_is_measured_by_the_number_of_children() {
    const FATAL_CHILDREN: i32 = 1 << 20;
    let measure = |num_children| {
        let mut pair = Pair::connected();
        let reads = MultiRead { ops: vec![ReadOp::GetChildren(GetChildren::new("/a")); 33] };
        pair.submit_with(&reads, 'm', with_resend()).unwrap();
        pair.flush();
        pair.reconnect();
        pair.take_events();
        for (index, exists) in pair.take_requests().iter().enumerate() {
            let num_children = if index == 0 { num_children } else { 0 };
            // The data would exceed the limit, but is not part of the reply.
            pair.answer(exists, &record(&Stat { num_children, data_length: 1 << 20, ..Stat::default() }));
        }
        pair
    };

    let mut below_limit = measure(FATAL_CHILDREN - 1);
    assert_eq!(below_limit.take_ops(), [OpCode::MultiRead]);
    below_limit.assert_no_events();

    let mut at_limit = measure(FATAL_CHILDREN);
    assert_eq!(at_limit.take_ops(), []);
    assert_eq!(at_limit.take_events(), ["m: LostRepeatedly { connections: 1 }"]);
}

/// Replies arrive in order, so a malformed one points to the oldest read, here `/bad`. That is
/// stronger evidence than a plain disconnect, so this read gets only one more attempt.
#[test]
fn a_read_is_not_sent_again_after_its_reply_has_broken_two_links() {
    // The test breaks a link by answering with the invalid frame length -1.
    let broken = "Suspended(Violation(Frame(Negative(-1))))";
    let mut pair = Pair::connected();
    pair.submit_with(&GetData::new("/bad"), 'b', with_resend()).unwrap();
    pair.submit_with(&GetData::new("/a"), 'a', with_resend()).unwrap();
    pair.flush();

    pair.deliver(&(-1_i32).to_be_bytes());
    pair.connect(&Handshake::default());
    assert_eq!(pair.take_events(), [broken, "Connected resumed"]);
    assert_eq!(pair.take_requests().iter().map(|request| request.path()).collect::<Vec<_>>(), ["/bad", "/a"]);

    pair.deliver(&(-1_i32).to_be_bytes());
    pair.connect(&Handshake::default());
    assert_eq!(pair.take_events(), ["b: Lost", broken, "Connected resumed"]);
    assert_eq!(pair.take_request().path(), "/a");
}

/// The session keeps the frame of a sent read in order to resend it. The frame counts against
/// `backlog_bytes`, the size limit of the send queue, which here has room for one such read.
#[test]
fn frames_that_are_kept_count_against_the_backlog_until_they_are_answered() {
    let mut pair = Pair::connected_with(config_with(|config| config.limits.backlog_bytes = 100));
    // A frame is 17 bytes longer than its path, so this one has 98 bytes.
    let path = format!("/{}", "x".repeat(80));
    pair.submit_with(&GetData::new(&path), '1', with_resend()).unwrap();
    let sent = pair.take_request();
    let submit_is_refused = |pair: &mut Pair| {
        let refused = pair.submit_with(&GetData::new(&path), '2', with_resend());
        refused.is_err_and(|refused| refused.reason == SubmitErrorKind::Full)
    };
    assert!(submit_is_refused(&mut pair));
    pair.reconnect();
    assert!(submit_is_refused(&mut pair), "still full after the reconnect");
    assert_eq!(pair.take_request().xid, sent.xid);
    assert!(submit_is_refused(&mut pair));

    pair.answer(&sent, &data_body(b""));

    assert!(!submit_is_refused(&mut pair));
}

#[test]
fn withdrawing_a_read_that_awaits_its_resend_returns_no_tag() {
    let mut pair = Pair::connected();
    // `flush` sends the read. The disconnect then puts it back into the send queue.
    let id = pair.submit_with(&GetData::new("/1"), '1', with_resend()).unwrap();
    pair.flush();
    pair.disconnect();
    assert_eq!(pair.with_session(|session| session.withdraw(id)), None);
}

#[test]
fn expiry_fails_a_read_that_awaits_its_resend_and_frees_its_bytes() {
    let mut pair = Pair::connected_with(config_with(|config| config.limits.backlog_bytes = 100));
    // Any length will do for which one frame fits into the limit, but two do not.
    let path = format!("/{}", "x".repeat(70));
    pair.submit_with(&GetData::new(&path), '1', with_resend()).unwrap();
    pair.flush();

    pair.expire();

    let reported = ["Suspended(Hangup)", "1: Ended { end: Expired, sent: Perhaps }", "Ended(Expired)"];
    assert_eq!(pair.take_events(), reported);
    // In the next session, the 100 bytes again have room for exactly one such read.
    assert!(pair.with_session(|session| session.renew()));
    pair.submit(&GetData::new(&path), '2');
    let refused = pair.submit_with(&GetData::new(&path), '3', with_resend());
    assert!(refused.is_err_and(|refused| refused.reason == SubmitErrorKind::Full), "a second read must not fit");
}

/// Once a request has been sent, it belongs to that session. `resend` only spans its connections.
#[test]
fn a_read_is_not_sent_again_in_another_session() {
    let mut pair = Pair::after_handshake(config_with(|config| config.read_only = true), &Handshake::read_only());
    pair.submit_with(&GetData::new("/1"), '1', with_resend()).unwrap();
    pair.flush();
    pair.submit_with(&GetData::new("/2"), '2', with_resend()).unwrap();
    pair.disconnect();

    // A session from a read-only server cannot be resumed, so a new one begins.
    pair.connect(&Handshake { session: 0x77, ..Handshake::default() });

    assert_eq!(pair.take_events(), ["Connected new read-only", "Suspended(Hangup)", "1: Lost", "Connected new"]);
    assert_eq!(pair.take_request().path(), "/2", "an unsent read moves to the new session");
}

/// A read that breaks every connection must not be resent forever, nor make other reads fail. The
/// session cannot tell which read is at fault, so it isolates them. Here the test drops each
/// connection on which it receives `/fatal`. That happens seven times: twice with the other reads,
/// four times alone, and once after a `sync`.
#[test]
fn a_read_that_keeps_causing_disconnects_is_sent_alone_and_then_fails() {
    let mut pair = Pair::connected();
    for (path, tag) in [("/before", 'b'), ("/fatal", 'f'), ("/after", 'a')] {
        pair.submit_with(&GetData::new(path), tag, with_resend()).unwrap();
    }
    // One loss is most likely a restart, so the reads stay together until the second loss.
    for _ in 0..2 {
        assert_eq!(pair.take_requests().len(), 3);
        pair.reconnect();
    }

    // Now they are sent one at a time. `/before` succeeds, and `/fatal` is lost four more times.
    pair.answer_next(&data_body(b""));
    for _ in 0..4 {
        assert_eq!(pair.take_request().path(), "/fatal");
        pair.reconnect();
    }
    // Before the seventh and last attempt, the session tests the connection with a `sync`.
    // Connections that do not even answer that do not count against the read.
    for _ in 0..10 {
        pair.expect_request(OpCode::Sync);
        pair.reconnect();
    }
    // Once the `sync` is answered, `/fatal` is lost for the last time. Then `/after` succeeds.
    pair.answer_next(&[]);
    assert_eq!(pair.take_request().path(), "/fatal");
    pair.reconnect();
    pair.answer_next(&data_body(b""));

    let mut replies = pair.take_events();
    // Keep the results of requests, and drop the state changes.
    replies.retain(|line| line.contains(':'));
    assert_eq!(replies, ["b: Ok", "f: LostRepeatedly { connections: 7 }", "a: Ok"]);
}

#[test]
fn a_withdrawn_read_is_not_resent() {
    let mut pair = Pair::connected();
    let [early, late] = ['e', 'l'].map(|tag| pair.submit_with(&GetData::new("/a"), tag, with_resend()).unwrap());
    pair.flush();

    // Both were already sent, so each still gets an event.
    pair.with_session(|session| session.withdraw(early));
    pair.disconnect();
    pair.with_session(|session| session.withdraw(late));
    pair.connect(&Handshake::default());

    assert_eq!(pair.take_events(), ["e: Lost", "Suspended(Hangup)", "l: Lost", "Connected resumed"]);
    assert_eq!(pair.take_ops(), []);
}
