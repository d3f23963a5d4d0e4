//! The loops in which the library owns the driver: `drive` on an `Io`, and `MioDriver`.

use std::{
    cell::Cell,
    io::{self, IoSlice, Read, Write},
    net::{SocketAddr, TcpStream},
    pin::Pin,
    rc::Rc,
    task::{Context, Poll},
    time::Duration,
};

use bytes::BytesMut;
use zk_blocking::MioDriver;
use zk_proto::{
    Instant,
    client::{Driver, Io, drive},
    session::End,
};

use super::{
    loops::{EventLoop, NextStep},
    network::Network,
    programs::ClientProgram,
};

/// Polls the future of `drive` once in each pass.
pub(super) struct IoLoop {
    driving: Pin<Box<dyn Future<Output = End>>>,
    io: VirtualIo,
}

impl EventLoop<ClientProgram> for IoLoop {
    fn new(driver: Driver, network: &Network) -> Self {
        let io = VirtualIo { network: network.clone(), deadline: Rc::default() };
        Self { driving: Box::pin(drive(driver.with_clock(network.clock()), io.clone())), io }
    }

    fn run_once(&mut self, program: &mut ClientProgram) -> NextStep {
        let polled = self.driving.as_mut().poll(&mut Context::from_waker(&self.io.network.waker()));
        program.poll_tasks();
        if polled.is_ready() { NextStep::End } else { NextStep::Wait(self.io.deadline.get()) }
    }
}

/// An `Io` in virtual time. It registers no wakers, because the test itself checks the stream and
/// `deadline` to decide when to poll again.
/// The only error of a `Network` is `WouldBlock`, which becomes `Pending`.
#[derive(Clone)]
struct VirtualIo {
    network: Network,
    /// The deadline of the driver's last `poll_timer`.
    deadline: Rc<Cell<Option<Instant>>>,
}

impl Io for VirtualIo {
    type Stream = Network;
    type Timer = ();

    fn now(&self) -> Instant {
        self.network.now()
    }

    async fn resolve(&self, _: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
        Ok(vec![([127, 0, 0, 1], port).into()])
    }

    async fn connect(&self, _: SocketAddr) -> io::Result<Network> {
        Ok(self.network.dial())
    }

    fn poll_read(&self, stream: &mut Network, _: &mut Context<'_>, input: &mut BytesMut) -> Poll<io::Result<usize>> {
        let mut buffer = vec![0; input.capacity() - input.len()];
        let Ok(count) = stream.read(&mut buffer) else { return Poll::Pending };
        input.extend_from_slice(&buffer[..count]);
        Poll::Ready(Ok(count))
    }

    fn poll_write(&self, stream: &mut Network, _: &mut Context<'_>, chunks: &[IoSlice<'_>]) -> Poll<io::Result<usize>> {
        stream.write_vectored(chunks).map_or(Poll::Pending, |count| Poll::Ready(Ok(count)))
    }

    fn timer(&self) {}

    fn poll_timer(&self, (): &mut (), _: &mut Context<'_>, deadline: Instant) -> Poll<()> {
        self.deadline.set(Some(deadline));
        if deadline <= self.now() { Poll::Ready(()) } else { Poll::Pending }
    }
}

/// A `MioDriver` has a real clock and a real socket. So `Network` also listens on a real port, and
/// each pass relays the accepted socket to the in-memory server.
pub(super) struct MioLoop {
    driver: MioDriver,
    poll: mio::Poll,
    network: Network,
    accepted: Option<TcpStream>,
}

impl MioLoop {
    /// Copies bytes in both directions between the accepted socket and the in-memory server.
    fn relay(&mut self) {
        if let Some(socket) = self.network.accept() {
            self.accepted = Some(socket);
        }
        let Some(socket) = &mut self.accepted else { return };
        let mut buffer = [0; 4096];
        // Peek first, so that bytes that the network does not accept stay in the socket.
        while let Ok(count @ 1..) = socket.peek(&mut buffer) {
            let Ok(written) = self.network.write(&buffer[..count]) else { break };
            socket.read_exact(&mut buffer[..written]).unwrap();
        }
        while let Ok(count) = self.network.read(&mut buffer) {
            socket.write_all(&buffer[..count]).unwrap();
        }
    }
}

impl EventLoop<ClientProgram> for MioLoop {
    const HAS_VIRTUAL_TIME: bool = false;
    /// Results may take more passes than in virtual time, because a busy system can delay packets.
    const MAX_DELAY_PASSES: usize = 200;

    fn new(driver: Driver, network: &Network) -> Self {
        let poll = mio::Poll::new().unwrap();
        // `0..1` is the range of mio tokens that the driver may use.
        let driver = MioDriver::new(driver, poll.registry(), 0..1, network.waker()).unwrap();
        Self { driver, poll, network: network.clone(), accepted: None }
    }

    fn run_once(&mut self, program: &mut ClientProgram) -> NextStep {
        self.relay();
        let mut events = mio::Events::with_capacity(4);
        // An interrupted wait has no events.
        _ = self.poll.poll(&mut events, Some(Duration::from_millis(1)));
        for event in &events {
            assert!(self.driver.handle(event));
        }
        let end = self.driver.turn();
        program.poll_tasks();
        if end.is_some() { NextStep::End } else { NextStep::Again }
    }
}
