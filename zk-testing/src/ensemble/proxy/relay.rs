//! Forwards the connections of a proxy, and stalls them on demand.
//!
//! A connection has two sockets and two threads, each of which copies in one direction. Between its
//! read and its write, a thread waits for the *gate* of its direction to be open. While the gate is
//! closed, further bytes pile up in the socket buffers, as if the network lost every packet. When
//! the gate opens, all bytes are forwarded. A closed gate also delays an EOF or a reset.
//!
//! Each read is forwarded in one write, unless [`Pieces`] splits it.

use std::{
    collections::BTreeMap,
    fmt,
    io::{self, Read},
    net::{Shutdown, SocketAddr, TcpStream},
    panic::AssertUnwindSafe,
    sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError},
    thread,
    time::Duration,
};

use super::{Direction, pieces::Pieces};

const DIAL_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub(crate) struct Relay {
    target: SocketAddr,
    forwarder: Option<Forwarder>,
    state: Mutex<RelayState>,
    /// Notified when a gate opens or a connection ends.
    changed: Condvar,
}

type Forward = dyn Fn(&TcpStream, &TcpStream) -> io::Result<()> + Send + Sync;

/// A caller's function that replaces the two copying threads. It gets the client's and the server's
/// socket. `AssertUnwindSafe` keeps `Proxy` unwind safe.
pub(crate) struct Forwarder(pub(crate) AssertUnwindSafe<Box<Forward>>);

impl fmt::Debug for Forwarder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Forwarder")
    }
}

#[derive(Debug, Default)]
struct RelayState {
    to_server: Gate,
    to_client: Gate,
    pieces: Pieces,
    connections: BTreeMap<u64, Connection>,
    last_id: u64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Gate {
    #[default]
    Open,
    Closed,
}

/// A peer of the proxy.
#[derive(Clone, Copy, Debug)]
pub(crate) enum End {
    Client,
    Server,
}

/// A connection that must be closed when the proxy cuts all connections.
#[derive(Debug)]
struct Connection {
    client: TcpStream,
    server: TcpStream,
    /// The number of directions that have ended.
    ended: usize,
}

/// The state that a thread needs to copy in one direction.
struct CopyTask {
    id: u64,
    direction: Direction,
    from: TcpStream,
    to: TcpStream,
}

impl Relay {
    pub(crate) fn new(target: SocketAddr, forwarder: Option<Forwarder>) -> Self {
        Self { target, forwarder, state: Mutex::default(), changed: Condvar::new() }
    }

    pub(crate) fn connections(&self) -> usize {
        self.state().connections.len()
    }

    /// Connects a client with the server. Closes the client if the server cannot be reached.
    pub(crate) fn connect(self: &Arc<Self>, client: TcpStream) -> io::Result<()> {
        let server = TcpStream::connect_timeout(&self.target, DIAL_TIMEOUT)?;
        client.set_nodelay(true)?;
        server.set_nodelay(true)?;
        let from_client = client.try_clone()?;
        let to_client = client.try_clone()?;
        let from_server = server.try_clone()?;
        let to_server = server.try_clone()?;
        let id = self.register(Connection { client, server, ended: 0 });
        if self.forwarder.is_some() {
            let relay = Arc::clone(self);
            thread::spawn(move || {
                // Borrowed again here, because the thread cannot borrow from `self`.
                if let Some(Forwarder(AssertUnwindSafe(forward))) = &relay.forwarder {
                    // Errors are expected, because either peer may close its connection at any
                    // time.
                    _ = forward(&from_client, &from_server);
                }
                relay.close(id);
            });
            return Ok(());
        }
        for task in [
            CopyTask { id, direction: Direction::ToServer, from: from_client, to: to_server },
            CopyTask { id, direction: Direction::ToClient, from: from_server, to: to_client },
        ] {
            let relay = Arc::clone(self);
            thread::spawn(move || relay.copy(task));
        }
        Ok(())
    }

    fn register(&self, connection: Connection) -> u64 {
        let mut state = self.state();
        state.last_id += 1;
        let id = state.last_id;
        state.connections.insert(id, connection);
        id
    }

    pub(crate) fn cut(&self) {
        for connection in std::mem::take(&mut self.state().connections).into_values() {
            connection.close();
        }
        self.changed.notify_all();
    }

    /// Closes one socket of each connection. With closed gates, the other peer notices nothing.
    pub(crate) fn cut_one_end(&self, end: End) {
        for connection in self.state().connections.values() {
            let socket = match end {
                End::Client => &connection.client,
                End::Server => &connection.server,
            };
            // Fails if the peer has closed the socket, and then nothing is left to do.
            let _ = socket.shutdown(Shutdown::Both);
        }
    }

    pub(crate) fn close_gates(&self, direction: Direction) {
        self.set_gates(direction, Gate::Closed);
    }

    pub(crate) fn open_gates(&self) {
        self.set_gates(Direction::Both, Gate::Open);
        self.changed.notify_all();
    }

    pub(crate) fn set_pieces(&self, pieces: Pieces) {
        self.state().pieces = pieces;
    }

    fn set_gates(&self, direction: Direction, gate: Gate) {
        let mut state = self.state();
        match direction {
            Direction::ToServer => state.to_server = gate,
            Direction::ToClient => state.to_client = gate,
            Direction::Both => {
                state.to_server = gate;
                state.to_client = gate;
            }
        }
    }

    /// Copies until EOF, and forwards the EOF. After an IO error, closes both sockets, but only
    /// once both gates are open: a peer behind a closed gate must not notice anything.
    fn copy(&self, mut task: CopyTask) {
        let copied = self.copy_all(&mut task).and_then(|()| task.to.shutdown(Shutdown::Write));
        if copied.is_err() {
            self.wait_for_gate(task.id, Direction::Both);
            self.close(task.id);
            return;
        }
        let have_both_directions_ended = self.count_end(task.id);
        if have_both_directions_ended {
            self.close(task.id);
        }
    }

    fn copy_all(&self, task: &mut CopyTask) -> io::Result<()> {
        let mut buffer = [0; 1 << 14];
        let mut splitter = self.state().pieces.splitter(task.id, task.direction);
        loop {
            let outcome = task.from.read(&mut buffer);
            self.wait_for_gate(task.id, task.direction);
            match outcome? {
                0 => return Ok(()),
                len => splitter.write_all(&mut task.to, &buffer[..len])?,
            }
        }
    }

    /// Waits until the gates of `direction` are open or the connection is closed.
    fn wait_for_gate(&self, id: u64, direction: Direction) {
        let mut state = self.state();
        while state.connections.contains_key(&id) && state.gate(direction) == Gate::Closed {
            state = self.changed.wait(state).unwrap_or_else(PoisonError::into_inner);
        }
    }

    /// Counts the end of one direction. Returns whether the other one had ended before.
    fn count_end(&self, id: u64) -> bool {
        match self.state().connections.get_mut(&id) {
            Some(connection) => {
                connection.ended += 1;
                connection.ended == 2
            }
            None => false,
        }
    }

    fn close(&self, id: u64) {
        if let Some(connection) = self.state().connections.remove(&id) {
            connection.close();
        }
        self.changed.notify_all();
    }

    fn state(&self) -> MutexGuard<'_, RelayState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl RelayState {
    /// Returns the gate of a direction. `Both` is open only if both gates are.
    fn gate(&self, direction: Direction) -> Gate {
        match direction {
            Direction::ToServer => self.to_server,
            Direction::ToClient => self.to_client,
            Direction::Both if self.to_server == Gate::Open => self.to_client,
            Direction::Both => Gate::Closed,
        }
    }
}

impl Connection {
    /// Closes both sockets, which also wakes the threads that read them.
    fn close(&self) {
        // Fails if the other side has closed the socket, and then nothing is left to do.
        let _ = self.client.shutdown(Shutdown::Both);
        let _ = self.server.shutdown(Shutdown::Both);
    }
}
