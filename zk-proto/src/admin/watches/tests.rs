//! Tests the parsers for the four-letter words that list watches (`wchs`, `wchc`, `wchp`) and
//! ephemeral nodes (`dump`). Each returns `None` for an incomplete or malformed answer.

use super::*;

#[test]
fn a_summary_is_three_numbers() {
    let summary = WatchSummary::parse("2 connections watching 3 paths\nTotal watches:4\n");

    assert_eq!(summary, Some(WatchSummary { connections: 2, paths: 3, watches: 4 }));
    assert_eq!(WatchSummary::parse("2 connections watching 3 paths\n"), None);
}

#[test]
fn watches_are_listed_by_session_or_by_path() {
    let by_session = paths_by_session("0x10\n\t/a\n\t/b c\n0x11\n\t/a\n\n".lines());
    let by_path = sessions_by_path("/a\n\t0x10\n\t0x11\n/b c\n\t0x10\n\n");

    let one = SessionId(0x10);
    let other = SessionId(0x11);
    assert_eq!(by_session, Some(vec![(one, vec!["/a".into(), "/b c".into()]), (other, vec!["/a".into()])]));
    assert_eq!(by_path, Some(vec![("/a".into(), vec![one, other]), ("/b c".into(), vec![one])]));
    assert_eq!(paths_by_session("\n".lines()), Some(Vec::new()));
    // A path needs a session above it.
    assert_eq!(paths_by_session("\t/a\n".lines()), None);
}

#[test]
fn a_dump_lists_the_ephemeral_nodes_of_each_session() {
    let dump = "SessionTracker dump:\nSession Sets (1)/(1):\n1 expire at Mon Jan 01 00:00:10 UTC 2024:\n\t0x10\n\
                ephemeral nodes dump:\nSessions with Ephemerals (1):\n0x10:\n\t/lock/a\n\t/lock/b\n\
                Connections dump:\nConnections Sets (1)/(1):\n1 expire at Mon Jan 01 00:00:10 UTC 2024:\n\
                \tip: /127.0.0.1:5 sessionId: 0x10\n";

    let expected = vec![(SessionId(0x10), vec!["/lock/a".into(), "/lock/b".into()])];
    assert_eq!(ephemerals(dump), Some(expected));
    assert_eq!(ephemerals("SessionTracker dump:\n"), None);
}
