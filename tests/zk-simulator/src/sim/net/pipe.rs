//! One direction of a connection, with the bytes in transit.

use std::collections::VecDeque;

use bytes::{Bytes, BytesMut};
use zk_proto::Instant;

/// How a direction ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Close {
    /// In order: the bytes that were sent before arrive.
    Fin,
    /// Abruptly: when the reset arrives, bytes that the receiver has not read are discarded.
    Reset,
}

/// Bytes in transit, which arrive in order.
#[derive(Debug, Default)]
pub(crate) struct Pipe {
    /// The chunks in transit, each with its arrival time.
    in_transit: VecDeque<(Instant, Bytes)>,
    /// How many bytes are in transit. Lost ones count too: as in TCP, they fill the send buffer.
    len: usize,
    /// The FIN or reset that follows the bytes in transit, with its arrival time.
    sent_close: Option<(Instant, Close)>,
    /// Nothing arrives before this time.
    held_until: Instant,
    /// The latest arrival time so far. Nothing that is sent later may arrive before it.
    last_arrival: Instant,
    /// Whether everything that is sent gets lost.
    is_black_hole: bool,
    /// The bytes that the receiver can read.
    pub(crate) arrived: BytesMut,
    /// The FIN or reset, once it has arrived.
    pub(crate) closed: Option<Close>,
}

impl Pipe {
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    /// Sends bytes that arrive at `at`, but not before earlier bytes. Returns their arrival time,
    /// or `None` if the pipe is closed or loses them.
    pub(crate) fn send(&mut self, bytes: Bytes, at: Instant) -> Option<Instant> {
        if self.sent_close.is_some() {
            return None;
        }
        self.len += bytes.len();
        if self.is_black_hole {
            return None;
        }
        self.last_arrival = self.last_arrival.max(at).max(self.held_until);
        self.in_transit.push_back((self.last_arrival, bytes));
        Some(self.last_arrival)
    }

    /// Sends a FIN or reset after the bytes in transit. Returns its arrival time, or `None` if the
    /// pipe is closed already or loses it.
    pub(crate) fn close(&mut self, close: Close, at: Instant) -> Option<Instant> {
        if self.is_black_hole || self.sent_close.is_some() {
            return None;
        }
        self.last_arrival = self.last_arrival.max(at).max(self.held_until);
        self.sent_close = Some((self.last_arrival, close));
        Some(self.last_arrival)
    }

    /// Closes the pipe at time `at`. The first `delivered` bytes in transit arrive then, and the
    /// rest is lost. A `Reset` discards the delivered bytes too.
    pub(crate) fn cut(&mut self, delivered: usize, close: Close, at: Instant) {
        let mut left = delivered;
        let in_transit = std::mem::take(&mut self.in_transit);
        for (_, bytes) in in_transit {
            let taken = bytes.len().min(left);
            left -= taken;
            if taken > 0 && !self.is_black_hole {
                self.in_transit.push_back((at, bytes.slice(..taken)));
            }
        }
        // The receiver must learn of the cut, even if the pipe was holding or losing bytes.
        self.held_until = Instant::ORIGIN;
        self.is_black_hole = false;
        self.sent_close = Some((at, close));
        self.last_arrival = at;
    }

    /// Holds everything back until `until`. Returns when to look for arrivals again.
    pub(crate) fn hold(&mut self, until: Instant) -> Instant {
        self.held_until = self.held_until.max(until);
        self.held_until
    }

    /// Loses everything from now on.
    pub(crate) fn black_hole(&mut self) {
        self.is_black_hole = true;
        self.in_transit.clear();
    }

    pub(crate) fn is_black_hole(&self) -> bool {
        self.is_black_hole
    }

    fn is_blocked(&self, now: Instant) -> bool {
        self.is_black_hole || now < self.held_until
    }

    /// Returns since when bytes get through, or `None` while they do not.
    pub(crate) fn unimpeded_since(&self, now: Instant) -> Option<Instant> {
        if self.is_blocked(now) { None } else { Some(self.held_until) }
    }

    /// Moves the bytes that are due to `arrived`, and then a due close to `closed`. Returns whether
    /// it has moved anything.
    pub(crate) fn arrive(&mut self, now: Instant) -> bool {
        if self.is_blocked(now) {
            return false;
        }
        let mut has_arrived = false;
        while let Some((at, _)) = self.in_transit.front() {
            if *at > now {
                return has_arrived;
            }
            if let Some((_, bytes)) = self.in_transit.pop_front() {
                self.len = self.len.saturating_sub(bytes.len());
                self.arrived.extend_from_slice(&bytes);
                has_arrived = true;
            }
        }
        let Some((close_at, close)) = self.sent_close else { return has_arrived };
        if close_at <= now && self.closed.is_none() {
            if close == Close::Reset {
                self.arrived.clear();
            }
            self.closed = Some(close);
            has_arrived = true;
        }
        has_arrived
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn at(nanos: u64) -> Instant {
        Instant::from_nanos(nanos)
    }

    #[test]
    fn a_cut_delivers_a_part_of_the_bytes() {
        let mut pipe = Pipe::default();
        pipe.send("abc".into(), at(5));
        pipe.send("def".into(), at(6));

        pipe.cut(4, Close::Fin, at(9));
        pipe.arrive(at(9));

        assert_eq!(&pipe.arrived[..], &b"abcd"[..]);
        assert_eq!(pipe.closed, Some(Close::Fin));
        assert_eq!(pipe.send("more".into(), at(10)), None);
    }

    #[test]
    fn held_bytes_arrive_later_and_lost_bytes_never_do() {
        let mut pipe = Pipe::default();
        pipe.send("a".into(), at(5));
        pipe.hold(at(20));
        assert!(!pipe.arrive(at(10)));
        assert!(pipe.arrive(at(20)));

        pipe.black_hole();
        assert_eq!(pipe.send("b".into(), at(21)), None);
        assert_eq!(pipe.close(Close::Fin, at(22)), None);
        assert!(!pipe.arrive(at(99)));
    }
}
