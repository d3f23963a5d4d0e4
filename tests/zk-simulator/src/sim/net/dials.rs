//! Simulated name resolution and connection attempts (dials), with their faults.
//!
//! A client process calls `dial`, and waits in `poll_dial`. One latency later, the simulation calls
//! `dial_arrived` to learn the target server, and then `answer_dial` with that server's answer.

use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::task::{Poll, Waker};
use std::time::Duration;

use bytes::BytesMut;
use zk_proto::Instant;

use super::{Connection, Net, SimEvent, capacity::Usage, pipe::Pipe};
use crate::sim::{ensemble::Endpoint, faults::Fault};

/// A connection attempt in progress.
#[derive(Debug)]
pub(super) struct Dial {
    process: u32,
    since: Instant,
    /// The id of the new connection or the error, once the dial is answered.
    outcome: Option<Result<u32, ErrorKind>>,
    /// The server that it will reach, or `None` if a fault prevents that.
    server: Option<usize>,
    waker: Option<Waker>,
}

impl Net {
    /// Looks a name up. Returns the answer, and when it arrives.
    pub(super) fn look_up(&mut self, process: u32, host: &str) -> (Instant, Result<Vec<SocketAddr>, ErrorKind>) {
        let rng = &mut self.rng;
        let soon = self.now + rng.millis(0, 3);
        if let Some((fault, delay)) = self.conditions.name_fault(rng) {
            self.trace_line(|| format!("P{process} cannot look up {host}: {}", fault.name()));
            self.record_fault(fault);
            return match fault {
                Fault::NoName => (soon, Err(ErrorKind::NotFound)),
                Fault::NoAddress => (soon, Ok(Vec::new())),
                // `Fault::SlowName`: the answer is right, but late.
                _ => {
                    // Without an address, the process cannot dial until the answer arrives.
                    self.record_unreachable(process, self.now + delay);
                    (self.now + delay, Ok(self.conditions.addresses(host)))
                }
            };
        }
        (soon, Ok(self.conditions.addresses(host)))
    }

    /// Starts to dial an address. Returns the id of the dial.
    pub(super) fn dial(&mut self, process: u32, address: SocketAddr) -> u32 {
        let id = self.next_id();
        let arrival = self.now + self.conditions.latency(&mut self.rng);
        let route = self.draw_route(process, address);
        self.dials.insert(id, Dial { process, since: self.now, outcome: None, server: route.ok(), waker: None });
        if let Err(fault) = route {
            self.record_fault(fault);
            let is_refused = match fault {
                Fault::RefusedDial => true,
                // A dead address may refuse the connection, or drop the packets.
                Fault::DeadAddress => self.rng.once_in(2),
                _ => false,
            };
            // No event is scheduled for an unanswered dial, so it hangs until it is cancelled.
            if !is_refused {
                self.trace_line(|| format!("P{process} dials {address} into the void: {}", fault.name()));
                return id;
            }
        }
        self.trace_line(|| format!("P{process} dials {address}"));
        self.event_queue.add(arrival, SimEvent::DialArrived(id));
        id
    }

    /// Returns the server that a dial will reach, or the fault that prevents that.
    fn draw_route(&mut self, process: u32, address: SocketAddr) -> Result<usize, Fault> {
        let server = self.conditions.server_at(address).ok_or(Fault::DeadAddress)?;
        if self.conditions.is_cut_off(process, self.now) {
            return Err(Fault::Offline);
        }
        match self.conditions.dial_fault(&mut self.rng) {
            Some(fault) => Err(fault),
            None => Ok(server),
        }
    }

    /// Handles the arrival of a dial, and returns its process and the index of its server.
    ///
    /// Returns `None` if the dial was cancelled. If a fault keeps it from reaching a server, fails
    /// it with `ConnectionRefused`, and also returns `None`.
    pub(crate) fn dial_arrived(&mut self, id: u32) -> Option<(u32, usize)> {
        let dial = self.dials.get(&id)?;
        let Some(server) = dial.server else {
            self.answer_dial(id, None);
            return None;
        };
        Some((dial.process, server))
    }

    /// Ends a dial. `endpoint` is the server's side of the new connection; `None` refuses the dial.
    pub(crate) fn answer_dial(&mut self, id: u32, endpoint: Option<Endpoint>) {
        let latency = self.conditions.latency(&mut self.rng);
        let chunk_size = self.conditions.chunk_size(&mut self.rng);
        let connection_id = self.next_id();
        let Some(dial) = self.dials.get_mut(&id) else { return };
        let process = dial.process;
        dial.outcome = Some(if endpoint.is_some() { Ok(connection_id) } else { Err(ErrorKind::ConnectionRefused) });
        if let Some(waker) = dial.waker.take() {
            waker.wake();
        }

        let Some(endpoint) = endpoint else { return };
        let connection = Connection {
            process,
            endpoint: Some(endpoint),
            to_server: Pipe::default(),
            to_client: Pipe::default(),
            is_open_at_client: true,
            unconsumed_input: BytesMut::new(),
            latency,
            usage: Usage::default(),
            chunk_size,
            cuts_after_request: false,
            drops_next_reply: false,
            reader: None,
            writer: None,
        };
        self.connections.insert(connection_id, connection);
        self.by_endpoint.insert(endpoint, connection_id);
        self.checker.open(connection_id, process);
        self.trace_line(|| format!("P{process} is connected to S{} by C{connection_id}", endpoint.server));
    }

    pub(super) fn poll_dial(&mut self, id: u32, waker: &Waker) -> Poll<io::Result<u32>> {
        // An unknown dial has finished or was cancelled, so it gets no further outcome.
        let Some(dial) = self.dials.get_mut(&id) else { return Poll::Pending };
        match dial.outcome.take() {
            Some(outcome) => {
                self.dials.remove(&id);
                Poll::Ready(outcome.map_err(io::Error::from))
            }
            None => {
                dial.waker = Some(waker.clone());
                Poll::Pending
            }
        }
    }

    /// Abandons a dial. If it has already succeeded, closes the new connection. Otherwise, records
    /// the wait for `longest_dial`.
    pub(super) fn cancel_dial(&mut self, id: u32) {
        match self.dials.remove(&id) {
            Some(Dial { outcome: Some(Ok(connection)), .. }) => self.close_by_client(connection),
            Some(Dial { process, since, .. }) => self.cancelled_dials.push((process, since..self.now)),
            None => {}
        }
    }

    /// Returns the longest time that `process` has waited for a dial that is still pending or was
    /// cancelled. Ignores the dials that were cancelled at or before `after`.
    pub(crate) fn longest_dial(&self, process: u32, after: Instant) -> Duration {
        let open = self.dials.values().map(|dial| (dial.process, dial.since..self.now));
        let waits = open
            .chain(self.cancelled_dials.iter().cloned())
            .filter(|(dialer, wait)| *dialer == process && wait.end > after);
        waits.map(|(_, wait)| wait.end.saturating_since(wait.start)).max().unwrap_or_default()
    }
}
