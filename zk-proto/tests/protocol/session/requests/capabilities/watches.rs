//! Watch operations that a server does not support.
//!
//! `removeWatches` needs ZooKeeper 3.5. Persistent watches need 3.6: `addWatch` sets them, and
//! `setWatches2` replays them after a reconnect.
//!
//! A newer server also lacks persistent watches if it uses `WatchManagerOptimized`. It answers
//! `addWatch` and `setWatches2` with `MarshallingError`.

use super::on_server_before_3_5;
use crate::session::support::*;

#[test]
fn remove_watches_is_not_sent_to_a_server_without_it() {
    let mut pair = on_server_before_3_5();
    let watch = pair.watch(&GetData::new("/a"), 'a', "w");
    pair.answer_next(&data_body(b""));

    pair.with_session(|session| session.unwatch(watch));

    assert_eq!(pair.take_ops(), []);
}

/// A read normally omits its watch flag if a persistent watch on its path is queued before it.
#[test]
fn a_one_shot_watch_does_not_rely_on_a_persistent_watch_that_the_server_will_refuse() {
    let mut pair = on_server_before_3_5();
    pair.watch(&AddWatch { path: "/a", mode: AddWatchMode::Persistent }, 'p', "persistent");

    pair.watch(&GetData::new("/a"), 'o', "once");

    let sent = pair.expect_request(OpCode::GetData);
    assert!(sent.record::<GetDataRequest>().watch, "the read must set its own watch");
    pair.answer(&sent, &data_body(b""));
    assert_eq!(pair.take_ops(), []);
    let no_zxid = -1;
    pair.deliver(&event_frame(EventType::NodeDataChanged, "/a", no_zxid));
    assert_eq!(pair.take_events(), ["p: Server(Unimplemented)", "o: Ok", "once: NodeDataChanged /a"]);
}

/// Returns a connected session whose `whoAmI` (3.7) and `addWatch` (3.6) were refused.
fn after_unsupported_operations() -> Pair {
    let mut pair = Pair::connected_with(config_with(|config| config.servers = servers("a,b")));
    // Each refusal ends the connection.
    pair.submit(&WhoAmI, 'w');
    pair.refuse_next_as_unimplemented();
    pair.reconnect();
    pair.submit(&AddWatch { path: "/a", mode: AddWatchMode::Persistent }, 'p');
    pair.refuse_next_as_unimplemented();
    pair.reconnect();
    pair
}

/// One-shot watches need only `setWatches`, which every server supports.
#[test]
fn one_shot_watches_are_replayed_with_set_watches_after_unsupported_operations() {
    let mut pair = after_unsupported_operations();
    pair.reconnect();
    pair.take_events();
    pair.watch(&GetData::new("/once"), 'a', "once");
    pair.answer_next(&data_body(b""));
    pair.take_events();

    pair.reconnect();

    // The session uses `setWatches2` only if it has persistent watches to replay.
    assert_eq!(pair.take_ops(), [OpCode::SetWatches]);
}

#[test]
fn a_marshalling_error_marks_add_watch_as_unsupported() {
    let persistent = AddWatch { path: "/a", mode: AddWatchMode::Persistent };
    let mut pair = Pair::connected();
    pair.watch(&persistent, 'p', "p");
    let sent = pair.take_request();
    // This is how `WatchManagerOptimized` refuses. The caller gets the clearer `Unimplemented`.
    pair.refuse(&sent, ErrorCode::MarshallingError);
    assert_eq!(pair.take_events(), ["p: Server(Unimplemented)"]);

    // The session remembers the refusal, so the second `addWatch` fails without being sent. A
    // server too old for `addWatch` (3.6) would lack `whoAmI` (3.7) too. But `MarshallingError`
    // does not show that the server is old, so the session still sends `whoAmI`.
    pair.watch(&persistent, 'q', "q");
    pair.submit(&WhoAmI, 'w');
    assert_eq!(pair.take_ops(), [OpCode::WhoAmI], "only addWatch is unsupported");
    assert_eq!(pair.take_events(), ["q: Server(Unimplemented)"]);
}

#[test]
fn a_refused_replay_ends_only_the_persistent_watches() {
    let mut pair = Pair::connected();
    pair.watch(&AddWatch { path: "/a", mode: AddWatchMode::Persistent }, 'p', "p");
    pair.answer_next(&[]);
    pair.watch(&GetData::new("/a"), 'd', "d");
    pair.answer_next(&data_body(b""));
    pair.reconnect();
    pair.take_events();

    let sent = pair.expect_request(OpCode::SetWatches2);
    // `WatchManagerOptimized` has already set the request's one-shot watches when it fails on the
    // persistent ones. So the one-shot watch is active without a resend.
    pair.refuse(&sent, ErrorCode::MarshallingError);

    let no_zxid = -1;
    pair.deliver(&event_frame(EventType::NodeDataChanged, "/a", no_zxid));
    assert_eq!(pair.take_events(), ["p: Unsupported", "d: NodeDataChanged /a"]);
}
