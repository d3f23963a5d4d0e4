//! Which watches get an event.

use zk_proto::record::{ReplyHeader, WatcherEvent};

use super::{persistent, recursive};
use crate::session::support::*;

#[test]
fn a_watch_is_set_when_its_request_succeeds_and_an_exists_also_when_there_is_no_node() {
    let table: [(Act, ErrorCode, bool); 8] = [
        (|pair| set(pair, &GetData::new("/a")), ErrorCode::Ok, true),
        (|pair| set(pair, &GetData::new("/a")), ErrorCode::NoNode, false),
        (|pair| set(pair, &GetChildren2::new("/a")), ErrorCode::Ok, true),
        (|pair| set(pair, &GetChildren2::new("/a")), ErrorCode::NoAuth, false),
        (|pair| set(pair, &Exists::new("/a")), ErrorCode::Ok, true),
        (|pair| set(pair, &Exists::new("/a")), ErrorCode::NoNode, true),
        (|pair| set(pair, &Exists::new("/a")), ErrorCode::NoAuth, false),
        (|pair| set(pair, &persistent("/a")), ErrorCode::Ok, true),
    ];
    for (row, (submit, error, is_set)) in table.into_iter().enumerate() {
        let mut pair = Pair::connected();
        submit(&mut pair);
        pair.refuse_next(error);
        pair.reported();

        pair.send(&event(EventType::NodeDeleted, "/a", 7));

        assert_eq!(pair.reported().len(), usize::from(is_set), "row {row}");
        assert_eq!(pair.session().watch_count(), usize::from(row == 7), "row {row}");
    }
}

#[test]
fn each_kind_of_watch_gets_its_own_events() {
    use EventType::{NodeChildrenChanged, NodeCreated, NodeDataChanged, NodeDeleted};
    let watches: [(&str, Act, &[EventType]); 6] = [
        ("data", |pair| confirmed(pair, &GetData::new("/n")), &[NodeCreated, NodeDataChanged, NodeDeleted]),
        ("exists", |pair| confirmed(pair, &Exists::new("/n")), &[NodeCreated, NodeDataChanged, NodeDeleted]),
        ("child", |pair| confirmed(pair, &GetChildren::new("/n")), &[NodeChildrenChanged, NodeDeleted]),
        ("child 2", |pair| confirmed(pair, &GetChildren2::new("/n")), &[NodeChildrenChanged, NodeDeleted]),
        (
            "persistent",
            |pair| confirmed(pair, &persistent("/n")),
            &[NodeCreated, NodeDataChanged, NodeDeleted, NodeChildrenChanged],
        ),
        ("recursive", |pair| confirmed(pair, &recursive("/n")), &[NodeCreated, NodeDataChanged, NodeDeleted]),
    ];
    for (name, set, heard) in watches {
        for kind in [NodeCreated, NodeDataChanged, NodeDeleted, NodeChildrenChanged] {
            let mut pair = Pair::connected();
            set(&mut pair);

            pair.send(&event(kind, "/n", 7));

            let expected = if heard.contains(&kind) { vec![format!("w: {kind:?} /n")] } else { Vec::new() };
            assert_eq!(pair.reported(), expected, "{name}");
        }
    }
}

#[test]
pub(crate) fn an_event_comes_before_the_reply_that_shows_the_change() {
    let mut pair = Pair::connected();
    confirmed(&mut pair, &GetData::new("/a"));
    let asked = pair.send_read("/a", 'b');

    let frames = [event(EventType::NodeDataChanged, "/a", 7), reply(asked.xid, 7, ErrorCode::Ok, &data(b"new"))];
    pair.send(&frames.concat());

    assert_eq!(pair.reported(), ["w: NodeDataChanged /a", "b: Ok"]);
}

#[test]
fn a_recursive_watch_on_the_root_gets_every_event() {
    let mut pair = Pair::connected();
    confirmed(&mut pair, &recursive("/"));

    pair.send(&event(EventType::NodeDeleted, "/a/b", 7));
    pair.send(&event(EventType::NodeDataChanged, "/", 7));

    assert_eq!(pair.reported(), ["w: NodeDeleted /a/b", "w: NodeDataChanged /"]);
}

#[test]
fn a_change_of_children_is_for_the_child_watch_below_and_not_for_the_recursive_one_above() {
    let mut pair = Pair::connected();
    confirmed(&mut pair, &recursive("/a"));
    pair.watch(&GetChildren::new("/a/b"), 'c', "child");
    pair.answer_next(&[0; 4]);
    pair.reported();

    pair.send(&event(EventType::NodeChildrenChanged, "/a/b", 7));

    assert_eq!(pair.reported(), ["child: NodeChildrenChanged /a/b"]);
}

#[test]
fn an_event_has_a_transaction_id_if_the_server_sends_one() {
    let mut pair = Pair::connected();
    confirmed(&mut pair, &persistent("/a"));

    for (on_wire, reported) in [(0x42, Some(Zxid(0x42))), (-1, None)] {
        pair.send(&event(EventType::NodeDataChanged, "/a", on_wire));
        let Some(Event::Watch { event, .. }) = pair.event() else { panic!("a watch fired") };
        assert_eq!(event.zxid, reported);
    }
}

#[test]
fn unknown_events_are_ignored() {
    let mut pair = Pair::connected();
    confirmed(&mut pair, &persistent("/a"));
    let header = ReplyHeader { xid: -1, ..ReplyHeader::default() };
    let odd = |event: WatcherEvent| frame(&[record(&header), record(&event)].concat());

    for kind in [EventType::None, EventType::DataWatchRemoved, EventType::Unknown(99)] {
        pair.send(&event(kind, "/a", 7));
    }
    pair.send(&event(EventType::NodeCreated, "/nobody/watches", 7));
    pair.send(&odd(WatcherEvent { event_type: EventType::NodeCreated, path: None, ..WatcherEvent::default() }));
    for path in ["", "a", "//", "/a/", "/a//b"] {
        pair.send(&event(EventType::NodeDeleted, path, 7));
    }
    let state = zk_proto::code::KeeperState::Unknown(-77);
    pair.send(&odd(WatcherEvent { event_type: EventType::NodeDeleted, state, path: Some("/a".into()) }));

    assert_eq!(pair.reported(), ["w: NodeDeleted /a"]);
}

#[test]
fn watches_above_the_limit_are_refused() {
    let mut pair = Pair::connected_with(settings_with(|config| config.limits.watches = 2));
    confirmed(&mut pair, &GetData::new("/a"));
    let (request, _) = pair.watch_with(&GetData::new("/b"), 'b', "w", Default::default());

    let full = |pair: &mut Pair| {
        let refused = pair.app(|session| session.submit_watched(&GetData::new("/c"), 'c', "w", Default::default()));
        refused
            .is_err_and(|refused| refused.tag == 'c' && refused.reason == SubmitErrorKind::TooManyWatches { limit: 2 })
    };
    assert!(full(&mut pair));
    pair.app(|session| session.withdraw(request));
    assert!(!full(&mut pair));
}

fn set(pair: &mut Pair, request: &impl Watched) {
    pair.watch(request, 'a', "w");
}

/// Sets a watch and discards the events.
fn confirmed(pair: &mut Pair, request: &impl Watched) {
    set(pair, request);
    pair.answer_next(&stat());
    assert_eq!(pair.reported(), ["a: Ok"]);
}
