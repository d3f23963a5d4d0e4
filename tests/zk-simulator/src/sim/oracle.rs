//! The committed history of the ensemble, as a tree with all past states.
//!
//! It is built from the committed transactions by the rules of the protocol, independently of the
//! server's code, so that a bug in either shows as a difference. Every node keeps all its past
//! states, so a check can ask for the state at any transaction. The oracle also keeps a summary
//! of each session ([`Life`]) and of each transaction ([`Deed`]). `commit` adds to the history.
//!
//! The oracle also records the effects of two faults, for which checks must allow:
//!
//! * A node is *hidden* while its ACL lets no client read it. Servers *withhold* its watch events.
//! * A write is *late* if a stalled server held it back, so that it was committed after later
//!   requests of its session.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use bytes::Bytes;
use zk_proto::{Instant, SessionId, Zxid, path, record::Stat, session::WatchedEventKind};

use super::{
    check::exceptions::{Exception, ExceptionCounts},
    ensemble::{Effect, ReleaseOrder, Transaction},
    report::Violation,
};

/// Everything that was committed in a run: the source of truth for all checks.
#[derive(Debug, Default)]
pub struct Oracle {
    /// Each late write, with the stall that held it back.
    late_writes: BTreeMap<Zxid, StallId>,
    /// The current stall, and the session whose writes it holds back.
    stall: Option<(SessionId, StallId)>,
    /// The last stall that has released late writes.
    released_stall: StallId,
    /// The process that has last connected with each session.
    processes: BTreeMap<SessionId, u32>,
    pub(crate) exceptions: ExceptionCounts,
    /// Each node's states, with the transaction that caused them. `None` marks a deletion.
    nodes: BTreeMap<Arc<str>, Vec<(Zxid, Option<NodeState>)>>,
    children: BTreeMap<Arc<str>, BTreeSet<Arc<str>>>,
    sessions: BTreeMap<SessionId, Life>,
    changes: Vec<Change>,
    /// What each transaction did.
    transactions: BTreeMap<Zxid, Deed>,
    /// The transactions that wrote each non-empty value.
    writes_by_payload: BTreeMap<Bytes, Vec<Zxid>>,
    /// The nodes that no client may read.
    hidden: BTreeSet<Arc<str>>,
    /// For each formerly hidden node, the last transaction at which it was hidden.
    hidden_until: BTreeMap<Arc<str>, Zxid>,
    /// Servers send no watch event when a hidden node or its child list changes, so checks must not
    /// expect one. This lists the zxid and the node of each such change.
    withheld_events: Vec<(Zxid, Arc<str>)>,
    /// The last committed transaction.
    last: Zxid,
    /// Whether the servers put the zxid of the change into watch events, as 3.9 and later do.
    pub(crate) events_have_zxids: bool,
}

impl Oracle {
    /// Creates an empty history.
    pub(crate) fn new(events_have_zxids: bool) -> Self {
        Self { events_have_zxids, ..Self::default() }
    }

    /// Returns whether watch events carry the zxid of the change. ZooKeeper 3.9 sends it, except
    /// for changes that happened while the client was disconnected.
    pub fn tells_zxid(&self) -> bool {
        self.events_have_zxids
    }

    /// Records a node that exists before the first transaction.
    pub(crate) fn add_initial_node(&mut self, node_path: &str, data: Option<Bytes>, stat: &Stat) {
        let state = NodeState {
            data,
            czxid: stat.czxid,
            mzxid: stat.mzxid,
            pzxid: stat.pzxid,
            version: stat.version,
            cversion: stat.cversion,
            aversion: stat.aversion,
            owner: stat.ephemeral_owner,
            children: stat.num_children,
        };
        let node_path: Arc<str> = node_path.into();
        if let Some(parent) = path::parent(&node_path) {
            self.children.entry(parent.into()).or_default().insert(node_path.clone());
        }
        self.nodes.insert(node_path, vec![(Zxid(0), Some(state))]);
    }

    /// Returns the zxid of the last committed transaction.
    pub fn last(&self) -> Zxid {
        self.last
    }

    /// Returns the current state of a node, or `None` if it does not exist.
    pub fn node(&self, path: &str) -> Option<&NodeState> {
        let (_since, state) = self.nodes.get(path)?.last()?;
        state.as_ref()
    }

    /// Returns the state of a node after a transaction.
    pub fn node_at(&self, path: &str, zxid: Zxid) -> Option<&NodeState> {
        let states = self.nodes.get(path)?;
        let first_later = states.partition_point(|(since, _)| *since <= zxid);
        let (_since, state) = states[..first_later].last()?;
        state.as_ref()
    }

    /// Returns the data of a node, which is empty if it is null or the node does not exist.
    pub(crate) fn data(&self, path: &str) -> &[u8] {
        self.data_at(path, self.last)
    }

    /// As [`data`](Self::data), after a transaction.
    pub(crate) fn data_at(&self, path: &str, zxid: Zxid) -> &[u8] {
        self.node_at(path, zxid).and_then(|node| node.data.as_deref()).unwrap_or_default()
    }

    /// Returns all states of a node from zxid `from` to zxid `to`, inclusive. The first is
    /// `node_at(path, from)`. `None` means that the node did not exist.
    pub fn states(&self, path: &str, from: Zxid, to: Zxid) -> Vec<Option<&NodeState>> {
        let Some(states) = self.nodes.get(path) else { return vec![None] };
        let first_later = states.partition_point(|(since, _)| *since <= from);
        let later = states[first_later..].iter().take_while(|(since, _)| *since <= to);
        let mut found = vec![self.node_at(path, from)];
        found.extend(later.map(|(_, state)| state.as_ref()));
        found
    }

    /// Returns a node's states from `zxid` on, and skips the periods in which it was absent.
    pub(crate) fn existing_states_since(&self, path: &str, zxid: Zxid) -> impl Iterator<Item = &NodeState> {
        self.states(path, zxid, self.last()).into_iter().flatten()
    }

    /// Returns whether a node was absent at `zxid`, or at any later time.
    pub(crate) fn was_ever_absent_since(&self, path: &str, zxid: Zxid) -> bool {
        self.states(path, zxid, self.last()).iter().any(Option::is_none)
    }

    /// Returns the paths of all nodes that exist now.
    pub fn paths(&self) -> impl Iterator<Item = &str> {
        let existing = self.nodes.iter().filter(|(_, states)| states.last().is_some_and(|(_, state)| state.is_some()));
        existing.map(|(path, _)| path.as_ref())
    }

    /// Returns the paths of a node's children.
    pub fn children(&self, path: &str) -> impl Iterator<Item = &str> {
        self.children.get(path).into_iter().flatten().map(AsRef::as_ref)
    }

    /// Returns a session.
    pub fn session(&self, session: SessionId) -> Option<&Life> {
        self.sessions.get(&session)
    }

    pub(crate) fn is_alive(&self, session: SessionId) -> bool {
        self.session(session).is_some_and(|life| life.ended.is_none())
    }

    /// Returns all sessions.
    pub fn sessions(&self) -> impl Iterator<Item = (SessionId, &Life)> {
        self.sessions.iter().map(|(id, life)| (*id, life))
    }

    /// Returns the changes after a transaction, in order.
    pub fn changes_since(&self, zxid: Zxid) -> &[Change] {
        &self.changes[self.changes.partition_point(|change| change.zxid <= zxid)..]
    }

    /// Returns what a transaction did, if one has this zxid.
    pub fn deed(&self, zxid: Zxid) -> Option<&Deed> {
        self.transaction(zxid)
    }

    /// Returns what a transaction did. The public API offers this as [`deed`](Self::deed).
    pub(crate) fn transaction(&self, zxid: Zxid) -> Option<&Deed> {
        self.transactions.get(&zxid)
    }

    pub(crate) fn is_late_write(&self, zxid: Zxid) -> bool {
        self.late_writes.contains_key(&zxid)
    }

    /// Returns the stall that held a transaction back, if that is a late write.
    pub(crate) fn stall_of_write(&self, zxid: Zxid) -> Option<StallId> {
        self.late_writes.get(&zxid).copied()
    }

    /// Returns the stall that holds back the writes of `session` now.
    pub(crate) fn stall_of_session(&self, session: SessionId) -> Option<StallId> {
        self.stall.filter(|(stalled, _)| *stalled == session).map(|(_, stall)| stall)
    }

    pub(crate) fn begin_stall(&mut self, session: SessionId) {
        self.stall = Some((session, StallId { began_after: self.last }));
    }

    pub(crate) fn end_stall(&mut self, order: ReleaseOrder) {
        if let (Some((_, stall)), ReleaseOrder::HandshakesFirst) = (self.stall.take(), order) {
            self.released_stall = stall;
        }
    }

    pub(crate) fn set_process(&mut self, session: SessionId, process: u32) {
        self.processes.insert(session, process);
    }

    pub(crate) fn process_of(&self, session: SessionId) -> Option<u32> {
        self.processes.get(&session).copied()
    }

    /// Counts a use of `exception` if it `applies`, and returns whether it does. Call this only
    /// after the check's normal conditions have failed, so that the count shows the need for it.
    /// An exception that skips a whole check counts the skipped checks instead.
    pub(crate) fn allow_if(&self, applies: bool, exception: Exception) -> bool {
        if applies {
            self.exceptions.count(exception);
        }
        applies
    }

    /// Returns the transactions that wrote this data into a node.
    pub fn writes_of(&self, data: &[u8]) -> &[Zxid] {
        self.writes_by_payload.get(data).map_or(&[], Vec::as_slice)
    }

    pub(crate) fn set_hidden(&mut self, path: &str, is_hidden: bool) {
        if is_hidden {
            self.hidden.insert(path.into());
        } else if let Some(path) = self.hidden.take(path) {
            self.hidden_until.insert(path, self.last);
        }
    }

    /// Returns whether the node was hidden at transaction `zxid`, or at any time since.
    pub(crate) fn was_hidden_since(&self, path: &str, zxid: Zxid) -> bool {
        self.hidden.contains(path) || self.hidden_until.get(path).is_some_and(|until| *until >= zxid)
    }

    /// Returns the path of each watch event that servers have withheld after `zxid`.
    pub(crate) fn withheld_since(&self, zxid: Zxid) -> impl Iterator<Item = &str> {
        self.withheld_events.iter().rev().take_while(move |(at, _)| *at > zxid).map(|(_, path)| &**path)
    }

    /// Applies a committed transaction. Fails if it contradicts the history.
    pub(crate) fn commit(&mut self, transaction: &Transaction) -> Result<(), Violation> {
        let Transaction { zxid, at, session, effects, is_late } = transaction;
        let zxid = *zxid;
        let session = *session;
        if zxid <= self.last {
            return Err(violation(zxid, format!("its zxid is not above the previous one, {}", self.last)));
        }
        self.last = zxid;
        if *is_late {
            self.late_writes.insert(zxid, self.released_stall);
        }
        for effect in effects {
            match effect {
                Effect::Began { timeout_ms } => self.begin_session(zxid, session, *timeout_ms)?,
                Effect::Ended => self.end_session(zxid, session, *at)?,
                Effect::Created { path, data, owner } => self.create(zxid, path, data.clone(), *owner)?,
                Effect::Deleted { path } => self.delete(zxid, path)?,
                Effect::DataSet { path, data, version } => self.set_data(zxid, path, data.clone(), *version)?,
                Effect::AclSet { path, version } => self.set_acl(zxid, path, *version)?,
            }
        }
        let paths = effects.iter().filter_map(changed_path).cloned().collect();
        self.transactions.insert(zxid, Deed { session, is_effective: !effects.is_empty(), paths });
        self.check_ephemerals_deleted(zxid, session)
    }

    /// Checks that a transaction that has ended a session has deleted all its ephemeral nodes.
    fn check_ephemerals_deleted(&self, zxid: Zxid, session: SessionId) -> Result<(), Violation> {
        let Some(life) = self.sessions.get(&session) else { return Ok(()) };
        let has_just_ended = life.ended.is_some_and(|(ended, _)| ended == zxid);
        match life.ephemerals.first() {
            Some(path) if has_just_ended => Err(violation(zxid, format!("{path} outlives its session {session}"))),
            Some(_) | None => Ok(()),
        }
    }

    fn begin_session(&mut self, zxid: Zxid, session: SessionId, timeout_ms: i32) -> Result<(), Violation> {
        let life = Life { began: zxid, timeout_ms, ended: None, ephemerals: BTreeSet::new() };
        if self.sessions.insert(session, life).is_some() {
            return Err(violation(zxid, format!("session {session} begins again")));
        }
        Ok(())
    }

    fn end_session(&mut self, zxid: Zxid, session: SessionId, at: Instant) -> Result<(), Violation> {
        let Some(life) = self.live_session_mut(session) else {
            return Err(violation(zxid, format!("session {session} ends although it is not alive")));
        };
        life.ended = Some((zxid, at));
        Ok(())
    }

    fn live_session_mut(&mut self, session: SessionId) -> Option<&mut Life> {
        self.sessions.get_mut(&session).filter(|life| life.ended.is_none())
    }

    fn create(
        &mut self,
        zxid: Zxid,
        path: &Arc<str>,
        data: Option<Bytes>,
        owner: Option<SessionId>,
    ) -> Result<(), Violation> {
        if self.node(path).is_some() {
            return Err(violation(zxid, format!("{path} is created although it already exists")));
        }
        let parent: Arc<str> = path::parent(path).unwrap_or("/").into();
        let mut parent_state = self.existing_node(zxid, &parent)?;
        if let Some(owner) = owner {
            let Some(life) = self.live_session_mut(owner) else {
                return Err(violation(zxid, format!("{path} is created by session {owner}, which is not alive")));
            };
            life.ephemerals.insert(path.clone());
        }
        parent_state.cversion = parent_state.cversion.wrapping_add(1);
        parent_state.children += 1;
        parent_state.pzxid = zxid;
        self.push_state(zxid, &parent, Some(parent_state));
        self.children.entry(parent).or_default().insert(path.clone());
        self.index_payload(zxid, data.as_ref());
        let state = NodeState {
            data,
            czxid: zxid,
            mzxid: zxid,
            pzxid: zxid,
            version: 0,
            cversion: 0,
            aversion: 0,
            owner: owner.unwrap_or_default(),
            children: 0,
        };
        self.push_state(zxid, path, Some(state));
        self.record_change(zxid, path, WatchedEventKind::NodeCreated);
        Ok(())
    }

    fn delete(&mut self, zxid: Zxid, path: &Arc<str>) -> Result<(), Violation> {
        let state = self.existing_node(zxid, path)?;
        if state.children > 0 {
            return Err(violation(zxid, format!("{path} is deleted although it has children")));
        }
        let parent: Arc<str> = path::parent(path).unwrap_or("/").into();
        let mut parent_state = self.existing_node(zxid, &parent)?;
        parent_state.cversion = parent_state.cversion.wrapping_add(1);
        parent_state.children -= 1;
        parent_state.pzxid = zxid;
        self.push_state(zxid, &parent, Some(parent_state));
        if let Some(children) = self.children.get_mut(&parent) {
            children.remove(path);
        }
        if let Some(life) = self.sessions.get_mut(&state.owner) {
            life.ephemerals.remove(path);
        }
        self.push_state(zxid, path, None);
        self.record_change(zxid, path, WatchedEventKind::NodeDeleted);
        Ok(())
    }

    fn set_data(&mut self, zxid: Zxid, path: &Arc<str>, data: Option<Bytes>, version: i32) -> Result<(), Violation> {
        let mut state = self.existing_node(zxid, path)?;
        state.version = state.version.wrapping_add(1);
        if state.version != version {
            return Err(violation(zxid, format!("{path} gets version {version} instead of {}", state.version)));
        }
        self.index_payload(zxid, data.as_ref());
        state.data = data;
        state.mzxid = zxid;
        self.push_state(zxid, path, Some(state));
        self.record_change(zxid, path, WatchedEventKind::NodeDataChanged);
        Ok(())
    }

    fn set_acl(&mut self, zxid: Zxid, path: &Arc<str>, version: i32) -> Result<(), Violation> {
        let mut state = self.existing_node(zxid, path)?;
        state.aversion = state.aversion.wrapping_add(1);
        if state.aversion != version {
            return Err(violation(zxid, format!("{path} gets ACL version {version} instead of {}", state.aversion)));
        }
        self.push_state(zxid, path, Some(state));
        Ok(())
    }

    /// Appends a change to the history. Also records which of its watch events an ACL suppresses.
    fn record_change(&mut self, zxid: Zxid, path: &Arc<str>, kind: WatchedEventKind) {
        // A creation or deletion also triggers the child watches of the parent.
        if kind != WatchedEventKind::NodeDataChanged
            && let Some(parent) = path::parent(path)
        {
            self.withhold_if_unreadable(zxid, parent);
        }
        self.withhold_if_unreadable(zxid, path);
        if kind == WatchedEventKind::NodeDeleted {
            // The ACL is gone with the node, so a new node at this path is readable.
            self.set_hidden(path, false);
        }
        self.changes.push(Change { zxid, path: path.clone(), kind });
    }

    fn withhold_if_unreadable(&mut self, zxid: Zxid, path: &str) {
        if let Some(path) = self.hidden.get(path) {
            self.withheld_events.push((zxid, path.clone()));
        }
    }

    /// Lets checks find the transactions that wrote a given value.
    fn index_payload(&mut self, zxid: Zxid, data: Option<&Bytes>) {
        if let Some(data) = data.filter(|data| !data.is_empty()) {
            self.writes_by_payload.entry(data.clone()).or_default().push(zxid);
        }
    }

    fn existing_node(&self, zxid: Zxid, path: &str) -> Result<NodeState, Violation> {
        self.node(path).cloned().ok_or_else(|| violation(zxid, format!("{path} is changed although it does not exist")))
    }

    fn push_state(&mut self, zxid: Zxid, path: &Arc<str>, state: Option<NodeState>) {
        let states = self.nodes.entry(path.clone()).or_default();
        // If a transaction changes a node several times, keep only the final state.
        match states.last_mut() {
            Some((last, old)) if *last == zxid => *old = state,
            Some(_) | None => states.push((zxid, state)),
        }
    }
}

fn changed_path(effect: &Effect) -> Option<&Arc<str>> {
    match effect {
        Effect::Created { path, .. }
        | Effect::Deleted { path }
        | Effect::DataSet { path, .. }
        | Effect::AclSet { path, .. } => Some(path),
        Effect::Began { .. } | Effect::Ended => None,
    }
}

fn violation(zxid: Zxid, what: String) -> Violation {
    Violation::new("history", format!("transaction {zxid}: {what}"))
}

/// Identifies a server's stall by the last transaction before it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct StallId {
    pub(crate) began_after: Zxid,
}

/// The state of a node between two transactions that changed it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeState {
    /// Its data. Null and empty data differ.
    pub data: Option<Bytes>,
    /// The transaction that created it.
    pub czxid: Zxid,
    /// The transaction that last set its data.
    pub mzxid: Zxid,
    /// The transaction that last created or deleted a child.
    pub pzxid: Zxid,
    /// How often its data was set.
    pub version: i32,
    /// How often children were created or deleted.
    pub cversion: i32,
    /// How often its access control list was set.
    pub aversion: i32,
    /// The session that owns it if it is ephemeral; otherwise zero.
    pub owner: SessionId,
    /// How many children it has.
    pub children: i32,
}

impl NodeState {
    /// Returns whether `stat` describes this state.
    pub fn is_shown_by(&self, stat: &Stat) -> bool {
        let data_length = self.data.as_ref().map_or(0, Bytes::len);
        (self.czxid, self.mzxid, self.pzxid) == (stat.czxid, stat.mzxid, stat.pzxid)
            && (self.version, self.cversion, self.aversion) == (stat.version, stat.cversion, stat.aversion)
            && (self.owner, self.children) == (stat.ephemeral_owner, stat.num_children)
            && i32::try_from(data_length) == Ok(stat.data_length)
    }
}

/// The committed history of one session.
#[derive(Clone, Debug)]
pub struct Life {
    /// The transaction that created it.
    pub began: Zxid,
    /// The first timeout that it was granted.
    pub timeout_ms: i32,
    /// The transaction that ended it, and the time of its commit.
    pub ended: Option<(Zxid, Instant)>,
    /// Its ephemeral nodes.
    pub ephemerals: BTreeSet<Arc<str>>,
}

/// A change that triggers watches.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    /// The transaction.
    pub zxid: Zxid,
    /// The path of the node.
    pub path: Arc<str>,
    /// The kind of change.
    pub kind: WatchedEventKind,
}

/// A summary of one committed transaction.
#[derive(Clone, Debug)]
pub struct Deed {
    /// The session that requested the transaction, or that the transaction ends. Zero for the
    /// servers' own transactions.
    pub session: SessionId,
    /// Whether it had an effect.
    pub is_effective: bool,
    /// The nodes that it created, deleted or set.
    pub paths: BTreeSet<Arc<str>>,
}

#[cfg(test)]
mod tests {
    use zk_proto::record::Stat;

    use super::*;

    const SESSION: SessionId = SessionId(7);

    impl Oracle {
        /// Like [`Self::with_history`], for servers whose watch events carry no zxid.
        pub(crate) fn with_history_before_3_9(steps: &str) -> Self {
            Self { events_have_zxids: false, ..Self::with_history(steps) }
        }

        /// Returns a history with one transaction for each step: `+/a` creates a node, `=/a` sets
        /// its data, and `-/a` deletes it. A comma joins the changes of one transaction.
        pub(crate) fn with_history(steps: &str) -> Self {
            let mut oracle = Self { events_have_zxids: true, ..Self::default() };
            oracle.add_initial_node("/", None, &Stat::default());
            oracle.commit_steps(steps);
            oracle
        }

        /// Continues the [history](Self::with_history). A step that ends with `!` is a late write.
        pub(crate) fn commit_steps(&mut self, steps: &str) {
            for step in steps.split_whitespace() {
                let effect = |change: &str| match change.split_at(1) {
                    ("+", path) => created(path, None),
                    ("-", path) => deleted(path),
                    (_, path) => {
                        Effect::DataSet { path: path.into(), data: None, version: self.node(path).unwrap().version + 1 }
                    }
                };
                let effects = step.trim_end_matches('!').split(',').map(effect).collect();
                let zxid = Zxid(self.last.0 + 1);
                let is_late = step.ends_with('!');
                self.commit(&Transaction { zxid, at: Instant::ORIGIN, session: SESSION, effects, is_late }).unwrap();
            }
        }
    }

    /// Returns a history with only the root node, in which zxid 1 has begun `SESSION`.
    fn oracle_with_session() -> Oracle {
        let mut oracle = Oracle::with_history("");
        commit(&mut oracle, 1, vec![Effect::Began { timeout_ms: 5_000 }]).unwrap();
        oracle
    }

    fn commit(oracle: &mut Oracle, zxid: i64, effects: Vec<Effect>) -> Result<(), Violation> {
        oracle.commit(&Transaction { zxid: Zxid(zxid), at: Instant::ORIGIN, session: SESSION, effects, is_late: false })
    }

    fn created(path: &str, owner: Option<SessionId>) -> Effect {
        Effect::Created { path: path.into(), data: Some(Bytes::copy_from_slice(path.as_bytes())), owner }
    }

    fn deleted(path: &str) -> Effect {
        Effect::Deleted { path: path.into() }
    }

    #[test]
    fn an_ephemeral_node_lives_as_long_as_its_session_and_no_longer() {
        let mut oracle = oracle_with_session();
        commit(&mut oracle, 2, vec![created("/e", Some(SESSION))]).unwrap();
        // The session ends, but its node is not deleted.
        let leaked = commit(&mut oracle, 3, vec![Effect::Ended]);
        assert!(leaked.unwrap_err().what.contains("outlives"));

        let mut oracle = oracle_with_session();
        commit(&mut oracle, 2, vec![created("/e", Some(SESSION))]).unwrap();
        commit(&mut oracle, 3, vec![Effect::Ended, deleted("/e")]).unwrap();
        // The session has ended correctly, but then creates another node.
        let after_end = commit(&mut oracle, 4, vec![created("/f", Some(SESSION))]);
        assert!(after_end.unwrap_err().what.contains("not alive"));
    }

    /// `error` is a part of the expected violation's message.
    #[test]
    fn an_impossible_history_is_rejected() {
        let set = |version| Effect::DataSet { path: "/a".into(), data: None, version };
        struct Case {
            zxid: i64,
            effects: Vec<Effect>,
            error: &'static str,
        }
        let cases = [
            Case { zxid: 2, effects: vec![created("/a", None), created("/a", None)], error: "already exists" },
            Case { zxid: 2, effects: vec![deleted("/a")], error: "does not exist" },
            // A create also changes the parent, which is missing here.
            Case { zxid: 2, effects: vec![created("/a/b", None)], error: "does not exist" },
            Case {
                zxid: 2,
                effects: vec![created("/a", None), created("/a/b", None), deleted("/a")],
                error: "it has children",
            },
            // A new node has version 0, so its first write must produce version 1.
            Case { zxid: 2, effects: vec![created("/a", None), set(2)], error: "gets version 2" },
            // Zxids must increase, and the session's creation has already used zxid 1.
            Case { zxid: 1, effects: vec![], error: "not above the previous" },
            Case { zxid: 2, effects: vec![Effect::Began { timeout_ms: 1 }], error: "begins again" },
            Case { zxid: 2, effects: vec![Effect::Ended, Effect::Ended], error: "ends although it is not alive" },
        ];
        for Case { zxid, effects, error } in cases {
            let name = format!("{effects:?}");
            let what = commit(&mut oracle_with_session(), zxid, effects).expect_err(&name).what;
            assert!(what.contains(error), "{name}: {what}");
        }
    }
}
