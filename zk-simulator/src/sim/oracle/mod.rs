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

mod commit;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use zk_proto::{Instant, SessionId, Zxid, path, record::Stat, session::WatchedEventKind};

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

/// Everything that was committed in a run: the source of truth for all checks.
#[derive(Debug, Default)]
pub struct Oracle {
    late_writes: BTreeSet<Zxid>,
    /// The session whose writes a stalled server holds back.
    pub(crate) stalled_session: Option<SessionId>,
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
        self.late_writes.contains(&zxid)
    }

    /// Returns the transactions that wrote this data into a node.
    pub fn writes_of(&self, data: &[u8]) -> &[Zxid] {
        self.writes_by_payload.get(data).map_or(&[], Vec::as_slice)
    }

    /// Marks a node as hidden (unreadable for all clients), or as readable again.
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
}
