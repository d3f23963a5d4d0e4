//! The watches of one simulated process, and checks on their events.
//!
//! For each watch, the set stores what the client read when it set the watch. The checks compare
//! that with the committed history: each event must stem from a change, and each change must cause
//! an event.
//!
//! Several tasks add watches. One task per process, `poll_watches` in the parent module, waits for
//! their events.

use std::collections::BTreeMap;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, Waker};

use zk_proto::{
    Chroot, SessionId, Zxid,
    client::{Client, Error, ErrorKind, OneShotWatcher, WatchEnd, Watcher},
    record::Stat,
    session::{WatchedEvent, WatchedEventKind},
};

use super::stream::EventSequenceChecker;
use crate::sim::check::exceptions::Exception;
use crate::sim::{NodeState, Oracle, Process, Violation, names};

/// What the client knows about a watched node.
#[derive(Debug)]
pub(super) enum KnownState {
    /// A one-shot data watch, with the `mzxid` that the client has read.
    Data(Zxid),
    /// A one-shot watch on an absent node, with the client's last zxid after `exists` returned. The
    /// node may have been created between the read and that zxid.
    Missing(Zxid),
    /// A one-shot child watch, with the `czxid` and the `pzxid` that the client has read.
    Children(Zxid, Zxid),
    /// A persistent watch, which must report every change.
    Persistent(EventSequenceChecker),
}

impl KnownState {
    const fn name(&self) -> &'static str {
        match self {
            Self::Data(_) => "data",
            Self::Missing(_) => "exists",
            Self::Children(..) => "children",
            Self::Persistent(checker) if checker.is_recursive() => "recursive",
            Self::Persistent(_) => "persistent",
        }
    }

    /// Returns whether `stat` shows a change that must have fired a one-shot watch on that node.
    fn is_older_than(&self, stat: &Stat) -> bool {
        match self {
            Self::Data(mzxid) => stat.mzxid > *mzxid,
            Self::Missing(zxid) => stat.czxid > *zxid,
            Self::Children(_, pzxid) => stat.pzxid > *pzxid,
            Self::Persistent(_) => false,
        }
    }

    /// Returns whether the client is up to date with `node`, the committed state. With a persistent
    /// watch, that is assumed unless the client still has to read the node after a `Resync` error.
    fn is_current(&self, node: Option<&NodeState>) -> bool {
        match self {
            Self::Data(mzxid) => node.is_some_and(|node| node.mzxid == *mzxid),
            Self::Missing(_) => node.is_none(),
            Self::Children(czxid, pzxid) => node.is_some_and(|node| (node.czxid, node.pzxid) == (*czxid, *pzxid)),
            Self::Persistent(checker) => !checker.is_resyncing(),
        }
    }
}

pub(super) enum AnyWatcher {
    OneShot(Pin<Box<dyn Future<Output = Result<WatchedEvent, Error>>>>),
    Persistent(Watcher),
}

impl AnyWatcher {
    fn poll_event(&mut self, cx: &mut Context<'_>) -> Poll<Result<WatchedEvent, Error>> {
        match self {
            Self::OneShot(event) => event.as_mut().poll(cx),
            Self::Persistent(watcher) => pin!(watcher.recv()).poll(cx),
        }
    }
}

impl From<OneShotWatcher> for AnyWatcher {
    fn from(watcher: OneShotWatcher) -> Self {
        Self::OneShot(Box::pin(watcher.changed()))
    }
}

impl From<Watcher> for AnyWatcher {
    fn from(watcher: Watcher) -> Self {
        Self::Persistent(watcher)
    }
}

struct ActiveWatch {
    watcher: AnyWatcher,
    root: Chroot,
    server_path: String,
    session: Option<SessionId>,
    known: KnownState,
    /// The last transaction that the client had seen when it asked for the watch.
    since: Zxid,
    /// Whether a server had throttled the client's `setWatches` when this watch was set. The client
    /// then restores its older watches later, from an old zxid. That may fire this watch too, for a
    /// change that the client has already read.
    may_fire_for_known_change: bool,
}

/// A `Resync` error: a persistent watch may have missed changes, so the client must read again.
#[derive(Clone, Copy)]
pub(super) struct Resync {
    /// The key of the watch in `WatchSet::active`.
    pub(super) watch: u64,
    /// How many such errors the watch has had, this one included.
    number: u64,
}

enum WatchStatus {
    Active,
    Ended,
}

#[derive(Default)]
pub(super) struct WatchSet {
    active: BTreeMap<u64, ActiveWatch>,
    /// Wakes the `poll_watches` task. While this is `None`, `poll_events` does nothing.
    pub(super) waker: Option<Waker>,
    /// `poll_watches` spawns a task for each, which reads the node and then calls `finish_resync`.
    pub(super) pending_resyncs: Vec<Resync>,
    /// Once this is set, `add` ignores new watches, and `poll_watches` ends.
    pub(super) is_closed: bool,
    last_id: u64,
}

impl WatchSet {
    pub(super) fn len(&self) -> usize {
        self.active.len()
    }

    /// Adds a watch. `since` is the last zxid that the client had seen before the request.
    pub(super) fn add(
        &mut self,
        process: &Process,
        client: &Client,
        path: &str,
        watcher: AnyWatcher,
        known: KnownState,
        since: Zxid,
    ) {
        if self.is_closed {
            return;
        }
        let root = client.root().clone();
        self.last_id += 1;
        let server_path = root.to_server(path).into_owned();
        let session = client.session();
        let may_fire_for_known_change = process.was_set_watches_throttled();
        self.active.insert(
            self.last_id,
            ActiveWatch { watcher, root, server_path, session, known, since, may_fire_for_known_change },
        );
        if let Some(waker) = &self.waker {
            waker.wake_by_ref();
        }
    }

    pub(super) fn remove_oldest(&mut self) -> Option<AnyWatcher> {
        self.active.pop_first().map(|(_, active)| active.watcher)
    }

    /// Asks `poll_watches` to end. It checks the remaining events, and then calls `close`.
    pub(super) fn stop_polling(&mut self) {
        self.is_closed = true;
        self.waker.iter().for_each(Waker::wake_by_ref);
    }

    /// Removes all watches, and accepts no more. `poll_watches` calls this as it ends.
    pub(super) fn close(&mut self) -> Vec<AnyWatcher> {
        self.is_closed = true;
        self.waker = None;
        self.remove_all()
    }

    pub(super) fn remove_all(&mut self) -> Vec<AnyWatcher> {
        std::mem::take(&mut self.active).into_values().map(|active| active.watcher).collect()
    }

    /// Returns the chroot of a watch, and its path relative to that chroot.
    pub(super) fn path(&self, watch: u64) -> Option<(Chroot, String)> {
        let active = self.active.get(&watch)?;
        Some((active.root.clone(), active.root.to_client(&active.server_path)?.to_owned()))
    }

    /// Records that the client has read the node of a persistent watch again, at `read_zxid`.
    /// Ignores the read if the watch has had a newer `Resync` error, which needs a read of its own.
    pub(super) fn finish_resync(&mut self, resync: Resync, read_zxid: Zxid, oracle: &Oracle) {
        if let Some(ActiveWatch { known: KnownState::Persistent(checker), .. }) = self.active.get_mut(&resync.watch)
            && checker.resyncs == resync.number
        {
            checker.finish_resync(read_zxid, oracle);
        }
    }

    /// Removes the watches that have missed an event because an ACL denied reading the node. Such a
    /// watch guarantees nothing more.
    fn remove_withheld(&mut self, oracle: &Oracle) {
        self.active.retain(|_, active| {
            let has_missed_event = oracle.withheld_since(active.since).any(|path| active.depends_on(path));
            !oracle.allow_if(has_missed_event, Exception::WithheldFromWatch)
        });
    }

    /// Takes and checks all events that are ready.
    ///
    /// If `current_session` is given, also checks that the watches of earlier sessions have ended.
    pub(super) fn poll_events(
        &mut self,
        process: &Process,
        current_session: Option<SessionId>,
    ) -> Result<(), Violation> {
        let Some(waker) = self.waker.clone() else { return Ok(()) };
        process.oracle(|oracle| self.remove_withheld(oracle));
        let mut cx = Context::from_waker(&waker);
        let mut ended = Vec::new();
        for (id, active) in &mut self.active {
            let on_resync = |number| self.pending_resyncs.push(Resync { watch: *id, number });
            match active.drain_events(process, &mut cx, on_resync)? {
                WatchStatus::Active => active.check_session(process, current_session)?,
                WatchStatus::Ended => ended.push(*id),
            }
        }
        for watch in ended {
            self.active.remove(&watch);
        }
        Ok(())
    }

    /// Checks ZooKeeper's ordering guarantee for a read that has returned `stat`: the event for a
    /// change must arrive before any reply that shows the change.
    ///
    /// Call `poll_events` first. It removes the one-shot watches that have fired, so any that is
    /// still in `active` has not fired.
    pub(super) fn check_fired_before_read(
        &mut self,
        path: &str,
        stat: &Stat,
        oracle: &Oracle,
    ) -> Result<(), Violation> {
        for active in self.active.values_mut() {
            if let KnownState::Persistent(checker) = &mut active.known {
                if checker.watches_path(path) {
                    checker.check_reported_up_to(stat.mzxid, oracle)?;
                }
            } else if active.server_path == path && active.known.is_older_than(stat) {
                let what = format!("a read of {path} returned {stat:?} before the watch for {:?} fired", active.known);
                return Err(Violation::new("watch order", what));
            }
        }
        Ok(())
    }

    /// Checks that no watch has missed a change.
    pub(super) fn check_at_rest(&mut self, oracle: &Oracle) -> Result<(), Violation> {
        self.remove_withheld(oracle);
        for active in self.active.values_mut() {
            if let KnownState::Persistent(checker) = &mut active.known {
                checker.check_reported_up_to(oracle.last(), oracle)?;
            }
            let node = oracle.node(&active.server_path);
            if !active.known.is_current(node) {
                let what = format!(
                    "the watch on {} missed a change: the client knows {:?}, but the node is {node:?}",
                    active.server_path, active.known
                );
                return Err(Violation::new("watches", what));
            }
        }
        Ok(())
    }
}

impl ActiveWatch {
    /// Checks the events that are ready, and returns whether the watch has ended. At each `Resync`
    /// error, calls `on_resync` with the number of such errors so far.
    fn drain_events(
        &mut self,
        process: &Process,
        cx: &mut Context<'_>,
        mut on_resync: impl FnMut(u64),
    ) -> Result<WatchStatus, Violation> {
        loop {
            let event = match self.watcher.poll_event(cx) {
                Poll::Pending => return Ok(WatchStatus::Active),
                Poll::Ready(Ok(event)) => event,
                Poll::Ready(Err(error)) => {
                    process.count_in(self.known.name(), error_name(&error));
                    process.note(|| format!("hears of {}: {}", self.server_path, error.kind()));
                    if *error.kind() != ErrorKind::Resync {
                        return Ok(WatchStatus::Ended);
                    }
                    on_resync(self.begin_resync(&error)?);
                    continue;
                }
            };
            process.count_in(self.known.name(), names::event(event.kind));
            process.note(|| format!("hears {:?} of {}", event.kind, event.path));
            process.oracle(|oracle| self.check_event(&event, oracle))?;
            // A one-shot watch ends with its first event.
            if matches!(self.watcher, AnyWatcher::OneShot(_)) {
                return Ok(WatchStatus::Ended);
            }
        }
    }

    /// Checks a `Resync` error, and returns how many the watch has had.
    fn begin_resync(&mut self, error: &Error) -> Result<u64, Violation> {
        let is_own_path = error.path().is_some_and(|path| self.root.to_server(path) == self.server_path);
        match &mut self.known {
            KnownState::Persistent(checker) if is_own_path => {
                checker.begin_resync();
                Ok(checker.resyncs)
            }
            known => {
                let what = format!("the {} watch on {} failed with: {error}", known.name(), self.server_path);
                Err(Violation::new("events", what))
            }
        }
    }

    /// Checks that the watch has not outlived its session. Only a watch from a read-only server's
    /// local session may do so, and is then reassigned to `current_session`.
    fn check_session(&mut self, process: &Process, current_session: Option<SessionId>) -> Result<(), Violation> {
        if current_session.is_none() || self.session == current_session {
            return Ok(());
        }
        // Local sessions do not appear in the history.
        let is_global_session = |session| process.oracle(|oracle| oracle.session(session).is_some());
        if self.session.is_some_and(is_global_session) {
            let what = format!("the watch on {} is still active after its session has ended", self.server_path);
            return Err(Violation::new("watches", what));
        }
        self.session = current_session;
        Ok(())
    }

    /// Returns whether the watch needs the events of a node.
    fn depends_on(&self, path: &str) -> bool {
        match &self.known {
            KnownState::Persistent(checker) => checker.watches_path(path),
            KnownState::Data(_) | KnownState::Missing(_) | KnownState::Children(..) => path == self.server_path,
        }
    }

    fn check_event(&mut self, event: &WatchedEvent, oracle: &Oracle) -> Result<(), Violation> {
        let path = self.root.to_server(event.path.as_str()).into_owned();
        let violation = |what: String| Err(Violation::new("events", what));
        if let KnownState::Persistent(checker) = &mut self.known {
            return checker.check_event(event.kind, &path, event.zxid, oracle);
        }
        if path != self.server_path {
            return violation(format!("the watch on {} got an event for another path, {path}", self.server_path));
        }
        // An event that the server sends while it restores watches has no zxid.
        let is_allowed_repeat = self.may_fire_for_known_change && event.zxid.is_none();
        if self.history_explains(event.kind, oracle)
            || oracle.allow_if(is_allowed_repeat, Exception::ThrottledSetWatches)
        {
            return Ok(());
        }
        violation(format!("the watch on {path} got {:?}, but no change after {:?} explains it", event.kind, self.known))
    }

    /// Returns whether the history has a change that explains the event of a one-shot watch.
    fn history_explains(&self, kind: WatchedEventKind, oracle: &Oracle) -> bool {
        use WatchedEventKind::{NodeChildrenChanged, NodeCreated, NodeDataChanged, NodeDeleted};

        let states_since = |zxid| oracle.states(&self.server_path, zxid, oracle.last());
        match (&self.known, kind) {
            (KnownState::Data(mzxid), NodeDataChanged | NodeDeleted) => {
                states_since(*mzxid).iter().any(|state| state.is_none_or(|state| state.mzxid > *mzxid))
            }
            (KnownState::Children(_, pzxid), NodeChildrenChanged | NodeDeleted) => {
                states_since(*pzxid).iter().any(|state| state.is_none_or(|state| state.pzxid > *pzxid))
            }
            // The create that fired the watch may be older than the zxid in `Missing`. So this only
            // checks that the node has existed at some time.
            (KnownState::Missing(_), NodeCreated) => states_since(Zxid(0)).iter().any(Option::is_some),
            _ => false,
        }
    }
}

fn error_name(error: &Error) -> &'static str {
    match error.kind() {
        ErrorKind::Resync => "Resync",
        ErrorKind::Watch(WatchEnd::Session(_)) => "its session is over",
        ErrorKind::Watch(WatchEnd::Unsupported) => "unsupported",
        _ => names::UNCLASSIFIED,
    }
}
