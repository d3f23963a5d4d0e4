//! [`Watcher`]: how it delivers and buffers events, and when its watch ends or is removed.

use futures_core::Stream;
use zk_proto::{
    client::{WatchEnd, Watcher},
    session::WatchedEventKind::{NodeDataChanged, NodeDeleted},
};

use crate::prelude::*;

fn one_shot(server: &mut ScriptedServer, client: &Client, path: &'static str) -> Watcher {
    server.call(client.get_data(path).watch(), &data_reply("x")).unwrap().2
}

fn persistent(server: &mut ScriptedServer, client: &Client, path: &'static str) -> Watcher {
    // The reply to `addWatch` is an `ErrorResponse` even on success.
    let reply = ErrorResponse { err: ErrorCode::Ok };
    server.call(client.add_watch(path, AddWatchMode::PersistentRecursive), &reply).unwrap()
}

/// Returns the watcher's ready items as text. "none" marks the end of the stream.
fn drain(watcher: &mut Watcher) -> Vec<String> {
    let mut lines = Vec::new();
    loop {
        match Pin::new(&mut *watcher).poll_next(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(Some(Ok(event))) => lines.push(format!("{:?} {}", event.kind, event.path)),
            Poll::Ready(Some(Err(end))) => lines.push(end.to_string()),
            Poll::Ready(None) => {
                lines.push("none".into());
                return lines;
            }
            Poll::Pending => return lines,
        }
    }
}

/// Dropping a `changed` future that was woken but not polled again, as `select!` may do, must leave
/// the event in the watcher.
#[test]
fn a_one_shot_watch_delivers_one_event_also_after_a_cancelled_wait() {
    let (mut server, client) = ScriptedServer::connected();
    let mut watcher = one_shot(&mut server, &client, "/a");
    let changed = ManualTask::pending(watcher.changed());

    server.fire_watch(EventType::NodeDataChanged, "/a");
    assert_eq!(changed.wakes.take_count(), 1);
    drop(changed);

    let event = expect_ready(watcher.next()).unwrap().unwrap();
    assert_eq!((event.kind, event.path.as_str()), (NodeDataChanged, "/a"));
    assert_eq!(expect_ready(watcher.changed()), Err(WatchEnd::Fired));
    assert_eq!(expect_ready(watcher.next()), None);
    drop(watcher);
    server.run_until_idle();
    assert!(server.requests.is_empty(), "a fired watch should need no `removeWatches`: {:?}", server.requests);
}

#[test]
fn an_event_that_arrives_before_the_watcher_is_polled_is_not_lost() {
    let (mut server, client) = ScriptedServer::connected();
    let mut task = server.start(client.get_data("/a").watch());

    // The reply and the event reach the client in one read, before the caller has its `Watcher`.
    let xid = server.requests.pop_front().unwrap().xid;
    server.write_reply(xid, ErrorCode::Ok, &data_reply("x"));
    server.write_event(EventType::NodeDeleted, "/a");
    server.deliver();

    let (_, _, mut watcher) = task.result().unwrap();
    assert_eq!(expect_ready(watcher.changed()).unwrap().kind, NodeDeleted);
}

#[test]
fn a_watched_request_that_is_dropped_leaves_no_watch() {
    let (mut server, client) = ScriptedServer::connected();

    // Dropped before the request was sent.
    let unsent = client.get_data("/unsent").watch().send();
    drop(unsent);
    server.run_until_idle();
    assert!(server.requests.is_empty());

    // Dropped while the request is in flight: the watch is removed once the server has set it.
    let in_flight = client.get_data("/in-flight").watch().send();
    server.run_until_idle();
    drop(in_flight);
    server.answer(&data_reply("x"));
    assert_eq!((server.pending_ops(), server.pending_paths()), (vec![OpCode::RemoveWatches], vec!["/in-flight"]));
    server.answer(&EmptyRecord);

    // Dropped after the reply has arrived, but before the caller took it.
    let answered = server.start(client.get_data("/answered").watch());
    server.answer(&data_reply("x"));
    drop(answered);
    server.run_until_idle();
    assert_eq!((server.pending_ops(), server.pending_paths()), (vec![OpCode::RemoveWatches], vec!["/answered"]));
    server.answer(&EmptyRecord);
}

#[test]
fn a_slow_watcher_gets_a_resync() {
    let (mut server, client) = ScriptedServer::connected_with(Builder::from_config(config()).watcher_queue(3));
    let mut watcher = persistent(&mut server, &client, "/a");

    for path in ["/a/1", "/a/2", "/a/3", "/a/4", "/a/5"] {
        server.fire_watch(EventType::NodeCreated, path);
    }
    // The fourth event overflowed the queue of three, so one `Resync` replaces the first four.
    assert_eq!(drain(&mut watcher), ["Resync /a", "NodeCreated /a/5"]);

    // Three events fit exactly, so none is replaced.
    for path in ["/a/1", "/a/2", "/a/3"] {
        server.fire_watch(EventType::NodeDeleted, path);
    }
    assert_eq!(drain(&mut watcher).len(), 3);
}

#[test]
fn resync_events_do_not_pile_up() {
    let (mut server, client) = ScriptedServer::connected();
    let mut watcher = persistent(&mut server, &client, "/a");

    // Each reconnect causes a `Resync`, because servers do not replay a persistent watch's events.
    for _ in 0..5 {
        server.reconnect();
    }

    assert_eq!(drain(&mut watcher), ["Resync /a"]);
}

/// Watchers deliver their buffered events before they report the session's end. A one-shot watch
/// that has already fired reports no such error.
#[test]
fn every_watch_ends_with_its_session() {
    let (mut server, client) = ScriptedServer::connected();
    let mut fired = one_shot(&mut server, &client, "/fired");
    server.fire_watch(EventType::NodeDeleted, "/fired");
    let mut waiting = one_shot(&mut server, &client, "/waiting");
    let mut tree = persistent(&mut server, &client, "/tree");
    server.fire_watch(EventType::NodeCreated, "/tree/a");
    let mut changed = ManualTask::pending(waiting.changed());

    server.expire();

    let end = WatchEnd::Session(End::Expired);
    assert_eq!(changed.result(), Err(end));
    drop(changed);
    assert_eq!(expect_ready(waiting.changed()), Err(end));
    assert_eq!(drain(&mut tree), ["NodeCreated /tree/a", "the watch has ended with its session: expired", "none"]);
    assert_eq!(drain(&mut fired), ["NodeDeleted /fired", "none"]);

    // The client gets a new session. Dropping the old watchers must send no `removeWatches` in it.
    server.connect(SessionId(0x99));
    drop((fired, waiting, tree));
    server.run_until_idle();
    assert_eq!(server.pending_ops(), [OpCode::Sync]);
}

/// After a reconnect, the client restores persistent watches with `setWatches2`, which servers
/// before 3.6 refuse. The watcher must then end, instead of waiting forever for events.
#[test]
fn an_old_server_ends_a_persistent_watch() {
    let (mut server, client) = ScriptedServer::connected();
    let mut watcher = persistent(&mut server, &client, "/a");

    server.reconnect();
    assert_eq!(server.pending_ops(), [OpCode::SetWatches2]);
    server.refuse(ErrorCode::Unimplemented);

    let reported = drain(&mut watcher);
    assert_eq!(reported.last().map(String::as_str), Some("none"), "{reported:?}");
    assert!(reported.iter().any(|end| end.contains("does not know persistent watches")), "{reported:?}");
}

#[test]
fn a_watch_above_the_limit_fails_at_once_and_blocks_no_other_call() {
    let mut config = config();
    config.limits.watches = 1;
    let (mut server, client) = ScriptedServer::connected_with(Builder::from_config(config));
    // This watch counts against the limit at once, before the server has set it.
    let first = client.exists("/first").watch().send();

    let mut second = ManualTask::new(client.exists("/second").watch());
    assert_eq!(second.poll().map(|result| result.map(|_| ())), Poll::Ready(Err(Error::TooManyWatches { limit: 1 })));
    let third = client.get_data("/third").send();
    server.run_until_idle();

    assert_eq!(server.pending_paths(), ["/first", "/third"]);
    drop((first, third));
}

/// An event's path must be a copy, not a slice of the read buffer. Otherwise, a program that stores
/// one small event would keep the whole buffer allocated.
#[test]
fn a_kept_event_shares_no_memory_with_the_read_buffer() {
    let (mut server, client) = ScriptedServer::connected();
    let watchers = [one_shot(&mut server, &client, "/a"), persistent(&mut server, &client, "/b")];

    server.write_event(EventType::NodeDeleted, "/a");
    server.write_event(EventType::NodeDeleted, "/b");
    server.deliver();

    let events = watchers.map(|mut watcher| expect_ready(watcher.changed()).unwrap());
    assert_eq!(events.each_ref().map(|event| event.path.as_wire().is_unique()), [true, true]);
}

#[test]
fn an_unknown_watch_mode_is_not_called_a_create_mode() {
    let (_server, client) = ScriptedServer::connected();

    let error = expect_ready(client.add_watch("/", AddWatchMode::Unknown(9))).unwrap_err();

    assert_eq!(error.to_string(), "unknown mode or watcher type 9");
}
