//! Simulated TCP connections: a process reads and writes at one end, a server at the other.
//!
//! "Up" is the direction from the client to the server, and "down" the opposite one. Each is a
//! [`Pipe`] of bytes in transit. Besides reads, writes and closes, this file has the faults of a
//! connection: cuts, stalls, and lost bytes or replies.
//!
//! `Net::wire` checks all traffic against the protocol. In traces, `P1` is a process and `C1` a
//! connection.

use std::io::{self, ErrorKind, IoSlice};
use std::task::{Poll, Waker};
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use zk_proto::Instant;

use super::{Close, Net, SimEvent, capacity::Usage, pipe::Pipe};
use crate::sim::{check::wire::Recorder, ensemble::Endpoint, faults::Fault};

/// A direction of a connection.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Direction {
    /// From the client to the server.
    Up,
    /// From the server to the client.
    Down,
}

/// A connection between a process and a server.
#[derive(Debug)]
pub(crate) struct Connection {
    pub(crate) process: u32,
    /// The server's side, while it is open.
    pub(crate) endpoint: Option<Endpoint>,
    pub(crate) up: Pipe,
    pub(crate) down: Pipe,
    /// Whether the process has it open still.
    pub(crate) is_open_at_client: bool,
    /// Bytes that the server was offered and has not taken.
    pub(crate) input: BytesMut,
    /// The latency of this connection.
    pub(super) latency: Duration,
    /// How much of its bandwidth is in use.
    pub(super) usage: Usage,
    /// The most bytes that a read takes. A write takes up to four times as many.
    pub(super) chunk_size: usize,
    /// Whether to cut it when the next bytes have reached the server.
    pub(crate) cuts_after_request: bool,
    /// Whether to drop the next reply.
    pub(crate) drops_next_reply: bool,
    pub(super) reader: Option<Waker>,
    pub(super) writer: Option<Waker>,
}

impl Connection {
    /// Returns since when bytes get through in both directions, or `None` while they do not.
    pub(super) fn unimpeded_since(&self, now: Instant) -> Option<Instant> {
        Some(self.up.unimpeded_since(now)?.max(self.down.unimpeded_since(now)?))
    }
}

impl Net {
    /// Reads for the client: moves a random number of the bytes that have arrived into `input`.
    pub(super) fn read(&mut self, id: u32, input: &mut BytesMut, waker: &Waker) -> Poll<io::Result<usize>> {
        let Some(connection) = self.connections.get_mut(&id) else {
            return Poll::Ready(Err(ErrorKind::NotConnected.into()));
        };
        if connection.down.closed == Some(Close::Reset) {
            return Poll::Ready(Err(ErrorKind::ConnectionReset.into()));
        }
        let available = connection.down.arrived.len();
        if available == 0 {
            if connection.down.closed.is_some() {
                return Poll::Ready(Ok(0));
            }
            connection.reader = Some(waker.clone());
            return Poll::Pending;
        }
        let room = input.capacity() - input.len();
        let limit = piece_limit(connection.chunk_size, available);
        let count = available.min(room).min(self.rng.between(1, limit));
        let bytes = connection.down.arrived.split_to(count);
        input.put_slice(&bytes);
        let recorder = Recorder { now: self.now, coverage: &mut self.coverage, trace: &mut self.trace };
        let checked = self.wire.read(id, &bytes, recorder);
        self.report(checked);
        Poll::Ready(Ok(count))
    }

    /// Writes for the client: sends a random number of bytes from the start of `chunks`.
    pub(super) fn write(&mut self, id: u32, chunks: &[IoSlice<'_>], waker: &Waker) -> Poll<io::Result<usize>> {
        let Some(connection) = self.connections.get_mut(&id) else {
            return Poll::Ready(Err(ErrorKind::NotConnected.into()));
        };
        if connection.down.closed == Some(Close::Reset) {
            return Poll::Ready(Err(ErrorKind::BrokenPipe.into()));
        }
        let room = self.send_buffer.saturating_sub(connection.up.len());
        if room == 0 {
            connection.writer = Some(waker.clone());
            return Poll::Pending;
        }
        let waiting = chunks.iter().map(|chunk| chunk.len()).sum::<usize>();
        let limit = piece_limit(connection.chunk_size.saturating_mul(4), waiting);
        let count = waiting.min(room).min(self.rng.between(1, limit));
        let mut bytes = BytesMut::with_capacity(count);
        for chunk in chunks {
            let taken = chunk.len().min(count - bytes.len());
            bytes.put_slice(&chunk[..taken]);
        }
        let bytes = bytes.freeze();
        let recorder = Recorder { now: self.now, coverage: &mut self.coverage, trace: &mut self.trace };
        let checked = self.wire.sent(id, &bytes, recorder);
        if connection.up.closed.is_none() {
            self.transmit_up(id, bytes);
        }
        self.report(checked);
        Poll::Ready(Ok(count))
    }

    /// Closes a connection on the side of the process.
    pub(super) fn close_by_client(&mut self, id: u32) {
        let now = self.now;
        let Some(connection) = self.connections.get_mut(&id) else { return };
        let was_impeded = connection.unimpeded_since(now).is_none();
        connection.is_open_at_client = false;
        connection.reader = None;
        connection.writer = None;
        let at = self.now + connection.latency;
        if let Some(at) = connection.up.close(Close::Fin, at) {
            self.event_queue.add(at, SimEvent::ArriveAtServer(id));
        }
        let process = connection.process;
        // Remember the last connection that this process closed before the server did.
        if connection.down.closed.is_none() {
            if let Some(endpoint) = connection.endpoint {
                self.abandoned.insert(process, endpoint);
            }
        }
        // A fault was blocking this connection, whose state is about to be removed. Record for the
        // checks that the process could not reach a server until now.
        if was_impeded {
            self.obstruct(process, now);
        }
        self.note(|| format!("P{process} lets go of C{id}"));
        self.wire.close(id, self.now);
        self.remove_if_closed(id);
    }

    /// Removes a connection that is closed on both sides.
    pub(crate) fn remove_if_closed(&mut self, id: u32) {
        let Some(connection) = self.connections.get(&id) else { return };
        if !connection.is_open_at_client && connection.endpoint.is_none() {
            self.connections.remove(&id);
        }
    }

    /// Sends bytes from the server to the client.
    pub(crate) fn send_down(&mut self, id: u32, mut bytes: Bytes) {
        let now = self.now;
        let Some(connection) = self.connections.get_mut(&id) else { return };
        let without_reply = if connection.drops_next_reply { without_first_reply(&bytes) } else { None };
        if let Some(remaining) = without_reply {
            bytes = remaining;
            connection.drops_next_reply = false;
            self.wire.drop_reply(id);
            self.coverage.count("fault", Fault::Swallow.name());
            self.trace.note(now, || format!("C{id} loses a reply"));
        }
        self.transmit_down(id, bytes);
    }

    /// Closes a connection on the side of the server.
    pub(crate) fn close_by_server(&mut self, id: u32, close: Close) {
        let now = self.now;
        let Some(connection) = self.connections.get_mut(&id) else { return };
        let endpoint = connection.endpoint.take();
        connection.up.closed.get_or_insert(Close::Fin);
        if let Some(at) = connection.down.close(close, now + connection.latency) {
            self.event_queue.add(at, SimEvent::ArriveAtClient(id));
        }
        if let Some(endpoint) = endpoint {
            self.by_endpoint.remove(&endpoint);
        }
        self.note(|| format!("the server closes C{id}"));
        self.remove_if_closed(id);
    }

    /// Delivers what has arrived at the client.
    pub(crate) fn arrive_at_client(&mut self, id: u32) {
        let now = self.now;
        let Some(connection) = self.connections.get_mut(&id) else { return };
        if connection.down.arrive(now) {
            // Wakes the writer as well, which must learn of a reset.
            [connection.reader.take(), connection.writer.take()].into_iter().flatten().for_each(Waker::wake);
        }
    }

    /// Delivers what has arrived at the server. Returns whether anything has.
    pub(crate) fn arrive_at_server(&mut self, id: u32) -> bool {
        let now = self.now;
        let Some(connection) = self.connections.get_mut(&id) else { return false };
        let has_arrived = connection.up.arrive(now);
        if has_arrived {
            if let Some(endpoint) = connection.endpoint {
                self.wire.record_heartbeat(id, endpoint.server, now);
            }
            if let Some(writer) = connection.writer.take() {
                writer.wake();
            }
        }
        has_arrived
    }

    /// Breaks a connection. Each side notices somewhat later, and gets a random part of the bytes
    /// in transit.
    pub(crate) fn cut(&mut self, id: u32, close: Close) {
        let Some(connection) = self.connections.get_mut(&id) else { return };
        let up = connection.up.len();
        let down = connection.down.len();
        let [kept_up, kept_down] =
            [up, down].map(|len| if close == Close::Reset { 0 } else { self.rng.between(0, len) });
        let up_at = self.now + connection.latency + self.rng.millis(0, 20);
        let down_at = self.now + connection.latency + self.rng.millis(0, 20);
        connection.up.cut(kept_up, close, up_at);
        connection.down.cut(kept_down, close, down_at);
        let process = connection.process;
        self.event_queue.add(up_at, SimEvent::ArriveAtServer(id));
        self.event_queue.add(down_at, SimEvent::ArriveAtClient(id));
        self.obstruct(process, down_at);
    }

    /// Holds back the bytes in transit to the server, or to the client.
    pub(crate) fn stall(&mut self, id: u32, direction: Direction, until: Instant) {
        let Some(connection) = self.connections.get_mut(&id) else { return };
        let (pipe, event) = match direction {
            Direction::Up => (&mut connection.up, SimEvent::ArriveAtServer(id)),
            Direction::Down => (&mut connection.down, SimEvent::ArriveAtClient(id)),
        };
        let at = pipe.hold(until);
        self.event_queue.add(at, event);
    }

    /// Lowers the latency of old connections to that of new ones.
    pub(crate) fn speed_up(&mut self) {
        for connection in self.connections.values_mut() {
            connection.latency = connection.latency.min(self.conditions.latency.1);
        }
    }

    /// Loses all bytes of a process, as when its computer loses power.
    pub(crate) fn lose_all_bytes(&mut self, process: u32) {
        for connection in self.connections.values_mut().filter(|connection| connection.process == process) {
            connection.up.lose();
            connection.down.lose();
        }
    }

    /// Returns how many connections a process has open.
    pub(crate) fn open_connections(&self, process: u32) -> usize {
        self.connections
            .values()
            .filter(|connection| connection.process == process && connection.is_open_at_client)
            .count()
    }

    /// Returns the connections that are open on both sides, of one process or of all.
    pub(crate) fn live(&self, process: Option<u32>) -> Vec<u32> {
        let is_live = |connection: &Connection| {
            connection.is_open_at_client
                && connection.endpoint.is_some()
                && process.is_none_or(|process| connection.process == process)
        };
        self.connections.iter().filter(|(_, connection)| is_live(connection)).map(|(id, _)| *id).collect()
    }
}

/// Removes the first reply to a request from `bytes`. Returns `None` if they contain no whole
/// reply.
fn without_first_reply(bytes: &Bytes) -> Option<Bytes> {
    let mut at = 0;
    loop {
        // A frame begins with its length and its xid, four bytes each.
        let head = bytes.get(at..at + 8)?;
        let (len, xid) = head.split_at(4);
        let len = usize::try_from(i32::from_be_bytes(len.try_into().ok()?)).ok()?;
        let after = at.checked_add(4 + len).filter(|after| *after <= bytes.len())?;
        // Only replies to requests have a positive xid, unlike watch events and pings.
        if i32::from_be_bytes(xid.try_into().ok()?) > 0 {
            return Some(Bytes::from([&bytes[..at], &bytes[after..]].concat()));
        }
        at = after;
    }
}

/// Returns how many of the `waiting` bytes one read or write may take.
///
/// `chunk_size` applies only to the last 16 KiB that wait. Moving a whole megabyte in tiny pieces
/// would only slow the run down.
fn piece_limit(chunk_size: usize, waiting: usize) -> usize {
    const TINY_PIECES_BYTES: usize = 16 << 10;
    chunk_size.max(waiting.saturating_sub(TINY_PIECES_BYTES))
}
