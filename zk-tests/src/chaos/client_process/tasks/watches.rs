//! Tasks that record watch events together with reads of the watched node, for `check::watches`.

use std::future::Future;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use zk_proto::{
    SessionId,
    client::{Error, WatchEnd, Watcher},
    code::AddWatchMode,
    record::Stat,
    session::{WatchedEvent, WatchedEventKind},
};
use zk_testing::sim::Rng;

use super::{REQUEST_TIMEOUT, RecordedClient, nodes::random_tree_node, registers::random_register};
use crate::chaos::history::{Observation, now};

/// Watches one register (a node that all clients write) with a persistent watch, or all registers
/// with a recursive one. Starts over after a random number of reads, or when the session ends.
pub(super) async fn watch_persistently(client: Arc<RecordedClient>, mut rng: Rng) {
    while let Some(session) = client.session_while_running().await {
        let path = random_register(&mut rng);
        let recursive = rng.once_in(2);
        let watched = if recursive { "/chaos/reg" } else { path.as_str() };
        let mode = if recursive { AddWatchMode::PersistentRecursive } else { AddWatchMode::Persistent };
        match client.zk.add_watch(watched, mode).in_session(session).timeout(REQUEST_TIMEOUT).await {
            Ok(mut watcher) => {
                let rounds = rng.between(20, 200);
                count_events(&client, session, &path, recursive, &mut watcher, rounds, &mut rng).await;
            }
            Err(_) => client.pause(rng.millis(100, 500)).await,
        }
    }
}

/// Reads `path` up to `rounds` times, and records how many changes `watcher` has reported before
/// and after each read. The checker compares these counts with the rise of the node's version.
async fn count_events(
    client: &RecordedClient,
    session: SessionId,
    path: &str,
    recursive: bool,
    watcher: &mut Watcher,
    rounds: usize,
    rng: &mut Rng,
) {
    // A successful read starts the count, and each later one records it.
    // It is `None` at first, and after a failed read or a gap in the events.
    let mut count: Option<EventCount> = None;
    for _ in 0..rounds {
        // The read must reflect every change whose event has arrived before it.
        let before_read = take_buffered(watcher, path);
        let reading = client.get(session, path).await;
        let during_read = take_buffered(watcher, path);
        let has_watch_ended = before_read.has_watch_ended || during_read.has_watch_ended;
        let Ok(revision) = reading else {
            if has_watch_ended || !client.is_workload_running() {
                return;
            }
            count = None;
            client.pause(rng.millis(50, 200)).await;
            continue;
        };
        if before_read.has_gap || during_read.has_gap {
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
                from: count.since_version,
                to: revision.version,
                before: events_before_read,
                events: count.events,
            });
        } else if during_read.changes == 0 {
            // No event arrived during the read, so every later event is newer than this version.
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

/// The events that a watcher had buffered.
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
    let mut drained = BufferedEvents::default();
    while let Some(next) = now_or_never(watcher.next()) {
        let Some(Ok(event)) = next else {
            drained.has_watch_ended = true;
            break;
        };
        match event.kind {
            WatchedEventKind::NodeDataChanged if event.path.as_str() == path => drained.changes += 1,
            WatchedEventKind::Resync => {
                drained.changes = 0;
                drained.has_gap = true;
            }
            _ => {}
        }
    }
    drained
}

/// Sets one-shot watches, and records whether each has fired and whether its node has changed.
pub(super) async fn watch_once(client: Arc<RecordedClient>, mut rng: Rng) {
    while let Some(session) = client.session_while_running().await {
        let (path, kind) = random_watch_target(&mut rng);
        let Ok((stat_when_set, mut watcher)) = set_watch(&client, session, &path, kind).await else {
            client.pause(rng.millis(50, 300)).await;
            continue;
        };
        let limit = rng.millis(20, 3_000);
        let mut event = client.zk.timeout(limit, watcher.changed()).await.ok();
        let Ok(stat_when_read) = client.zk.exists(&path).in_session(session).timeout(REQUEST_TIMEOUT).await else {
            continue;
        };
        // If `exists` has seen a change, the event arrived before its reply, so one poll finds it.
        if event.is_none() {
            event = now_or_never(watcher.changed());
        }
        let fired = match event {
            Some(Ok(WatchedEvent { .. })) => true,
            Some(Err(WatchEnd::Session(_))) => continue,
            Some(Err(end)) => {
                client.report_violation(format!("a one-shot watch on {path} has ended: {end}"));
                continue;
            }
            None => false,
        };
        client.record_observation(Observation::OneShotWatch {
            client_id: client.client_id,
            at: now(),
            session: session.0,
            path,
            what: format!("{kind:?}"),
            left: watched_zxids(stat_when_set, kind),
            read: watched_zxids(stat_when_read, kind),
            fired,
        });
        client.pause(rng.millis(10, 200)).await;
    }
}

fn random_watch_target(rng: &mut Rng) -> (String, WatchKind) {
    match rng.below(4) {
        0 | 1 => (random_register(rng), WatchKind::Data),
        2 => (random_tree_node(rng), WatchKind::Presence),
        _ => (format!("/chaos/tree/{}", rng.below(3)), WatchKind::Children),
    }
}

/// The kind of a one-shot watch.
#[derive(Clone, Copy, Debug)]
enum WatchKind {
    Data,
    Presence,
    Children,
}

/// Returns the result of `future` if it is ready at the first poll.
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
) -> Result<(Option<Stat>, Watcher), Error> {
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
