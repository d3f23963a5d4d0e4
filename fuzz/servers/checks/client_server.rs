//! Runs a session against the in-memory server, over a network that delays, splits and disconnects.
//!
//! Every request must get exactly one reply, every read must return its own node's data, and no
//! watch may be lost. Each node's data is its path.
//!
//! The fuzzer's input supplies all random choices. A run ends when the input is used up.

use std::{collections::BTreeSet, time::Duration};

use bytes::{Buf, BufMut, BytesMut};
use zk_proto::{
    Config, ConnectString, Instant, LinkId, Machine, Session, Wants,
    code::{AddWatchMode, CreateMode, OpCode},
    record::{Acl, ConnectRequest, CreateRequest, DeleteRequest, RequestHeader, SetDataRequest},
    request::{AddWatch, Create2, Delete, Exists, GetChildren2, GetData, Request, SetData, Sync, Version, Watched},
    session::{Event, State, SubmitOptions},
    wire::{Encoder, Jute, Text},
};
use zk_testing::server::{self, ConnectionId, Options, Server};

use crate::model::{Ledger, PendingRequest, Read, Rng};

const PATHS: [&str; 6] = ["/a", "/b", "/a/x", "/a/y", "/b/z", "/e"];

/// `Session::submit_small` takes an upper bound on the node's size, and may batch reads of small
/// nodes into one `multiRead`. This bound turns batching off.
const ANY_SIZE: usize = usize::MAX;

/// Checks one input.
pub fn check(data: &[u8]) {
    run(data, SessionAndServer::step);
    check_one_path(data);
}

/// Checks one input with all watches on the same path. There, one server-side watch may replace
/// another, or serve several of the session's watches.
pub fn check_one_path(data: &[u8]) {
    run(data, SessionAndServer::step_on_one_path);
}

fn run(data: &[u8], step: fn(&mut SessionAndServer)) {
    let mut pair = SessionAndServer::new(Rng::from_input(data));
    while pair.rng.left() > 0 {
        step(&mut pair);
    }
    pair.run_until_idle();
    pair.assert_nothing_was_missed();
    pair.close();
}

struct SessionAndServer {
    rng: Rng,
    /// The type parameters are the tags of requests and watches.
    session: Session<u32, u32>,
    server: Server,
    link: Option<Link>,
    /// Records the requests and watches, and checks each event of the session against them.
    ledger: Ledger,
    now: Instant,
    /// A request and its watch share a tag, which the session returns with the reply and events.
    last_tag: u32,
}

/// The session's connection, with the bytes in transit.
struct Link {
    id: LinkId,
    connection: ConnectionId,
    to_server: BytesMut,
    to_client: BytesMut,
    /// Delivered to the server, and not yet consumed.
    server_input: BytesMut,
    /// Delivered to the session, and not yet consumed.
    client_input: BytesMut,
}

impl SessionAndServer {
    fn new(mut rng: Rng) -> Self {
        let mut config = Config::from("a,b".parse::<ConnectString>().expect("two servers"));
        config.session_timeout = Duration::from_secs(9);
        // Tiny limits make short inputs reach the code that handles a full queue or batch.
        config.limits.events = rng.choose(&[1, 4096]);
        config.limits.bundled_reads = rng.choose(&[1, 2, 128]);
        // The size of a write batch.
        config.limits.helping_bytes = rng.choose(&[1, 100_000]);
        config.limits.in_flight_requests = rng.choose(&[1, 3, 1000]);
        config.limits.watch_chunk_bytes = rng.choose(&[1, 60, 100_000]);
        let mut options = Options::default();
        options.version = rng.choose(&[server::Version::V3_8, server::Version::V3_9]);
        // The server follows the protocol, so the ledger can trust its replies.
        let is_server_honest = true;
        Self {
            session: Session::new(config, rng.seed()),
            server: Server::new(options, 7),
            rng,
            link: None,
            ledger: Ledger::new(is_server_honest),
            now: Instant::ORIGIN,
            last_tag: 0,
        }
    }

    /// Performs one random action of the caller, the network, the clock or another client.
    fn step(&mut self) {
        match self.rng.below(16) {
            0..5 => self.submit_random(),
            5 => self.unwatch_random(),
            6 => self.send_session_output(),
            7 => self.deliver_to_server(),
            8 | 9 => self.deliver_to_client(),
            10 => self.drain_events(),
            11 | 12 => self.run_once(),
            13 => self.advance_randomly(),
            14 => self.write_as_other_client(),
            _ => self.inject_fault(),
        }
        self.update_connection();
    }

    /// Like `step`, but uses only one node and its child.
    fn step_on_one_path(&mut self) {
        let path = "/a";
        let child = "/a/x";
        match self.rng.below(32) {
            0 => self.submit_watched(&GetData::new(path), Some(Read::Data)),
            1 => self.submit_watched(&Exists::new(path), Some(Read::Exists)),
            2 | 3 => self.submit_watched(&GetChildren2::new(path), Some(Read::Children)),
            4 | 5 => self.add_watch(path, AddWatchMode::Persistent),
            6 | 7 => self.add_watch(path, AddWatchMode::PersistentRecursive),
            8 | 9 => self.submit_read(&GetData::new(path), Read::Data, path),
            10 | 11 => self.submit(&Create2::new(path, path.as_bytes())),
            12 => self.submit(&Create2::new(child, child.as_bytes())),
            13 => self.submit(&Delete { path: child, version: Version::Any }),
            14 => self.write_as_other_client_to(path),
            15 | 16 => self.write_as_other_client_to(child),
            17..20 => self.unwatch_random(),
            20 => self.withdraw_random(),
            21 => self.send_session_output(),
            22 => self.deliver_to_server(),
            23 => self.deliver_to_client(),
            24 => {
                self.disconnect();
                self.advance(Duration::from_secs(1));
            }
            _ => {
                self.run_once();
                self.drain_events();
            }
        }
        self.update_connection();
    }

    fn submit_random(&mut self) {
        let path = self.rng.choose(&PATHS);
        match self.rng.below(12) {
            0 => self.submit(&Create2::new(path, path.as_bytes())),
            1 => self.submit(&Create2::new(path, path.as_bytes()).mode(CreateMode::Ephemeral)),
            2 => self.submit(&Delete { path, version: Version::Any }),
            3 => self.submit(&SetData { path, data: path.as_bytes().into(), version: Version::Any }),
            4 => self.submit_read(&GetData::new(path), Read::Data, path),
            5 => self.submit_read(&Exists::new(path), Read::Exists, path),
            6 => self.submit(&Sync::new(path)),
            7 => self.submit_watched(&GetData::new(path), Some(Read::Data)),
            8 => self.submit_watched(&Exists::new(path), Some(Read::Exists)),
            9 => self.submit_watched(&GetChildren2::new(path), Some(Read::Children)),
            10 => self.add_watch(path, AddWatchMode::Persistent),
            _ => self.add_watch(path, AddWatchMode::PersistentRecursive),
        }
    }

    fn submit<R: Request>(&mut self, request: &R) {
        let tag = self.new_tag();
        if let Ok(id) = self.session.submit_small(request, ANY_SIZE, tag, SubmitOptions::default()) {
            self.ledger.on_submit(tag, PendingRequest { id: Some(id), read: None, watch: None });
        }
    }

    /// Submits a read, whose result the ledger compares with the watch events for `path`.
    fn submit_read<R: Request>(&mut self, request: &R, kind: Read, path: &str) {
        let tag = self.new_tag();
        let read = Some((kind, path.to_owned()));
        // About half of the reads are resent after a disconnect. Those also declare their node
        // small, which lets the session batch them.
        let options = SubmitOptions { resend: tag.is_multiple_of(2), ..SubmitOptions::default() };
        let max_node_bytes = if options.resend { 100 } else { ANY_SIZE };
        if let Ok(id) = self.session.submit_small(request, max_node_bytes, tag, options) {
            self.ledger.on_submit(tag, PendingRequest { id: Some(id), read, watch: None });
        }
    }

    fn add_watch(&mut self, path: &str, mode: AddWatchMode) {
        self.submit_watched(&AddWatch { path, mode }, None);
    }

    /// Submits a request that sets a watch. `read` is `None` for `addWatch`, which reads nothing.
    fn submit_watched<R: Watched>(&mut self, request: &R, read: Option<Read>) {
        let tag = self.new_tag();
        let path = request.path().to_owned();
        if let Ok((id, watch)) = self.session.submit_watched(request, tag, tag, SubmitOptions::default()) {
            self.ledger.on_watch(tag, watch, path.clone(), request.kind());
            self.ledger
                .on_submit(tag, PendingRequest { id: Some(id), read: read.map(|read| (read, path)), watch: Some(tag) });
        }
    }

    fn new_tag(&mut self) -> u32 {
        self.last_tag += 1;
        self.last_tag
    }

    fn unwatch_random(&mut self) {
        let watches: Vec<_> = self.ledger.watches.iter().map(|(tag, watch)| (*tag, watch.id)).collect();
        if watches.is_empty() {
            return;
        }
        let (tag, id) = self.rng.choose(&watches);
        if let Some(removed_tag) = self.session.unwatch(id) {
            assert_eq!(removed_tag, tag);
            self.ledger.on_unwatch(tag);
        }
    }

    /// Cancels a random pending request, which succeeds only if it has not been sent.
    fn withdraw_random(&mut self) {
        let requests: Vec<_> = self.ledger.pending.values().filter_map(|request| request.id).collect();
        if requests.is_empty() {
            return;
        }
        if let Some(tag) = self.session.withdraw(self.rng.choose(&requests)) {
            self.ledger.on_withdraw(tag);
        }
    }

    /// Opens the connection that the session wants, and closes any other.
    fn update_connection(&mut self) {
        let wanted = match self.session.wants() {
            Wants::Link { id, .. } => Some(id),
            Wants::Offline | Wants::Nothing(_) => None,
        };
        if self.link.as_ref().map(|link| link.id) == wanted {
            return;
        }
        if let Some(link) = self.link.take() {
            self.server.handle_disconnected(link.connection);
        }
        if let Some(id) = wanted {
            let connection = self.server.connect(([127, 0, 0, 1], 50_000).into(), self.now);
            let [to_server, to_client, server_input, client_input] = Default::default();
            self.link = Some(Link { id, connection, to_server, to_client, server_input, client_input });
            self.session.handle_connected(id, self.now);
        }
    }

    /// Puts the session's output in transit, without delivering it.
    fn send_session_output(&mut self) {
        let Some(link) = &mut self.link else { return };
        while let Some(transmit) = self.session.poll_transmit(link.id, self.now) {
            link.to_server.put(transmit);
        }
    }

    fn deliver_to_server(&mut self) {
        let max_bytes = self.rng.choose(&[1, 7, 100, usize::MAX]);
        let Some(link) = &mut self.link else { return };
        let piece = link.to_server.split_to(max_bytes.min(link.to_server.len()));
        link.server_input.unsplit(piece);
        self.server.handle_input(link.connection, &mut link.server_input, self.now);
        self.send_server_output();
    }

    fn deliver_to_client(&mut self) {
        let max_bytes = self.rng.choose(&[1, 7, 100, usize::MAX]);
        let Some(link) = &mut self.link else { return };
        let piece = link.to_client.split_to(max_bytes.min(link.to_client.len()));
        link.client_input.unsplit(piece);
        self.session.handle_input(link.id, &mut link.client_input, self.now);
    }

    /// Puts the server's output in transit, and closes the connections that the server has ended.
    fn send_server_output(&mut self) {
        while let Some(id) = self.server.poll_ready() {
            while let Some(bytes) = self.server.poll_transmit(id) {
                if let Some(link) = self.link.as_mut().filter(|link| link.connection == id) {
                    link.to_client.extend_from_slice(&bytes);
                }
            }
            if self.server.wants_close(id) {
                self.server.handle_disconnected(id);
            }
        }
        // The session notices a close only after it has received all that the server sent before.
        let is_gone = |link: &Link| !self.server.connections().contains(&link.connection);
        if self.link.as_ref().is_some_and(|link| is_gone(link) && link.to_client.is_empty()) {
            self.disconnect();
        }
    }

    fn disconnect(&mut self) {
        let Some(link) = self.link.take() else { return };
        self.server.handle_disconnected(link.connection);
        self.session.handle_disconnected(link.id, self.now);
    }

    fn drain_events(&mut self) {
        while let Some(event) = self.session.poll_event() {
            if let Event::Reply { tag, result: Ok(reply) } = &event
                && let Some((Read::Data, path)) = &self.ledger.pending[tag].read
            {
                let node = reply.clone().decode::<GetData<'_>>().expect("the server sends valid replies");
                assert_eq!(node.data.as_deref(), Some(path.as_bytes()), "a read of {path} returned wrong data");
            }
            self.ledger.on_event(event);
        }
        self.ledger.on_drained();
    }

    fn advance_randomly(&mut self) {
        let millis = self.rng.choose(&[0, 1, 50, 1000, 3000, 12_000]);
        self.advance(Duration::from_millis(millis));
    }

    fn advance(&mut self, time: Duration) {
        self.now = self.now + time;
        self.server.handle_timeout(self.now);
        self.send_server_output();
        self.session.handle_timeout(self.now);
    }

    /// Runs one iteration of a correct event loop, without faults.
    fn run_once(&mut self) {
        self.update_connection();
        self.send_session_output();
        if let Some(link) = &mut self.link {
            let sent = link.to_server.split();
            link.server_input.unsplit(sent);
            self.server.handle_input(link.connection, &mut link.server_input, self.now);
        }
        self.send_server_output();
        if let Some(link) = &mut self.link {
            let received = link.to_client.split();
            link.client_input.unsplit(received);
            self.session.handle_input(link.id, &mut link.client_input, self.now);
        }
        // If the server has closed the connection, this second call tells the session. The first
        // could not while bytes were still in transit.
        self.send_server_output();
        self.advance(Duration::from_millis(20));
    }

    fn write_as_other_client(&mut self) {
        let path = self.rng.choose(&PATHS);
        self.write_as_other_client_to(path);
    }

    /// Creates, deletes or overwrites `path` in a new session, by sending raw frames to the server.
    fn write_as_other_client_to(&mut self, path: &str) {
        let name = || Some(Text::from(path));
        let data = || Some(path.as_bytes().to_vec().into());
        let mut input = BytesMut::new();
        put_frame(
            &mut input,
            None,
            &ConnectRequest { timeout_ms: 10_000, read_only: Some(false), ..Default::default() },
        );
        match self.rng.below(3) {
            0 => {
                let acl = Some(Acl::open());
                let mode = CreateMode::Persistent;
                put_frame(&mut input, Some(OpCode::Create), &CreateRequest { path: name(), data: data(), acl, mode });
            }
            1 => put_frame(&mut input, Some(OpCode::Delete), &DeleteRequest { path: name(), version: -1 }),
            _ => put_frame(
                &mut input,
                Some(OpCode::SetData),
                &SetDataRequest { path: name(), data: data(), version: -1 },
            ),
        }
        let connection = self.server.connect(([127, 0, 0, 2], 50_000).into(), self.now);
        self.server.handle_input(connection, &mut input, self.now);
        assert!(!input.has_remaining(), "the server left input unread");
        self.send_server_output();
        self.server.handle_disconnected(connection);
    }

    fn inject_fault(&mut self) {
        match self.rng.below(7) {
            0..3 => self.disconnect(),
            3 => self.server.cut_all(),
            4 => self.server.restart(self.now),
            5 => {
                if let Some(id) = self.session.id() {
                    self.server.expire(id);
                }
            }
            _ => {
                // If the session has expired, let the ledger see its last events, and start a new
                // one. Otherwise `renew` does nothing.
                self.drain_events();
                self.session.renew();
            }
        }
        self.send_server_output();
    }

    /// Runs without faults until every request has its reply.
    fn run_until_idle(&mut self) {
        for _ in 0..5_000 {
            self.run_once();
            self.drain_events();
            if self.has_ended() {
                assert!(self.session.renew(), "the session ended, and cannot be renewed");
                self.drain_events();
            }
            // The ledger does not know the requests that the session sends by itself, such as the
            // removal of a watch, so the session's queues must be empty too.
            let is_idle = self.session.in_flight_len() + self.session.backlog_len() == 0;
            if self.ledger.pending.is_empty() && is_idle && self.is_connected() {
                return;
            }
        }
        panic!("no reply to {:?} in {:?}", self.ledger.pending, self.session);
    }

    fn has_ended(&self) -> bool {
        matches!(self.session.wants(), Wants::Nothing(_))
    }

    fn is_connected(&self) -> bool {
        matches!(self.session.state(), State::Connected { .. })
    }

    /// Asserts that the watches reported every change, and that client and server agree on which
    /// paths are watched.
    fn assert_nothing_was_missed(&mut self) {
        // The ledger compares the results of these reads with what the watches have reported.
        for path in PATHS {
            self.submit_read(&Exists::new(path), Read::Exists, path);
            self.submit_read(&GetChildren2::new(path), Read::Children, path);
            self.submit_read(&GetData::new(path), Read::Data, path);
        }
        self.run_until_idle();
        let id = self.session.id().expect("there is a session");
        let on_server = self.server.watches().into_iter().filter(|watch| watch.session == id).map(|watch| watch.path);
        let on_server: BTreeSet<_> = on_server.collect();
        let on_client: BTreeSet<_> = self.ledger.watched().into_iter().map(str::to_owned).collect();
        assert_eq!(on_client, on_server, "watched paths differ");
    }

    fn close(&mut self) {
        let id = self.session.id();
        self.session.close();
        for _ in 0..500 {
            self.run_once();
            self.drain_events();
            if self.has_ended() {
                break;
            }
        }
        assert!(self.ledger.ended && self.ledger.pending.is_empty(), "pending after close: {:?}", self.ledger.pending);
        assert!(self.server.sessions().iter().all(|session| Some(session.id) != id), "the session is still open");
    }
}

/// Writes a request frame. `op` is `None` for a connect request, which has no header.
pub(super) fn put_frame<T: Jute>(out: &mut BytesMut, op: Option<OpCode>, record: &T) {
    let mut body = BytesMut::new();
    let mut encoder = Encoder::new(&mut body);
    if let Some(op) = op {
        encoder.put(&RequestHeader { xid: 1, op });
    }
    encoder.put(record);
    out.put_u32(u32::try_from(body.len()).expect("a small frame"));
    out.unsplit(body);
}
