//! What a caller knows, and which events a session may and must return for it.

use std::collections::{BTreeMap, BTreeSet};

use zk_proto::{
    code::ErrorCode,
    path,
    request::{Exists, GetChildren2, GetData, WatchKind},
    session::{
        DisconnectReason, Event, Reply, RequestError, RequestId, State, WatchId, WatchedEvent, WatchedEventKind,
    },
};

/// The end of the reply to an unknown operation: zxid -1, and the code of `Unimplemented`.
const REFUSAL: &[u8] = b"\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xfa";

/// A request that was accepted and has not ended.
#[derive(Clone, Debug, Default)]
pub(crate) struct Open {
    /// `None` for credentials, because their replies may overtake others.
    pub(crate) id: Option<RequestId>,
    /// What it reads, and the path as the server names it.
    pub(crate) read: Option<(Read, String)>,
    pub(crate) watch: Option<u32>,
}

/// A read that returns a node's state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Read {
    Data,
    Exists,
    Children,
}

/// The transactions that last changed a node's data and its list of children.
type Seen = (i64, i64);

#[derive(Clone, Debug)]
pub(crate) struct Watch {
    pub(crate) id: WatchId,
    pub(crate) path: String,
    pub(crate) kind: WatchKind,
    /// Whether its request has succeeded.
    is_set: bool,
    /// The state of nodes that the watch's owner knows; `None` for a node that does not exist. Any
    /// other state must be reported by an event.
    known: BTreeMap<String, Option<Seen>>,
}

impl Watch {
    fn covers(&self, path: &str) -> bool {
        let above =
            self.kind == WatchKind::PersistentRecursive && path::ancestors(path).any(|above| above == self.path);
        self.is_set && (above || self.path == path)
    }

    /// Returns the part of a node's state that this watch reports.
    fn view(&self, seen: Option<Seen>) -> (Option<i64>, Option<i64>) {
        let (data, children) = seen.unzip();
        match self.kind {
            WatchKind::Data | WatchKind::Exist | WatchKind::PersistentRecursive => (data, None),
            WatchKind::Child => (None, children),
            WatchKind::Persistent => (data, children),
        }
    }
}

#[derive(Default)]
pub(crate) struct Ledger {
    /// Whether the servers are honest.
    honest: bool,
    pub(crate) open: BTreeMap<u32, Open>,
    pub(crate) watches: BTreeMap<u32, Watch>,
    /// Watches that were given up. Their events may be in the queue until it was empty once.
    given_up: BTreeSet<u32>,
    /// Watches that were given up, after the queue was empty.
    silent: BTreeSet<u32>,
    /// Persistent watches that must get a resync before any other event.
    resync: BTreeSet<u32>,
    last_answered: Option<RequestId>,
    pub(crate) ended: bool,
    /// Whether a request was lost since the state last changed.
    has_lost: bool,
    /// Whether a server that is not honest has said that it does not know an operation. If an
    /// earlier refusal was damaged, the session has sent other requests behind it, which are lost.
    may_be_misled: bool,
    /// Transactions that only created or deleted a child that the session may not read.
    pub(crate) hidden: BTreeSet<i64>,
    /// Watches that must get the event of such a transaction although a reply has shown it first.
    /// Before 3.9, a recursive watch that is being set replaces one on the list of children for a
    /// moment.
    pub(crate) late: BTreeSet<u32>,
    /// Ids of watches that have fired, were given up, or ended with their session.
    pub(crate) over: Vec<WatchId>,
    /// Requests that were withdrawn too late. They may be lost without a lost link.
    pub(crate) unwanted: BTreeSet<u32>,
}

impl Ledger {
    pub(crate) fn new(honest: bool) -> Self {
        Self { honest, ..Self::default() }
    }

    pub(crate) fn took(&mut self, tag: u32, open: Open) {
        assert!(self.open.insert(tag, open).is_none(), "tags are unique");
    }

    pub(crate) fn set(&mut self, watch: u32, id: WatchId, path: String, kind: WatchKind) {
        self.watches.insert(watch, Watch { id, path, kind, is_set: false, known: BTreeMap::new() });
    }

    /// Notes that a request was withdrawn, and its watch with it.
    pub(crate) fn withdrew(&mut self, tag: u32) {
        let open = self.open.remove(&tag).expect("what is taken back was open");
        open.watch.map(|watch| self.watches.remove(&watch));
    }

    pub(crate) fn gave_up(&mut self, watch: u32) {
        self.over.extend(self.watches.remove(&watch).map(|watch| watch.id));
        self.resync.remove(&watch);
        self.late.remove(&watch);
        self.given_up.insert(watch);
    }

    pub(crate) fn drained(&mut self) {
        self.silent.append(&mut self.given_up);
        assert!(self.resync.is_empty() || !self.honest, "no resync for {:?}", self.resync);
    }

    /// Notes that another process continues the session, and numbers its requests and watches from
    /// the start.
    pub(crate) fn moved(&mut self) {
        assert!(self.ended, "a detached session has ended here");
        self.ended = false;
        self.over.clear();
    }

    /// Notes the bytes that the session gets. The refusal of a withdrawn request causes no event.
    pub(crate) fn on_input(&mut self, input: &[u8]) {
        self.may_be_misled |= !self.honest && input.windows(REFUSAL.len()).any(|bytes| bytes == REFUSAL);
    }

    pub(crate) fn on_event(&mut self, event: Event<u32, u32>) {
        match event {
            Event::Reply { tag, result } => {
                assert!(!self.ended, "a reply after the end");
                let open = self.open.remove(&tag).unwrap_or_else(|| panic!("{tag} came back although it was not open"));
                let had_lost = self.has_lost;
                self.replied(&open, result);
                if self.unwanted.remove(&tag) {
                    self.has_lost = had_lost;
                }
            }
            Event::Watch { watch, event } => self.fired(watch, &event),
            Event::State(State::Connected { .. }) => {
                self.has_lost = false;
                let stays = |watch: &Watch| watch.is_set && watch.kind.is_persistent();
                self.resync = self.watches.iter().filter(|(_, watch)| stays(watch)).map(|(name, _)| *name).collect();
                // They do not get the events that they missed.
                self.watches.values_mut().filter(|watch| stays(watch)).for_each(|watch| watch.known.clear());
            }
            Event::State(State::Suspended { cause, .. }) => {
                assert!(
                    cause != DisconnectReason::Left || !self.has_lost || self.may_be_misled,
                    "left with requests in flight"
                );
                self.resync.clear();
                self.has_lost = false;
            }
            Event::State(State::Ended(_)) => {
                assert!(self.open.is_empty(), "open at the end: {:?}", self.open);
                let Self { honest, may_be_misled, silent, given_up, mut over, watches, .. } = std::mem::take(self);
                over.extend(watches.values().map(|watch| watch.id));
                *self = Self { honest, may_be_misled, silent, given_up, over, ended: true, ..Self::default() };
            }
            Event::State(State::Connecting) => self.ended = false,
            Event::State(_) | Event::LinkFailed { .. } | Event::Challenge { .. } => {}
            other => panic!("what is {other:?}?"),
        }
    }

    fn replied(&mut self, open: &Open, result: Result<Reply, RequestError>) {
        let answered = matches!(result, Ok(_) | Err(RequestError::Server(_)));
        let overtakes = matches!(result, Err(RequestError::Server(ErrorCode::Unimplemented))) || open.id.is_none();
        if answered && !overtakes {
            assert!(self.last_answered < open.id || !self.honest, "{open:?} was answered out of order");
            self.last_answered = open.id;
        }
        self.has_lost |= matches!(result, Err(RequestError::Lost));
        let missing = matches!(result, Err(RequestError::Server(ErrorCode::NoNode)));
        let is_set = match open.read {
            Some((Read::Exists, _)) => missing || result.is_ok(),
            _ => result.is_ok(),
        };
        let shown = open.read.as_ref().filter(|_| self.honest && (missing || result.is_ok()));
        let shown = shown.map(|(read, path)| (path.clone(), result.ok().map(|reply| seen(*read, reply))));
        if let Some((path, seen)) = &shown {
            self.assert_nothing_was_missed(path, *seen);
        }
        let Some(name) = open.watch else { return };
        if !is_set {
            self.watches.remove(&name);
        } else if let Some(watch) = self.watches.get_mut(&name) {
            watch.is_set = true;
            watch.known.extend(shown);
        }
    }

    /// Asserts that every change that a reply shows was reported to the node's watchers.
    fn assert_nothing_was_missed(&mut self, path: &str, seen: Option<Seen>) {
        for (name, watch) in self.watches.iter_mut().filter(|(_, watch)| watch.covers(path)) {
            let Some(known) = watch.known.get(path).copied() else {
                watch.known.insert(path.to_owned(), seen);
                continue;
            };
            let known = watch.view(known);
            let shown = watch.view(seen);
            if known.0 == shown.0 && known.1 != shown.1 && shown.1.is_some_and(|zxid| self.hidden.contains(&zxid)) {
                self.late.insert(*name);
            } else {
                assert_eq!(known, shown, "{watch:?} was not told of {path}");
            }
        }
    }

    fn fired(&mut self, name: u32, event: &WatchedEvent) {
        let kind = event.kind;
        assert!(!self.silent.contains(&name), "{name} was given up");
        if self.given_up.contains(&name) {
            return;
        }
        let Some(watch) = self.watches.get_mut(&name) else { panic!("{name} is over, or never was") };
        assert!(watch.is_set, "{name} fired before its reply");
        self.late.remove(&name);
        let needs_resync = self.resync.remove(&name);
        // A watch that ends because the server cannot set it needs no resync.
        if self.honest || kind != WatchedEventKind::Unsupported {
            assert_eq!(needs_resync, kind == WatchedEventKind::Resync, "{name} heard {kind:?}");
        }
        if !watch.kind.is_persistent() || kind == WatchedEventKind::Unsupported {
            self.over.extend(self.watches.remove(&name).map(|watch| watch.id));
        } else {
            // The chroot of the event does not matter here.
            watch.known.retain(|path, _| !path.ends_with(event.path.trim_end_matches('/')));
        }
    }

    /// Returns the paths with watches that are set.
    pub(crate) fn watched(&self) -> BTreeSet<&str> {
        self.watches.values().filter(|watch| watch.is_set).map(|watch| watch.path.as_str()).collect()
    }
}

/// Returns the state that a read shows.
fn seen(read: Read, reply: Reply) -> Seen {
    let stat = match read {
        Read::Data => reply.decode::<GetData<'_>>().map(|node| node.stat),
        Read::Exists => reply.decode::<Exists<'_>>(),
        Read::Children => reply.decode::<GetChildren2<'_>>().map(|(_, stat)| stat),
    };
    let stat = stat.expect("an honest server");
    (stat.mzxid.0, stat.pzxid.0)
}
