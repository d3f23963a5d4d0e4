//! The table of connections, with their output and deadlines. A connection is *ready* when the
//! driver has to act on it: it has output, or is to be closed.
//!
//! `handshake` handles the first message of a connection, and `words` answers four-letter words.
//! `identities` has the ids of a client that ACLs are checked against.

mod handshake;
pub(super) mod identities;
pub(super) mod words;

use std::{
    collections::{BTreeSet, VecDeque},
    net::SocketAddr,
};

use bytes::{BufMut, Bytes, BytesMut};
use zk_proto::{Instant, SessionId, Zxid, code::OpCode, wire::Encoder};

use super::{replica::UnansweredRequest, requests::sasl::SaslExchange};
use identities::Identity;

/// The most bytes that `poll_transmit` returns at once.
const TRANSMIT_BYTES: usize = 256 * 1024;

/// The most bytes that `reserve_output` allocates in advance.
const MAX_RESERVE_BYTES: usize = 64 * 1024;

/// The most requests of a connection that may wait for the leader. Further ones stay unread.
const MAX_UNANSWERED: usize = 1000;

/// The id of a connection. Ids are never reused, and calls with the id of a closed connection are
/// ignored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ConnectionId {
    slot: ConnectionSlot,
    generation: u32,
}

impl ConnectionId {
    /// Returns a small number that no other connection has at the same time, for use as an index.
    pub fn index(self) -> usize {
        self.slot.index()
    }
}

/// The index of a connection in the table, which is reused after it is closed.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct ConnectionSlot(pub(super) u32);

impl ConnectionSlot {
    fn index(self) -> usize {
        usize::try_from(self.0).unwrap_or(usize::MAX)
    }
}

// Not derived, because this is part of the public `ConnectionId`'s `Debug` output, which should not
// depend on the name of a private type.
impl std::fmt::Debug for ConnectionSlot {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Slot").field(&self.0).finish()
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    /// The server has not received the whole first message yet.
    New,
    /// The server waits for the leader to create or resume the session. `read_only` is the
    /// handshake's flag, which old clients omit.
    AwaitingLeader { session: SessionId, timeout_ms: i32, read_only: Option<bool> },
    /// The connection has a live session.
    Open { session: SessionId, timeout_ms: i32 },
    /// The server has refused a session, and keeps the connection open without serving it.
    Ignored,
    /// The server closes the connection once its output is sent.
    Closing,
    /// The server closes the connection now. There is no output left.
    Closed,
}

pub(super) struct Connection {
    pub(super) id: ConnectionId,
    pub(super) peer: SocketAddr,
    pub(super) phase: Phase,
    pub(super) identities: Vec<Identity>,
    pub(super) sasl: SaslExchange,
    /// Whether the client has sent an unknown operation. If so, the server carries out one more
    /// request, and then closes the connection.
    pub(super) has_sent_unknown_op: bool,
    pub(super) out: BytesMut,
    /// Received requests that are not answered yet, because the first one waits for the leader.
    pub(super) unanswered: VecDeque<UnansweredRequest>,
    pub(super) stats: ConnectionStats,
    /// When the server drops the connection for lack of progress.
    deadline: Option<Instant>,
    /// Whether the connection is queued in `Connections::ready`.
    is_ready: bool,
    /// The size of `out` when `poll_transmit` last emptied it.
    last_transmit_bytes: usize,
}

/// The statistics of a connection for four-letter words.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ConnectionStats {
    pub(super) established_ms: i64,
    pub(super) received: u64,
    pub(super) sent: u64,
    pub(super) last: Option<AnsweredRequest>,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct AnsweredRequest {
    pub(super) op: OpCode,
    pub(super) xid: i32,
    pub(super) zxid: Zxid,
    pub(super) time_ms: u64,
}

impl Connection {
    pub(super) fn session(&self) -> Option<SessionId> {
        match self.phase {
            Phase::Open { session, .. } => Some(session),
            Phase::New | Phase::AwaitingLeader { .. } | Phase::Ignored | Phase::Closing | Phase::Closed => None,
        }
    }

    /// Returns whether the server may read another request. It pauses once `pause_bytes` of output
    /// are unsent, or too many requests wait for the leader.
    pub(super) fn has_room(&self, pause_bytes: usize) -> bool {
        self.out.len() < pause_bytes && self.unanswered.len() < MAX_UNANSWERED
    }

    /// If `poll_transmit` has taken the output buffer, allocates a new one of about the same size.
    fn reserve_output(&mut self) {
        if self.out.capacity() == 0 {
            self.out.reserve(self.last_transmit_bytes.min(MAX_RESERVE_BYTES));
        }
    }
}

/// A slab of all connections, with their deadlines and the queue for `poll_ready`.
#[derive(Default)]
pub(super) struct Connections {
    entries: Vec<SlotEntry>,
    free: Vec<ConnectionSlot>,
    ready: VecDeque<ConnectionSlot>,
    deadlines: BTreeSet<(Instant, ConnectionSlot)>,
    /// The size of the largest frame that was queued, without its length field.
    pub(super) largest_frame: usize,
}

#[derive(Default)]
struct SlotEntry {
    generation: u32,
    connection: Option<Box<Connection>>,
}

impl Connections {
    pub(super) fn add(&mut self, peer: SocketAddr, established_ms: i64) -> ConnectionId {
        let slot = self.free.pop().unwrap_or_else(|| {
            self.entries.push(SlotEntry::default());
            ConnectionSlot(
                u32::try_from(self.entries.len() - 1).expect("there are fewer than 2^32 connections at a time"),
            )
        });
        let entry = &mut self.entries[slot.index()];
        let id = ConnectionId { slot, generation: entry.generation };
        entry.connection = Some(Box::new(Connection {
            id,
            peer,
            phase: Phase::New,
            identities: vec![Identity::of_address(peer.ip())],
            sasl: SaslExchange::default(),
            has_sent_unknown_op: false,
            out: BytesMut::new(),
            unanswered: VecDeque::new(),
            stats: ConnectionStats { established_ms, ..ConnectionStats::default() },
            deadline: None,
            is_ready: false,
            last_transmit_bytes: 0,
        }));
        id
    }

    pub(super) fn remove(&mut self, slot: ConnectionSlot) {
        self.set_deadline(slot, None);
        if let Some(entry) = self.entries.get_mut(slot.index())
            && entry.connection.take().is_some()
        {
            entry.generation = entry.generation.wrapping_add(1);
            self.free.push(slot);
        }
    }

    pub(super) fn slot(&self, id: ConnectionId) -> Option<ConnectionSlot> {
        self.get(id.slot).filter(|connection| connection.id == id).map(|_| id.slot)
    }

    pub(super) fn get(&self, slot: ConnectionSlot) -> Option<&Connection> {
        self.entries.get(slot.index())?.connection.as_deref()
    }

    pub(super) fn get_mut(&mut self, slot: ConnectionSlot) -> Option<&mut Connection> {
        self.entries.get_mut(slot.index())?.connection.as_deref_mut()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (ConnectionSlot, &Connection)> {
        let connections = self.entries.iter().filter_map(|entry| entry.connection.as_deref());
        connections.map(|connection| (connection.id.slot, connection))
    }

    pub(super) fn slots(&self) -> Vec<ConnectionSlot> {
        self.iter().map(|(slot, _)| slot).collect()
    }

    pub(super) fn len(&self) -> usize {
        self.entries.len() - self.free.len()
    }

    /// Queues a frame for a connection, unless it is being closed. Drops the connection if more
    /// than `limit` bytes wait.
    pub(super) fn send(&mut self, slot: ConnectionSlot, limit: usize, write: impl FnOnce(&mut Encoder<'_>)) {
        let Some(connection) = self.get_mut(slot) else { return };
        match connection.phase {
            Phase::New | Phase::AwaitingLeader { .. } | Phase::Open { .. } | Phase::Ignored => {}
            Phase::Closing | Phase::Closed => return,
        }
        connection.reserve_output();
        connection.stats.sent += 1;
        let start = connection.out.len();
        // A placeholder for the 4-byte length, which is known only after `write`.
        connection.out.put_i32(0);
        write(&mut Encoder::new(&mut connection.out));
        let bytes = connection.out.len() - start - 4;
        let len = i32::try_from(bytes).unwrap_or(i32::MAX);
        connection.out[start..start + 4].copy_from_slice(&len.to_be_bytes());
        if connection.out.len() > limit {
            connection.out = BytesMut::new();
            connection.phase = Phase::Closed;
        }
        self.largest_frame = self.largest_frame.max(bytes);
        self.mark_ready(slot);
    }

    pub(super) fn mark_ready(&mut self, slot: ConnectionSlot) {
        if let Some(connection) = self.get_mut(slot)
            && !connection.is_ready
        {
            connection.is_ready = true;
            self.ready.push_back(slot);
        }
    }

    pub(super) fn poll_ready(&mut self) -> Option<ConnectionId> {
        loop {
            let slot = self.ready.pop_front()?;
            // The slot may have been freed, and even reused, since it was added.
            if let Some(connection) = self.get_mut(slot).filter(|connection| connection.is_ready) {
                connection.is_ready = false;
                return Some(connection.id);
            }
        }
    }

    /// Takes up to `TRANSMIT_BYTES` of a connection's output.
    pub(super) fn poll_transmit(&mut self, slot: ConnectionSlot) -> Option<Bytes> {
        let connection = self.get_mut(slot).filter(|connection| !connection.out.is_empty())?;
        if connection.out.len() > TRANSMIT_BYTES {
            return Some(connection.out.split_to(TRANSMIT_BYTES).freeze());
        }
        connection.last_transmit_bytes = connection.out.len();
        Some(std::mem::take(&mut connection.out).freeze())
    }

    pub(super) fn set_deadline(&mut self, slot: ConnectionSlot, deadline: Option<Instant>) {
        let Some(connection) = self.get_mut(slot) else { return };
        if connection.deadline == deadline {
            return;
        }
        let before = std::mem::replace(&mut connection.deadline, deadline);
        if let Some(before) = before {
            self.deadlines.remove(&(before, slot));
        }
        if let Some(deadline) = deadline {
            self.deadlines.insert((deadline, slot));
        }
    }

    pub(super) fn next_deadline(&self) -> Option<Instant> {
        self.deadlines.first().map(|(deadline, _)| *deadline)
    }

    /// Returns a connection with a deadline that has passed, and clears the deadline.
    pub(super) fn take_overdue(&mut self, now: Instant) -> Option<ConnectionSlot> {
        let (deadline, slot) = *self.deadlines.first()?;
        if deadline > now {
            return None;
        }
        self.set_deadline(slot, None);
        Some(slot)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_id_of_a_closed_connection_is_not_found() {
        let mut connections = Connections::default();
        let first = add(&mut connections);
        connections.mark_ready(first.slot);
        connections.remove(first.slot);
        let second = add(&mut connections);

        assert_eq!(first.index(), second.index());
        assert_eq!(connections.slot(first), None);
        assert!(connections.slot(second).is_some());
        assert_eq!(connections.len(), 1);
        assert_eq!(connections.poll_ready(), None, "a reused slot must not inherit readiness");
    }

    #[test]
    fn a_ready_connection_is_polled_once() {
        let mut connections = Connections::default();
        let one = add(&mut connections);
        let two = add(&mut connections);
        for id in [two, one, two] {
            connections.mark_ready(id.slot);
        }

        assert_eq!(connections.poll_ready(), Some(two));
        assert_eq!(connections.poll_ready(), Some(one));
        assert_eq!(connections.poll_ready(), None);
    }

    #[test]
    fn output_comes_in_bounded_amounts() {
        let mut connections = Connections::default();
        let id = add(&mut connections);
        connections.get_mut(id.slot).unwrap().out.extend_from_slice(&vec![7; TRANSMIT_BYTES + 1]);

        let transmits: Vec<_> = std::iter::from_fn(|| connections.poll_transmit(id.slot)).collect();

        assert_eq!(transmits.iter().map(Bytes::len).collect::<Vec<_>>(), [TRANSMIT_BYTES, 1]);
    }

    fn add(connections: &mut Connections) -> ConnectionId {
        connections.add(([127, 0, 0, 1], 1).into(), 0)
    }
}
