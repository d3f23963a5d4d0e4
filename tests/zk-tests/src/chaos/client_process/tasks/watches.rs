//! Tasks that watch a node and also read it. They record both events and reads, so that
//! `check::watches` can find a change without an event, or an event without a change.

use std::future::Future;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use zk_proto::{
    SessionId,
    client::{Error, ErrorKind, OneShotWatcher, WatchEnd, Watcher},
    code::AddWatchMode,
    record::Stat,
    session::{WatchedEvent, WatchedEventKind},
};
use zk_testing::Rng;

use super::{REQUEST_TIMEOUT, RecordedClient, nodes::random_tree_node, registers::random_register};
use crate::chaos::history::{Observation, now};

/// Watches one register with a persistent watch, or all registers with a recursive one. Starts over
/// after a random number of reads, or when the session ends.
pub(super) async fn watch_persistently(client: Arc<RecordedClient>, mut rng: Rng) {
    while let Some(session) = client.session_while_running().await {
        let path = random_register(&mut rng);
        let recursive = rng.once_in(2);
        let watched = if recursive { "/chaos/reg" } else { path.as_str() };
        let mode = if recursive { AddWatchMode::PersistentRecursive } else { AddWatchMode::Persistent };
        match client.zk.add_watch(watched, mode).in_session(session).timeout(REQUEST_TIMEOUT).await {
            Ok(mut watcher) => count_events(&client, session, &path, recursive, &mut watcher, &mut rng).await,
            Err(_) => client.pause(rng.millis(100, 500)).await,
        }
    }
}

/// Reads `path` repeatedly, and records how many changes `watcher` has reported before
/// and after each read. The checker compares these counts with the rise of the node's version.
async fn count_events(
    client: &RecordedClient,
    session: SessionId,
    path: &str,
    recursive: bool,
    watcher: &mut Watcher,
    rng: &mut Rng,
) {
    // `None` until a read gives a version from which to count, and again after a gap in the events.
    let mut count: Option<EventCount> = None;
    for _ in 0..rng.between(20, 200) {
        // The read must reflect every change whose event has arrived before it.
        let before_read = take_buffered(watcher, path);
        let read_result = client.get(session, path).await;
        let during_read = take_buffered(watcher, path);
        let has_watch_ended = before_read.has_watch_ended || during_read.has_watch_ended;
        let Ok(revision) = read_result else {
            if has_watch_ended || !client.is_workload_running() {
                return;
            }
            // The events taken above are not counted, so the count must start over.
            count = None;
            client.pause(rng.millis(50, 200)).await;
            continue;
        };
        // A watch ends without a `Resync` if the client moves to a server that does not support it.
        let has_missed_events = before_read.has_gap || during_read.has_gap || has_watch_ended;
        if has_missed_events {
            count = None;
        } else if let Some(count) = &mut count {
            let events_before_read = count.events + before_read.changes;
            count.events = events_before_read + during_read.changes;
            client.record_observation(Observation::PersistentWatch {
                client_id: client.client_id,
                at: now(),
                session: session.0,
                path: path.to_owned(),
                recursive,
                first_version: count.since_version,
                second_version: revision.version,
                events_before_read,
                events_after_read: count.events,
            });
        } else if during_read.changes == 0 {
            // Counting starts only at a read without events: an event during the read may be older
            // or newer than the version that was read.
            count = Some(EventCount { since_version: revision.version, events: 0 });
        }
        if has_watch_ended || !client.is_workload_running() {
            return;
        }
        client.pause(rng.millis(20, 300)).await;
    }
}

/// The number of change events since the node had `since_version`.
struct EventCount {
    since_version: i32,
    events: i32,
}

#[derive(Default)]
struct BufferedEvents {
    /// The number of `NodeDataChanged` events for the path, since the last gap.
    changes: i32,
    /// Whether the watcher has reported that it may have missed events.
    has_gap: bool,
    has_watch_ended: bool,
}

/// Takes the buffered events of a watcher, without waiting.
fn take_buffered(watcher: &mut Watcher, path: &str) -> BufferedEvents {
    let mut buffered = BufferedEvents::default();
    while let Some(next) = now_or_never(watcher.recv()) {
        match next {
            Ok(event) if event.kind == WatchedEventKind::NodeDataChanged && event.path.as_str() == path => {
                buffered.changes += 1;
            }
            Ok(_) => {}
            Err(error) if *error.kind() == ErrorKind::Resync => {
                buffered.changes = 0;
                buffered.has_gap = true;
            }
            Err(_) => {
                buffered.has_watch_ended = true;
                break;
            }
        }
    }
    buffered
}

/// Sets one-shot watches, and records whether each has fired and whether its node has changed.
pub(super) async fn watch_once(client: Arc<RecordedClient>, mut rng: Rng) {
    while let Some(session) = client.session_while_running().await {
        let (path, kind) = random_watch_target(&mut rng);
        let Ok((stat_when_set, watcher)) = set_watch(&client, session, &path, kind).await else {
            client.pause(rng.millis(50, 300)).await;
            continue;
        };
        let limit = rng.millis(20, 3_000);
        let mut changed = watcher.changed();
        let mut event = client.within(limit, &mut changed).await;
        let Ok(stat_when_read) = client.zk.exists(&path).in_session(session).timeout(REQUEST_TIMEOUT).await else {
            continue;
        };
        // If `exists` has seen a change, the event arrived before its reply, so one poll finds it.
        if event.is_none() {
            event = now_or_never(changed);
        }
        let fired = match event {
            Some(Ok(WatchedEvent { .. })) => true,
            Some(Err(end)) if matches!(end.kind(), ErrorKind::Watch(WatchEnd::Session(_))) => continue,
            Some(Err(end)) => {
                client.report_violation(format!("a one-shot watch on {path} ended without an event: {end}"));
                continue;
            }
            None => false,
        };
        client.record_observation(Observation::OneShotWatch {
            client_id: client.client_id,
            at: now(),
            session: session.0,
            path,
            watch_kind: format!("{kind:?}"),
            zxids_when_set: watched_zxids(stat_when_set, kind),
            zxids_when_read: watched_zxids(stat_when_read, kind),
            fired,
        });
        client.pause(rng.millis(10, 200)).await;
    }
}

fn random_watch_target(rng: &mut Rng) -> (String, WatchKind) {
    match rng.below(4) {
        0 | 1 => (random_register(rng), WatchKind::Data),
        2 => (random_tree_node(rng), WatchKind::Presence),
        // One of the three parents that `random_tree_node` uses.
        _ => (format!("/chaos/tree/{}", rng.below(3)), WatchKind::Children),
    }
}

#[derive(Clone, Copy, Debug)]
enum WatchKind {
    Data,
    Presence,
    Children,
}

fn now_or_never<F: Future>(future: F) -> Option<F::Output> {
    let future = pin!(future);
    match future.poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(output) => Some(output),
        Poll::Pending => None,
    }
}

/// Sets a watch, and returns the state of the node.
async fn set_watch(
    client: &RecordedClient,
    session: SessionId,
    path: &str,
    kind: WatchKind,
) -> Result<(Option<Stat>, OneShotWatcher), Error> {
    let client = &client.zk;
    Ok(match kind {
        WatchKind::Data => {
            let (_, stat, watcher) = client.get_data(path).in_session(session).timeout(REQUEST_TIMEOUT).watch().await?;
            (Some(stat), watcher)
        }
        WatchKind::Presence => client.exists(path).in_session(session).timeout(REQUEST_TIMEOUT).watch().await?,
        WatchKind::Children => {
            let (_, stat, watcher) =
                client.get_children(path).in_session(session).timeout(REQUEST_TIMEOUT).watch().await?;
            (Some(stat), watcher)
        }
    })
}

/// Returns the zxids whose change must fire a watch of this kind, or zeros for a missing node.
fn watched_zxids(stat: Option<Stat>, kind: WatchKind) -> (i64, i64) {
    match (kind, stat) {
        (WatchKind::Data | WatchKind::Presence, Some(stat)) => (stat.czxid.0, stat.mzxid.0),
        (WatchKind::Children, Some(stat)) => (stat.czxid.0, stat.pzxid.0),
        (_, None) => (0, 0),
    }
}
