//! Watch requests that were encoded for one link, and are sent on the next.

use zk_proto::{
    code::AddWatchMode,
    record::{AddWatchRequest, GetChildrenRequest},
    request::{AddWatch, GetChildren},
    session::SubmitOptions,
};

use super::mixed::{confirmed, new_server};
use crate::session::support::{Handshake, Pair};

#[test]
fn a_child_watch_is_carried_if_the_recursive_one_was_lost_with_the_link() {
    let persistent = AddWatch { path: "/a", mode: AddWatchMode::Persistent };
    for was_sent in [false, true] {
        let mut pair = Pair::connected();
        confirmed(&mut pair, &persistent, "stays");
        pair.watch(&AddWatch { path: "/a", mode: AddWatchMode::PersistentRecursive }, 'r', "tree");
        pair.ask();
        let options = SubmitOptions { resend: true, ..SubmitOptions::default() };
        pair.watch_with(&GetChildren::new("/a"), 'c', "once", options);
        if was_sent {
            assert!(pair.ask().record::<GetChildrenRequest>().watch);
        }
        pair.cut();
        pair.watch(&persistent, '2', "second");

        pair.connect(&Handshake::default());

        let asked = pair.asked();
        let [_, children, second] = &asked[..] else { panic!("{asked:?}") };
        assert!(!children.record::<GetChildrenRequest>().watch);
        assert_eq!(second.record::<AddWatchRequest>().mode, AddWatchMode::Persistent);
    }
}

#[test]
fn a_persistent_watch_for_a_new_server_does_not_replace_a_recursive_one_on_the_next() {
    let mut pair = new_server();
    confirmed(&mut pair, &AddWatch { path: "/a", mode: AddWatchMode::PersistentRecursive }, "tree");
    pair.watch(&AddWatch { path: "/a", mode: AddWatchMode::Persistent }, 'p', "node");

    pair.reconnect();

    let asked = pair.asked();
    let [_, persistent] = &asked[..] else { panic!("{asked:?}") };
    assert_eq!(persistent.record::<AddWatchRequest>().mode, AddWatchMode::PersistentRecursive);
}
