//! Sends invalid input to the in-memory server. The server may close the sender's connection, but
//! must keep serving other clients.

use bytes::BytesMut;
use zk_proto::{
    Instant,
    code::{AddWatchMode, CreateMode, OpCode, WatcherType},
    record::{MultiEntry, MultiHeader, MultiOp, MultiRequest},
};
use zk_testing::size::sized;
use zk_testing::{
    Rng,
    server::{ConnectionId, Options, Server, Version},
};

use crate::memory_client::{
    EMPTY_BODY, connect_request, create_request, encoded, framed, read_request, read_request_with_watch, request, text,
};

const VERSIONS: [Version; 5] = [Version::Keeper, Version::V3_4, Version::V3_5, Version::V3_8, Version::V3_9];

/// The sans-IO server and its virtual time.
struct ClockedServer {
    server: Server,
    now: Instant,
}

impl ClockedServer {
    fn new(version: Version) -> Self {
        let mut options = Options::default();
        options.version = version;
        options.output_limit_bytes = 1 << 20;
        Self { server: Server::new(options, 7), now: Instant::ORIGIN }
    }

    /// Opens a connection without a session.
    fn dial(&mut self) -> ConnectionId {
        self.server.connect(([127, 0, 0, 1], 1).into(), self.now)
    }

    /// Opens a connection and a session.
    fn connect(&mut self) -> ConnectionId {
        let connection = self.dial();
        let response_bytes = self.input(connection, &framed(&encoded(&connect_request(10_000))));
        assert!(response_bytes > 0);
        connection
    }

    /// Passes bytes to the server, and returns the length of its output. Closes the connections
    /// that the server wants closed.
    fn input(&mut self, connection: ConnectionId, bytes: &[u8]) -> usize {
        let mut input = BytesMut::from(bytes);
        let mut output = 0;
        loop {
            let before = input.len();
            self.server.handle_input(connection, &mut input, self.now);
            while let Some(ready) = self.server.poll_ready() {
                while let Some(bytes) = self.server.poll_transmit(ready) {
                    output += bytes.len();
                }
                if self.server.wants_close(ready) {
                    self.server.handle_disconnected(ready);
                }
            }
            // Stop once the server takes no more bytes. Any rest, such as a partial frame, is lost.
            if input.len() == before || input.is_empty() {
                return output;
            }
        }
    }

    /// Returns whether a well-behaved client is served.
    fn still_serves(&mut self) -> bool {
        let connection = self.connect();
        // An error reply has 20 bytes: a length and a header. Only a successful one, which adds a
        // `Stat` of 68 bytes, exceeds 80.
        let is_served = self.input(connection, &request(1, OpCode::GetData, &read_request("/"))) > 80;
        self.input(connection, &request(1, OpCode::CloseSession, &EMPTY_BODY));
        is_served
    }
}

#[test]
fn random_bytes_close_at_most_their_own_connection() {
    for seed in 0..sized(100, 2000) {
        let mut rng = Rng::new(seed);
        let mut fixture = ClockedServer::new(VERSIONS[usize::try_from(seed).unwrap() % VERSIONS.len()]);
        // A third of the seeds send their bytes in place of the handshake.
        let connection = if seed % 3 == 0 { fixture.dial() } else { fixture.connect() };
        for _ in 0..20 {
            let mut bytes: Vec<u8> = (0..rng.below(200)).map(|_| random_byte(&mut rng)).collect();
            // Most inputs have a valid length in front, because otherwise none would pass the
            // framing.
            if rng.below(8) > 0 {
                bytes = framed(&bytes);
            }
            fixture.input(connection, &bytes);
        }
        assert!(fixture.still_serves(), "seed {seed}");
    }
}

#[test]
fn corrupted_requests_close_at_most_their_own_connection() {
    let samples = samples();
    for seed in 0..sized(200, 4000) {
        let mut rng = Rng::new(seed);
        let mut fixture = ClockedServer::new(VERSIONS[usize::try_from(seed).unwrap() % VERSIONS.len()]);
        let mut connection = fixture.connect();
        for _ in 0..40 {
            // Reconnect if the last request caused a close. `wants_close` stays true afterwards.
            if fixture.server.wants_close(connection) {
                connection = fixture.connect();
            }
            let mut bytes = samples[rng.below(samples.len())].clone();
            for _ in 0..rng.below(4) {
                // Leaves the four bytes of the length intact.
                let position = 4 + rng.below(bytes.len() - 4);
                bytes[position] = random_byte(&mut rng);
            }
            // Sometimes truncates the request, with a length field that matches.
            if rng.below(4) == 0 {
                bytes = framed(&bytes[4..4 + rng.below(bytes.len() - 4)]);
            }
            fixture.input(connection, &bytes);
            // Run the server's timers too, on whatever state the corrupted requests have left.
            fixture.now = fixture.now + rng.millis(0, 500);
            fixture.server.handle_timeout(fixture.now);
        }
        assert!(fixture.still_serves(), "seed {seed}");
    }
}

#[test]
fn a_request_for_a_gigabyte_reply_closes_the_connection() {
    let mut fixture = ClockedServer::new(Version::V3_9);
    let connection = fixture.connect();
    let data = "x".repeat(100_000);
    fixture.input(connection, &request(1, OpCode::Create, &create_request("/large", &data, CreateMode::Persistent)));
    let header = MultiHeader { op: OpCode::GetData, done: false, ..MultiHeader::END };
    // 10,000 reads of 100 kB each.
    let entries = vec![MultiEntry { header, body: MultiOp::GetData(read_request("/large")) }; 10_000];

    fixture.input(connection, &request(1, OpCode::MultiRead, &MultiRequest { entries, end: MultiHeader::END }));

    // The reply exceeds the fixture's `output_limit_bytes` of 1 MiB.
    assert!(fixture.server.wants_close(connection));
    assert!(fixture.still_serves());
}

/// Returns a random byte, biased toward those that decoders act on: small lengths and opcodes, path
/// characters, and the bytes of huge or negative integers.
fn random_byte(rng: &mut Rng) -> u8 {
    const LIKELY: [u8; 12] = [0, 0, 0, 1, 2, 4, 14, b'/', b'a', 0x7F, 0xFE, 0xFF];
    match rng.below(3) {
        0 => u8::try_from(rng.below(256)).unwrap(),
        _ => rng.choose(&LIKELY),
    }
}

fn samples() -> Vec<Vec<u8>> {
    use zk_proto::record::*;
    let multi = |op, body| {
        let header = MultiHeader { op, done: false, ..MultiHeader::END };
        let entries = vec![MultiEntry { header, body }];
        MultiRequest { entries, end: MultiHeader::END }
    };
    let node = create_request("/a", "data", CreateMode::Persistent);
    let read = read_request_with_watch("/a");
    let paths = || Some(vec![text("/a"), text("/b")]);
    let watches = SetWatches2 {
        relative_zxid: zk_proto::Zxid(1),
        data_watches: paths(),
        exist_watches: paths(),
        child_watches: paths(),
        persistent_watches: paths(),
        persistent_recursive_watches: paths(),
    };
    let CreateRequest { path, data, acl, .. } = node.clone();
    let ttl = CreateTtlRequest { path, data, acl, mode: CreateMode::PersistentWithTtl, ttl: 1000 };
    vec![
        request(1, OpCode::Create, &node),
        request(1, OpCode::Create2, &create_request("/a/x-", "", CreateMode::EphemeralSequential)),
        request(1, OpCode::CreateContainer, &create_request("/c", "", CreateMode::Container)),
        request(1, OpCode::CreateTtl, &ttl),
        request(1, OpCode::Delete, &DeleteRequest { path: text("/a"), version: -1 }),
        request(1, OpCode::SetData, &SetDataRequest { path: text("/a"), data: None, version: -1 }),
        request(1, OpCode::GetData, &read),
        request(1, OpCode::Exists, &read),
        request(1, OpCode::GetChildren, &read),
        request(1, OpCode::GetChildren2, &read),
        request(1, OpCode::GetAcl, &GetAclRequest { path: text("/a") }),
        request(1, OpCode::SetAcl, &SetAclRequest { path: text("/a"), acl: Some(Acl::open()), version: -1 }),
        request(1, OpCode::Sync, &SyncRequest { path: text("/a") }),
        request(1, OpCode::Multi, &multi(OpCode::Create, MultiOp::Create(node))),
        request(1, OpCode::MultiRead, &multi(OpCode::GetData, MultiOp::GetData(read))),
        request(1, OpCode::Reconfig, &ReconfigRequest::default()),
        request(1, OpCode::AddWatch, &AddWatchRequest { path: text("/a"), mode: AddWatchMode::PersistentRecursive }),
        request(1, OpCode::CheckWatches, &CheckWatchesRequest { path: text("/a"), watcher_type: WatcherType::Any }),
        request(1, OpCode::RemoveWatches, &RemoveWatchesRequest { path: text("/a"), watcher_type: WatcherType::Any }),
        request(1, OpCode::SetWatches2, &watches),
        request(1, OpCode::GetEphemerals, &GetEphemeralsRequest { prefix_path: text("/") }),
        request(1, OpCode::GetAllChildrenNumber, &GetAllChildrenNumberRequest { path: text("/") }),
        request(1, OpCode::WhoAmI, &EMPTY_BODY),
        request(1, OpCode::Ping, &EMPTY_BODY),
        request(1, OpCode::Auth, &AuthPacket { auth_type: 0, scheme: text("digest"), auth: "a:b".into() }),
        request(1, OpCode::Sasl, &GetSaslRequest { token: "token".into() }),
    ]
}
