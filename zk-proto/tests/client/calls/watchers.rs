//! [`Watcher`] and [`OneShotWatcher`]: how they deliver and buffer events, and when a watch ends or
//! is removed.

use futures_core::FusedStream;
use futures_util::StreamExt;
use zk_proto::{
    client::{OneShotWatcher, WatchEnd, Watcher},
    request::AddWatch,
    session::WatchedEventKind::{NodeDataChanged, NodeDeleted},
};

use crate::prelude::*;

fn one_shot(server: &mut ScriptedServer, client: &Client, path: &'static str) -> OneShotWatcher {
    server.call(client.get_data(path).watch(), &data_reply("x")).unwrap().2
}

fn persistent(server: &mut ScriptedServer, client: &Client, path: &'static str) -> Watcher {
    // The reply to `addWatch` is an `ErrorResponse` even on success.
    let reply = ErrorResponse { err: ErrorCode::Ok };
    server.call(client.add_watch(path, AddWatchMode::PersistentRecursive), &reply).unwrap()
}

/// Returns the watcher's ready results as text, up to the end of the watch.
fn drain(watcher: &mut Watcher) -> Vec<String> {
    let mut lines = Vec::new();
    while let Poll::Ready(result) = ManualTask::new(watcher.recv()).poll() {
        match result {
            Ok(event) => lines.push(format!("{:?} {}", event.kind, event.path)),
            Err(gap) if *gap.kind() == ErrorKind::Resync => lines.push(format!("Resync {}", gap.path().unwrap())),
            Err(end) => {
                lines.push(end.to_string());
                break;
            }
        }
    }
    lines
}

/// A `select!` loop polls a `&mut` of the future, and may drop that after a wake-up.
#[test]
fn a_one_shot_watch_delivers_its_event_also_after_a_cancelled_wait() {
    let (mut server, client) = ScriptedServer::connected();
    let mut changed = one_shot(&mut server, &client, "/a").changed();
    let wait = ManualTask::pending(&mut changed);

    server.fire_watch(EventType::NodeDataChanged, "/a");
    assert_eq!(wait.wakes.take_count(), 1);
    drop(wait);

    let event = expect_ready(changed).unwrap();
    assert_eq!((event.kind, event.path.as_str()), (NodeDataChanged, "/a"));
    server.run_until_idle();
    assert!(server.requests.is_empty(), "a fired watch should need no `removeWatches`: {:?}", server.requests);
}

#[test]
fn dropping_the_future_of_a_one_shot_watcher_removes_its_watch() {
    let (mut server, client) = ScriptedServer::connected();
    let changed = ManualTask::pending(one_shot(&mut server, &client, "/a").changed());

    drop(changed);
    server.run_until_idle();

    assert_eq!((server.pending_ops(), server.pending_paths()), (vec![OpCode::RemoveWatches], vec!["/a"]));
}

#[test]
fn a_persistent_watcher_loses_no_event_to_a_cancelled_wait() {
    let (mut server, client) = ScriptedServer::connected();
    let mut watcher = persistent(&mut server, &client, "/a");

    let changed = ManualTask::pending(watcher.changed());
    server.fire_watch(EventType::NodeCreated, "/a/1");
    drop(changed);
    assert_eq!(drain(&mut watcher), ["NodeCreated /a/1"]);

    let recv = ManualTask::pending(watcher.recv());
    server.fire_watch(EventType::NodeCreated, "/a/2");
    drop(recv);
    assert_eq!(drain(&mut watcher), ["NodeCreated /a/2"]);
}

#[test]
fn recv_fails_once_after_a_reconnect_and_the_watch_continues() {
    run(async |env| {
        let mut watcher = env.client.add_watch("/a", AddWatchMode::Persistent).await.unwrap();
        env.while_disconnected(env.other_client.create("/a", b"")).await.unwrap();

        let gap = watcher.recv().await.unwrap_err();

        assert_eq!((gap.kind(), gap.path()), (&ErrorKind::Resync, Some("/a")));
        assert!(gap.is_transient());
        env.client.delete("/a").await.unwrap();
        assert_eq!(drain(&mut watcher), ["NodeDeleted /a"]);
    });
}

#[test]
fn changed_succeeds_once_for_each_event_and_each_gap() {
    let (mut server, client) = ScriptedServer::connected();
    let mut watcher = persistent(&mut server, &client, "/a");

    server.reconnect();
    server.fire_watch(EventType::NodeCreated, "/a/1");

    assert_eq!(expect_ready(watcher.changed()), Ok(()));
    assert_eq!(expect_ready(watcher.changed()), Ok(()));
    assert!(ManualTask::new(watcher.changed()).is_pending());
}

#[test]
fn a_stream_continues_after_a_gap_and_ends_after_the_error_of_its_watch() {
    let (mut server, client) = ScriptedServer::connected();
    let mut events = persistent(&mut server, &client, "/a").into_stream();
    let mut next_path = || expect_ready(events.next()).map(|event| event.map(|event| event.path.to_string()));

    server.reconnect();
    assert_eq!(next_path(), Some(Err(ErrorKind::Resync.into())));
    server.fire_watch(EventType::NodeCreated, "/a/1");
    server.expire();

    assert_eq!(next_path(), Some(Ok("/a/1".into())));
    assert_eq!(next_path(), Some(Err(WatchEnd::Session(End::Expired).into())));
    assert_eq!([next_path(), next_path()], [None, None]);
    assert!(events.is_terminated());
}

#[test]
fn the_end_of_a_watch_names_the_path_as_the_caller_has_passed_it() {
    run(async |env| {
        let client = env.client.chroot("/app").unwrap();
        let (_, one_shot) = client.exists("/a").watch().await.unwrap();
        let mut persistent = client.add_watch("/b", AddWatchMode::Persistent).await.unwrap();

        env.expire(&env.client);

        let ends = [one_shot.changed().await.unwrap_err(), persistent.changed().await.unwrap_err()];
        assert_eq!(ends.each_ref().map(Error::path), [Some("/a"), Some("/b")]);
        assert_eq!(ends.each_ref().map(Error::kind), [&ErrorKind::Watch(WatchEnd::Session(End::Expired)); 2]);
    });
}

#[test]
fn a_lost_read_sets_its_watch_on_the_next_connection() {
    for loss in [Lost::Request, Lost::Reply] {
        run(async |env| {
            env.disconnect_at_next(OpCode::Exists, loss);
            let (_, watcher) = env.client.exists("/a").watch().await.unwrap();

            env.client.create("/a", b"").await.unwrap();

            assert!(env.has_lost_connection());
            assert_eq!(expect_ready(watcher.changed()).unwrap().path, "/a");
        });
    }
}

#[test]
fn a_lost_add_watch_fails_and_is_not_resent() {
    let (mut server, client) = ScriptedServer::connected();
    let mut added = server.start(client.add_watch("/a", AddWatchMode::Persistent));

    server.reconnect();

    assert_eq!(added.result().err(), Some(ErrorKind::Lost.into()));
    assert_eq!(server.pending_ops(), []);
}

/// A one-shot watcher would drop the watch after its first event.
#[test]
fn request_watched_refuses_a_persistent_watch() {
    let (_server, client) = ScriptedServer::connected();

    let error = expect_ready(client.request_watched(AddWatch { path: "/a", mode: AddWatchMode::Persistent }));

    assert_matches!(error.unwrap_err().kind(), ErrorKind::Invalid(_));
}

#[test]
fn an_event_that_arrives_before_the_watcher_is_polled_is_not_lost() {
    let (mut server, client) = ScriptedServer::connected();
    let mut task = server.start(client.get_data("/a").watch());

    // The reply and the event reach the client in one read, before the caller has its watcher.
    let xid = server.requests.pop_front().unwrap().xid;
    server.write_reply(xid, ErrorCode::Ok, &data_reply("x"));
    server.write_event(EventType::NodeDeleted, "/a");
    server.deliver();

    let (_, _, watcher) = task.result().unwrap();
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
    let fired = one_shot(&mut server, &client, "/fired");
    server.fire_watch(EventType::NodeDeleted, "/fired");
    let waiting = one_shot(&mut server, &client, "/waiting");
    let unpolled = one_shot(&mut server, &client, "/unpolled");
    let mut tree = persistent(&mut server, &client, "/tree");
    server.fire_watch(EventType::NodeCreated, "/tree/a");
    let mut changed = ManualTask::pending(waiting.changed());

    server.expire();

    let end = Error::from(WatchEnd::Session(End::Expired));
    assert_eq!(changed.result(), Err(end.clone()));
    let expected = ["NodeCreated /tree/a", r#"watch "/tree": the watch has ended with its session: expired"#];
    assert_eq!(drain(&mut tree), expected);
    assert_eq!(expect_ready(tree.changed()), Err(end));
    assert_eq!(expect_ready(fired.changed()).unwrap().path, "/fired");

    // The client gets a new session. Dropping the old watchers must send no `removeWatches` in it.
    server.connect(SessionId(0x99));
    drop((unpolled, tree));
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
    assert!(reported.last().unwrap().contains("does not know persistent watches"), "{reported:?}");
    assert_eq!(expect_ready(watcher.changed()), Err(WatchEnd::Unsupported.into()));
}

#[test]
fn a_watch_above_the_limit_fails_at_once_and_blocks_no_other_call() {
    let mut config = config();
    config.limits.watches = 1;
    let (mut server, client) = ScriptedServer::connected_with(Builder::from_config(config));
    // This watch counts against the limit at once, before the server has set it.
    let first = client.exists("/first").watch().send();

    let mut second = ManualTask::new(client.exists("/second").watch());
    assert_eq!(
        second.poll().map(|result| result.map(|_| ())),
        Poll::Ready(Err(ErrorKind::TooManyWatches { limit: 1 }.into()))
    );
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
    let one_shot = one_shot(&mut server, &client, "/a");
    let mut persistent = persistent(&mut server, &client, "/b");

    server.write_event(EventType::NodeDeleted, "/a");
    server.write_event(EventType::NodeDeleted, "/b");
    server.deliver();

    let events = [expect_ready(one_shot.changed()).unwrap(), expect_ready(persistent.recv()).unwrap()];
    assert_eq!(events.each_ref().map(|event| event.path.as_wire().is_unique()), [true, true]);
}

#[test]
fn an_unknown_watch_mode_is_not_called_a_create_mode() {
    let (_server, client) = ScriptedServer::connected();

    let error = expect_ready(client.add_watch("/", AddWatchMode::Unknown(9))).unwrap_err();

    assert_eq!(error.to_string(), r#"addWatch "/": unknown mode or watcher type 9"#);
}
