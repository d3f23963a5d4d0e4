//! Reads that are sent again after a link was lost before the reply.

use zk_proto::request::{MultiRead, ReadOp};

use crate::session::support::*;

#[test]
fn reads_to_send_again_go_first_in_their_old_order_with_their_old_frames() {
    let mut pair = Pair::connected();
    pair.submit_with(&GetData::new("/1"), '1', resent()).unwrap();
    pair.submit(&SetData { path: "/2", data: Default::default(), version: Version::Any }, '2');
    pair.submit_with(&GetData::new("/3"), '3', resent()).unwrap();
    let first = pair.asked();
    pair.submit(&GetData::new("/4"), '4');
    pair.submit_with(&GetData::new("/5"), '5', resent()).unwrap();

    pair.reconnect();

    assert_eq!(pair.reported(), ["2: Lost", "Suspended(Hangup)", "Connected resumed"]);
    let second = pair.asked();
    assert_eq!(second.iter().map(|asked| asked.path()).collect::<Vec<_>>(), ["/1", "/3", "/4", "/5"]);
    assert_eq!((second[0].xid, &second[0].body), (first[0].xid, &first[0].body));
    second.iter().for_each(|asked| pair.answer(asked, &data(b"")));
    assert_eq!(pair.reported(), ["1: Ok", "3: Ok", "4: Ok", "5: Ok"]);
}

#[test]
fn a_read_that_meets_five_restarts_succeeds() {
    let mut pair = Pair::connected();
    pair.submit_with(&GetData::new("/1"), '1', resent()).unwrap();
    for _ in 0..5 {
        assert_eq!(pair.asked().len(), 1);
        pair.reconnect();
    }
    pair.answer_next(&data(b""));
    assert_eq!(pair.reported().last().map(String::as_str), Some("1: Ok"));
}

#[test]
fn a_lost_read_of_more_than_32_nodes_asks_for_their_sizes_first() {
    for (nodes, first) in [(32, vec![OpCode::MultiRead]), (33, vec![OpCode::Exists; 33])] {
        let mut pair = Pair::connected();
        let reads = MultiRead { ops: vec![ReadOp::GetData(GetData::new("/a")); nodes] };
        pair.submit_with(&reads, 'm', resent()).unwrap();
        pair.ask_for(OpCode::MultiRead);

        pair.reconnect();

        assert_eq!(pair.ops(), first, "{nodes} nodes");
    }
}

#[test]
fn a_read_is_not_sent_again_after_its_reply_has_broken_two_links() {
    let broken = "Suspended(Violation(Frame(Negative(-1))))";
    let mut pair = Pair::connected();
    pair.submit_with(&GetData::new("/bad"), 'b', resent()).unwrap();
    pair.submit_with(&GetData::new("/a"), 'a', resent()).unwrap();
    pair.flush();

    pair.send(&(-1_i32).to_be_bytes());
    pair.connect(&Handshake::default());
    assert_eq!(pair.reported(), [broken, "Connected resumed"]);
    assert_eq!(pair.asked().iter().map(|asked| asked.path()).collect::<Vec<_>>(), ["/bad", "/a"]);

    pair.send(&(-1_i32).to_be_bytes());
    pair.connect(&Handshake::default());
    assert_eq!(pair.reported(), ["b: Lost", broken, "Connected resumed"]);
    assert_eq!(pair.ask().path(), "/a");
}

#[test]
fn frames_that_are_kept_count_against_the_backlog_until_they_are_answered() {
    let mut pair = Pair::connected_with(settings_with(|config| config.limits.backlog_bytes = 100));
    let path = format!("/{}", "x".repeat(80));
    pair.submit_with(&GetData::new(&path), '1', resent()).unwrap();
    let asked = pair.ask();
    let full = |pair: &mut Pair| {
        let refused = pair.submit_with(&GetData::new(&path), '2', resent());
        refused.is_err_and(|refused| refused.reason == SubmitErrorKind::Full)
    };
    assert!(full(&mut pair));
    pair.reconnect();
    assert!(full(&mut pair), "nor on the next link");
    assert_eq!(pair.ask().xid, asked.xid);
    assert!(full(&mut pair));

    pair.answer(&asked, &data(b""));

    assert!(!full(&mut pair));
}

#[test]
fn a_read_that_is_to_be_sent_again_cannot_be_taken_back() {
    let mut pair = Pair::connected();
    let id = pair.submit_with(&GetData::new("/1"), '1', resent()).unwrap();
    pair.flush();
    pair.cut();
    assert_eq!(pair.app(|session| session.withdraw(id)), None);
}

#[test]
fn a_read_that_waits_to_be_sent_again_ends_once_with_the_session_and_its_bytes_are_given_back() {
    let mut pair = Pair::connected_with(settings_with(|config| config.limits.backlog_bytes = 100));
    let path = format!("/{}", "x".repeat(70));
    pair.submit_with(&GetData::new(&path), '1', resent()).unwrap();
    pair.flush();

    pair.expire();

    let reported = ["Suspended(Hangup)", "1: Ended { end: Expired, sent: Perhaps }", "Ended(Expired)"];
    assert_eq!(pair.reported(), reported);
    assert!(pair.app(|session| session.renew()));
    pair.submit(&GetData::new(&path), '2');
    let refused = pair.submit_with(&GetData::new(&path), '3', resent());
    assert!(refused.is_err_and(|refused| refused.reason == SubmitErrorKind::Full), "the limit counts as before");
}

#[test]
fn a_read_is_not_sent_again_in_another_session() {
    let mut pair = Pair::after_handshake(settings_with(|config| config.read_only = true), &Handshake::read_only());
    pair.submit_with(&GetData::new("/1"), '1', resent()).unwrap();
    pair.flush();
    pair.submit_with(&GetData::new("/2"), '2', resent()).unwrap();
    pair.cut();

    pair.connect(&Handshake { session: 0x77, ..Handshake::default() });

    assert_eq!(pair.reported(), ["Connected new read-only", "Suspended(Hangup)", "1: Lost", "Connected new"]);
    assert_eq!(pair.ask().path(), "/2", "what was never sent is");
}
