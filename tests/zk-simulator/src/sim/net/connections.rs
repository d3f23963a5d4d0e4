//! Simulated TCP connections: a process reads and writes at one end, a server at the other.
//!
//! Each direction is a [`Pipe`] of bytes in transit. Besides reads, writes and closes, this file
//! has the faults of a connection: cuts, delays, and lost bytes or replies.

use std::io::{self, ErrorKind, IoSlice};
use std::task::{Poll, Waker};
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use zk_proto::Instant;

use super::{Close, Net, SimEvent, capacity::Usage, pipe::Pipe};
use crate::sim::{check::wire::Recorder, ensemble::Endpoint, faults::Fault};

#[derive(Clone, Copy, Debug)]
pub(crate) enum Direction {
    ToServer,
    ToClient,
}

#[derive(Debug)]
pub(crate) struct Connection {
    pub(crate) process: u32,
    /// The server's side, while it is open.
    pub(crate) endpoint: Option<Endpoint>,
    pub(crate) to_server: Pipe,
    pub(crate) to_client: Pipe,
    /// Whether the client's side is still open.
    pub(crate) is_open_at_client: bool,
    /// Bytes that the server was offered and has not taken.
    pub(crate) unconsumed_input: BytesMut,
    pub(super) latency: Duration,
    /// How much of its bandwidth is in use.
    pub(super) usage: Usage,
    /// Limits the size of each read (see `piece_limit`). The limit for writes is four times this.
    pub(super) chunk_size: usize,
    /// Whether to cut it when the next bytes have reached the server.
    pub(crate) cuts_after_request: bool,
    pub(crate) drops_next_reply: bool,
    pub(super) reader: Option<Waker>,
    pub(super) writer: Option<Waker>,
}

impl Connection {
    /// Returns since when bytes get through in both directions, or `None` while they do not.
    pub(super) fn unimpeded_since(&self, now: Instant) -> Option<Instant> {
        Some(self.to_server.unimpeded_since(now)?.max(self.to_client.unimpeded_since(now)?))
    }
}

impl Net {
    /// Reads for the client: moves a random number of the bytes that have arrived into `input`.
    pub(super) fn read(&mut self, id: u32, input: &mut BytesMut, waker: &Waker) -> Poll<io::Result<usize>> {
        let Some(connection) = self.connections.get_mut(&id) else {
            return Poll::Ready(Err(ErrorKind::NotConnected.into()));
        };
        if connection.to_client.closed == Some(Close::Reset) {
            return Poll::Ready(Err(ErrorKind::ConnectionReset.into()));
        }
        let available = connection.to_client.arrived.len();
        if available == 0 {
            if connection.to_client.closed.is_some() {
                return Poll::Ready(Ok(0));
            }
            connection.reader = Some(waker.clone());
            return Poll::Pending;
        }
        let room = input.capacity() - input.len();
        let limit = piece_limit(connection.chunk_size, available);
        let count = available.min(room).min(self.rng.between(1, limit));
        let bytes = connection.to_client.arrived.split_to(count);
        input.put_slice(&bytes);
        let recorder = Recorder { now: self.now, coverage: &mut self.coverage, trace: &mut self.trace };
        let checked = self.checker.check_read(id, &bytes, recorder);
        self.report(checked);
        Poll::Ready(Ok(count))
    }

    /// Writes for the client: sends a random number of bytes from the start of `chunks`.
    pub(super) fn write(&mut self, id: u32, chunks: &[IoSlice<'_>], waker: &Waker) -> Poll<io::Result<usize>> {
        let Some(connection) = self.connections.get_mut(&id) else {
            return Poll::Ready(Err(ErrorKind::NotConnected.into()));
        };
        if connection.to_client.closed == Some(Close::Reset) {
            return Poll::Ready(Err(ErrorKind::BrokenPipe.into()));
        }
        let room = self.send_buffer.saturating_sub(connection.to_server.len());
        if room == 0 {
            self.coverage.count("network", "full send buffer");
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
        let checked = self.checker.check_written(id, &bytes, recorder);
        // As in TCP, a write succeeds until the client sees a reset, even if its bytes cannot
        // arrive.
        if connection.to_server.closed.is_none() {
            self.transmit_to_server(id, bytes);
        }
        self.report(checked);
        Poll::Ready(Ok(count))
    }

    /// Closes the client's side, and sends the server a `Fin`.
    pub(super) fn close_by_client(&mut self, id: u32) {
        let now = self.now;
        let Some(connection) = self.connections.get_mut(&id) else { return };
        let was_impeded = connection.unimpeded_since(now).is_none();
        connection.is_open_at_client = false;
        connection.reader = None;
        connection.writer = None;
        let at = self.now + connection.latency;
        if let Some(at) = connection.to_server.close(Close::Fin, at) {
            self.event_queue.add(at, SimEvent::ArriveAtServer(id));
        }
        let process = connection.process;
        // The client closes first. `server_stall.rs` uses this record to detect that a client has
        // given up on its handshake with a stalled server.
        if connection.to_client.closed.is_none()
            && let Some(endpoint) = connection.endpoint
        {
            self.last_abandoned.insert(process, endpoint);
        }
        // A fault was blocking this connection, whose state is about to be removed. Record for the
        // checks that the process could not reach a server until now.
        if was_impeded {
            self.record_unreachable(process, now);
        }
        self.trace_line(|| format!("P{process} lets go of C{id}"));
        self.checker.close(id, self.now);
        self.remove_if_closed(id);
    }

    /// Removes a connection that is closed on both sides.
    pub(crate) fn remove_if_closed(&mut self, id: u32) {
        let Some(connection) = self.connections.get(&id) else { return };
        if !connection.is_open_at_client && connection.endpoint.is_none() {
            self.connections.remove(&id);
        }
    }

    /// Sends a server's bytes. If the fault `drops_next_reply` is set, removes one reply from them
    /// and leaves the connection open. The fault stays set until a whole reply has been removed.
    pub(crate) fn send_to_client(&mut self, id: u32, mut bytes: Bytes) {
        let now = self.now;
        let Some(connection) = self.connections.get_mut(&id) else { return };
        let without_reply = if connection.drops_next_reply { without_first_reply(&bytes) } else { None };
        if let Some(remaining) = without_reply {
            bytes = remaining;
            connection.drops_next_reply = false;
            self.checker.drop_reply(id);
            self.coverage.count("fault", Fault::Swallow.name());
            self.trace.add_line(now, || format!("C{id} loses a reply"));
        }
        self.transmit_to_client(id, bytes);
    }

    pub(crate) fn close_by_server(&mut self, id: u32, close: Close) {
        let now = self.now;
        let Some(connection) = self.connections.get_mut(&id) else { return };
        let endpoint = connection.endpoint.take();
        connection.to_server.closed.get_or_insert(Close::Fin);
        if let Some(at) = connection.to_client.close(close, now + connection.latency) {
            self.event_queue.add(at, SimEvent::ArriveAtClient(id));
        }
        if let Some(endpoint) = endpoint {
            self.by_endpoint.remove(&endpoint);
        }
        self.trace_line(|| format!("the server closes C{id}"));
        self.remove_if_closed(id);
    }

    /// Delivers what has arrived at the client.
    pub(crate) fn arrive_at_client(&mut self, id: u32) {
        let now = self.now;
        let Some(connection) = self.connections.get_mut(&id) else { return };
        if connection.to_client.arrive(now) {
            // Wakes the writer as well, which must learn of a reset.
            [connection.reader.take(), connection.writer.take()].into_iter().flatten().for_each(Waker::wake);
        }
    }

    /// Delivers what has arrived at the server. Returns whether anything has.
    pub(crate) fn arrive_at_server(&mut self, id: u32) -> bool {
        let now = self.now;
        let Some(connection) = self.connections.get_mut(&id) else { return false };
        let has_arrived = connection.to_server.arrive(now);
        if has_arrived {
            if let Some(endpoint) = connection.endpoint {
                // Any traffic keeps a session alive, not only pings.
                self.checker.record_heartbeat(id, endpoint.server, now);
            }
            if let Some(writer) = connection.writer.take() {
                writer.wake();
            }
        }
        has_arrived
    }

    /// Breaks a connection. Each side notices somewhat later. With `Fin`, a random prefix of the
    /// bytes in transit still arrives. With `Reset`, all of them are lost.
    pub(crate) fn cut(&mut self, id: u32, close: Close) {
        let Some(connection) = self.connections.get_mut(&id) else { return };
        let mut draw_delivered = |pipe: &Pipe| match close {
            Close::Fin => self.rng.between(0, pipe.len()),
            Close::Reset => 0,
        };
        let bytes_to_server = draw_delivered(&connection.to_server);
        let bytes_to_client = draw_delivered(&connection.to_client);
        let server_notices_at = self.now + connection.latency + self.rng.millis(0, 20);
        let client_notices_at = self.now + connection.latency + self.rng.millis(0, 20);
        connection.to_server.cut(bytes_to_server, close, server_notices_at);
        connection.to_client.cut(bytes_to_client, close, client_notices_at);
        let process = connection.process;
        self.event_queue.add(server_notices_at, SimEvent::ArriveAtServer(id));
        self.event_queue.add(client_notices_at, SimEvent::ArriveAtClient(id));
        self.record_unreachable(process, client_notices_at);
    }

    /// Holds back the bytes in transit to the server, or to the client.
    pub(crate) fn hold_traffic(&mut self, id: u32, direction: Direction, until: Instant) {
        let Some(connection) = self.connections.get_mut(&id) else { return };
        let (pipe, event) = match direction {
            Direction::ToServer => (&mut connection.to_server, SimEvent::ArriveAtServer(id)),
            Direction::ToClient => (&mut connection.to_client, SimEvent::ArriveAtClient(id)),
        };
        let at = pipe.hold(until);
        self.event_queue.add(at, event);
    }

    /// Makes a connection silently lose all bytes in one direction from now on.
    pub(crate) fn black_hole(&mut self, id: u32, direction: Direction) {
        let Some(connection) = self.connections.get_mut(&id) else { return };
        match direction {
            Direction::ToServer => connection.to_server.black_hole(),
            Direction::ToClient => connection.to_client.black_hole(),
        }
    }

    /// Caps each connection's latency at the network's current maximum. Called when the faults end,
    /// because a connection would otherwise keep the latency that it got on a slow network.
    pub(crate) fn cap_latencies(&mut self) {
        let (_, max_latency) = self.conditions.latency;
        for connection in self.connections.values_mut() {
            connection.latency = connection.latency.min(max_latency);
        }
    }

    /// Loses all bytes of a process, as when its computer loses power.
    pub(crate) fn lose_all_bytes(&mut self, process: u32) {
        for connection in self.connections.values_mut().filter(|connection| connection.process == process) {
            connection.to_server.black_hole();
            connection.to_client.black_hole();
        }
    }

    pub(crate) fn open_connections(&self, process: u32) -> usize {
        self.connections
            .values()
            .filter(|connection| connection.process == process && connection.is_open_at_client)
            .count()
    }

    /// Returns the connections that are open on both sides.
    pub(crate) fn established_connections(&self) -> Vec<u32> {
        let is_established = |connection: &Connection| connection.is_open_at_client && connection.endpoint.is_some();
        self.connections.iter().filter(|(_, connection)| is_established(connection)).map(|(id, _)| *id).collect()
    }

    pub(crate) fn established_connections_of(&self, process: u32) -> Vec<u32> {
        let mut ids = self.established_connections();
        ids.retain(|id| self.connections[id].process == process);
        ids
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
/// This is normally `chunk_size`. But moving a megabyte in tiny pieces would slow the run down, so
/// one piece may always take everything except the last 16 KiB.
fn piece_limit(chunk_size: usize, waiting: usize) -> usize {
    const TINY_PIECES_BYTES: usize = 16 << 10;
    chunk_size.max(waiting.saturating_sub(TINY_PIECES_BYTES))
}
