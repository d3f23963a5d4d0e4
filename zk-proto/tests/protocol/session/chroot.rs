//! The session adds the chroot to the paths that it sends, and strips it from replies and events.
//!
//! The events' zxid, 7, is arbitrary.

use zk_proto::request::{Create, GetConfig};

use crate::session::support::*;

#[test]
fn the_configured_chroot_is_added_to_every_path_and_removed_from_replies() {
    let mut pair = with_chroot("/app");
    pair.submit(&Create(Create2::new("/x", b"")), 'c');

    let sent = pair.take_request();
    assert_eq!(sent.path(), "/app/x");
    pair.answer(&sent, &record(&CreateResponse { path: Some("/app/x".into()) }));

    let Some(Event::Reply { result: Ok(reply), .. }) = pair.next_event() else { panic!("expected a successful reply") };
    assert_eq!(reply.decode::<Create<'_>>().unwrap(), "/x");
}

/// The chroot matches whole path segments. A plain prefix test would take `/apple` for a node in
/// `/app`.
#[test]
fn only_events_at_and_below_the_chroot_are_delivered() {
    let mut pair = with_chroot("/app");
    set_watch(&mut pair, &AddWatch { path: "/", mode: AddWatchMode::PersistentRecursive }, "w", None);

    for path in ["/app", "/app/x", "/app/apple", "/apple", "/apple/x", "/ap", "/", "/x/app"] {
        pair.deliver(&event_frame(EventType::NodeCreated, path, 7));
    }

    assert_eq!(pair.take_events(), ["w: NodeCreated /", "w: NodeCreated /x", "w: NodeCreated /apple"]);
}

#[test]
fn the_configuration_node_is_absolute_under_any_chroot() {
    let mut pair = with_chroot("/app");
    pair.watch(&GetConfig, 'a', "w");
    let sent = pair.take_request();
    assert_eq!((sent.op, sent.path()), (OpCode::GetData, "/zookeeper/config".to_owned()));
    pair.answer(&sent, &stat_body());

    pair.deliver(&event_frame(EventType::NodeDataChanged, "/zookeeper/config", 7));

    assert_eq!(pair.take_events(), ["a: Ok", "w: NodeDataChanged /zookeeper/config"]);
}

/// Removing one watcher must not remove the watch that the others still need.
#[test]
fn several_chroots_share_a_session_and_one_watch_of_the_server() {
    let mut pair = with_chroot("/app");
    // All four watches are on the server path `/app/x/y`, each through another chroot.
    set_watch(&mut pair, &GetData::new("/x/y"), "app", None);
    set_watch(&mut pair, &GetData::new("/y"), "x", Some("/app/x"));
    set_watch(&mut pair, &GetData::new("/app/x/y"), "server", Some("/"));
    let (_, watch) = pair.watch_with(&GetData::new("/"), 'a', "self", options(Some("/app/x/y")));
    pair.answer_next(&stat_body());
    pair.take_events();

    pair.with_session(|session| session.unwatch(watch));
    assert_eq!(pair.take_ops(), [], "no removeWatches expected: three watchers still need the server's watch");
    pair.deliver(&event_frame(EventType::NodeDataChanged, "/app/x/y", 7));

    let reported = ["app: NodeDataChanged /x/y", "x: NodeDataChanged /y", "server: NodeDataChanged /app/x/y"];
    assert_eq!(pair.take_events(), reported);
}

#[test]
fn replay_uses_server_paths_and_each_watch_gets_a_resync() {
    let mut pair = with_chroot("/app");
    set_watch(&mut pair, &AddWatch { path: "/", mode: AddWatchMode::Persistent }, "app", None);
    set_watch(&mut pair, &AddWatch { path: "/x", mode: AddWatchMode::PersistentRecursive }, "x", Some("/other"));

    pair.reconnect();

    // The only request after the handshake is `setWatches2`, which replays the watches.
    let paths = pair.take_request().watch_paths();
    assert_eq!(paths.persistent, ["/app"]);
    assert_eq!(paths.recursive, ["/other/x"]);
    // The first two events report the disconnect and the reconnect. A server does not replay what a
    // persistent watch has missed, so `Resync` tells each watcher to read its nodes again.
    assert_eq!(pair.take_events()[2..], ["app: Resync", "x: Resync"]);
}

#[test]
fn a_path_with_invalid_utf_8_is_decoded_lossily() {
    let mut pair = with_chroot("/app");
    set_watch(&mut pair, &AddWatch { path: "/", mode: AddWatchMode::PersistentRecursive }, "w", None);
    // A character beyond U+FFFF as Java encodes it, and bytes that are not text.
    for tail in [&b"\xED\xA0\xBD\xED\xB8\x80"[..], b"\xFF\xFE", b"\xE2\x82"] {
        let path = [b"/app/", tail].concat();
        // The event type `NodeCreated`, the state `SyncConnected`, and the path, to which `frame`
        // adds a length prefix.
        let body = [&[0, 0, 0, 1, 0, 0, 0, 3][..], &frame(&path)].concat();
        pair.deliver(&reply(EVENT_XID, 7, ErrorCode::Ok, &body));
    }
    assert_eq!(
        pair.take_events(),
        ["w: NodeCreated /😀", "w: NodeCreated /\u{FFFD}\u{FFFD}", "w: NodeCreated /\u{FFFD}"]
    );
}

fn with_chroot(root: &str) -> Pair {
    let mut pair = Pair::new(config_with(|config| config.root = Chroot::new(root).unwrap()));
    pair.connect(&Handshake::default());
    pair.take_events();
    pair
}

fn options(root: Option<&str>) -> SubmitOptions {
    SubmitOptions { root: root.map(|root| Chroot::new(root).unwrap()), ..SubmitOptions::default() }
}

/// Sets a watch, answers its request with success, and discards the resulting events. `root`, if
/// given, replaces the configured chroot.
fn set_watch(pair: &mut Pair, request: &impl Watched, watch: &'static str, root: Option<&str>) {
    pair.watch_with(request, 'a', watch, options(root));
    pair.answer_next(&stat_body());
    pair.take_events();
}
