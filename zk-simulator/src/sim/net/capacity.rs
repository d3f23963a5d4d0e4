//! The bandwidth of connections, the rate of servers, and their disks.
//!
//! Each direction of a connection has the whole bandwidth. All connections of a server share its
//! rate, in the order of their requests. A request stays in transit until its server has time for
//! it, and a write until the disk has it. A server holds a reply until the client has received it.

use std::time::Duration;

use bytes::Bytes;
use zk_proto::{Instant, record::RequestHeader, wire::Decoder};

use super::{Net, OPERATOR, SimEvent};
use crate::sim::{
    Rng,
    report::{Violation, ensure},
};

/// A long reply arrives in pieces of this size, so its connection is not silent meanwhile.
const SEGMENT_BYTES: usize = 8 << 10;

/// In a load test, a server may hold as many replies as a connection carries in this time.
const HELD_SECONDS: usize = 3;

/// The size of a frame's length field, and of that field with a request header.
const LENGTH_BYTES: usize = 4;
const HEAD_BYTES: usize = 12;

/// How fast the connections and servers of a run are.
#[derive(Clone, Copy, Debug)]
pub struct Capacity {
    /// The bandwidth of each connection.
    pub bytes_per_second: usize,
    /// The rate of each server.
    pub requests_per_second: usize,
    /// How long a disk takes to commit a group of writes.
    pub fsync: Duration,
}

impl Capacity {
    /// Draws a capacity that a few thousand requests fill for longer than a session timeout.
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

    /// Returns when a write is committed. It waits for the group that the disk is busy with, and
    /// shares the next one with all writes that have arrived meanwhile.
    fn committed(self, arrival: Instant) -> Instant {
        let next_group = arrival.as_nanos().checked_next_multiple_of(self.fsync.as_nanos() as u64);
        next_group.map_or(arrival, Instant::from_nanos) + self.fsync
    }
}

/// What the connections with a [`Capacity`] have carried.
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

/// A link or a server, which does one thing at a time.
#[derive(Debug, Default)]
pub(super) struct Resource {
    busy_until: Instant,
}

impl Resource {
    /// Adds work behind the earlier work. Returns when it is done.
    fn occupy(&mut self, now: Instant, units: usize, per_second: usize) -> Instant {
        let time = Duration::from_nanos(units as u64 * 1_000_000_000 / per_second as u64);
        self.busy_until = self.busy_until.max(now) + time;
        self.busy_until
    }
}

/// How busy the two directions of a connection are.
#[derive(Debug, Default)]
pub(super) struct Usage {
    up: Resource,
    down: Resource,
    /// The length field and the header of the current request, as far as they are written.
    head: Vec<u8>,
    /// How many bytes of that request the client has written.
    written: usize,
}

impl Usage {
    /// Takes bytes up to the end of the current request. If it ends in them, returns their number,
    /// and whether the request is a write.
    fn end_of_request(&mut self, bytes: &[u8]) -> Option<(usize, bool)> {
        self.head.extend_from_slice(&bytes[..bytes.len().min(HEAD_BYTES - self.head.len())]);
        let total = self.head.first_chunk().map(|length| LENGTH_BYTES + u32::from_be_bytes(*length) as usize);
        let Some(missing) = total.map(|total| total - self.written).filter(|missing| *missing <= bytes.len()) else {
            self.written += bytes.len();
            return None;
        };
        self.written = 0;
        let header = Bytes::from(std::mem::take(&mut self.head)).slice(LENGTH_BYTES..);
        Some((missing, Decoder::new(header).get().is_ok_and(is_write)))
    }
}

fn is_write(RequestHeader { xid, op }: RequestHeader) -> bool {
    // A connect request has no header, and begins with a zero.
    xid > 0 && op.is_write()
}

impl Net {
    /// Puts bytes of a client in transit.
    pub(super) fn transmit_up(&mut self, id: u32, mut bytes: Bytes) {
        let Some(connection) = self.connections.get_mut(&id) else { return };
        while !bytes.is_empty() {
            let mut count = bytes.len();
            let mut done = self.now;
            if let Some(capacity) = self.capacity.filter(|_| connection.process != OPERATOR) {
                let end = connection.usage.end_of_request(&bytes);
                count = end.map_or(count, |(count, _)| count);
                done = connection.usage.up.occupy(self.now, count, capacity.bytes_per_second);
                self.traffic.bytes += count;
                if let (Some((_, is_write)), Some(endpoint)) = (end, connection.endpoint) {
                    let server = self.servers.entry(endpoint.server).or_default();
                    done = done.max(server.occupy(self.now, 1, capacity.requests_per_second));
                    self.traffic.requests += 1;
                    if is_write {
                        done = capacity.committed(done);
                        self.traffic.writes += 1;
                    }
                }
            }
            if let Some(at) = connection.up.send(bytes.split_to(count), done + connection.latency) {
                self.event_queue.add(at, SimEvent::ArriveUp(id));
            }
        }
    }

    /// Puts bytes of a server in transit.
    pub(super) fn transmit_down(&mut self, id: u32, mut bytes: Bytes) {
        let Some(connection) = self.connections.get_mut(&id) else { return };
        while !bytes.is_empty() {
            let mut count = bytes.len();
            let mut done = self.now;
            if let Some(capacity) = self.capacity.filter(|_| connection.process != OPERATOR) {
                // On a fast link, a piece in a millisecond is enough.
                count = count.min(SEGMENT_BYTES.max(capacity.bytes_per_second / 1_000));
                done = connection.usage.down.occupy(self.now, count, capacity.bytes_per_second);
                self.traffic.bytes += count;
                self.traffic.held_bytes = self.traffic.held_bytes.max(connection.down.len() + count);
            }
            if let Some(at) = connection.down.send(bytes.split_to(count), done + connection.latency) {
                self.event_queue.add(at, SimEvent::ArriveDown(id));
            }
        }
    }

    /// Checks that no client has asked for many more replies than its connection carries.
    pub(crate) fn check_held_replies(&self) -> Result<(), Violation> {
        let limit = self.capacity.map_or(usize::MAX, |capacity| capacity.bytes_per_second * HELD_SECONDS);
        self.connections.values().try_for_each(|connection| {
            let held = connection.down.len();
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
            assert_eq!(usage.end_of_request(&bytes[..split]), None);
            assert_eq!(usage.end_of_request(&bytes[split..]), Some((15 - split, true)));
        }
    }
}
