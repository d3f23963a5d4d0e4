//! Persistent watches, and removing watches, on servers that support neither.
//!
//! Through a [`Pair`], each test plays both the application and the server of a session. Each
//! request is tagged with a character, and `take_events` reports its result as `<tag>: <result>`. A
//! watch is tagged with a string, which prefixes its events.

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

#[test]
fn one_shot_watches_are_replayed_with_set_watches_after_unsupported_operations() {
    let mut pair = Pair::connected_with(config_with(|config| config.servers = servers("a,b")));
    // The session learns of two unsupported operations. Each refusal ends the connection.
    pair.submit(&WhoAmI, 'w');
    pair.refuse_next_as_unimplemented();
    pair.reconnect();
    pair.submit(&AddWatch { path: "/a", mode: AddWatchMode::Persistent }, 'p');
    pair.refuse_next_as_unimplemented();
    pair.reconnect();

    // On a later connection, it sets a one-shot watch.
    pair.reconnect();
    pair.take_events();
    pair.watch(&GetData::new("/once"), 'a', "once");
    pair.answer_next(&data_body(b""));
    pair.take_events();

    pair.reconnect();

    // Unlike `setWatches2`, every server supports this.
    assert_eq!(pair.take_ops(), [OpCode::SetWatches]);
}

#[test]
fn a_marshalling_error_marks_add_watch_as_unsupported() {
    let persistent = AddWatch { path: "/a", mode: AddWatchMode::Persistent };
    let mut pair = Pair::connected();
    pair.watch(&persistent, 'p', "p");
    let sent = pair.take_request();
    pair.refuse(&sent, ErrorCode::MarshallingError);
    assert_eq!(pair.take_events(), ["p: Server(Unimplemented)"]);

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
    pair.refuse(&sent, ErrorCode::MarshallingError);

    pair.deliver(&event_frame(EventType::NodeDataChanged, "/a", -1));
    assert_eq!(pair.take_events(), ["p: Unsupported /a", "d: NodeDataChanged /a"]);
}
