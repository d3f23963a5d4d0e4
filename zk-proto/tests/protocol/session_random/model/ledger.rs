//! Checks a session's events against the requests and watches of its caller, in randomized tests.
//!
//! For example, the caller watches `/a` and reads it at `mzxid` 5. If a later reply shows `mzxid`
//! 7, the watch must have fired before that reply. The other rules are:
//!
//! * Each request gets one reply, in order.
//! * A watch fires only after the reply to its request, and not after its removal.
//! * After a reconnect, the first event of each persistent watch is `Resync`.
//! * When the session leaves a server deliberately, no request fails with `Lost` (connection loss).
//!
//! Some runs have *hostile* servers, which corrupt their replies. Order, node state and the prompt
//! arrival of `Resync` are checked only with *honest* servers.

use std::collections::{BTreeMap, BTreeSet};

use zk_proto::{
    code::ErrorCode,
    path,
    request::{Exists, GetChildren2, GetData, WatchKind},
    session::{DisconnectReason, Event, Reply, RequestError, RequestId, State, WatchGap, WatchId, WatchedEvent},
};

/// The end of the reply to an unknown operation: zxid -1 in 8 bytes, and the error code
/// `Unimplemented` (-6) in 4 bytes.
const UNIMPLEMENTED_REPLY_TAIL: &[u8] = b"\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xfa";

/// A request that was accepted and has not ended.
#[derive(Clone, Debug, Default)]
pub(crate) struct PendingRequest {
    /// Used to check the order of replies. `None` for `add_auth`, whose reply may overtake others.
    pub(crate) id: Option<RequestId>,
    /// What it reads, and the path as the server names it.
    pub(crate) read: Option<(Read, String)>,
    /// The tag of the watch that the request sets.
    pub(crate) watch: Option<u32>,
}

/// A read that returns a node's state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Read {
    Data,
    Exists,
    Children,
}

/// The last changes of a node's data and of its child list. Both are `None` for a missing node.
#[derive(Clone, Copy, Debug, PartialEq)]
struct NodeState {
    mzxid: Option<i64>,
    pzxid: Option<i64>,
}

#[derive(Clone, Debug)]
pub(crate) struct Watch {
    pub(crate) id: WatchId,
    pub(crate) path: String,
    pub(crate) kind: WatchKind,
    /// Whether its request has succeeded.
    is_set: bool,
    /// The state of each watched node, as replies have shown it. An event for a node removes its
    /// entry, and the next reply adds it again.
    known_states: BTreeMap<String, NodeState>,
}

impl Watch {
    fn covers(&self, path: &str) -> bool {
        let covers_as_ancestor =
            self.kind == WatchKind::PersistentRecursive && path::ancestors(path).any(|ancestor| ancestor == self.path);
        self.is_set && (covers_as_ancestor || self.path == path)
    }

    /// Returns the part of `state` whose changes this watch reports.
    fn watched_part(&self, state: NodeState) -> NodeState {
        match self.kind {
            WatchKind::Data | WatchKind::Exist | WatchKind::PersistentRecursive => NodeState { pzxid: None, ..state },
            WatchKind::Child => NodeState { mzxid: None, ..state },
            WatchKind::Persistent => state,
        }
    }
}

/// Tracks children that the session may not read. If one is created or deleted, a reply may show
/// the parent's new `pzxid` before the parent's watch fires. No other event may be late.
///
/// On a server before 3.9, a new recursive watch on `/a` replaces a child watch on `/a`, so the
/// session sets the child watch again. In between, it relies on the recursive watch, which gets no
/// events for unreadable children. The server reports their changes once the child watch is back.
#[derive(Default)]
pub(crate) struct UnreadableChildren {
    /// Transactions that only created or deleted such a child.
    pub(crate) zxids: BTreeSet<i64>,
    /// Watches that have not yet fired for a change that a reply has shown. The set must be empty
    /// at the end of a run.
    pub(crate) overdue_watches: BTreeSet<u32>,
}

/// Checks that a deliberate disconnect fails no request with `Lost`.
///
/// One reason for such a disconnect is an `Unimplemented` reply. An honest server sends that only
/// on the first use of an operation, when the session has no writes in flight. A hostile server can
/// send it at any time, so writes may be lost. The check is then disabled for the rest of the run.
#[derive(Default)]
struct LostRequestCheck {
    /// Whether a request has failed with `Lost`. The session reports the cause of a disconnect only
    /// after failing its requests, so the loss is remembered until the cause can be checked.
    has_lost_request: bool,
    is_disabled: bool,
}

impl LostRequestCheck {
    /// Scans the raw bytes for `Unimplemented`, because not every reply causes an event.
    fn on_hostile_input(&mut self, input: &[u8]) {
        if input.windows(UNIMPLEMENTED_REPLY_TAIL.len()).any(|bytes| bytes == UNIMPLEMENTED_REPLY_TAIL) {
            self.is_disabled = true;
        }
    }

    fn on_lost_request(&mut self) {
        self.has_lost_request = true;
    }

    fn assert_allowed_by(&self, cause: &DisconnectReason) {
        let is_deliberate = *cause == DisconnectReason::Left;
        if is_deliberate && !self.is_disabled {
            assert!(!self.has_lost_request, "a deliberate disconnect has lost a request");
        }
    }

    fn forget_losses(&mut self) {
        self.has_lost_request = false;
    }
}

/// The caller's view of the session. Requests and watches are keyed by their *tags*, the numbers
/// that the caller has given them.
#[derive(Default)]
pub(crate) struct Ledger {
    servers_are_honest: bool,
    pub(crate) pending: BTreeMap<u32, PendingRequest>,
    pub(crate) watches: BTreeMap<u32, Watch>,
    /// Removed watches whose events may still be queued, until the event queue is next drained.
    recently_removed: BTreeSet<u32>,
    /// Removed watches that must get no more events.
    removed: BTreeSet<u32>,
    /// Persistent watches whose next event must be `Resync`, the session's notice after a reconnect
    /// that events may have been missed.
    awaiting_resync: BTreeSet<u32>,
    last_answered: Option<RequestId>,
    /// Whether the session has ended, and no other has replaced it yet.
    pub(crate) ended: bool,
    lost_requests: LostRequestCheck,
    pub(crate) unreadable_children: UnreadableChildren,
    /// Ids of watches that have fired, were removed, or ended with their session.
    pub(crate) ended_watches: Vec<WatchId>,
    /// Requests that the caller tried to withdraw after they were sent. Each still gets an
    /// `Event::Reply`, so it stays in `pending`.
    pub(crate) withdrawn_too_late: BTreeSet<u32>,
}

impl Ledger {
    pub(crate) fn new(servers_are_honest: bool) -> Self {
        Self { servers_are_honest, ..Self::default() }
    }

    pub(crate) fn on_submit(&mut self, tag: u32, pending: PendingRequest) {
        assert!(self.pending.insert(tag, pending).is_none(), "tags are unique");
    }

    pub(crate) fn on_watch(&mut self, watch: u32, id: WatchId, path: String, kind: WatchKind) {
        self.watches.insert(watch, Watch { id, path, kind, is_set: false, known_states: BTreeMap::new() });
    }

    pub(crate) fn on_withdraw(&mut self, tag: u32) {
        let pending = self.pending.remove(&tag).expect("a withdrawn request was pending");
        if let Some(watch) = pending.watch {
            self.watches.remove(&watch);
        }
    }

    pub(crate) fn on_unwatch(&mut self, watch: u32) {
        self.ended_watches.extend(self.watches.remove(&watch).map(|watch| watch.id));
        self.awaiting_resync.remove(&watch);
        self.unreadable_children.overdue_watches.remove(&watch);
        self.recently_removed.insert(watch);
    }

    /// Notes that the session's event queue is empty.
    pub(crate) fn on_drained(&mut self) {
        self.removed.append(&mut self.recently_removed);
        assert!(
            self.awaiting_resync.is_empty() || !self.servers_are_honest,
            "watches got no `Resync` after a reconnect: {:?}",
            self.awaiting_resync
        );
    }

    /// Notes that another process continues the session, and numbers its requests and watches from
    /// the start.
    pub(crate) fn on_takeover(&mut self) {
        assert!(self.ended, "the session must be detached before another process resumes it");
        self.ended = false;
        self.ended_watches.clear();
    }

    pub(crate) fn on_input(&mut self, input: &[u8]) {
        if !self.servers_are_honest {
            self.lost_requests.on_hostile_input(input);
        }
    }

    pub(crate) fn on_event(&mut self, event: Event<u32, u32>) {
        match event {
            Event::Reply { tag, result } => {
                assert!(!self.ended, "a reply arrived after the session had ended");
                let pending =
                    self.pending.remove(&tag).unwrap_or_else(|| panic!("{tag} got a reply but was not pending"));
                // A request also fails with `Lost` if the caller withdraws it while it waits to be
                // resent. No disconnect is to blame for that.
                let was_withdrawn = self.withdrawn_too_late.remove(&tag);
                if matches!(result, Err(RequestError::Lost)) && !was_withdrawn {
                    self.lost_requests.on_lost_request();
                }
                self.on_reply(&pending, result);
            }
            Event::Watch { watch, event } => self.on_watch_event(watch, &event),
            Event::State(State::Connected { .. }) => self.on_connected(),
            Event::State(State::Suspended { cause, .. }) => self.on_suspended(&cause),
            Event::State(State::Ended(_)) => self.on_ended(),
            // A new session replaces one that has ended.
            Event::State(State::Connecting) => self.ended = false,
            Event::State(_) | Event::LinkFailed { .. } | Event::Challenge { .. } => {}
            other => panic!("unexpected variant: {other:?}"),
        }
    }

    fn on_connected(&mut self) {
        self.lost_requests.forget_losses();
        self.awaiting_resync.clear();
        for (tag, watch) in &mut self.watches {
            if watch.is_set && watch.kind.is_persistent() {
                // Persistent watches get no events for changes during the outage. Forget the old
                // states, or a reply that shows such a change would count as a missed event.
                watch.known_states.clear();
                self.awaiting_resync.insert(*tag);
            }
        }
    }

    fn on_suspended(&mut self, cause: &DisconnectReason) {
        self.lost_requests.assert_allowed_by(cause);
        // No `Resync` is due until the next connection.
        self.awaiting_resync.clear();
        self.lost_requests.forget_losses();
    }

    fn on_ended(&mut self) {
        assert!(self.pending.is_empty(), "the session ended with pending requests: {:?}", self.pending);
        self.lost_requests.forget_losses();
        // Reset everything except the fields that outlive a session.
        let Self { servers_are_honest, lost_requests, removed, recently_removed, mut ended_watches, watches, .. } =
            std::mem::take(self);
        ended_watches.extend(watches.values().map(|watch| watch.id));
        *self = Self {
            servers_are_honest,
            lost_requests,
            removed,
            recently_removed,
            ended_watches,
            ended: true,
            ..Self::default()
        };
    }

    /// Asserts that the server's replies arrive in the order of their requests.
    fn check_reply_order(&mut self, pending: &PendingRequest, result: &Result<Reply, RequestError>) {
        let Some(id) = pending.id else { return };
        let is_answered = matches!(result, Ok(_) | Err(RequestError::Server(_)));
        // A server refuses an unknown operation ahead of its pending replies.
        let may_overtake = matches!(result, Err(RequestError::Server(ErrorCode::Unimplemented)));
        if !is_answered || may_overtake {
            return;
        }
        if let Some(previous) = self.last_answered {
            assert!(previous < id || !self.servers_are_honest, "{pending:?} was answered out of order");
        }
        self.last_answered = Some(id);
    }

    fn on_reply(&mut self, pending: &PendingRequest, result: Result<Reply, RequestError>) {
        self.check_reply_order(pending, &result);
        let is_missing = matches!(result, Err(RequestError::Server(ErrorCode::NoNode)));
        let is_exists_call = matches!(pending.read, Some((Read::Exists, _)));
        // Only `exists` sets its watch on a missing node too.
        let sets_watch = result.is_ok() || (is_exists_call && is_missing);

        let shown = if self.servers_are_honest { node_in_reply(pending, result) } else { None };
        if let Some((path, state)) = &shown {
            self.assert_nothing_was_missed(path, *state);
        }

        let Some(tag) = pending.watch else { return };
        if !sets_watch {
            self.watches.remove(&tag);
        } else if let Some(watch) = self.watches.get_mut(&tag) {
            watch.is_set = true;
            watch.known_states.extend(shown);
        }
    }

    /// Asserts that every change that a reply shows was reported to the node's watchers.
    fn assert_nothing_was_missed(&mut self, path: &str, state: NodeState) {
        for (tag, watch) in self.watches.iter_mut().filter(|(_, watch)| watch.covers(path)) {
            let Some(known) = watch.known_states.get(path).copied() else {
                watch.known_states.insert(path.to_owned(), state);
                continue;
            };
            let known = watch.watched_part(known);
            let shown = watch.watched_part(state);
            let only_children_differ = known.mzxid == shown.mzxid && known.pzxid != shown.pzxid;
            let is_unreadable_child = shown.pzxid.is_some_and(|zxid| self.unreadable_children.zxids.contains(&zxid));
            if only_children_differ && is_unreadable_child {
                // The event may follow the reply; see `UnreadableChildren`.
                self.unreadable_children.overdue_watches.insert(*tag);
            } else {
                assert_eq!(known, shown, "{watch:?} missed a change of {path}");
            }
        }
    }

    fn on_watch_event(&mut self, tag: u32, event: &Result<WatchedEvent, WatchGap>) {
        assert!(!self.removed.contains(&tag), "watch {tag} fired after its removal");
        if self.recently_removed.contains(&tag) {
            return;
        }
        let Some(watch) = self.watches.get_mut(&tag) else { panic!("{tag} is not an active watch") };
        assert!(watch.is_set, "watch {tag} fired before its reply");
        self.unreadable_children.overdue_watches.remove(&tag);
        let needs_resync = self.awaiting_resync.remove(&tag);
        // A hostile server may refuse to restore a watch, which then ends without a resync.
        let is_unsupported = *event == Err(WatchGap::Unsupported);
        let may_skip_resync = is_unsupported && !self.servers_are_honest;
        if !may_skip_resync {
            assert_eq!(
                needs_resync,
                *event == Err(WatchGap::Resync),
                "watch {tag} got {event:?}; `Resync` must come first after a reconnect, and at no other time"
            );
        }
        if !watch.kind.is_persistent() || is_unsupported {
            self.ended_watches.extend(self.watches.remove(&tag).map(|watch| watch.id));
        } else {
            // Forget the node's state, because its change is now reported. Match by suffix, because
            // the event's path (`/a`) lacks the chroot that the keys have (`/app/a`). Other nodes
            // may match too, and all do for `/` and for a gap. Forgetting them only skips checks.
            let reported = event.as_ref().map_or("/", |event| event.path.as_str());
            watch.known_states.retain(|path, _| !path.ends_with(reported.trim_end_matches('/')));
        }
    }

    pub(crate) fn watched(&self) -> BTreeSet<&str> {
        self.watches.values().filter(|watch| watch.is_set).map(|watch| watch.path.as_str()).collect()
    }
}

/// Returns the path and state of the node that a request has read, if its result shows them.
fn node_in_reply(pending: &PendingRequest, result: Result<Reply, RequestError>) -> Option<(String, NodeState)> {
    let (read, path) = pending.read.clone()?;
    let reply = match result {
        Ok(reply) => reply,
        Err(RequestError::Server(ErrorCode::NoNode)) => return Some((path, NodeState { mzxid: None, pzxid: None })),
        Err(_) => return None,
    };
    let stat = match read {
        Read::Data => reply.decode::<GetData<'_>>().map(|node| node.stat),
        Read::Exists => reply.decode::<Exists<'_>>(),
        Read::Children => reply.decode::<GetChildren2<'_>>().map(|(_, stat)| stat),
    };
    let stat = stat.expect("an honest server sends well-formed replies");
    Some((path, NodeState { mzxid: Some(stat.mzxid.0), pzxid: Some(stat.pzxid.0) }))
}
