//! Checks that a persistent watch reports exactly the committed changes, in order.
//!
//! The expected events come from the [`Oracle`]. A *position* is the index of the event that is due
//! next. Before 3.9, events have no zxid. So if `/a` was set twice, a `NodeDataChanged` may match
//! either change. The check therefore tracks all possible positions, and fails if an event matches
//! at none.
//!
//! A watch misses the changes during a disconnect, so the application must read the nodes again. A
//! *resync* lasts from the client's `Resync` error until that read. Afterwards, the watch only has
//! to report the changes that are newer than the read.

use std::collections::BTreeSet;

use zk_proto::{Zxid, path, session::WatchedEventKind};

use crate::sim::check::exceptions::Exception;
use crate::sim::{Change, Oracle, Violation};

#[derive(Debug)]
struct ExpectedEvent {
    zxid: Zxid,
    kind: WatchedEventKind,
    path: String,
}

#[derive(Debug)]
struct ReportedEvent {
    kind: WatchedEventKind,
    path: String,
    zxid: Option<Zxid>,
}

impl ReportedEvent {
    fn matches(&self, expected: &ExpectedEvent) -> bool {
        self.kind == expected.kind && self.path == expected.path && self.zxid.is_none_or(|zxid| zxid == expected.zxid)
    }
}

/// Checks the sequence of events of one persistent watch.
#[derive(Debug)]
pub(super) struct EventSequenceChecker {
    path: String,
    is_recursive: bool,
    /// The zxid at which the application last read the nodes. `None` during a resync.
    read_zxid: Option<Zxid>,
    expected: Vec<ExpectedEvent>,
    /// The last transaction that was taken from the oracle.
    loaded_until: Zxid,
    /// The indices into `expected` of the events that may be due next, in ascending order.
    positions: Vec<usize>,
    events_during_resync: Vec<ReportedEvent>,
    /// Whether one extra `NodeChildrenChanged` is allowed after a resync. If the watch has missed a
    /// child change, the client may notice the new `cversion` later, and report the change then.
    allows_late_child_event: bool,
    /// How many resyncs have begun. The caller uses it to ignore the read of an earlier resync.
    pub(super) resyncs: u64,
}

impl EventSequenceChecker {
    /// Starts checking a watch, which must report all changes after `read_zxid`. Its first event
    /// may also be for an earlier change, so every position up to there is possible.
    pub(super) fn new(path: &str, is_recursive: bool, read_zxid: Zxid, oracle: &Oracle) -> Self {
        let mut stream = Self {
            path: path.to_owned(),
            is_recursive,
            read_zxid: Some(read_zxid),
            expected: Vec::new(),
            loaded_until: Zxid(0),
            positions: Vec::new(),
            events_during_resync: Vec::new(),
            allows_late_child_event: false,
            resyncs: 0,
        };
        stream.load_changes(oracle);
        stream.positions = (0..=stream.first_after(read_zxid)).collect();
        stream
    }

    pub(super) const fn is_recursive(&self) -> bool {
        self.is_recursive
    }

    /// Returns whether the watch reports changes to a node's data.
    pub(super) fn watches_path(&self, path: &str) -> bool {
        path == self.path || (self.is_recursive && path::ancestors(path).any(|above| above == self.path))
    }

    pub(super) fn is_resyncing(&self) -> bool {
        self.read_zxid.is_none()
    }

    pub(super) fn begin_resync(&mut self) {
        self.read_zxid = None;
        self.events_during_resync.clear();
        self.resyncs += 1;
    }

    /// Records that the application has read the nodes again.
    pub(super) fn finish_resync(&mut self, read_zxid: Zxid, oracle: &Oracle) {
        self.load_changes(oracle);
        self.read_zxid = Some(read_zxid);
        let first_unread = self.first_after(read_zxid);
        self.allows_late_child_event = self.has_unreported_child_change(first_unread);
        self.positions = self.positions_after_resync(first_unread);
        self.events_during_resync.clear();
    }

    /// Returns whether the watch may have skipped a `NodeChildrenChanged` before index `end`.
    fn has_unreported_child_change(&self, end: usize) -> bool {
        let Some(&earliest_position) = self.positions.first() else { return false };
        let unreported = self.expected.get(earliest_position..end).unwrap_or_default();
        unreported.iter().any(|expected| expected.kind == WatchedEventKind::NodeChildrenChanged)
    }

    /// Returns the positions at which the watch may continue after the application's read.
    ///
    /// The last events of the resync may be newer than the read. Suppose the changes are A, B and
    /// C, the read shows only A, and the events for A and B have arrived. Then one event is newer
    /// than the read, so `newer_count` is 1, and C is due next. Without zxids that count is
    /// unknown, so this tries every one.
    fn positions_after_resync(&self, first_unread: usize) -> Vec<usize> {
        let events = &self.events_during_resync;
        let mut positions = Vec::new();
        for newer_count in 0..=events.len() {
            let newer_events = &events[events.len() - newer_count..];
            if self.are_expected_from(first_unread, newer_events) {
                positions.push(first_unread + newer_count);
            }
        }
        positions
    }

    /// Returns whether `events` match the expected events that begin at index `first`.
    fn are_expected_from(&self, first: usize, events: &[ReportedEvent]) -> bool {
        let Some(expected) = self.expected.get(first..first + events.len()) else { return false };
        events.iter().zip(expected).all(|(event, expected)| event.matches(expected))
    }

    /// Checks an event. `path` is the server's path.
    pub(super) fn check_event(
        &mut self,
        kind: WatchedEventKind,
        path: &str,
        zxid: Option<Zxid>,
        oracle: &Oracle,
    ) -> Result<(), Violation> {
        self.load_changes(oracle);
        let event = ReportedEvent { kind, path: path.to_owned(), zxid };
        // A recursive watch reports the children themselves, and never `NodeChildrenChanged`.
        let is_in_scope =
            self.watches_path(path) && !(self.is_recursive && kind == WatchedEventKind::NodeChildrenChanged);
        if !is_in_scope {
            return Err(self.unexpected_event(&event));
        }
        // Even 3.9 omits the zxid when it replays a missed event, as for a one-shot watch that
        // `setWatches` restores. The client passes that event to all watches of the path, including
        // this one. It is outside of this watch's sequence, so skip it.
        if oracle.allow_if(oracle.events_have_zxids && zxid.is_none(), Exception::ReplayedEvent) {
            return Ok(());
        }
        if self.is_resyncing() { self.check_during_resync(event) } else { self.check_is_due(&event, oracle) }
    }

    /// During a resync the position is unknown. So an event with a zxid only has to match some
    /// change, and an event without one is accepted unchecked.
    fn check_during_resync(&mut self, event: ReportedEvent) -> Result<(), Violation> {
        let is_known = event.zxid.is_none() || self.expected.iter().any(|expected| event.matches(expected));
        let result = if is_known { Ok(()) } else { Err(self.unexpected_event(&event)) };
        self.events_during_resync.push(event);
        result
    }

    /// Checks that the event is due at some position, and advances past it. Only child events
    /// have exceptions.
    fn check_is_due(&mut self, event: &ReportedEvent, oracle: &Oracle) -> Result<(), Violation> {
        let positions = self.positions_after(event);
        // If the event is due nowhere, any position that remains takes it for a duplicate.
        let is_due = self.positions.iter().filter_map(|at| self.expected.get(*at)).any(|due| event.matches(due));
        if is_due || oracle.allow_if(!positions.is_empty(), Exception::RepeatedChildEvent) {
            self.positions = positions;
            return Ok(());
        }
        let may_be_late_child_event = event.kind == WatchedEventKind::NodeChildrenChanged && event.zxid.is_none();
        if oracle.allow_if(may_be_late_child_event && self.allows_late_child_event, Exception::LateChildEvent) {
            self.allows_late_child_event = false;
            return Ok(());
        }
        Err(self.unexpected_event(event))
    }

    /// Returns the positions at which the watch may be after this event, in ascending order.
    fn positions_after(&self, event: &ReportedEvent) -> Vec<usize> {
        let matches_at = |index: usize| self.expected.get(index).is_some_and(|expected| event.matches(expected));
        // A change of a node's children may be reported twice if the server has both a recursive
        // watch and a watch on the node itself.
        let may_be_duplicate = event.kind == WatchedEventKind::NodeChildrenChanged;
        let mut positions = BTreeSet::new();
        for &position in &self.positions {
            if matches_at(position) {
                positions.insert(position + 1);
            }
            if may_be_duplicate && position > 0 && matches_at(position - 1) {
                positions.insert(position);
            }
        }
        positions.into_iter().collect()
    }

    fn unexpected_event(&self, event: &ReportedEvent) -> Violation {
        let ReportedEvent { kind, path, zxid } = event;
        let expected = self.positions.last().and_then(|next| self.expected.get(*next));
        let what = format!("the watch on {} got {kind:?} for {path} at {zxid:?}, expected {expected:?}", self.path);
        Violation::new("events", what)
    }

    /// Checks that the watch has reported all changes up to `seen`, except those that the
    /// application has read. Checks nothing during a resync.
    ///
    /// `seen` is the run's last zxid, or comes from a reply: a server must send an event before any
    /// reply that shows the change.
    pub(super) fn check_reported_up_to(&mut self, seen: Zxid, oracle: &Oracle) -> Result<(), Violation> {
        self.load_changes(oracle);
        let Some(read_zxid) = self.read_zxid else { return Ok(()) };
        let required = self.first_after(seen);
        let were_read = required <= self.first_after(read_zxid);
        let were_reported = self.positions.iter().any(|position| *position >= required);
        if were_read || were_reported {
            return Ok(());
        }
        let missing = self.positions.last().and_then(|next| self.expected.get(*next));
        Err(Violation::new("watches", format!("the watch on {} has not reported {missing:?}", self.path)))
    }

    /// Returns the index of the first event after a transaction.
    fn first_after(&self, zxid: Zxid) -> usize {
        self.expected.partition_point(|expected| expected.zxid <= zxid)
    }

    /// Appends the expected events for the changes that were committed since the last call.
    fn load_changes(&mut self, oracle: &Oracle) {
        for change in oracle.changes_since(self.loaded_until) {
            if let Some((kind, path)) = self.event_for(change) {
                self.expected.push(ExpectedEvent { zxid: change.zxid, kind, path });
            }
        }
        self.loaded_until = oracle.last().max(self.loaded_until);
    }

    /// Returns the event that the watch must report for a change, if any.
    ///
    /// A `Change` is the creation, deletion or data change of one node, so this derives the
    /// parent's `NodeChildrenChanged` from it.
    fn event_for(&self, change: &Change) -> Option<(WatchedEventKind, String)> {
        let Change { path, kind, .. } = change;
        if path.as_ref() == self.path {
            return Some((*kind, self.path.clone()));
        }
        if self.is_recursive {
            return path::ancestors(path).any(|above| above == self.path).then(|| (*kind, path.to_string()));
        }
        let changes_children = matches!(kind, WatchedEventKind::NodeCreated | WatchedEventKind::NodeDeleted)
            && path::parent(path) == Some(&self.path);
        changes_children.then(|| (WatchedEventKind::NodeChildrenChanged, self.path.clone()))
    }
}

#[cfg(test)]
mod tests {
    use WatchedEventKind::{NodeChildrenChanged, NodeCreated, NodeDataChanged, NodeDeleted};

    use super::*;

    /// Transactions 1 to 5.
    const HISTORY: &str = "+/a +/a/b =/a -/a/b -/a";

    /// Returns the oracle as it is before transaction 1, for a watch that is set before any change.
    fn empty_history() -> Oracle {
        Oracle::new(true)
    }

    fn check_events(
        stream: &mut EventSequenceChecker,
        events: &[(WatchedEventKind, &str, i64)],
        oracle: &Oracle,
    ) -> Result<(), Violation> {
        events.iter().try_for_each(|(kind, path, zxid)| stream.check_event(*kind, path, Some(Zxid(*zxid)), oracle))
    }

    /// The events (kind, path, zxid) that `HISTORY` causes for a watch on `/a`.
    const PERSISTENT: [(WatchedEventKind, &str, i64); 5] = [
        (NodeCreated, "/a", 1),
        (NodeChildrenChanged, "/a", 2),
        (NodeDataChanged, "/a", 3),
        (NodeChildrenChanged, "/a", 4),
        (NodeDeleted, "/a", 5),
    ];
    const RECURSIVE: [(WatchedEventKind, &str, i64); 5] = [
        (NodeCreated, "/a", 1),
        (NodeCreated, "/a/b", 2),
        (NodeDataChanged, "/a", 3),
        (NodeDeleted, "/a/b", 4),
        (NodeDeleted, "/a", 5),
    ];

    /// The check must notice any one missing event: either the next event does not match, or
    /// `check_reported_up_to` finds a change that is still due.
    #[test]
    fn a_watch_must_report_every_change() {
        let oracle = Oracle::with_history(HISTORY);
        for (is_recursive, events) in [(false, PERSISTENT), (true, RECURSIVE)] {
            let stream = || EventSequenceChecker::new("/a", is_recursive, Zxid(0), &empty_history());
            let mut complete = stream();
            check_events(&mut complete, &events, &oracle).unwrap();
            assert_eq!(complete.check_reported_up_to(Zxid(5), &oracle), Ok(()));

            for left_out in 0..events.len() {
                let mut incomplete = stream();
                let rest = [&events[..left_out], &events[left_out + 1..]].concat();
                let reported = check_events(&mut incomplete, &rest, &oracle);
                assert!(
                    reported.is_err() || incomplete.check_reported_up_to(Zxid(5), &oracle).is_err(),
                    "the missing event {left_out} was not noticed (recursive: {is_recursive})"
                );
            }
        }
    }

    #[test]
    fn a_watch_must_not_report_a_change_that_did_not_happen() {
        let oracle = Oracle::with_history(HISTORY);
        // Transaction 1 creates `/a`. These events have the wrong kind, path and zxid, in turn.
        for event in [(NodeDeleted, "/a", 1), (NodeCreated, "/b", 1), (NodeCreated, "/a", 2)] {
            let mut stream = EventSequenceChecker::new("/a", false, Zxid(0), &empty_history());
            assert_eq!(check_events(&mut stream, &[event], &oracle).unwrap_err().check, "events");
        }
    }

    #[test]
    fn an_event_without_a_zxid_may_be_a_duplicate() {
        let oracle = Oracle::with_history_before_3_9("+/a +/a/b +/a/c =/a +/a/d =/a");
        // The application has read up to transaction 4. Then 5 creates a child, and 6 sets the
        // data. A second event for 5 is allowed, but must not count as the event for 6.
        let mut stream = EventSequenceChecker::new("/a", false, Zxid(4), &oracle);

        stream.check_event(NodeChildrenChanged, "/a", None, &oracle).unwrap();
        stream.check_event(NodeChildrenChanged, "/a", None, &oracle).unwrap();
        assert_eq!(stream.check_reported_up_to(Zxid(6), &oracle).unwrap_err().check, "watches");
        stream.check_event(NodeDataChanged, "/a", None, &oracle).unwrap();

        assert_eq!(stream.check_reported_up_to(Zxid(6), &oracle), Ok(()));
    }

    #[test]
    fn one_late_child_event_is_allowed_if_the_watch_missed_a_child_change() {
        // Only the first history changes the children of `/a`, so only it allows a late event.
        for (history, allowed) in [("+/a +/a/b =/a", 1), ("+/a =/a =/a", 0)] {
            let oracle = Oracle::with_history_before_3_9(history);
            let mut stream = EventSequenceChecker::new("/a", false, Zxid(1), &oracle);
            stream.begin_resync();
            stream.finish_resync(Zxid(3), &oracle);

            // The read has covered all three changes, so no event is due. Offer two anyway.
            let accepted = (0..2).filter(|_| stream.check_event(NodeChildrenChanged, "/a", None, &oracle).is_ok());

            assert_eq!(accepted.count(), allowed, "{history}");
        }
    }

    #[test]
    fn after_a_resync_a_watch_must_report_unread_changes() {
        let oracle = Oracle::with_history(HISTORY);
        let resyncing_stream = || {
            let mut stream = EventSequenceChecker::new("/a", false, Zxid(0), &empty_history());
            stream.begin_resync();
            stream
        };
        // This watch reports nothing. That becomes a violation when the resync ends, because the
        // read covers only changes 1 to 3.
        let mut silent = resyncing_stream();
        assert_eq!(silent.check_reported_up_to(Zxid(5), &oracle), Ok(()), "nothing is due during a resync");
        silent.finish_resync(Zxid(3), &oracle);
        assert_eq!(silent.check_reported_up_to(Zxid(5), &oracle).unwrap_err().check, "watches");

        // Events 3 and 4 arrive during the resync, and the read covers change 3. So only event 5 is
        // still due.
        let mut during_resync = resyncing_stream();
        check_events(&mut during_resync, &PERSISTENT[2..4], &oracle).unwrap();
        during_resync.finish_resync(Zxid(3), &oracle);
        assert!(during_resync.check_reported_up_to(Zxid(5), &oracle).is_err());
        check_events(&mut during_resync, &PERSISTENT[4..], &oracle).unwrap();
        assert_eq!(during_resync.check_reported_up_to(Zxid(5), &oracle), Ok(()));
    }
}
