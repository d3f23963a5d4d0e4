//! In-memory connections, which all fixtures of these tests share.
//!
//! A [`Connection`] buffers the bytes that a client and a server send each other.
//!
//! * A test either drives the client step by step through a [`Link`], or runs the library's event
//!   loop on an [`io::Network`].
//! * The replies come either from the in-memory [`server`], or from the test itself.

pub(crate) mod io;
pub(crate) mod server;

use std::{
    mem,
    sync::{Arc, Mutex},
};

use bytes::{BufMut, Bytes, BytesMut};
use zk_proto::{
    Instant, LinkId, Machine, Wants, Zxid,
    client::{ClockedDriver, Driver},
    code::{ErrorCode, EventType, KeeperState},
    record::{ReplyHeader, WatcherEvent},
    wire::{Encoder, split_frame},
};

/// The virtual time, which clients can read too.
#[derive(Clone)]
pub(crate) struct Clock(Arc<Mutex<Instant>>);

impl Clock {
    pub(crate) fn new(now: Instant) -> Self {
        Self(Arc::new(Mutex::new(now)))
    }

    pub(crate) fn get(&self) -> Instant {
        *self.0.lock().unwrap()
    }

    pub(crate) fn set(&self, now: Instant) {
        *self.0.lock().unwrap() = now;
    }

    pub(crate) fn lend_to(&self, driver: Driver) -> ClockedDriver {
        let clock = self.clone();
        driver.with_clock(move || clock.get())
    }
}

#[derive(Default)]
pub(crate) struct Connection {
    pub(crate) to_server: BytesMut,
    to_client: BytesMut,
    has_handshake: bool,
    /// Whether the in-memory server has stopped answering on this connection, as an injected fault.
    is_server_silent: bool,
    /// The connection's id on the in-memory server.
    accepted: Option<server::Accepted>,
}

/// The body of a frame from the client.
pub(crate) enum Frame {
    Handshake(Bytes),
    Request(Bytes),
}

impl Connection {
    pub(crate) fn receive(&mut self) -> Option<Frame> {
        let body = split_frame(&mut self.to_server, usize::MAX).unwrap()?;
        if self.has_handshake {
            return Some(Frame::Request(body));
        }
        self.has_handshake = true;
        Some(Frame::Handshake(body))
    }

    pub(crate) fn send(&mut self, write: impl FnOnce(&mut Encoder<'_>)) {
        let mut body = BytesMut::new();
        write(&mut Encoder::new(&mut body));
        self.to_client.put(framed(&body));
    }

    pub(crate) fn send_event(&mut self, event_type: EventType, path: &str) {
        self.send(|out| {
            // The xid -1 marks a watch event.
            out.put(&ReplyHeader { xid: -1, zxid: Zxid(-1), err: ErrorCode::Ok });
            out.put(&WatcherEvent { event_type, state: KeeperState::SyncConnected, path: Some(path.into()) });
        });
    }
}

fn framed(body: &[u8]) -> BytesMut {
    let mut frame = BytesMut::new();
    frame.put_u32(body.len().try_into().unwrap());
    frame.put_slice(body);
    frame
}

#[derive(Default)]
pub(crate) struct Link {
    pub(crate) id: Option<LinkId>,
    pub(crate) connection: Connection,
}

impl Link {
    /// Opens or closes the connection, as `driver.wants()` says. Returns the previous connection,
    /// or `None` if nothing changed.
    pub(crate) fn open_or_close_as_wanted(&mut self, driver: &mut ClockedDriver, now: Instant) -> Option<Connection> {
        let wanted = match driver.wants() {
            Wants::Link { id, .. } => Some(id),
            Wants::Offline | Wants::Nothing(_) => None,
        };
        if self.id == wanted {
            return None;
        }
        self.id = wanted;
        if let Some(id) = wanted {
            driver.handle_connected(id, now);
        }
        Some(mem::take(&mut self.connection))
    }

    /// Appends the driver's output to `to_server`. Returns whether the server has bytes to read.
    pub(crate) fn transmit(&mut self, driver: &mut ClockedDriver, now: Instant) -> bool {
        while let Some(transmit) = self.id.and_then(|id| driver.poll_transmit(id, now)) {
            self.connection.to_server.put(transmit);
        }
        !self.connection.to_server.is_empty()
    }

    /// Passes all of the server's output to the driver. Returns whether there was any.
    pub(crate) fn deliver_all(&mut self, driver: &mut ClockedDriver, now: Instant) -> bool {
        let Some(id) = self.id else { return false };
        if !self.has_input() {
            return false;
        }
        driver.handle_input(id, &mut self.connection.to_client, now);
        true
    }

    /// Passes the server's next frame to the driver. Returns whether there was one.
    pub(crate) fn deliver_frame(&mut self, driver: &mut ClockedDriver, now: Instant) -> bool {
        let Some(id) = self.id else { return false };
        if !self.has_input() {
            return false;
        }
        let frame = split_frame(&mut self.connection.to_client, usize::MAX).unwrap().unwrap();
        driver.handle_input(id, &mut framed(&frame), now);
        true
    }

    pub(crate) fn has_input(&self) -> bool {
        !self.connection.to_client.is_empty()
    }

    /// Tells the driver that its connection has broken, and returns that connection.
    pub(crate) fn cut(&mut self, driver: &mut ClockedDriver, now: Instant) -> Connection {
        driver.handle_disconnected(self.id.take().expect("there is a link to cut"), now);
        mem::take(&mut self.connection)
    }
}
