//! Watches: which of them get an event, and what a lost connection means for them.
//!
//! Begin with `events`, and read `replay` next.

pub(crate) mod events;
mod mixed;
mod mixed_with_faults;
mod removal;
mod replay;

use crate::session::support::*;

/// The transaction id in an event of a server before 3.9, and in one of a later server.
const OLD: i64 = -1;
const NEW: i64 = 0x42;

fn persistent(path: &str) -> AddWatch<'_> {
    AddWatch { path, mode: AddWatchMode::Persistent }
}

fn recursive(path: &str) -> AddWatch<'_> {
    AddWatch { path, mode: AddWatchMode::PersistentRecursive }
}

/// Returns a session that knows its server to be of 3.9 or later.
fn new_server() -> Pair {
    let mut pair = Pair::connected();
    pair.send(&event(EventType::NodeCreated, "/elsewhere", NEW));
    pair
}

/// Sets a watch and fetches the reply.
fn confirmed(pair: &mut Pair, request: &impl Watched, watch: &'static str) -> WatchId {
    let id = pair.watch(request, 'a', watch);
    answer_all(pair);
    assert_eq!(pair.reported(), ["a: Ok"]);
    id
}

fn answer_all(pair: &mut Pair) {
    for asked in pair.asked() {
        let body = if asked.op == OpCode::GetData { data(b"") } else { stat() };
        pair.answer(&asked, &body);
    }
}

fn give_up(pair: &mut Pair, watch: WatchId) -> Option<&'static str> {
    pair.app(|session| session.unwatch(watch))
}

fn assert_removes(asked: &ReceivedRequest, path: &str, watcher_type: WatcherType) {
    assert_eq!(asked.op, OpCode::RemoveWatches);
    let request: RemoveWatchesRequest = asked.record();
    assert_eq!((request.path.as_deref(), request.watcher_type), (Some(path), watcher_type));
}
