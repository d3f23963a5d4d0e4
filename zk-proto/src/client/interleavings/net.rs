//! In-memory connections to a server that runs in its own thread.

use std::{
    collections::VecDeque,
    io::{self, IoSlice},
    mem,
    net::SocketAddr,
    sync::Arc,
    task::{Context, Poll, Waker},
};

use bytes::{Buf, BytesMut};
use shuttle::sync::{Condvar, Mutex};

use crate::{Instant, client::Io};

/// The network between a driver and a server.
#[derive(Default)]
pub(super) struct Net {
    state: Mutex<NetState>,
    changed: Condvar,
}

#[derive(Default)]
struct NetState {
    /// Connections that the driver has opened, and the server has not accepted yet.
    incoming: VecDeque<Arc<Connection>>,
    is_over: bool,
}

/// Both directions of a connection.
#[derive(Default)]
pub(super) struct Connection {
    state: Mutex<Directions>,
    changed: Condvar,
}

#[derive(Default)]
struct Directions {
    to_server: BytesMut,
    to_client: BytesMut,
    /// The driver's waker, while it waits for bytes in `to_client`.
    reader: Option<Waker>,
    is_closed: bool,
}

impl Net {
    /// Waits for a connection. Returns `None` when there will be no more.
    pub(super) fn accept(&self) -> Option<Arc<Connection>> {
        let mut state = self.state.lock().unwrap();
        loop {
            if let Some(connection) = state.incoming.pop_front() {
                return Some(connection);
            }
            if state.is_over {
                return None;
            }
            state = self.changed.wait(state).unwrap();
        }
    }

    /// Accepts no more connections.
    pub(super) fn end(&self) {
        self.state.lock().unwrap().is_over = true;
        self.changed.notify_all();
    }
}

impl Connection {
    /// Waits for the client's next frame. Returns `None` when the client has closed the connection.
    pub(super) fn read_frame(&self) -> Option<BytesMut> {
        let mut state = self.state.lock().unwrap();
        loop {
            if let Some((length, rest)) = state.to_server.split_first_chunk() {
                let length = usize::try_from(i32::from_be_bytes(*length)).unwrap();
                if rest.len() >= length {
                    state.to_server.advance(size_of::<i32>());
                    return Some(state.to_server.split_to(length));
                }
            }
            if state.is_closed {
                return None;
            }
            state = self.changed.wait(state).unwrap();
        }
    }

    pub(super) fn send(&self, frame: &[u8]) {
        let reader = {
            let mut state = self.state.lock().unwrap();
            state.to_client.extend_from_slice(&i32::try_from(frame.len()).unwrap().to_be_bytes());
            state.to_client.extend_from_slice(frame);
            state.reader.take()
        };
        if let Some(reader) = reader {
            reader.wake();
        }
    }

    pub(super) fn close(&self) {
        let reader = {
            let mut state = self.state.lock().unwrap();
            state.is_closed = true;
            state.reader.take()
        };
        self.changed.notify_all();
        if let Some(reader) = reader {
            reader.wake();
        }
    }
}

/// The driver's end of a connection.
pub(super) struct Stream(Arc<Connection>);

impl Drop for Stream {
    fn drop(&mut self) {
        self.0.close();
    }
}

/// The driver's runtime: the network, and a clock that stands still. So no timeout ever rescues a
/// task that was not woken.
pub(super) struct FrozenClockIo(pub(super) Arc<Net>);

impl Io for FrozenClockIo {
    type Stream = Stream;
    type Timer = ();

    fn now(&self) -> Instant {
        Instant::ORIGIN
    }

    async fn resolve(&self, _: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
        Ok(vec![SocketAddr::from(([127, 0, 0, 1], port))])
    }

    async fn connect(&self, _: SocketAddr) -> io::Result<Stream> {
        let connection = Arc::new(Connection::default());
        self.0.state.lock().unwrap().incoming.push_back(connection.clone());
        self.0.changed.notify_all();
        Ok(Stream(connection))
    }

    fn poll_read(&self, stream: &mut Stream, cx: &mut Context<'_>, input: &mut BytesMut) -> Poll<io::Result<usize>> {
        let mut state = stream.0.state.lock().unwrap();
        // Relies on the driver to reserve room in `input`.
        let count = state.to_client.len().min(input.capacity() - input.len());
        if count == 0 && !state.is_closed {
            let former = mem::replace(&mut state.reader, Some(cx.waker().clone()));
            // Dropping a waker can run other code, so release the lock first.
            drop(state);
            drop(former);
            return Poll::Pending;
        }
        input.extend_from_slice(&state.to_client.split_to(count));
        Poll::Ready(Ok(count))
    }

    fn poll_write(&self, stream: &mut Stream, _: &mut Context<'_>, chunks: &[IoSlice<'_>]) -> Poll<io::Result<usize>> {
        // As over TCP, a write to a closed connection seems to succeed. The driver learns of the
        // close from `poll_read`, after it has read the remaining bytes.
        let mut state = stream.0.state.lock().unwrap();
        chunks.iter().for_each(|chunk| state.to_server.extend_from_slice(chunk));
        drop(state);
        stream.0.changed.notify_all();
        Poll::Ready(Ok(chunks.iter().map(|chunk| chunk.len()).sum()))
    }

    fn timer(&self) {}

    fn poll_timer(&self, (): &mut (), _: &mut Context<'_>, _: Instant) -> Poll<()> {
        Poll::Pending
    }
}
