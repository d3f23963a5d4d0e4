//! How the session learns what a server supports, and what it remembers.
//!
//! A server may close the connection instead of answering the first request of a kind, so no write
//! is in flight beside such a request.

use super::{created, on_an_old_server, path, set};
use crate::session::support::*;

#[test]
fn no_request_is_lost_beside_the_first_create_on_an_old_server() {
    let mut pair = Pair::connected();
    pair.read("/before", 'b');
    pair.submit(&Create2::new("/a", b""), 'a');
    pair.read("/a", 'r');
    pair.submit(&Create2::new("/c", b""), 'c');
    pair.submit(&set("/a"), 's');
    pair.read("/a", 'l');
    let asked = pair.asked();
    let ops: Vec<_> = asked.iter().map(|asked| asked.op).collect();
    assert_eq!(ops, [OpCode::GetData, OpCode::Create2, OpCode::GetData, OpCode::Create2], "the write waits");

    pair.refuse_unknown(&asked[1]);
    assert_eq!(pair.reported(), ["Suspended(Left)"]);
    pair.connect(&Handshake::default());

    let again = pair.asked();
    let seen: Vec<_> = again.iter().map(|asked| (asked.op, asked.path())).collect();
    let expected = [
        (OpCode::GetData, "/before"),
        (OpCode::Create, "/a"),
        (OpCode::GetData, "/a"),
        (OpCode::Create, "/c"),
        (OpCode::SetData, "/a"),
        (OpCode::GetData, "/a"),
    ];
    assert_eq!(seen, expected.map(|(op, path)| (op, path.to_owned())));
}

#[test]
fn writes_wait_for_the_first_create_and_it_for_them_until_the_server_has_answered_one() {
    let mut pair = Pair::connected();
    pair.submit(&set("/1"), '1');
    pair.submit(&Create2::new("/a", b""), 'a');
    pair.submit(&set("/2"), '2');
    pair.read("/3", '3');

    pair.answer_next(&record(&Stat::default()));
    let asked = pair.ask_for(OpCode::Create2);
    pair.answer(&asked, &created("/a"));
    assert_eq!(pair.ops(), [OpCode::SetData, OpCode::GetData]);

    // From now on, no request waits. The session remembers the server when it comes back.
    for _ in 0..2 {
        pair.submit(&set("/1"), 'x');
        pair.submit(&Create2::new("/b", b""), 'x');
        pair.submit(&set("/2"), 'x');
        assert_eq!(pair.ops().iter().filter(|op| **op != OpCode::GetData).count(), 3);
        pair.reconnect();
    }
}

#[test]
fn a_server_that_supports_something_may_lack_what_is_newer() {
    let mut pair = Pair::connected();
    pair.submit(&Create2::new("/a", b""), 'a');
    pair.answer_next(&created("/a"));
    pair.reported();

    pair.submit(&set("/a"), 's');
    pair.submit(&WhoAmI, 'w');
    pair.answer_next(&record(&Stat::default()));
    pair.read("/a", 'r');
    let asked = pair.asked();
    assert_eq!(asked[0].op, OpCode::WhoAmI);
    pair.refuse_unknown(&asked[0]);

    assert_eq!(pair.reported(), ["s: Ok", "w: Server(Unimplemented)", "Suspended(Left)"]);
    pair.connect(&Handshake::default());
    pair.submit(&Create2::new("/b", b""), 'b');
    pair.submit(&set("/b"), 's');
    assert_eq!(pair.ops(), [OpCode::GetData, OpCode::Create2, OpCode::SetData]);
}

#[test]
fn a_first_create_waits_for_an_operation_that_is_newer_and_the_other_way_round() {
    let create = Create2::new("/b", b"");
    let mut pair = Pair::connected();
    pair.submit(&WhoAmI, 'w');
    pair.submit(&create, 'b');
    let asked = pair.ask();
    assert_eq!(pair.ops(), [], "a server that lacks the one may have the other, and would lose its reply");
    pair.refuse_unknown(&asked);
    assert_eq!(pair.reported(), ["w: Server(Unimplemented)", "Suspended(Left)"]);
    pair.connect(&Handshake::default());
    assert_eq!(pair.ops(), [OpCode::Create2]);

    let mut pair = Pair::connected();
    pair.submit(&create, '1');
    pair.submit(&create, '2');
    pair.submit(&WhoAmI, 'w');
    assert_eq!(pair.ops(), [OpCode::Create2, OpCode::Create2], "a server has both or neither");
}

#[test]
fn no_request_is_lost_beside_the_removal_of_a_watch_on_an_old_server() {
    let mut pair = Pair::connected();
    let watch = pair.watch(&GetData::new("/a"), 'a', "w");
    pair.answer_next(&data(b""));
    pair.reported();

    pair.app(|session| session.unwatch(watch));
    pair.submit(&set("/a"), 's');
    let asked = pair.ask_for(OpCode::RemoveWatches);
    pair.refuse_unknown(&asked);
    pair.connect(&Handshake::default());

    assert_eq!(pair.ops(), [OpCode::SetData]);
    assert_eq!(pair.reported(), ["Suspended(Left)", "Connected resumed"]);
}

#[test]
fn a_persistent_watch_that_is_set_again_on_an_old_server_costs_no_write() {
    let mut pair = Pair::connected();
    pair.watch(&AddWatch { path: "/a", mode: AddWatchMode::Persistent }, 'p', "w");
    pair.answer_next(&record(&ErrorCode::Ok));
    pair.cut();
    pair.dial();
    // The server comes back with another release.
    pair.reconnect();
    pair.reported();

    pair.submit(&set("/a"), 's');
    let asked = pair.ask_for(OpCode::SetWatches2);
    pair.refuse_unknown(&asked);
    assert_eq!(pair.reported(), ["w: Unsupported /a", "Suspended(Left)"]);

    pair.connect(&Handshake::default());
    assert_eq!(pair.ops(), [OpCode::SetData]);
}

#[test]
fn a_write_also_waits_for_a_first_use_that_is_sent_again() {
    let mut pair = Pair::connected();
    pair.submit_with(&WhoAmI, 'w', resent()).unwrap();
    assert_eq!(pair.ops(), [OpCode::WhoAmI]);

    pair.reconnect();
    pair.submit(&set("/a"), 's');

    assert_eq!(pair.ops(), [OpCode::WhoAmI]);
}

#[test]
fn an_operation_that_the_server_lacks_is_refused_without_sending_it() {
    let mut pair = on_an_old_server(settings());

    pair.submit(&GetData::new("/a"), 'a');
    pair.watch(&AddWatch { path: "/a", mode: AddWatchMode::Persistent }, 'p', "w");
    pair.submit(&WhoAmI, 'w');
    pair.submit(&Create2::new("/c", b"").mode(CreateMode::Container), 'c');
    pair.submit(&GetData::new("/b"), 'b');

    assert_eq!(pair.ops(), [OpCode::GetData, OpCode::GetData]);
    let refused = ["p", "w", "c"].map(|tag| format!("{tag}: Server(Unimplemented)"));
    assert_eq!(pair.reported(), refused);
    assert_eq!((pair.session().watch_count(), pair.session().backlog_len()), (0, 0));
    assert_eq!(pair.session().metrics().queued_bytes, 0);
}

#[test]
fn what_one_server_does_not_support_is_still_asked_of_the_others() {
    let mut pair = Pair::connected_with(settings_with(|config| config.servers = servers("a,b")));
    let old = pair.session().server().cloned().unwrap();
    pair.submit(&Create2::new("/a", b""), 'a');
    pair.refuse_next_as_unknown();

    assert_eq!(pair.dial().host, old.host, "it can do it otherwise");
    pair.connect(&Handshake::default());
    pair.answer_next(&path("/a"));

    pair.cut();
    assert_ne!(pair.dial().host, old.host);
    pair.connect(&Handshake::default());
    pair.submit(&Create2::new("/b", b""), 'b');
    assert_eq!(pair.ops(), [OpCode::Create2]);

    pair.cut();
    assert_eq!(pair.dial().host, old.host);
    pair.connect(&Handshake::default());
    pair.submit(&Create2::new("/c", b""), 'c');
    assert_eq!(pair.ops(), [OpCode::Create], "the old one is still known");
}

#[test]
fn a_server_that_was_down_may_be_a_newer_one() {
    let mut pair = on_an_old_server(settings());
    pair.cut();
    pair.dial();

    pair.reconnect();

    pair.submit(&Create2::new("/a", b""), 'a');
    assert_eq!(pair.ops(), [OpCode::Create2]);
}
