//! An ensemble of one against a single server, by random requests on a few nodes.

use bytes::{Bytes, BytesMut};
use zk_proto::{
    Instant, Zxid,
    code::{AddWatchMode, CreateMode, OpCode, WatcherType},
    record::{
        Acl, AddWatchRequest, AuthPacket, CheckVersionRequest, CheckWatchesRequest, ConnectRequest, ConnectResponse,
        CreateTtlRequest, DeleteRequest, GetDataRequest, MultiEntry, MultiHeader, MultiOp, MultiRequest, RequestHeader,
        SetAclRequest, SetDataRequest, SetWatches2, SyncRequest,
    },
    wire::{Decoder, Encoder, Secret, Text, split_frame},
};

use crate::{
    server::{
        ConnectionId, Options, Server,
        testing::{connect_request, create, frame, text},
    },
    sim::{
        Rng,
        ensemble::{Endpoint, Ensemble, EnsembleOptions},
    },
};

#[test]
fn an_ensemble_of_one_answers_as_a_single_server() {
    let mut answered = 0;
    for seed in 0..150 {
        let mut pair = Pair::new(seed);
        for _ in 0..150 {
            pair.step();
            pair.compare(seed);
        }
        answered += pair.answered;
    }
    assert!(answered > 20_000, "only {answered} frames were compared");
}

/// A single server and an ensemble of one, which get the same input.
struct Pair {
    server: Server,
    ensemble: Ensemble,
    rng: Rng,
    now: Instant,
    clients: Vec<Client>,
    sessions: Vec<ConnectResponse>,
    answered: usize,
    xid: i32,
}

struct Client {
    connections: (ConnectionId, Endpoint),
    inputs: (BytesMut, BytesMut),
    outputs: (BytesMut, BytesMut),
    is_connected: bool,
}

impl Pair {
    fn new(seed: u64) -> Self {
        let server = Options { output_pause_bytes: 2000, ..Options::default() };
        let options = EnsembleOptions { servers: 1, server: server.clone(), ..EnsembleOptions::default() };
        Self {
            server: Server::new(server, seed),
            ensemble: Ensemble::new(options, seed),
            rng: Rng::new(seed),
            now: Instant::ORIGIN,
            clients: Vec::new(),
            sessions: Vec::new(),
            answered: 0,
            xid: 0,
        }
    }

    fn step(&mut self) {
        match self.rng.below(12) {
            0 if self.clients.len() < 4 => self.connect(),
            1 if !self.clients.is_empty() => {
                let client = self.rng.below(self.clients.len());
                let (connection, at) = self.clients.remove(client).connections;
                self.server.handle_disconnected(connection);
                self.ensemble.handle_disconnected(at);
            }
            2 => {
                let due = self.server.poll_timeout().unwrap_or(self.now);
                let time = self.rng.millis(1, 3000);
                self.now = if self.rng.once_in(2) { self.now.max(due) } else { self.now + time };
                self.server.handle_timeout(self.now);
                self.ensemble.handle_timeout(self.now);
            }
            _ if self.clients.is_empty() => self.connect(),
            _ => {
                let client = self.rng.below(self.clients.len());
                let mut input = BytesMut::new();
                for _ in 0..self.rng.between(1, 6) {
                    self.xid += 1;
                    input.unsplit(request(&mut self.rng, self.xid));
                }
                self.input(client, &input);
            }
        }
    }

    fn connect(&mut self) {
        let peer = ([127, 0, 0, 1], 50_000).into();
        let connections =
            (self.server.connect(peer, self.now), self.ensemble.connect(0, peer, self.now).expect("it listens"));
        self.clients.push(Client {
            connections,
            inputs: Default::default(),
            outputs: Default::default(),
            is_connected: false,
        });
        let session = match self.sessions.is_empty() || self.rng.once_in(2) {
            true => connect_request(),
            false => {
                let session = &self.sessions[self.rng.below(self.sessions.len())];
                let (session_id, passwd) = (session.session_id, session.passwd.clone());
                ConnectRequest { session_id, passwd, ..connect_request() }
            }
        };
        let last_zxid_seen = Zxid(i64::from(self.rng.once_in(10)) << 20);
        let timeout_ms = i32::try_from(self.rng.between(500, 8000)).unwrap();
        let request = ConnectRequest { last_zxid_seen, timeout_ms, ..session };
        self.input(self.clients.len() - 1, &frame(|out| out.put(&request)));
    }

    fn input(&mut self, client: usize, bytes: &[u8]) {
        let client = &mut self.clients[client];
        client.inputs.0.extend_from_slice(bytes);
        client.inputs.1.extend_from_slice(bytes);
        self.server.handle_input(client.connections.0, &mut client.inputs.0, self.now);
        self.ensemble.handle_input(client.connections.1, &mut client.inputs.1, self.now);
    }

    fn compare(&mut self, seed: u64) {
        while let Some(at) = self.ensemble.poll_ready() {
            assert_eq!(self.server.poll_ready(), Some(at.connection), "seed {seed}");
        }
        assert_eq!(self.server.poll_ready(), None, "seed {seed}");
        for client in &mut self.clients {
            let (connection, at) = client.connections;
            while let Some(bytes) = self.server.poll_transmit(connection) {
                client.outputs.0.extend_from_slice(&bytes);
            }
            while let Some(bytes) = self.ensemble.poll_transmit(at) {
                client.outputs.1.extend_from_slice(&bytes);
            }
            assert_eq!(client.outputs.0, client.outputs.1, "seed {seed}");
            assert_eq!(client.inputs, (client.inputs.1.clone(), client.inputs.0.clone()), "seed {seed}");
            let asks = [
                (self.server.wants_input(connection), self.ensemble.wants_input(at)),
                (self.server.wants_close(connection), self.ensemble.wants_close(at)),
                (self.server.wants_drop(connection), self.ensemble.wants_drop(at)),
            ];
            assert!(asks.iter().all(|(one, other)| one == other), "seed {seed}: {asks:?}");
            let frames: Vec<_> =
                std::iter::from_fn(|| split_frame(&mut client.outputs.0, usize::MAX).expect("frames")).collect();
            client.outputs.1.clear();
            self.answered += frames.len();
            if let Some(answer) = frames.first().filter(|_| !client.is_connected) {
                client.is_connected = true;
                let answer = Decoder::new(Bytes::clone(answer)).get::<ConnectResponse>().expect("an answer");
                if answer.timeout_ms > 0 {
                    self.sessions.push(answer);
                }
            }
        }
        assert_eq!(self.server.poll_timeout(), self.ensemble.poll_timeout(), "seed {seed}");
        assert_eq!((self.server.zxid(), self.server.dump("/")), (self.ensemble.zxid(), dump(&self.ensemble)));
        assert_eq!(self.server.watches(), self.ensemble.watches(0), "seed {seed}");
        assert_eq!(self.server.sessions().len(), self.ensemble.sessions().len(), "seed {seed}");
    }
}

fn dump(ensemble: &Ensemble) -> Vec<crate::server::NodeInfo> {
    ensemble.paths().iter().filter_map(|path| ensemble.node(path)).collect()
}

#[test]
fn a_handled_timeout_is_not_returned_again() {
    let mut pair = Pair::new(7);
    for _ in 0..300 {
        pair.step();
        if let Some(due) = pair.ensemble.poll_timeout() {
            pair.ensemble.handle_timeout(due);
            assert!(pair.ensemble.poll_timeout().is_none_or(|next| next > due));
        }
    }
}

const PATHS: [&str; 8] = ["/a", "/b", "/a/x", "/a/y", "/a/x/1", "/b/s-", "/", "/none/x"];

/// Returns the frame of a request.
fn request(rng: &mut Rng, xid: i32) -> BytesMut {
    let at = rng.choose(&PATHS);
    let version = rng.choose(&[-1, -1, -1, 0, 1]);
    match rng.below(20) {
        0..=3 => {
            let mode = rng.choose(&[
                CreateMode::Persistent,
                CreateMode::Persistent,
                CreateMode::Ephemeral,
                CreateMode::PersistentSequential,
                CreateMode::EphemeralSequential,
            ]);
            let op = rng.choose(&[OpCode::Create, OpCode::Create2]);
            let mut request = create(at, mode);
            if rng.once_in(8) {
                request.acl = Some(Acl::creator_all());
            }
            put(xid, op, |out| out.put(&request))
        }
        4 => put(xid, OpCode::CreateContainer, |out| out.put(&create(at, CreateMode::Container))),
        5 => {
            let request = create(at, CreateMode::PersistentWithTtl);
            let (path, data, acl, mode) = (request.path, request.data, request.acl, request.mode);
            put(xid, OpCode::CreateTtl, |out| out.put(&CreateTtlRequest { path, data, acl, mode, ttl: 2000 }))
        }
        6 | 7 => put(xid, OpCode::Delete, |out| out.put(&DeleteRequest { path: text(at), version })),
        8 | 9 => put(xid, OpCode::SetData, |out| out.put(&set(at, version, xid))),
        10 => put(xid, OpCode::SetAcl, |out| {
            out.put(&SetAclRequest { path: text(at), acl: Some(Acl::open()), version });
        }),
        11 => {
            let entry = |op, body| MultiEntry { header: MultiHeader { op, done: false, ..MultiHeader::END }, body };
            let other = rng.choose(&PATHS);
            let entries = vec![
                entry(OpCode::Check, MultiOp::Check(CheckVersionRequest { path: text(other), version })),
                entry(OpCode::Create, MultiOp::Create(create(at, CreateMode::Ephemeral))),
                entry(OpCode::SetData, MultiOp::SetData(set(other, -1, xid))),
            ];
            put(xid, OpCode::Multi, |out| out.put(&MultiRequest { entries, end: MultiHeader::END }))
        }
        12..=14 => {
            let op = rng.choose(&[OpCode::GetData, OpCode::Exists, OpCode::GetChildren2]);
            let watch = rng.once_in(2);
            put(xid, op, |out| out.put(&GetDataRequest { path: text(at), watch }))
        }
        15 => put(xid, OpCode::Sync, |out| out.put(&SyncRequest { path: text(at) })),
        16 => {
            let mode = rng.choose(&[AddWatchMode::Persistent, AddWatchMode::PersistentRecursive]);
            put(xid, OpCode::AddWatch, |out| out.put(&AddWatchRequest { path: text(at), mode }))
        }
        17 => {
            let paths = || Some(vec![text(at)]);
            let request = SetWatches2 {
                relative_zxid: Zxid(i64::from(xid)),
                data_watches: paths(),
                exist_watches: paths(),
                child_watches: paths(),
                persistent_watches: paths(),
                persistent_recursive_watches: paths(),
            };
            put(xid, OpCode::SetWatches2, |out| out.put(&request))
        }
        18 => {
            let request = CheckWatchesRequest { path: text(at), watcher_type: WatcherType::Any };
            put(xid, OpCode::RemoveWatches, |out| out.put(&request))
        }
        _ => match rng.below(8) {
            0 => put(xid, OpCode::CloseSession, |_| {}),
            1 => put(xid, OpCode::Unknown(77), |_| {}),
            2 => put(xid, OpCode::SetData, |_| {}),
            3 => {
                let auth = Secret::from("ann:secret");
                let packet = AuthPacket { auth_type: 0, scheme: Some(Text::from("digest")), auth };
                put(-4, OpCode::Auth, |out| out.put(&packet))
            }
            _ => put(-2, OpCode::Ping, |_| {}),
        },
    }
}

fn set(path: &str, version: i32, xid: i32) -> SetDataRequest {
    SetDataRequest { path: text(path), data: Some(xid.to_string().into_bytes().into()), version }
}

fn put(xid: i32, op: OpCode, body: impl FnOnce(&mut Encoder<'_>)) -> BytesMut {
    frame(|out| {
        out.put(&RequestHeader { xid, op });
        body(out);
    })
}
