//! Watches: which of them get an event, and what a lost connection means for them.
//!
//! Begin with `events`, and read `replay` next.

pub(crate) mod events;
mod mixed;
mod mixed_with_faults;
mod removal;
mod replay;

use crate::session::support::*;

/// The zxid in an event from a server before 3.9.
const NO_ZXID: i64 = -1;
/// A zxid in an event. It shows that the server is 3.9 or later.
const EVENT_ZXID: i64 = 0x42;

fn persistent(path: &str) -> AddWatch<'_> {
    AddWatch { path, mode: AddWatchMode::Persistent }
}

fn recursive(path: &str) -> AddWatch<'_> {
    AddWatch { path, mode: AddWatchMode::PersistentRecursive }
}

/// Returns a session that knows its server to be of 3.9 or later.
fn new_server() -> Pair {
    let mut pair = Pair::connected();
    pair.deliver(&event(EventType::NodeCreated, "/elsewhere", EVENT_ZXID));
    pair
}

/// Sets a watch and fetches the reply.
fn set_watch(pair: &mut Pair, request: &impl Watched, watch: &'static str) -> WatchId {
    let id = pair.watch(request, 'a', watch);
    answer_all(pair);
    assert_eq!(pair.take_events(), ["a: Ok"]);
    id
}

fn answer_all(pair: &mut Pair) {
    for request in pair.take_requests() {
        let body = if request.op == OpCode::GetData { data(b"") } else { stat() };
        pair.answer(&request, &body);
    }
}

fn unwatch(pair: &mut Pair, watch: WatchId) -> Option<&'static str> {
    pair.with_session(|session| session.unwatch(watch))
}

fn assert_removes(sent: &ReceivedRequest, path: &str, watcher_type: WatcherType) {
    assert_eq!(sent.op, OpCode::RemoveWatches);
    let request: RemoveWatchesRequest = sent.record();
    assert_eq!((request.path.as_deref(), request.watcher_type), (Some(path), watcher_type));
}
