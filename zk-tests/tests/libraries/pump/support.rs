//! A stream to a server in memory, which can be as awkward as a real socket.

use std::{
    cell::RefCell,
    io::{self, ErrorKind, Read, Write},
    rc::Rc,
    time::Duration,
};

use bytes::{Buf, BytesMut};
use zk_proto::{Instant, Machine, Next, Pump};
use zk_testing::{
    Server,
    server::{ConnectionId, Options},
};

/// The server, shared by all streams to it.
#[derive(Clone)]
pub(crate) struct Place {
    server: Rc<RefCell<Server>>,
    now: Rc<RefCell<Instant>>,
}

/// The behaviour of a stream.
#[derive(Clone, Copy, Debug)]
pub(crate) struct StreamBehaviour {
    /// How many calls fail because the stream is not connected yet.
    pub(crate) connects_after: u32,
    /// The error with which connecting fails.
    pub(crate) refuses: Option<ErrorKind>,
    /// The most bytes of one read or write.
    pub(crate) piece: usize,
}

impl Default for StreamBehaviour {
    fn default() -> Self {
        Self { connects_after: 0, refuses: None, piece: usize::MAX }
    }
}

pub(crate) struct Stream {
    place: Place,
    connection: ConnectionId,
    behaviour: StreamBehaviour,
    /// Decides which calls would block: about every other one, in an irregular order.
    chance: u32,
    heard: BytesMut,
    to_client: BytesMut,
}

impl Place {
    pub(crate) fn new() -> Self {
        let server = Rc::new(RefCell::new(Server::new(Options::default(), 1)));
        Self { server, now: Rc::new(RefCell::new(Instant::ORIGIN)) }
    }

    pub(crate) fn now(&self) -> Instant {
        *self.now.borrow()
    }

    pub(crate) fn pass(&self, time: Duration) {
        let now = self.now() + time;
        *self.now.borrow_mut() = now;
        self.server.borrow_mut().handle_timeout(now);
    }

    /// As [`run`](Self::run), and lets time pass until a link was dialled.
    pub(crate) fn run_until_dialled<M: Machine>(&self, machine: &mut M, pump: &mut Pump<Stream>) {
        for _ in 0..10 {
            match self.run(machine, pump, StreamBehaviour::default()) {
                (Next::Wait { timeout: Some(timeout), .. }, 0) => self.pass(timeout),
                _ => return,
            }
        }
        panic!("no link is dialled");
    }

    pub(crate) fn dial(&self, behaviour: StreamBehaviour) -> Stream {
        let connection = self.server.borrow_mut().connect(([127, 0, 0, 1], 50_000).into(), self.now());
        let (heard, to_client) = (BytesMut::new(), BytesMut::new());
        Stream { place: self.clone(), connection, behaviour, chance: 1, heard, to_client }
    }

    /// Takes turns until the machine wants to wait. Returns the last answer and the number of
    /// dials.
    pub(crate) fn run<M: Machine>(
        &self,
        machine: &mut M,
        pump: &mut Pump<Stream>,
        behaviour: StreamBehaviour,
    ) -> (Next, u32) {
        let mut dials = 0;
        let mut waits = 0;
        loop {
            match pump.turn(machine, self.now()) {
                Next::Work => waits = 0,
                Next::Dial { link, .. } => {
                    dials += 1;
                    pump.open(link, self.dial(behaviour));
                }
                // A stream that would have blocked is ready the next time.
                Next::Wait { write: true, .. } => {}
                Next::Wait { .. } if waits < 30 => waits += 1,
                next => return (next, dials),
            }
        }
    }
}

impl Stream {
    /// Returns an error if this call has to fail or block.
    fn check(&mut self) -> io::Result<()> {
        if self.behaviour.connects_after > 0 {
            self.behaviour.connects_after -= 1;
            return Err(ErrorKind::NotConnected.into());
        }
        if let Some(refused) = self.behaviour.refuses {
            return Err(refused.into());
        }
        self.chance = self.chance.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
        if self.chance >> 31 == 0 { Ok(()) } else { Err(ErrorKind::WouldBlock.into()) }
    }
}

impl Read for Stream {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.check()?;
        let mut server = self.place.server.borrow_mut();
        server.handle_input(self.connection, &mut self.heard, self.place.now());
        while let Some(bytes) = server.poll_transmit(self.connection) {
            self.to_client.extend_from_slice(&bytes);
        }
        if self.to_client.is_empty() {
            return if server.wants_close(self.connection) { Ok(0) } else { Err(ErrorKind::WouldBlock.into()) };
        }
        let count = self.to_client.len().min(buffer.len()).min(self.behaviour.piece);
        self.to_client.copy_to_slice(&mut buffer[..count]);
        Ok(count)
    }
}

impl Write for Stream {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.check()?;
        let count = bytes.len().min(self.behaviour.piece);
        self.heard.extend_from_slice(&bytes[..count]);
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        self.place.server.borrow_mut().handle_disconnected(self.connection);
    }
}
