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
use zk_proto::{
    Instant,
    client::{Driver, Io},
};

use super::executor::{Executor, Timer};

pub(crate) struct ToyIo {
    executor: Rc<Executor>,
    origin: std::time::Instant,
}

/// A socket, and a zeroed buffer for reads.
pub(crate) struct Stream {
    socket: Rc<TcpStream>,
    buffer: Vec<u8>,
}

impl ToyIo {
    /// Also sets the driver's clock, so that lock guards expire on time while a task blocks.
    pub(crate) fn new(executor: &Rc<Executor>, driver: &mut Driver) -> Self {
        let origin = std::time::Instant::now();
        driver.set_clock(move || Instant::ORIGIN + origin.elapsed());
        Self { executor: executor.clone(), origin }
    }

    /// Tries an operation. If it would block, wakes the task when the socket is ready.
    fn attempt<T>(
        &self,
        socket: &Rc<TcpStream>,
        readiness: PollFlags,
        cx: &Context<'_>,
        attempt: impl FnOnce(&TcpStream) -> io::Result<T>,
    ) -> Poll<io::Result<T>> {
        match attempt(socket) {
            Err(error) if error.kind() == ErrorKind::WouldBlock => {
                self.executor.await_socket(socket, readiness, cx.waker());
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

    /// Resolves the name in a thread, because the system's resolver blocks. The thread wakes the
    /// task when it has finished.
    async fn resolve(&self, host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
        let mut lookup = None;
        poll_fn(|cx| {
            let found = lookup.get_or_insert_with(|| {
                let (sender, found) = mpsc::channel();
                // All wakers of a task are equivalent in this executor, so the thread can keep the
                // waker of the first poll.
                let host = host.to_owned();
                let waker = cx.waker().clone();
                thread::spawn(move || {
                    // Sending fails if the `resolve` future was dropped.
                    _ = sender.send((&*host, port).to_socket_addrs().map(Vec::from_iter));
                    waker.wake();
                });
                found
            });
            match found.try_recv() {
                Ok(addresses) => Poll::Ready(addresses),
                Err(TryRecvError::Empty) => Poll::Pending,
                Err(TryRecvError::Disconnected) => Poll::Ready(Err(ErrorKind::BrokenPipe.into())),
            }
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
            Err(Errno::INPROGRESS) => {
                // The socket becomes writable when the attempt has succeeded or failed. With
                // neither a peer address nor a socket error, it is still connecting.
                poll_fn(|cx| {
                    self.attempt(&socket, PollFlags::OUT, cx, |socket| match socket.peer_addr() {
                        Ok(_) => Ok(()),
                        Err(_) => Err(socket_error(socket)?.err().unwrap_or(Errno::WOULDBLOCK).into()),
                    })
                })
                .await?;
            }
            Err(error) => return Err(error.into()),
        }
        Ok(Stream { socket, buffer: vec![0; 16 * 1024] })
    }

    fn poll_read(&self, stream: &mut Stream, cx: &mut Context<'_>, input: &mut BytesMut) -> Poll<io::Result<usize>> {
        let Stream { socket, buffer } = stream;
        let room = (input.capacity() - input.len()).min(buffer.len());
        self.attempt(socket, PollFlags::IN, cx, |mut socket| {
            let count = socket.read(&mut buffer[..room])?;
            input.extend_from_slice(&buffer[..count]);
            Ok(count)
        })
    }

    fn poll_write(&self, stream: &mut Stream, cx: &mut Context<'_>, chunks: &[IoSlice<'_>]) -> Poll<io::Result<usize>> {
        self.attempt(&stream.socket, PollFlags::OUT, cx, |mut socket| socket.write_vectored(chunks))
    }

    fn timer(&self) -> Rc<Timer> {
        self.executor.timer()
    }

    fn poll_timer(&self, timer: &mut Rc<Timer>, cx: &mut Context<'_>, deadline: Instant) -> Poll<()> {
        if self.now() >= deadline {
            return Poll::Ready(());
        }
        timer.set(self.origin + deadline.saturating_since(Instant::ORIGIN), cx.waker());
        Poll::Pending
    }
}
