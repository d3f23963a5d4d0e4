//! The driver's loop on a simulated network, from a server's name to replies.
//!
//! A test makes a [`Network`] of names, addresses and [`Listener`]s, and runs a client on it in a
//! [`World`]. The servers answer by themselves, unlike those of [`support`](crate::support).
//!
//! Begin with `driving`, which tests the loop. `dialling` tests how it finds a server that answers,
//! `services` how it follows DNS SRV records, and `losses` what it reports when connections fail.

mod dialling;
mod driving;
mod losses;
#[cfg(feature = "dns-srv")]
mod services;

use std::{
    cell::RefCell,
    collections::HashMap,
    future::poll_fn,
    io::{self, IoSlice},
    net::SocketAddr,
    pin::Pin,
    rc::Rc,
    task::{Context, Poll},
    time::Duration,
};

use bytes::{Bytes, BytesMut};
use zk_proto::{
    Config, Delivery, Instant, Server, Zxid,
    client::{Builder, Client, Error, Io, drive},
    code::{ErrorCode, OpCode},
    record::{ConnectResponse, GetDataResponse, ReplyHeader, RequestHeader, Stat},
    session::End,
    wire::{Decoder, Encoder, split_frame},
};

use crate::support::{HeldDriver, SESSION, TIMEOUT, Task};

const ADDRESSES: [&str; 3] = ["10.0.0.1:1", "10.0.0.2:1", "10.0.0.3:1"];

/// The steps in which time passes.
const STEP: Duration = Duration::from_millis(20);
const MOMENT: Duration = Duration::from_millis(50);

/// What happens to connections to an address.
#[derive(Clone, Copy)]
enum Listener {
    /// They open, and requests are answered.
    Answering,
    /// They open, but nothing is answered.
    Mute,
    /// They open, and the server is read-only.
    ReadOnly,
    /// They are closed in the handshake, because the server has no quorum.
    WithoutQuorum,
    /// They are closed in the handshake, because the server has lost its transactions.
    Behind,
    /// They are closed when anything arrives, as by a balancer without servers.
    Closing,
    /// They are closed after this answer to anything.
    Saying(&'static str),
    /// Opening them fails with this error, and so does reading from open ones.
    Failing(&'static str),
    Refusing,
    /// No packet arrives.
    Unreachable,
}

/// One connection, with both directions.
#[derive(Default)]
struct Connection {
    address: Option<SocketAddr>,
    to_client: BytesMut,
    to_server: BytesMut,
    has_session: bool,
    is_closed_by_server: bool,
    is_closed_by_client: bool,
    reads: usize,
    writes: usize,
}

impl Connection {
    /// Sends a frame to the client.
    fn send(&mut self, write: impl FnOnce(&mut Encoder<'_>)) {
        let mut frame = BytesMut::new();
        write(&mut Encoder::new(&mut frame));
        self.to_client.extend_from_slice(&u32::try_from(frame.len()).unwrap().to_be_bytes());
        self.to_client.extend_from_slice(&frame);
    }
}

struct State {
    now: Instant,
    names: HashMap<String, Vec<SocketAddr>>,
    /// The servers that SRV records list, by name.
    services: HashMap<String, Vec<Server>>,
    listeners: HashMap<SocketAddr, Listener>,
    dialled: Vec<SocketAddr>,
    connections: Vec<Rc<RefCell<Connection>>>,
    /// The most bytes of one read or write.
    at_once: usize,
    /// Whether each lookup begins with the next address, as round-robin name servers do.
    rotates_addresses: bool,
    /// The deadlines that the client's timer was set to.
    deadlines: Vec<Instant>,
    /// The data of all nodes.
    data: Bytes,
    closed_sessions: usize,
    lookup_time: Duration,
    lookups: usize,
}

/// A handle to the network. Cheap to clone.
#[derive(Clone)]
struct Network(Rc<RefCell<State>>);

/// The client's end of a connection.
struct Stream(Rc<RefCell<Connection>>);

impl Drop for Stream {
    fn drop(&mut self) {
        self.0.borrow_mut().is_closed_by_client = true;
    }
}

fn address(text: &str) -> SocketAddr {
    text.parse().unwrap()
}

fn one_host() -> Network {
    Network::new(&[("h1", &ADDRESSES[..1])])
}

fn three_hosts() -> Network {
    Network::new(&[("h1", &ADDRESSES[..1]), ("h2", &ADDRESSES[1..2]), ("h3", &ADDRESSES[2..])])
}

impl Network {
    /// Creates a network on which names resolve to these addresses, which all answer.
    fn new(names: &[(&str, &[&str])]) -> Self {
        let names = names.iter().map(|(name, list)| ((*name).to_owned(), list.iter().map(|a| address(a)).collect()));
        Self(Rc::new(RefCell::new(State {
            now: Instant::from_nanos(1),
            names: names.collect(),
            services: HashMap::new(),
            listeners: HashMap::new(),
            dialled: Vec::new(),
            connections: Vec::new(),
            at_once: usize::MAX,
            rotates_addresses: false,
            deadlines: Vec::new(),
            data: "hello".into(),
            closed_sessions: 0,
            lookup_time: Duration::ZERO,
            lookups: 0,
        })))
    }

    fn state(&self) -> std::cell::RefMut<'_, State> {
        self.0.borrow_mut()
    }

    fn set(&self, addresses: &[&str], listener: Listener) {
        self.state().listeners.extend(addresses.iter().map(|text| (address(text), listener)));
    }

    fn advance(&self, duration: Duration) {
        let mut state = self.state();
        state.now = state.now + duration;
    }

    fn slow_down_lookups(&self, time: Duration) {
        self.state().lookup_time = time;
    }

    /// Sets the servers that SRV records list; none for a name that does not exist.
    #[cfg(feature = "dns-srv")]
    fn set_service(&self, name: &str, servers: Option<&str>) {
        let services = &mut self.state().services;
        match servers {
            Some(servers) => {
                let servers = servers.split_whitespace().map(|server| server.parse().unwrap());
                services.insert(name.to_owned(), servers.collect());
            }
            None => _ = services.remove(name),
        }
    }

    fn lookups(&self) -> usize {
        self.state().lookups
    }

    /// Returns the addresses that the client has dialled.
    fn dialled(&self) -> Vec<String> {
        self.state().dialled.iter().map(ToString::to_string).collect()
    }

    fn connection(&self, index: usize) -> Rc<RefCell<Connection>> {
        self.state().connections[index].clone()
    }

    /// Lets all servers answer what has arrived. Returns whether anything had.
    fn serve(&self) -> bool {
        let state = &mut *self.state();
        let mut is_busy = false;
        for connection in &state.connections {
            let connection = &mut *connection.borrow_mut();
            let address = connection.address.unwrap();
            let listener = state.listeners.get(&address).copied().unwrap_or(Listener::Answering);
            let final_text = match (listener, &connection.to_server[..]) {
                (Listener::Mute | Listener::Unreachable, _) | (_, []) => continue,
                (Listener::Closing, _) => Some(""),
                (Listener::Saying(text), _) => Some(text),
                (Listener::Behind, b"srvr") => Some("Zxid: 0x0\nMode: standalone\n"),
                (Listener::WithoutQuorum, b"srvr") => {
                    Some("This ZooKeeper instance is not currently serving requests\n")
                }
                (Listener::Behind | Listener::WithoutQuorum, _) => Some(""),
                (Listener::ReadOnly, b"isro") => Some("ro"),
                (_, b"isro") => Some("rw"),
                _ => None,
            };
            if let Some(text) = final_text {
                connection.to_server.clear();
                connection.to_client.extend_from_slice(text.as_bytes());
                connection.is_closed_by_server = true;
            }
            while let Some(frame) = split_frame(&mut connection.to_server, 1 << 20).unwrap() {
                is_busy = true;
                if !std::mem::replace(&mut connection.has_session, true) {
                    let read_only = matches!(listener, Listener::ReadOnly);
                    connection.send(|out| out.put(&connect_response(read_only)));
                    continue;
                }
                let RequestHeader { xid, op } = Decoder::new(frame).get().unwrap();
                connection.send(|out| {
                    out.put(&ReplyHeader { xid, zxid: Zxid(1), err: ErrorCode::Ok });
                    if op == OpCode::GetData {
                        out.put(&GetDataResponse { data: Some(state.data.clone()), stat: Stat::default() });
                    }
                });
                state.closed_sessions += usize::from(op == OpCode::CloseSession);
            }
        }
        is_busy
    }
}

fn connect_response(read_only: bool) -> ConnectResponse {
    ConnectResponse {
        protocol_version: 0,
        timeout_ms: TIMEOUT.as_millis().try_into().unwrap(),
        session_id: SESSION,
        passwd: vec![7; 16].into(),
        read_only: Some(read_only),
    }
}

impl Io for Network {
    type Stream = Stream;
    type Timer = ();

    fn now(&self) -> Instant {
        self.state().now
    }

    fn delivery(&self, stream: &Stream) -> Option<Delivery> {
        let connection = stream.0.borrow();
        assert!(!connection.is_closed_by_client);
        let count = match self.state().listeners.get(&connection.address?)? {
            Listener::Unreachable => 3,
            _ => 0,
        };
        Some(Delivery { unacknowledged: count * 12, retransmissions: count, last_acknowledged: TIMEOUT / 3 })
    }

    async fn resolve(&self, host: &str, _: u16) -> io::Result<Vec<SocketAddr>> {
        let found = {
            let mut state = self.state();
            state.lookups += 1;
            state.now + state.lookup_time
        };
        poll_fn(|_| if self.now() >= found { Poll::Ready(()) } else { Poll::Pending }).await;
        let state = &mut *self.state();
        let addresses = state.names.get_mut(host).ok_or_else(|| io::Error::other("no such host"))?;
        addresses.rotate_left(usize::from(state.rotates_addresses));
        Ok(addresses.clone())
    }

    async fn resolve_service(&self, name: &str) -> io::Result<Vec<Server>> {
        self.state().services.get(name).cloned().ok_or_else(|| io::Error::other("no such service"))
    }

    fn connect(&self, address: SocketAddr) -> impl Future<Output = io::Result<Stream>> {
        self.state().dialled.push(address);
        poll_fn(move |_| {
            let mut state = self.state();
            match state.listeners.get(&address).copied().unwrap_or(Listener::Answering) {
                Listener::Answering
                | Listener::Mute
                | Listener::ReadOnly
                | Listener::WithoutQuorum
                | Listener::Closing
                | Listener::Saying(_)
                | Listener::Behind => {
                    let connection = Connection { address: Some(address), ..Connection::default() };
                    let connection = Rc::new(RefCell::new(connection));
                    state.connections.push(connection.clone());
                    Poll::Ready(Ok(Stream(connection)))
                }
                Listener::Refusing => Poll::Ready(Err(io::Error::other("connection refused"))),
                Listener::Failing(error) => Poll::Ready(Err(io::Error::other(error))),
                Listener::Unreachable => Poll::Pending,
            }
        })
    }

    fn poll_read(&self, stream: &mut Stream, _: &mut Context<'_>, input: &mut BytesMut) -> Poll<io::Result<usize>> {
        let room = input.capacity() - input.len();
        assert!(room > 0, "there is no room to read into");
        let mut connection = stream.0.borrow_mut();
        if let Some(Listener::Failing(error)) = self.state().listeners.get(&connection.address.unwrap()) {
            return Poll::Ready(Err(io::Error::other(*error)));
        }
        let count = connection.to_client.len().min(room).min(self.state().at_once);
        if count == 0 && !connection.is_closed_by_server {
            return Poll::Pending;
        }
        connection.reads += 1;
        input.extend_from_slice(&connection.to_client.split_to(count));
        Poll::Ready(Ok(count))
    }

    fn poll_write(&self, stream: &mut Stream, _: &mut Context<'_>, chunks: &[IoSlice<'_>]) -> Poll<io::Result<usize>> {
        let mut connection = stream.0.borrow_mut();
        connection.writes += 1;
        let at_once = self.state().at_once;
        let mut left = at_once;
        for chunk in chunks {
            let count = chunk.len().min(left);
            connection.to_server.extend_from_slice(&chunk[..count]);
            left -= count;
        }
        Poll::Ready(Ok(at_once - left))
    }

    fn timer(&self) {}

    fn poll_timer(&self, (): &mut (), _: &mut Context<'_>, deadline: Instant) -> Poll<()> {
        let mut state = self.state();
        if state.deadlines.last() != Some(&deadline) {
            state.deadlines.push(deadline);
        }
        if state.now >= deadline { Poll::Ready(()) } else { Poll::Pending }
    }
}

/// A client, and its driver's loop on the network.
struct World {
    net: Network,
    /// The last handle, unless the test has dropped it.
    client: Option<Client>,
    driving: Pin<Box<dyn Future<Output = End>>>,
    end: Option<End>,
}

impl World {
    fn new(net: Network, config: Config) -> Self {
        Self::seeded(net, config, 3)
    }

    fn seeded(net: Network, config: Config, seed: u8) -> Self {
        let (client, driver) = Builder::from_config(config).build([seed; 32]);
        Self { client: Some(client), driving: Box::pin(drive(driver, net.clone())), net, end: None }
    }

    fn client(&self) -> Client {
        self.client.clone().unwrap()
    }

    fn is_connected(&self) -> bool {
        self.client().state().is_connected()
    }

    /// Polls the loop and lets the servers answer, until nothing happens.
    fn run(&mut self) {
        loop {
            self.poll();
            if self.end.is_some() || !self.net.serve() {
                return self.poll();
            }
        }
    }

    /// Polls only the loop, as often as it is woken.
    fn poll(&mut self) {
        while self.end.is_none() {
            let mut task = Task::new(poll_fn(|cx| self.driving.as_mut().poll(cx)));
            match task.poll() {
                Poll::Ready(end) => self.end = Some(end),
                Poll::Pending if task.wakes.take() > 0 => {}
                Poll::Pending => return,
            }
        }
    }

    fn advance(&mut self, duration: Duration) {
        self.net.advance(duration);
        self.run();
    }

    /// Lets time pass until the client is connected. Returns how long that took.
    fn connect(&mut self) -> Duration {
        for step in 0..2_000 {
            if self.is_connected() {
                return MOMENT * step;
            }
            self.advance(MOMENT);
        }
        panic!("not connected in 100 s");
    }
}

/// Returns the result of `connect`, and how long it took. Polls it only when it was woken.
fn try_connect(net: &Network, builder: Builder) -> (Result<Client, Error>, Duration) {
    let runtime = HeldDriver::default();
    let mut connecting = Task::pending(builder.with_runtime(runtime.clone()).connect());
    let mut driving = Task::new(drive(runtime.take(), net.clone()));
    for step in 0..2_000 {
        _ = driving.poll();
        net.serve();
        if connecting.wakes.take() > 0 {
            if let Poll::Ready(result) = connecting.poll() {
                return (result, STEP * step);
            }
        }
        net.advance(STEP);
    }
    panic!("`connect` was not woken");
}
