//! The history of a chaos run: the operations of all clients, and their outcomes.
//!
//! A client records an operation before it begins and after it has ended, with times from the
//! machine's monotonic clock, which all processes share.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use rustix::time::{ClockId, clock_gettime};
use serde::{Deserialize, Serialize};
use zk_proto::record::Stat;

/// Nanoseconds: a reading of the monotonic clock, or a duration.
pub(crate) type Time = u64;

/// The number of an operation, unique among all processes. The data of its writes contain this
/// number, so every write has its own data.
pub(crate) type OpId = u64;

/// A line that a client process sends.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Record {
    Began(Op),
    Ended(OpId, Time, Outcome),
    Observation(Observation),
    /// The client process has completed the harness's last command: to finish its operations, or to
    /// report its caches.
    PhaseDone,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Op {
    pub(crate) id: OpId,
    /// The client, unique among all processes.
    pub(crate) client_id: u32,
    /// The id of the session in which the operation had to run, or zero if it could run in any.
    pub(crate) session: i64,
    pub(crate) call: Call,
    pub(crate) start_time: Time,
    /// When it ended, and how; `None` while it runs, or if its process was killed.
    #[serde(default)]
    pub(crate) end: Option<(Time, Outcome)>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum Call {
    /// Sets data, in one transaction.
    Set(Vec<Set>),
    Get {
        path: String,
        /// Whether a quorum sync preceded the read, as part of the operation.
        sync: bool,
    },
    Create {
        path: String,
        kind: NodeKind,
    },
    Delete {
        path: String,
    },
    /// Lists the names of a node's children, after a write of the same session. The write makes the
    /// server catch up, so the list includes every change that was acknowledged earlier.
    List {
        path: String,
    },
    Acquire {
        lock: String,
    },
    /// Sets data with `LockGuard::transaction`, which fails unless the lock is still held.
    Guarded {
        path: String,
        token: u64,
        /// Whether the client already knew that it had lost the lock when it sent this write.
        lost: bool,
    },
    Release {
        lock: String,
        token: u64,
    },
    Put {
        queue: String,
    },
    Take {
        queue: String,
    },
    Ack {
        queue: String,
        /// The operation that put the item.
        item: OpId,
    },
    /// Uses a recipe from start to end on a new path. The clients check the results themselves.
    Round {
        recipe: String,
    },
}

/// One node of a [`Call::Set`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Set {
    pub(crate) path: String,
    /// The version that the node must have; `None` for any.
    pub(crate) expected: Option<i32>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum NodeKind {
    Plain,
    Ephemeral,
    /// Persistent and sequential.
    Numbered,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum Outcome {
    Done(Returned),
    /// Certainly not applied, or a read that was dropped before its reply.
    Refused(String),
    /// Perhaps applied.
    Unknown(String),
}

/// The result of an applied operation.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum Returned {
    Nothing,
    /// The states of nodes; `None` for a node that does not exist.
    Nodes(Vec<Option<NodeRevision>>),
    Created {
        path: String,
        czxid: i64,
    },
    Names(BTreeSet<String>),
    /// The fencing token of an acquired lock.
    Token(u64),
    Item {
        /// The operation that put the item.
        item: OpId,
        /// `false` if the reply to the delete was lost, and the client could not find out which
        /// consumer deleted the item. Another consumer may then have it too.
        is_certain: bool,
    },
}

/// The state of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct NodeRevision {
    pub(crate) czxid: i64,
    pub(crate) mzxid: i64,
    pub(crate) version: i32,
    /// The operation that wrote its data, or zero for none.
    pub(crate) value: OpId,
}

/// Facts that a client records in addition to its operations.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum Observation {
    /// A lock guard guaranteed that its holder has the lock until the time `until`.
    LockHeldUntil { lock: String, token: u64, client_id: u32, until: Time },
    /// A holder learned that it had lost the lock.
    LockLost { token: u64, at: Time },
    /// Two reads of a node's version, and the number of changes that a persistent watch reported
    /// between them. Not recorded if the watch signalled that it may have missed events.
    PersistentWatch {
        client_id: u32,
        at: Time,
        session: i64,
        path: String,
        recursive: bool,
        first_version: i32,
        second_version: i32,
        /// The number of changes that the watch had reported when the second read began.
        events_before_read: i32,
        /// The same count when the second read had ended.
        events_after_read: i32,
    },
    /// Whether a one-shot watch had fired by the time of a later read.
    OneShotWatch {
        client_id: u32,
        at: Time,
        session: i64,
        path: String,
        watch_kind: String,
        /// The node's czxid and mzxid (pzxid for a child watch).
        zxids_when_set: (i64, i64),
        zxids_when_read: (i64, i64),
        fired: bool,
    },
    /// A session has ended, and not by being closed.
    SessionEnded { client_id: u32, at: Time, session: i64 },
    /// A client changed its state.
    State { client_id: u32, at: Time, state: String },
    /// The contents of a cache at the end: the czxid and mzxid of each path.
    CacheContents { client_id: u32, cache: String, nodes: BTreeMap<String, (i64, i64)> },
    /// A violation that a client found itself.
    Violation { client_id: u32, at: Time, what: String },
}

/// All records of a run.
#[derive(Debug, Default)]
pub(crate) struct History {
    pub(crate) ops: BTreeMap<OpId, Op>,
    pub(crate) observations: Vec<Observation>,
    /// The session timeout that the clients asked for.
    pub(crate) session_timeout: Time,
    /// The final state; `None` while the run continues.
    pub(crate) final_state: Option<FinalState>,
}

/// The state of the servers at the end.
#[derive(Clone, Debug, Default)]
pub(crate) struct FinalState {
    /// The nodes whose data clients write, by path.
    pub(crate) nodes: BTreeMap<String, NodeRevision>,
    /// Child names by parent path, read before the clients exit.
    pub(crate) children: BTreeMap<String, BTreeSet<String>>,
    /// The remaining items, by queue path. An item is the id of the operation that put it.
    pub(crate) queue_items: BTreeMap<String, Vec<u64>>,
    /// The ephemeral nodes that remained when all sessions had ended.
    pub(crate) ephemerals: BTreeSet<String>,
}

impl NodeRevision {
    pub(crate) fn new(stat: &Stat, value: OpId) -> Self {
        Self { czxid: stat.czxid.0, mzxid: stat.mzxid.0, version: stat.version, value }
    }
}

/// Returns the operation that wrote this data, or zero for none.
pub(crate) fn writer_of(data: &[u8]) -> OpId {
    std::str::from_utf8(data).ok().and_then(|text| text.parse().ok()).unwrap_or(0)
}

impl Outcome {
    /// Returns the outcome of an operation that found or left nodes in these states.
    pub(crate) fn nodes<const N: usize>(revisions: [NodeRevision; N]) -> Self {
        Self::Done(Returned::Nodes(revisions.into_iter().map(Some).collect()))
    }
}

/// Makes a client id with the decimal digits `IPPNN`: incarnation (restart count), process (from 1)
/// and client number. For example, 20103 is client 3 of the first process after two restarts.
pub(crate) fn client_id(incarnation: u32, process: u32, number: u32) -> u32 {
    incarnation * 10_000 + process * 100 + number
}

impl Op {
    /// Returns the number of the client's process: the digits `PP` of [`client_id`].
    pub(crate) fn process(&self) -> u32 {
        self.client_id % 10_000 / 100
    }

    /// Returns how often that process had been restarted: the digits `I`.
    pub(crate) fn incarnation(&self) -> u32 {
        self.client_id / 10_000
    }

    pub(crate) fn returned(&self) -> Option<&Returned> {
        match &self.end {
            Some((_, Outcome::Done(returned))) => Some(returned),
            Some((_, Outcome::Refused(_) | Outcome::Unknown(_))) | None => None,
        }
    }

    pub(crate) fn acked_at(&self) -> Option<Time> {
        match &self.end {
            Some((at, Outcome::Done(_))) => Some(*at),
            Some((_, Outcome::Refused(_) | Outcome::Unknown(_))) | None => None,
        }
    }

    pub(crate) fn is_refused(&self) -> bool {
        matches!(self.end, Some((_, Outcome::Refused(_))))
    }

    /// Returns whether it may or may not have been applied, as after a lost reply or a kill.
    pub(crate) fn has_unknown_outcome(&self) -> bool {
        matches!(self.end, None | Some((_, Outcome::Unknown(_))))
    }

    /// Returns each node that the operation certainly set, with its state afterwards.
    pub(crate) fn revisions_written(&self) -> impl Iterator<Item = (&str, NodeRevision)> {
        let paths: Vec<&str> = match &self.call {
            Call::Set(sets) => sets.iter().map(|set| set.path.as_str()).collect(),
            Call::Guarded { path, .. } => vec![path],
            _ => Vec::new(),
        };
        let revisions: &[Option<NodeRevision>] = match self.returned() {
            Some(Returned::Nodes(revisions)) => revisions,
            _ => &[],
        };
        paths.into_iter().zip(revisions).filter_map(|(path, revision)| Some((path, (*revision)?)))
    }

    /// Returns the path and state of the node, if the operation has read one that exists.
    pub(crate) fn revision_read(&self) -> Option<(&str, NodeRevision)> {
        let Call::Get { path, .. } = &self.call else { return None };
        let Returned::Nodes(revisions) = self.returned()? else { return None };
        let revision = revisions.first().copied().flatten()?;
        Some((path.as_str(), revision))
    }
}

impl Call {
    /// Returns whether the call is a single write request. A write needs the vote of a majority, so
    /// its success proves that the session was alive. Recipe calls such as `Acquire` do not count,
    /// because they may consist of several requests.
    pub(crate) fn is_write(&self) -> bool {
        matches!(self, Self::Set(_) | Self::Create { .. } | Self::Delete { .. } | Self::Guarded { .. })
    }
}

/// Writes an operation as a line of a history.
impl fmt::Display for Op {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:10.4} ", seconds(self.start_time))?;
        match &self.end {
            Some((at, _)) => write!(f, "to {:10.4}", seconds(*at))?,
            None => f.write_str("without an end")?,
        }
        write!(f, "  client {}, session {:#x}, op {}: {:?}", self.client_id, self.session, self.id, self.call)?;
        match &self.end {
            Some((_, Outcome::Done(returned))) => write!(f, " → {returned:?}"),
            Some((_, Outcome::Refused(why))) => write!(f, " → refused: {why}"),
            Some((_, Outcome::Unknown(why))) => write!(f, " → in doubt: {why}"),
            None => Ok(()),
        }
    }
}

pub(crate) fn seconds(time: Time) -> f64 {
    time as f64 / 1e9
}

pub(crate) fn now() -> Time {
    let time = clock_gettime(ClockId::Monotonic);
    let part = |part: i64| Time::try_from(part).expect("the monotonic clock is not negative");
    part(time.tv_sec) * 1_000_000_000 + part(time.tv_nsec)
}
