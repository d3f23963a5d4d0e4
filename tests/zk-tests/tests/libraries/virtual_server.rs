//! An in-memory server with a virtual clock, and non-blocking streams to it, for tests of [`Pump`].

use std::{
    cell::{RefCell, RefMut},
    io::{self, ErrorKind, Read, Write},
    rc::Rc,
    time::Duration,
};

use bytes::{Buf, BytesMut};
use zk_proto::{Config, ConnectString, Instant, Machine, Next, Pump, Session};
use zk_testing::{
    Server,
    network::{Clock, Connection, Network},
    server::Options,
};

/// Streams block at random, so one `Next::Wait` does not prove that there is no input. After this
/// many in a row, `run_until_idle` considers the machine idle.
const IDLE_WAITS: u32 = 30;

/// A wait does not end when input arrives, so `step` lets at most this much time pass.
const MAX_STEP: Duration = Duration::from_millis(100);

/// Returns a new session with default settings and a fixed seed.
pub(crate) fn session(servers: &str) -> Session<u32> {
    Session::new(Config::from(servers.parse::<ConnectString>().unwrap()), [7; 32])
}

/// A handle to the server and its clock, shared by all streams.
#[derive(Clone)]
pub(crate) struct VirtualServer {
    network: Rc<RefCell<Network>>,
    clock: Clock,
}

#[derive(Debug)]
pub(crate) struct RunOutcome {
    /// The result of the last [`Pump::turn`].
    pub(crate) next: Next,
    pub(crate) dials: u32,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct StreamBehaviour {
    /// How many calls fail because the stream is not connected yet.
    pub(crate) calls_until_connected: u32,
    /// The error with which connecting fails.
    pub(crate) connect_error: Option<ErrorKind>,
    /// The most bytes of one read or write.
    pub(crate) chunk_size: usize,
    /// Whether written bytes stay in a buffer until they are flushed, as with TLS.
    pub(crate) needs_flush: bool,
    /// Whether about every other call would block.
    pub(crate) blocks_at_random: bool,
}

impl Default for StreamBehaviour {
    fn default() -> Self {
        Self {
            calls_until_connected: 0,
            connect_error: None,
            chunk_size: usize::MAX,
            needs_flush: false,
            blocks_at_random: true,
        }
    }
}

/// A stream to the server. Like a real socket, it can block, and read or write only a part.
pub(crate) struct Stream {
    server: VirtualServer,
    connection: Connection,
    behaviour: StreamBehaviour,
    /// Decides which calls would block: about every other one, in an irregular order.
    random: u32,
    unflushed: BytesMut,
}

impl VirtualServer {
    pub(crate) fn new() -> Self {
        let network = Network::new(Server::new(Options::default(), 1));
        Self { network: Rc::new(network.into()), clock: Clock::new(Instant::ORIGIN) }
    }

    pub(crate) fn now(&self) -> Instant {
        self.clock.get()
    }

    /// Returns the clock for a client's driver.
    pub(crate) fn clock(&self) -> impl Fn() -> Instant + Send + Sync + use<> {
        self.clock.reader()
    }

    pub(crate) fn state(&self) -> RefMut<'_, Network> {
        self.network.borrow_mut()
    }

    /// Takes one turn, and then dials or lets time pass, as the pump says.
    pub(crate) fn step<M: Machine>(&self, machine: &mut M, pump: &mut Pump<Stream>, behaviour: StreamBehaviour) {
        match pump.turn(machine, self.now()) {
            Next::Work => {}
            Next::Dial { link, .. } => pump.open(link, self.dial(behaviour)),
            Next::Wait { timeout, .. } => self.advance(timeout.unwrap_or(MAX_STEP).min(MAX_STEP)),
            Next::End(_) => self.advance(MAX_STEP),
        }
    }

    pub(crate) fn advance(&self, time: Duration) {
        self.state().handle_timeout(self.clock.advance(time));
    }

    /// Runs the machine and advances the time until it has opened a connection.
    pub(crate) fn run_until_dialled_and_idle<M: Machine>(&self, machine: &mut M, pump: &mut Pump<Stream>) {
        // The limit is arbitrary. It makes a test fail instead of hang.
        for _ in 0..10 {
            match self.run_until_idle(machine, pump, StreamBehaviour::default()) {
                // No dial yet: skip to the machine's next timer.
                RunOutcome { next: Next::Wait { timeout: Some(timeout), .. }, dials: 0 } => self.advance(timeout),
                _ => return,
            }
        }
        panic!("the machine never asked to dial");
    }

    pub(crate) fn dial(&self, behaviour: StreamBehaviour) -> Stream {
        let mut connection = Connection::default();
        self.state().accept(&mut connection, self.now());
        Stream { server: self.clone(), connection, behaviour, random: 1, unflushed: BytesMut::new() }
    }

    /// Calls [`Pump::turn`] until the machine is idle or has ended.
    pub(crate) fn run_until_idle<M: Machine>(
        &self,
        machine: &mut M,
        pump: &mut Pump<Stream>,
        behaviour: StreamBehaviour,
    ) -> RunOutcome {
        let mut dials = 0;
        let mut waits = 0;
        loop {
            match pump.turn(machine, self.now()) {
                Next::Work => waits = 0,
                Next::Dial { link, .. } => {
                    dials += 1;
                    pump.open(link, self.dial(behaviour));
                }
                // Bytes are still unsent. Writes block only briefly, so retry.
                Next::Wait { write: true, .. } => {}
                Next::Wait { .. } if waits < IDLE_WAITS => waits += 1,
                next => return RunOutcome { next, dials },
            }
        }
    }
}

impl Stream {
    /// Counts one IO call, and returns the error that `behaviour` prescribes for it, if any.
    fn inject_error(&mut self) -> io::Result<()> {
        if self.behaviour.calls_until_connected > 0 {
            self.behaviour.calls_until_connected -= 1;
            return Err(ErrorKind::NotConnected.into());
        }
        if let Some(refused) = self.behaviour.connect_error {
            return Err(refused.into());
        }
        // A linear congruential generator. Its top bit decides whether this call blocks.
        self.random = self.random.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
        let would_block = self.behaviour.blocks_at_random && self.random >> 31 == 1;
        if would_block { Err(ErrorKind::WouldBlock.into()) } else { Ok(()) }
    }
}

impl Read for Stream {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.inject_error()?;
        // The server has no thread. It handles the written bytes now, when the client reads.
        let is_open = self.server.state().serve(&mut self.connection, self.server.now());
        let to_client = &mut self.connection.to_client;
        if to_client.is_empty() {
            return if is_open { Err(ErrorKind::WouldBlock.into()) } else { Ok(0) };
        }
        let count = to_client.len().min(buffer.len()).min(self.behaviour.chunk_size);
        to_client.copy_to_slice(&mut buffer[..count]);
        Ok(count)
    }
}

impl Write for Stream {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.inject_error()?;
        let count = bytes.len().min(self.behaviour.chunk_size);
        let buffer = if self.behaviour.needs_flush { &mut self.unflushed } else { &mut self.connection.to_server };
        buffer.extend_from_slice(&bytes[..count]);
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        while !self.unflushed.is_empty() {
            self.inject_error()?;
            let count = self.unflushed.len().min(self.behaviour.chunk_size);
            self.connection.to_server.extend_from_slice(&self.unflushed.split_to(count));
        }
        Ok(())
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        self.server.state().close(&self.connection);
    }
}
