//! Attaches a session or a client's driver to a connection.

use std::mem;

use bytes::BufMut;
use zk_proto::{Instant, LinkId, Machine, Wants};

use super::{Connection, Network};

/// The connection of a [`Machine`]. Connecting always succeeds, and takes no time.
#[derive(Default)]
pub struct Link {
    /// `None` while the machine has no connection.
    pub id: Option<LinkId>,
    /// The bytes in transit.
    pub connection: Connection,
}

impl Link {
    /// Connects as the machine wants, sends its requests, and delivers the server's answers.
    /// Returns whether that made progress. The caller handles the machine's timers.
    pub fn exchange(&mut self, machine: &mut impl Machine, network: &mut Network, now: Instant) -> bool {
        if let Some(old_connection) = self.open_or_close_as_wanted(machine, now) {
            network.close(&old_connection);
        }
        if self.id.is_none() {
            return false;
        }
        let has_sent = self.transmit(machine, now);
        let is_open = network.serve(&mut self.connection, now);
        let has_received = self.deliver_all(machine, now);
        if !is_open {
            network.close(&self.cut(machine, now));
        }
        has_sent || has_received || !is_open
    }

    /// Opens or closes the connection, as `machine.wants()` says. Returns the previous connection,
    /// or `None` if nothing changed.
    pub fn open_or_close_as_wanted(&mut self, machine: &mut impl Machine, now: Instant) -> Option<Connection> {
        let wanted = match machine.wants() {
            Wants::Link { id, .. } => Some(id),
            Wants::Offline | Wants::Nothing(_) => None,
        };
        if self.id == wanted {
            return None;
        }
        self.id = wanted;
        if let Some(id) = wanted {
            machine.handle_connected(id, now);
        }
        Some(mem::take(&mut self.connection))
    }

    /// Appends the machine's output to `to_server`. Returns whether the server has bytes to read.
    pub fn transmit(&mut self, machine: &mut impl Machine, now: Instant) -> bool {
        while let Some(transmit) = self.id.and_then(|id| machine.poll_transmit(id, now)) {
            self.connection.to_server.put(transmit);
        }
        !self.connection.to_server.is_empty()
    }

    /// Passes all of the server's output to the machine. Returns whether there was any.
    pub fn deliver_all(&mut self, machine: &mut impl Machine, now: Instant) -> bool {
        let Some(id) = self.id.filter(|_| self.has_input()) else { return false };
        machine.handle_input(id, &mut self.connection.to_client, now);
        true
    }

    /// Passes the server's next frame to the machine. Returns whether there was one.
    pub fn deliver_frame(&mut self, machine: &mut impl Machine, now: Instant) -> bool {
        let Some(id) = self.id else { return false };
        let Some(mut frame) = self.connection.take_server_frame() else { return false };
        machine.handle_input(id, &mut frame, now);
        true
    }

    /// Returns whether the server has sent bytes that the machine has not read.
    pub fn has_input(&self) -> bool {
        !self.connection.to_client.is_empty()
    }

    /// Tells the machine that its connection has broken, and returns that connection.
    pub fn cut(&mut self, machine: &mut impl Machine, now: Instant) -> Connection {
        machine.handle_disconnected(self.id.take().expect("there is a link to cut"), now);
        mem::take(&mut self.connection)
    }
}
