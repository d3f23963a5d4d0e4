//! Reads with `SubmitOptions::resend`, which are resent if the connection is lost before the reply.
//!
//! Through a [`Pair`], each test plays both the application and the server of a session. Each
//! request is tagged with a character, and `take_events` reports its result as `<tag>: <result>`. A
//! *link* is one connection to a server.

use zk_proto::request::{MultiRead, ReadOp};

use crate::session::support::*;

#[test]
fn resent_reads_go_first_and_keep_their_order_and_xids() {
    let mut pair = Pair::connected();
    pair.submit_with(&GetData::new("/1"), '1', with_resend()).unwrap();
    pair.submit(&SetData { path: "/2", data: Default::default(), version: Version::Any }, '2');
    pair.submit_with(&GetData::new("/3"), '3', with_resend()).unwrap();
    let first = pair.take_requests();
    pair.submit(&GetData::new("/4"), '4');
    pair.submit_with(&GetData::new("/5"), '5', with_resend()).unwrap();

    pair.reconnect();

    assert_eq!(pair.take_events(), ["2: Lost", "Suspended(Hangup)", "Connected resumed"]);
    let second = pair.take_requests();
    assert_eq!(second.iter().map(|request| request.path()).collect::<Vec<_>>(), ["/1", "/3", "/4", "/5"]);
    assert_eq!((second[0].xid, &second[0].body), (first[0].xid, &first[0].body));
    second.iter().for_each(|request| pair.answer(request, &data(b"")));
    assert_eq!(pair.take_events(), ["1: Ok", "3: Ok", "4: Ok", "5: Ok"]);
}

#[test]
fn a_read_that_meets_five_restarts_succeeds() {
    let mut pair = Pair::connected();
    pair.submit_with(&GetData::new("/1"), '1', with_resend()).unwrap();
    for _ in 0..5 {
        assert_eq!(pair.take_requests().len(), 1);
        pair.reconnect();
    }
    pair.answer_next(&data(b""));
    assert_eq!(pair.take_events().last().map(String::as_str), Some("1: Ok"));
}

/// A huge reply may have crashed the server. So the session gets the nodes' sizes with `exists`
/// before it resends the read to the next one.
#[test]
fn a_lost_read_of_more_than_32_nodes_asks_for_their_sizes_first() {
    for (nodes, first) in [(32, vec![OpCode::MultiRead]), (33, vec![OpCode::Exists; 33])] {
        let mut pair = Pair::connected();
        let reads = MultiRead { ops: vec![ReadOp::GetData(GetData::new("/a")); nodes] };
        pair.submit_with(&reads, 'm', with_resend()).unwrap();
        pair.expect_request(OpCode::MultiRead);

        pair.reconnect();

        assert_eq!(pair.take_ops(), first, "{nodes} nodes");
    }
}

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

    pair.answer(&sent, &data(b""));

    assert!(!submit_is_refused(&mut pair));
}

#[test]
fn a_read_that_is_to_be_sent_again_cannot_be_withdrawn() {
    let mut pair = Pair::connected();
    let id = pair.submit_with(&GetData::new("/1"), '1', with_resend()).unwrap();
    pair.flush();
    pair.disconnect();
    assert_eq!(pair.with_session(|session| session.withdraw(id)), None);
}

#[test]
fn expiry_fails_a_read_that_awaits_its_resend_and_frees_its_bytes() {
    let mut pair = Pair::connected_with(config_with(|config| config.limits.backlog_bytes = 100));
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
    assert!(refused.is_err_and(|refused| refused.reason == SubmitErrorKind::Full), "the limit counts as before");
}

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
