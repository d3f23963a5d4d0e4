//! Provides the executor's sockets and timers to a driver.

use std::{
    future::poll_fn,
    io::{self, ErrorKind, IoSlice, Read, Write},
    net::{SocketAddr, TcpStream, ToSocketAddrs},
    rc::Rc,
    sync::mpsc::{self, TryRecvError},
    task::{Context, Poll},
    thread,
};

use bytes::BytesMut;
use rustix::{
    event::PollFlags,
    io::Errno,
    net::{AddressFamily, SocketType, connect, socket, sockopt::socket_error},
};
use zk_proto::{Instant, client::Io};

use super::executor::{Executor, Timer};

pub(crate) struct ToyIo {
    executor: Rc<Executor>,
    /// Unlike the clock of `std`, this one counts a suspend, during which the session can expire.
    origin: boot_time::Instant,
}

/// A socket, and a buffer for reads, because `Read` cannot fill uninitialized memory.
pub(crate) struct Stream {
    socket: Rc<TcpStream>,
    buffer: Vec<u8>,
}

impl ToyIo {
    pub(crate) fn new(executor: &Rc<Executor>) -> Self {
        Self { executor: executor.clone(), origin: boot_time::Instant::now() }
    }

    /// Returns a clock for the driver, so that lock guards expire on time while a task blocks.
    pub(crate) fn clock(&self) -> impl Fn() -> Instant + use<> {
        let origin = self.origin;
        move || Instant::ORIGIN + origin.elapsed()
    }

    /// Tries an operation. If it would block, wakes the task when the socket is ready.
    fn poll_io<T>(
        &self,
        socket: &Rc<TcpStream>,
        readiness: PollFlags,
        cx: &Context<'_>,
        operation: impl FnOnce(&TcpStream) -> io::Result<T>,
    ) -> Poll<io::Result<T>> {
        match operation(socket) {
            Err(error) if error.kind() == ErrorKind::WouldBlock => {
                self.executor.wake_when_ready(socket, readiness, cx.waker());
                Poll::Pending
            }
            outcome => Poll::Ready(outcome),
        }
    }
}

impl Io for ToyIo {
    type Stream = Stream;
    type Timer = Rc<Timer>;

    fn now(&self) -> Instant {
        Instant::ORIGIN + self.origin.elapsed()
    }

    /// Resolves the name in a thread, because the system's resolver blocks.
    async fn resolve(&self, host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
        // In this executor, a task's waker stays valid across polls.
        let waker = poll_fn(|cx| Poll::Ready(cx.waker().clone())).await;
        let host = host.to_owned();
        let (sender, receiver) = mpsc::channel();
        thread::spawn(move || {
            // Sending fails if the `resolve` future was dropped.
            _ = sender.send((&*host, port).to_socket_addrs().map(Vec::from_iter));
            waker.wake();
        });
        poll_fn(|_| match receiver.try_recv() {
            Ok(addresses) => Poll::Ready(addresses),
            Err(TryRecvError::Empty) => Poll::Pending,
            Err(TryRecvError::Disconnected) => Poll::Ready(Err(ErrorKind::BrokenPipe.into())),
        })
        .await
    }

    async fn connect(&self, address: SocketAddr) -> io::Result<Stream> {
        let family = if address.is_ipv4() { AddressFamily::INET } else { AddressFamily::INET6 };
        let socket = Rc::new(TcpStream::from(socket(family, SocketType::STREAM, None)?));
        socket.set_nonblocking(true)?;
        socket.set_nodelay(true)?;
        match connect(&socket, &address) {
            Ok(()) => {}
            // The socket becomes writable when the attempt has succeeded or failed.
            Err(Errno::INPROGRESS) => poll_fn(|cx| self.poll_io(&socket, PollFlags::OUT, cx, connect_result)).await?,
            Err(error) => return Err(error.into()),
        }
        Ok(Stream { socket, buffer: vec![0; 16 * 1024] })
    }

    fn poll_read(&self, stream: &mut Stream, cx: &mut Context<'_>, input: &mut BytesMut) -> Poll<io::Result<usize>> {
        let Stream { socket, buffer } = stream;
        // The driver always leaves spare capacity in `input`, so `room` is never zero.
        let room = (input.capacity() - input.len()).min(buffer.len());
        self.poll_io(socket, PollFlags::IN, cx, |mut socket| {
            let count = socket.read(&mut buffer[..room])?;
            input.extend_from_slice(&buffer[..count]);
            Ok(count)
        })
    }

    fn poll_write(&self, stream: &mut Stream, cx: &mut Context<'_>, chunks: &[IoSlice<'_>]) -> Poll<io::Result<usize>> {
        self.poll_io(&stream.socket, PollFlags::OUT, cx, |mut socket| socket.write_vectored(chunks))
    }

    fn timer(&self) -> Rc<Timer> {
        self.executor.timer()
    }

    fn poll_timer(&self, timer: &mut Rc<Timer>, cx: &mut Context<'_>, deadline: Instant) -> Poll<()> {
        if self.now() >= deadline {
            return Poll::Ready(());
        }
        timer.set(std::time::Instant::now() + deadline.saturating_since(self.now()), cx.waker());
        Poll::Pending
    }
}

/// Fails with `WouldBlock` while the socket is still connecting.
fn connect_result(socket: &TcpStream) -> io::Result<()> {
    if socket.peer_addr().is_ok() {
        return Ok(());
    }
    match socket_error(socket)? {
        Ok(()) => Err(Errno::WOULDBLOCK.into()),
        Err(error) => Err(error.into()),
    }
}
