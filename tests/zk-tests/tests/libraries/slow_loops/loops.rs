//! Event loops that drive a [`Machine`], written as the manual describes them. A *pass* is one
//! iteration of a loop.

use std::{
    io::{Read, Write},
    task::Context,
};

use bytes::{Buf, BytesMut};
use zk_blocking::Dialer;
use zk_proto::{Action, Instant, LinkId, Links, Machine, Next, Pump, Transmit, Wants};

use super::{network::Network, programs::Program};

/// What the loop should do after it has driven the machine.
#[derive(Clone, Copy)]
pub(super) enum NextStep {
    /// Run the next pass without waiting.
    Again,
    /// Wait for the stream, the waker or this deadline.
    Wait(Option<Instant>),
    End,
}

/// One way to drive the machine of a [`Program`], the application code under test.
pub(super) trait EventLoop<P: Program> {
    /// Whether the machine reads the clock of the [`Network`] instead of the real one. It is true
    /// for all loops in this file.
    const HAS_VIRTUAL_TIME: bool = true;
    /// The number of passes within which a result or a watch event must arrive. A large write or a
    /// burst of events takes three passes, and several of those can queue up.
    const MAX_DELAY_PASSES: usize = 20;

    fn new(machine: P::Unclocked, network: &Network) -> Self;
    /// Runs the program once, and drives the machine once.
    fn run_once(&mut self, program: &mut P) -> NextStep;
}

/// A loop that opens streams itself, and lets `Pump::turn` move the bytes and fire the timers.
pub(super) struct PumpLoop<M> {
    machine: M,
    network: Network,
    pump: Pump<Network>,
}

impl<M> PumpLoop<M> {
    fn handle_next(&mut self, next: Next) -> NextStep {
        match next {
            Next::Work => NextStep::Again,
            Next::Dial { link, .. } => {
                self.pump.open(link, self.network.dial());
                NextStep::Again
            }
            Next::Wait { timeout, .. } => NextStep::Wait(timeout.map(|timeout| self.network.now() + timeout)),
            Next::End(_) => NextStep::End,
        }
    }
}

impl<P: Program> EventLoop<P> for PumpLoop<P::Machine> {
    fn new(machine: P::Unclocked, network: &Network) -> Self {
        let machine = P::with_clock(machine, network);
        Self { machine, network: network.clone(), pump: Pump::new(network.waker()) }
    }

    fn run_once(&mut self, program: &mut P) -> NextStep {
        program.work(&mut self.machine);
        let next = self.pump.turn(&mut self.machine, self.network.now());
        self.handle_next(next)
    }
}

/// A loop that lets a `Dialer` connect, and then replaces the socket with the in-memory stream.
pub(super) struct DialerLoop<M> {
    inner: PumpLoop<M>,
    dialer: Dialer,
}

impl<P: Program> EventLoop<P> for DialerLoop<P::Machine> {
    fn new(machine: P::Unclocked, network: &Network) -> Self {
        Self { inner: EventLoop::<P>::new(machine, network), dialer: Dialer::new() }
    }

    fn run_once(&mut self, program: &mut P) -> NextStep {
        let PumpLoop { machine, network, pump } = &mut self.inner;
        program.work(machine);
        let next = self.dialer.turn_with(pump, machine, network.now(), |_, _, _socket| Ok(network.dial()));
        self.inner.handle_next(next)
    }
}

/// A loop that calls the `handle_*` and `poll_*` methods of [`Machine`] directly.
pub(super) struct ManualLoop<M> {
    machine: M,
    network: Network,
    link: Option<LinkId>,
    input: BytesMut,
    output: Option<Transmit>,
}

impl<M: Machine> ManualLoop<M> {
    fn open(&mut self, link: LinkId) {
        // `dial` only counts the connection. The stream that it returns is `network` itself.
        self.network.dial();
        self.link = Some(link);
        self.machine.handle_connected(link, self.network.now());
    }

    /// Passes received bytes to the machine, for as long as it wants them. The stream is
    /// non-blocking, so a read error means that no bytes are waiting.
    fn receive(&mut self) {
        let Some(link) = self.link else { return };
        let mut buffer = [0; 4096];
        // After backpressure, `input` may still hold frames from the previous pass.
        self.machine.handle_input(link, &mut self.input, self.network.now());
        while self.machine.wants_input() {
            let Ok(count) = self.network.read(&mut buffer) else { return };
            self.input.extend_from_slice(&buffer[..count]);
            self.machine.handle_input(link, &mut self.input, self.network.now());
        }
    }

    /// Writes the pending output. Returns whether the stream has accepted all of it. A write error
    /// means that the stream is full.
    fn flush(&mut self) -> bool {
        while let Some(bytes) = self.output.as_mut().filter(|bytes| bytes.has_remaining()) {
            let Ok(count) = self.network.write(bytes.chunk()) else { return false };
            bytes.advance(count);
        }
        true
    }
}

impl<P: Program> EventLoop<P> for ManualLoop<P::Machine> {
    fn new(machine: P::Unclocked, network: &Network) -> Self {
        let machine = P::with_clock(machine, network);
        Self { machine, network: network.clone(), link: None, input: BytesMut::new(), output: None }
    }

    fn run_once(&mut self, program: &mut P) -> NextStep {
        let now = self.network.now();
        self.receive();
        program.work(&mut self.machine);
        if self.machine.poll_timeout().is_some_and(|due| due <= now) {
            self.machine.handle_timeout(now);
        }
        let link = match self.machine.wants() {
            Wants::Link { id, .. } => id,
            Wants::Offline => panic!("the connection is lost"),
            Wants::Nothing(_) => return NextStep::End,
        };
        if self.link != Some(link) {
            self.open(link);
        }
        while self.flush() {
            let Some(bytes) = self.machine.poll_transmit(link, now) else { break };
            self.output = Some(bytes);
        }
        let has_work = self.machine.poll_work(&mut Context::from_waker(&self.network.waker()), now).is_ready();
        if has_work { NextStep::Again } else { NextStep::Wait(self.machine.poll_timeout()) }
    }
}

/// A loop that does what `Machine::poll_action` says. It uses `inner` only for reading and writing.
pub(super) struct ActionLoop<M> {
    inner: ManualLoop<M>,
    /// The state that `poll_action` keeps between calls, such as whether a write is unfinished.
    links: Links,
}

impl<P: Program> EventLoop<P> for ActionLoop<P::Machine> {
    fn new(machine: P::Unclocked, network: &Network) -> Self {
        Self { inner: EventLoop::<P>::new(machine, network), links: Links::new(network.waker()) }
    }

    fn run_once(&mut self, program: &mut P) -> NextStep {
        let Self { inner, links } = self;
        let now = inner.network.now();
        inner.receive();
        program.work(&mut inner.machine);
        loop {
            if let Some(link) = inner.link {
                let is_all_written = inner.flush();
                if is_all_written {
                    links.written(link);
                }
            }
            match inner.machine.poll_action(links, now) {
                Action::Close(_) => panic!("the connection is lost"),
                Action::Dial { link, .. } => inner.open(link),
                Action::Write { bytes, .. } => inner.output = Some(bytes),
                Action::Wait { timeout, .. } => {
                    return NextStep::Wait(timeout.map(|timeout| now + timeout));
                }
                Action::Work => return NextStep::Again,
                Action::End(_) => return NextStep::End,
            }
        }
    }
}
