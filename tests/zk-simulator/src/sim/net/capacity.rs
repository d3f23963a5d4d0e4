//! Delays simulated traffic according to a [`Capacity`]: the bandwidth of connections, the request
//! rate of servers, and the speed of their disks.
//!
//! Each direction of a connection has the whole bandwidth. All connections of a server share its
//! request rate, first come, first served.
//!
//! A slow server is modelled as a delay in the network: a request arrives only when the server
//! would have processed it, and a write only when the disk would have committed it. Reply bytes
//! that have not reached the client count as *held* in the server's memory. Load tests check that
//! they stay below a limit.

use std::time::Duration;

use bytes::Bytes;
use zk_proto::{Instant, record::RequestHeader, wire::Decoder};

use super::{Net, OPERATOR, SimEvent};
use crate::{
    Rng,
    sim::report::{Violation, ensure},
};

/// A long reply is split into segments of at least this size. The client then receives bytes
/// throughout the transfer, and does not take the server for silent.
const SEGMENT_BYTES: usize = 8 << 10;

/// In a load test, a connection must be able to transfer all held replies in this many seconds.
const HELD_SECONDS: usize = 3;

/// The size of a frame's length field.
const LENGTH_BYTES: usize = 4;
/// The size of the length field and the request header (xid and opcode) together.
const HEAD_BYTES: usize = 12;

/// How fast the connections and servers of a run are.
#[derive(Clone, Copy, Debug)]
pub struct Capacity {
    /// The bandwidth of each connection.
    pub bytes_per_second: usize,
    /// How many requests each server can process.
    pub requests_per_second: usize,
    /// How long a disk takes to commit a group of writes.
    pub fsync: Duration,
}

impl Capacity {
    /// Draws a low capacity, at which a burst of a few thousand requests takes longer than a
    /// session timeout.
    pub(crate) fn slow(rng: &mut Rng) -> Self {
        Self {
            bytes_per_second: rng.between(100_000, 1_000_000),
            requests_per_second: rng.between(400, 1_000),
            fsync: Duration::ZERO,
        }
    }

    /// Draws the capacity of a data centre.
    pub(crate) fn fast(rng: &mut Rng) -> Self {
        Self {
            bytes_per_second: rng.between(100, 1_000) * 1_000_000,
            requests_per_second: rng.between(20_000, 200_000),
            fsync: Duration::ZERO,
        }
    }

    /// Returns when the disk has committed a write that reaches it at `arrival`.
    ///
    /// A group commit starts at every multiple of `fsync`, and a write joins the next one. With an
    /// `fsync` of 10 ms, a write that arrives at 13 ms is committed at 30 ms.
    fn commit_time(self, arrival: Instant) -> Instant {
        let next_group = arrival.as_nanos().checked_next_multiple_of(self.fsync.as_nanos() as u64);
        // `next_group` is `None` if `fsync` is zero.
        next_group.map_or(arrival, Instant::from_nanos) + self.fsync
    }
}

/// Statistics of the traffic on all connections that a [`Capacity`] limits.
#[derive(Clone, Copy, Debug, Default)]
pub struct Traffic {
    /// All frames of clients, heartbeats included.
    pub requests: usize,
    /// The requests that ask to change nodes.
    pub writes: usize,
    /// The bytes of both directions.
    pub bytes: usize,
    /// The most bytes that a server has held for one connection.
    pub held_bytes: usize,
}

/// A server, or one direction of a connection. It does one piece of work at a time.
#[derive(Debug, Default)]
pub(super) struct Resource {
    busy_until: Instant,
}

impl Resource {
    /// Queues `units` (bytes or requests) behind the earlier work. Returns when they are done.
    fn occupy(&mut self, now: Instant, units: usize, per_second: usize) -> Instant {
        let time = Duration::from_nanos(units as u64 * 1_000_000_000 / per_second as u64);
        self.busy_until = self.busy_until.max(now) + time;
        self.busy_until
    }
}

/// How busy the two directions of a connection are, and how much of its current request the client
/// has written.
#[derive(Debug, Default)]
pub(super) struct Usage {
    to_server: Resource,
    to_client: Resource,
    /// The length field and the header of the current request, as far as they are written.
    head: Vec<u8>,
    /// How many bytes of that request the client has written.
    written: usize,
}

/// Where a request ends in a chunk of bytes that the client has written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct RequestEnd {
    /// How many bytes at the start of the chunk belong to the request.
    offset: usize,
    is_write: bool,
}

impl Usage {
    /// Consumes `bytes` up to the end of the current request. Returns `None` if the request
    /// continues after them.
    fn consume_request(&mut self, bytes: &[u8]) -> Option<RequestEnd> {
        // The length field and the header may themselves be split over several chunks.
        let head_part = bytes.len().min(HEAD_BYTES - self.head.len());
        self.head.extend_from_slice(&bytes[..head_part]);
        let written_before = self.written;
        self.written += bytes.len();

        let length_field = *self.head.first_chunk::<LENGTH_BYTES>()?;
        let frame_len = LENGTH_BYTES + u32::from_be_bytes(length_field) as usize;
        if self.written < frame_len {
            return None;
        }

        self.written = 0;
        let header = Bytes::from(std::mem::take(&mut self.head)).slice(LENGTH_BYTES..);
        Some(RequestEnd {
            offset: frame_len - written_before,
            is_write: Decoder::new(header).get().is_ok_and(is_write),
        })
    }
}

/// Returns the capacity that limits the connections of `process`.
fn capacity_for(process: u32, capacity: Option<Capacity>) -> Option<Capacity> {
    if process == OPERATOR { None } else { capacity }
}

fn is_write(RequestHeader { xid, op }: RequestHeader) -> bool {
    // Excludes the connect request, which has no header. Its first field reads as an xid of zero.
    xid > 0 && op.is_write()
}

impl Net {
    /// Schedules the arrival of `bytes` at the server of connection `id`, request by request.
    pub(super) fn transmit_to_server(&mut self, id: u32, mut bytes: Bytes) {
        let Some(connection) = self.connections.get_mut(&id) else { return };
        while !bytes.is_empty() {
            let mut count = bytes.len();
            let mut done_at = self.now;
            if let Some(capacity) = capacity_for(connection.process, self.capacity) {
                let request_end = connection.usage.consume_request(&bytes);
                count = request_end.map_or(count, |end| end.offset);
                done_at = connection.usage.to_server.occupy(self.now, count, capacity.bytes_per_second);
                self.traffic.bytes += count;
                // The last bytes of a request also wait for the server and, in a write, its disk.
                if let (Some(RequestEnd { is_write, .. }), Some(endpoint)) = (request_end, connection.endpoint) {
                    let server = self.servers.entry(endpoint.server).or_default();
                    // The transfer and the server's work overlap, so the slower one decides.
                    done_at = done_at.max(server.occupy(self.now, 1, capacity.requests_per_second));
                    self.traffic.requests += 1;
                    if is_write {
                        done_at = capacity.commit_time(done_at);
                        self.traffic.writes += 1;
                    }
                }
            }
            // `send` keeps the bytes in order, so a read cannot overtake a write that waits for the
            // disk. It returns `None` if this direction is closed or loses the bytes.
            if let Some(at) = connection.to_server.send(bytes.split_to(count), done_at + connection.latency) {
                self.event_queue.add(at, SimEvent::ArriveAtServer(id));
            }
        }
    }

    /// Schedules the arrival of `bytes` at the client of connection `id`, segment by segment.
    pub(super) fn transmit_to_client(&mut self, id: u32, mut bytes: Bytes) {
        let Some(connection) = self.connections.get_mut(&id) else { return };
        while !bytes.is_empty() {
            let mut count = bytes.len();
            let mut done_at = self.now;
            if let Some(capacity) = capacity_for(connection.process, self.capacity) {
                // A fast connection gets larger segments: one per millisecond is enough.
                let bytes_per_millisecond = capacity.bytes_per_second / 1_000;
                count = count.min(SEGMENT_BYTES.max(bytes_per_millisecond));
                done_at = connection.usage.to_client.occupy(self.now, count, capacity.bytes_per_second);
                self.traffic.bytes += count;
                self.traffic.held_bytes = self.traffic.held_bytes.max(connection.to_client.len() + count);
            }
            if let Some(at) = connection.to_client.send(bytes.split_to(count), done_at + connection.latency) {
                self.event_queue.add(at, SimEvent::ArriveAtClient(id));
            }
        }
    }

    /// Checks that each connection can transfer its held replies within `HELD_SECONDS`. This
    /// catches a client that requests data much faster than it can receive it.
    pub(crate) fn check_held_replies(&self) -> Result<(), Violation> {
        let limit = self.capacity.map_or(usize::MAX, |capacity| capacity.bytes_per_second * HELD_SECONDS);
        self.connections.values().try_for_each(|connection| {
            let held = connection.to_client.len();
            let process = connection.process;
            ensure(held <= limit, "held replies", || {
                format!("a server holds {held} bytes for client P{process}, more than {limit}")
            })
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_end_of_a_request_is_found_wherever_it_is_split() {
        // A `setData` frame of 15 bytes (length, xid, opcode, body), and the start of the next
        // frame.
        let bytes = b"\0\0\0\x0b\0\0\0\x01\0\0\0\x05abc\0\0";
        let mut usage = Usage::default();
        for split in 0..15 {
            assert_eq!(usage.consume_request(&bytes[..split]), None);
            assert_eq!(usage.consume_request(&bytes[split..]), Some(RequestEnd { offset: 15 - split, is_write: true }));
        }
    }
}
