//! Which watches get an event.

use zk_proto::record::{ReplyHeader, WatcherEvent};

use super::{persistent, recursive};
use crate::session::support::*;

/// The zxid of an event, in tests that do not depend on its value.
const ANY_ZXID: i64 = 7;

/// An event proves that the watch was set.
#[test]
fn a_watch_is_set_on_success_and_by_exists_on_a_missing_node() {
    assert_eq!(delete_after_reply(&GetData::new("/a"), ErrorCode::Ok), Outcome { events: 1, watches_left: 0 });
    assert_eq!(delete_after_reply(&GetChildren2::new("/a"), ErrorCode::Ok), Outcome { events: 1, watches_left: 0 });
    assert_eq!(delete_after_reply(&Exists::new("/a"), ErrorCode::Ok), Outcome { events: 1, watches_left: 0 });
    assert_eq!(delete_after_reply(&Exists::new("/a"), ErrorCode::NoNode), Outcome { events: 1, watches_left: 0 });
    assert_eq!(delete_after_reply(&persistent("/a"), ErrorCode::Ok), Outcome { events: 1, watches_left: 1 });
}

#[test]
fn any_other_error_sets_no_watch() {
    let nothing = Outcome { events: 0, watches_left: 0 };
    assert_eq!(delete_after_reply(&GetData::new("/a"), ErrorCode::NoNode), nothing);
    assert_eq!(delete_after_reply(&GetChildren2::new("/a"), ErrorCode::NoAuth), nothing);
    assert_eq!(delete_after_reply(&Exists::new("/a"), ErrorCode::NoAuth), nothing);
}

#[derive(Debug, PartialEq)]
struct Outcome {
    events: usize,
    watches_left: usize,
}

fn delete_after_reply(request: &impl Watched, code: ErrorCode) -> Outcome {
    let mut pair = Pair::connected();
    submit_watch(&mut pair, request);
    // The session reads only the reply's header here, so even a success needs no body.
    let sent = pair.take_request();
    pair.zxid += 1;
    pair.deliver(&reply(sent.xid, pair.zxid, code, &[]));
    pair.take_events();
    pair.deliver(&event_frame(EventType::NodeDeleted, "/a", ANY_ZXID));
    Outcome { events: pair.take_events().len(), watches_left: pair.session().watch_count() }
}

#[test]
fn each_kind_of_watch_gets_its_own_events() {
    use EventType::{NodeChildrenChanged, NodeCreated, NodeDataChanged, NodeDeleted};
    struct Case {
        name: &'static str,
        set: Action,
        events: &'static [EventType],
    }
    let cases = [
        Case {
            name: "data",
            set: |pair| set_watch(pair, &GetData::new("/n")),
            // A server keeps data and exists watches in one table, so they get the same events.
            events: &[NodeCreated, NodeDataChanged, NodeDeleted],
        },
        Case {
            name: "exists",
            set: |pair| set_watch(pair, &Exists::new("/n")),
            events: &[NodeCreated, NodeDataChanged, NodeDeleted],
        },
        Case {
            name: "child",
            set: |pair| set_watch(pair, &GetChildren::new("/n")),
            events: &[NodeChildrenChanged, NodeDeleted],
        },
        Case {
            name: "child, set by getChildren2",
            set: |pair| set_watch(pair, &GetChildren2::new("/n")),
            events: &[NodeChildrenChanged, NodeDeleted],
        },
        Case {
            name: "persistent",
            set: |pair| set_watch(pair, &persistent("/n")),
            events: &[NodeCreated, NodeDataChanged, NodeDeleted, NodeChildrenChanged],
        },
        Case {
            name: "recursive",
            set: |pair| set_watch(pair, &recursive("/n")),
            events: &[NodeCreated, NodeDataChanged, NodeDeleted],
        },
    ];
    for Case { name, set, events } in cases {
        for kind in [NodeCreated, NodeDataChanged, NodeDeleted, NodeChildrenChanged] {
            let mut pair = Pair::connected();
            set(&mut pair);

            pair.deliver(&event_frame(kind, "/n", ANY_ZXID));

            let expected = if events.contains(&kind) { vec![format!("w: {kind:?} /n")] } else { Vec::new() };
            assert_eq!(pair.take_events(), expected, "{name}");
        }
    }
}

/// `injected_bugs.rs` also calls this test, to check that it detects an injected bug.
#[test]
pub(crate) fn an_event_comes_before_the_reply_that_shows_the_change() {
    let mut pair = Pair::connected();
    set_watch(&mut pair, &GetData::new("/a"));
    let sent = pair.send_read("/a", 'b');

    let frames = [
        event_frame(EventType::NodeDataChanged, "/a", ANY_ZXID),
        reply(sent.xid, ANY_ZXID, ErrorCode::Ok, &data_body(b"new")),
    ];
    pair.deliver(&frames.concat());

    assert_eq!(pair.take_events(), ["w: NodeDataChanged /a", "b: Ok"]);
}

#[test]
fn a_recursive_watch_on_the_root_gets_every_event() {
    let mut pair = Pair::connected();
    set_watch(&mut pair, &recursive("/"));

    pair.deliver(&event_frame(EventType::NodeDeleted, "/a/b", ANY_ZXID));
    pair.deliver(&event_frame(EventType::NodeDataChanged, "/", ANY_ZXID));

    assert_eq!(pair.take_events(), ["w: NodeDeleted /a/b", "w: NodeDataChanged /"]);
}

/// An event does not say which watch caused it. The server sends this one for the child watch, and
/// the session must not also pass it to the recursive watch "w", although that covers the path.
#[test]
fn a_recursive_watch_does_not_get_children_changed_events() {
    let mut pair = Pair::connected();
    set_watch(&mut pair, &recursive("/a"));
    pair.watch(&GetChildren::new("/a/b"), 'c', "child");
    // An empty child list.
    pair.answer_next(&[0; 4]);
    pair.take_events();

    pair.deliver(&event_frame(EventType::NodeChildrenChanged, "/a/b", ANY_ZXID));

    assert_eq!(pair.take_events(), ["child: NodeChildrenChanged /a/b"]);
}

#[test]
fn an_event_has_a_zxid_if_the_server_sends_one() {
    let mut pair = Pair::connected();
    set_watch(&mut pair, &persistent("/a"));

    // Servers before 3.9 send -1 in place of the zxid.
    for (on_wire, reported) in [(0x42, Some(Zxid(0x42))), (-1, None)] {
        pair.deliver(&event_frame(EventType::NodeDataChanged, "/a", on_wire));
        let Some(Event::Watch { event: Ok(event), .. }) = pair.next_event() else { panic!("expected a watch event") };
        assert_eq!(event.zxid, reported);
    }
}

#[test]
fn unknown_events_are_ignored() {
    let mut pair = Pair::connected();
    set_watch(&mut pair, &persistent("/a"));
    // The xid -1 marks a watch event.
    let header = ReplyHeader { xid: -1, ..ReplyHeader::default() };
    let frame_of = |event: WatcherEvent| frame(&[record(&header), record(&event)].concat());

    // Event types that report no change of a node.
    for kind in [EventType::None, EventType::DataWatchRemoved, EventType::Unknown(99)] {
        pair.deliver(&event_frame(kind, "/a", ANY_ZXID));
    }
    // An unwatched path, a null path, and malformed paths.
    pair.deliver(&event_frame(EventType::NodeCreated, "/nobody/watches", ANY_ZXID));
    pair.deliver(&frame_of(WatcherEvent { event_type: EventType::NodeCreated, path: None, ..WatcherEvent::default() }));
    for path in ["", "a", "//", "/a/", "/a//b"] {
        pair.deliver(&event_frame(EventType::NodeDeleted, path, ANY_ZXID));
    }
    // An unknown state alone does not invalidate an event, so this one is delivered.
    let state = zk_proto::code::KeeperState::Unknown(-77);
    pair.deliver(&frame_of(WatcherEvent { event_type: EventType::NodeDeleted, state, path: Some("/a".into()) }));

    assert_eq!(pair.take_events(), ["w: NodeDeleted /a"]);
}

#[test]
fn watches_above_the_limit_are_refused() {
    let mut pair = Pair::connected_with(config_with(|config| config.limits.watches = 2));
    set_watch(&mut pair, &GetData::new("/a"));
    // The request for the second watch stays in the send queue.
    let (request, _) = pair.watch_with(&GetData::new("/b"), 'b', "w", Default::default());

    let new_watch_is_refused = |pair: &mut Pair| {
        let refused =
            pair.with_session(|session| session.submit_watched(&GetData::new("/c"), 'c', "w", Default::default()));
        refused
            .is_err_and(|refused| refused.tag == 'c' && refused.reason == SubmitErrorKind::TooManyWatches { limit: 2 })
    };
    assert!(new_watch_is_refused(&mut pair));
    // The unsent request counts towards the limit, so cancelling it makes room.
    pair.with_session(|session| session.withdraw(request));
    assert!(!new_watch_is_refused(&mut pair));
}

fn submit_watch(pair: &mut Pair, request: &impl Watched) {
    pair.watch(request, 'a', "w");
}

/// Sets a watch with the tag "w", and consumes the result of its request.
fn set_watch(pair: &mut Pair, request: &impl Watched) {
    submit_watch(pair, request);
    // The session does not decode the body, so a `Stat` will do for every request.
    pair.answer_next(&stat_body());
    assert_eq!(pair.take_events(), ["a: Ok"]);
}
