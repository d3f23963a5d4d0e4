//! Persistent watches, and removing watches, on servers that support neither.

use super::on_an_old_server;
use crate::session::support::*;

#[test]
fn a_watch_is_not_removed_if_that_would_cost_the_link() {
    let mut pair = on_an_old_server(settings());
    let watch = pair.watch(&GetData::new("/a"), 'a', "w");
    pair.answer_next(&data(b""));

    pair.app(|session| session.unwatch(watch));

    assert_eq!(pair.ops(), []);
}

#[test]
fn persistent_watches_end_without_being_asked_for_where_the_server_is_known_to_lack_them() {
    let mut pair = Pair::connected_with(settings_with(|config| config.servers = servers("a,b")));
    // One of the two servers is old.
    pair.submit(&WhoAmI, 'w');
    pair.refuse_next_as_unknown();
    pair.reconnect();
    pair.submit(&AddWatch { path: "/a", mode: AddWatchMode::Persistent }, 'p');
    pair.refuse_next_as_unknown();
    pair.reconnect();
    pair.reconnect();
    pair.reported();
    pair.watch(&GetData::new("/once"), 'a', "once");
    pair.answer_next(&data(b""));
    pair.reported();

    // A server that lacks whoAmI may support the rest.
    pair.reconnect();

    assert_eq!(pair.ops(), [OpCode::SetWatches]);
}

#[test]
fn a_server_that_cannot_read_the_request_for_a_persistent_watch_has_none() {
    let persistent = AddWatch { path: "/a", mode: AddWatchMode::Persistent };
    let mut pair = Pair::connected();
    pair.watch(&persistent, 'p', "p");
    let asked = pair.ask();
    pair.refuse(&asked, ErrorCode::MarshallingError);
    assert_eq!(pair.reported(), ["p: Server(Unimplemented)"]);

    pair.watch(&persistent, 'q', "q");
    pair.submit(&WhoAmI, 'w');
    assert_eq!(pair.ops(), [OpCode::WhoAmI], "it is not asked again, and knows everything else");
    assert_eq!(pair.reported(), ["q: Server(Unimplemented)"]);
}

#[test]
fn a_persistent_watch_ends_where_it_cannot_be_set_again_and_the_others_live() {
    let mut pair = Pair::connected();
    pair.watch(&AddWatch { path: "/a", mode: AddWatchMode::Persistent }, 'p', "p");
    pair.answer_next(&[]);
    pair.watch(&GetData::new("/a"), 'd', "d");
    pair.answer_next(&data(b""));
    pair.reconnect();
    pair.reported();

    let asked = pair.ask_for(OpCode::SetWatches2);
    pair.refuse(&asked, ErrorCode::MarshallingError);

    pair.send(&event(EventType::NodeDataChanged, "/a", -1));
    assert_eq!(pair.reported(), ["p: Unsupported /a", "d: NodeDataChanged /a"]);
}
