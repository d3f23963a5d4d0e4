//! Servers that are known to be old: what the session does not ask of them, and for how long.

use zk_proto::{
    code::{AddWatchMode, CreateMode, OpCode},
    request::{AddWatch, Create2, GetData, WhoAmI},
};

use super::{on_an_old_server, path};
use crate::session::support::{Handshake, Pair, servers, settings, settings_with};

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
    let asked = pair.ask();
    pair.refuse_unknown(&asked);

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

    pair.cut();
    pair.connect(&Handshake::default());

    pair.submit(&Create2::new("/a", b""), 'a');
    assert_eq!(pair.ops(), [OpCode::Create2]);
}
