use std::{
    collections::BTreeMap,
    io::{self, ErrorKind, Read, Write},
    net::{TcpStream, ToSocketAddrs},
    thread,
    time::Duration,
};

use zk_proto::{
    Action, AddWatchMode, Buf, BytesMut, End, Instant, LinkId, Links, Machine, Server, Session, Stage, State, Transmit,
    request::AddWatch,
    session::{Event, SubmitOptions},
};

/// The standard library can wait for only one thing, so this loop polls during a probe or a
/// blocked write.
const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// An event handler for `drive`, which watches a node in one session after another.
pub(crate) fn watch_config(event: Event<(), ()>, session: &mut Session<(), ()>) {
    match event {
        // Does nothing if the session was closed, or its credentials were refused.
        Event::State(State::Ended(_)) => _ = session.renew(),
        // A new session has no watches.
        Event::State(State::Connected { resumed: false, .. }) => {
            let watch = AddWatch { path: "/config", mode: AddWatchMode::Persistent };
            // No timeout, because the watch is wanted however long an outage lasts.
            let options = SubmitOptions { resend: true, ..SubmitOptions::default() };
            if let Err(error) = session.submit_watched(&watch, (), (), options) {
                eprintln!("cannot watch: {error}");
            }
        }
        event => println!("{event:?}"),
    }
}

/// Drives a session until it has ended. `now` returns `Instant::ORIGIN + start.elapsed()`.
pub(crate) fn drive<T, W: Clone>(
    session: &mut Session<T, W>,
    now: impl Fn() -> Instant,
    mut handle: impl FnMut(Event<T, W>, &mut Session<T, W>),
) -> End {
    let mut links = Links::default();
    // Beside its own link, the session may open one that probes another server.
    let mut connections = BTreeMap::<LinkId, Connection>::new();
    loop {
        for connection in connections.values_mut() {
            let result = connection.read(session, now());
            if let Err(error) = result.and_then(|()| connection.write(&mut links)) {
                session.handle_failure(connection.link, &error, now());
            }
        }
        while let Some(event) = session.poll_event() {
            handle(event, session);
        }
        match session.poll_action(&mut links, now()) {
            Action::Work => {}
            Action::Close(link) => _ = connections.remove(&link),
            Action::Dial { link, server, timeout } => {
                let report = |stage| session.handle_stage(link, stage, now());
                match Connection::dial(link, &server, timeout, report) {
                    Ok(connection) => {
                        connections.insert(link, connection);
                        session.handle_connected(link, now());
                    }
                    Err(error) => session.handle_failure(link, &error, now()),
                }
            }
            Action::Write { link, bytes } => {
                if let Some(connection) = connections.get_mut(&link) {
                    connection.unwritten = Some(bytes);
                }
            }
            // With epoll or the like, wait for all connections at once instead.
            Action::Wait { timeout, .. } => match connections.values().next() {
                None => thread::sleep(timeout.unwrap_or(POLL_INTERVAL)),
                Some(only) if connections.len() == 1 && only.unwritten.is_none() => {
                    if let Err(error) = only.wait_for_input(timeout) {
                        session.handle_failure(only.link, &error, now());
                    }
                }
                Some(_) => thread::sleep(POLL_INTERVAL),
            },
            Action::End(end) => return end,
        }
    }
}

struct Connection {
    link: LinkId,
    stream: TcpStream,
    input: BytesMut,
    unwritten: Option<Transmit>,
}

impl Connection {
    /// Blocks the loop, also for a probe. If lookups or connects can be slow, use another thread.
    fn dial(link: LinkId, server: &Server, timeout: Duration, mut report: impl FnMut(Stage)) -> io::Result<Self> {
        report(Stage::Lookup);
        let mut addresses: Vec<_> = (&*server.host, server.port).to_socket_addrs()?.collect();
        addresses.sort();
        report(Stage::Connect { addresses: addresses.len() });
        let address = addresses.get(server.first_address(addresses.len()));
        let stream = TcpStream::connect_timeout(address.ok_or(ErrorKind::NotFound)?, timeout)?;
        stream.set_nodelay(true)?;
        stream.set_nonblocking(true)?;
        Ok(Self { link, stream, input: BytesMut::new(), unwritten: None })
    }

    fn wait_for_input(&self, timeout: Option<Duration>) -> io::Result<()> {
        // A socket refuses a timeout of zero.
        self.stream.set_read_timeout(timeout.map(|timeout| timeout.max(POLL_INTERVAL)))?;
        self.stream.set_nonblocking(false)?;
        let peeked = self.stream.peek(&mut [0]);
        self.stream.set_nonblocking(true)?;
        match peeked.as_ref().map_err(io::Error::kind) {
            Err(ErrorKind::WouldBlock | ErrorKind::TimedOut | ErrorKind::Interrupted) => Ok(()),
            _ => peeked.map(drop),
        }
    }

    fn read(&mut self, machine: &mut impl Machine, now: Instant) -> io::Result<()> {
        let mut buffer = [0; 4096];
        machine.handle_input(self.link, &mut self.input, now);
        while machine.wants_input() {
            match self.stream.read(&mut buffer) {
                Ok(0) => {
                    machine.handle_disconnected(self.link, now);
                    break;
                }
                Ok(count) => self.input.extend_from_slice(&buffer[..count]),
                Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                Err(error) => return Err(error),
            }
            machine.handle_input(self.link, &mut self.input, now);
        }
        Ok(())
    }

    fn write(&mut self, links: &mut Links) -> io::Result<()> {
        let Some(bytes) = &mut self.unwritten else { return Ok(()) };
        while bytes.has_remaining() {
            match self.stream.write(bytes.chunk()) {
                Ok(count) => bytes.advance(count),
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(()),
                Err(error) => return Err(error),
            }
        }
        self.unwritten = None;
        links.written(self.link);
        Ok(())
    }
}
