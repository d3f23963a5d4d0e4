//! Generates random steps for the comparison of the in-memory server with a real one.
//!
//! There are few paths and few clients, so that requests conflict. Versions are mostly right and
//! nodes mostly exist, so that requests succeed about as often as they fail.

use bytes::Bytes;
use zk_proto::{
    SessionId,
    code::{AddWatchMode, CreateMode, OpCode, WatcherType},
    record::*,
    wire::{Secret, Text},
};
use zk_testing::{
    Rng, Server,
    server::{self, WatchList, WatchMode},
};

use crate::memory_random::{
    choices::{self, Choose},
    server_pair::{CLIENTS, ServerPair},
    settings::LONG_TIMEOUT_MS,
    step::{Action, Body, Damage, Handshake, RequestedSession, Step, Version, auth_packet, zxid_before},
};

const REQUEST_HEADER_BYTES: usize = 8;

const MAX_TTL_MS: i64 = (1 << 40) - 1;

/// The requests of a client that has not authenticated although the server requires it. Each is
/// equally likely.
const UNAUTHENTICATED_OPS: [OpCode; 25] = [
    OpCode::Create,
    OpCode::Create2,
    OpCode::CreateContainer,
    OpCode::CreateTtl,
    OpCode::Delete,
    OpCode::SetData,
    OpCode::SetAcl,
    OpCode::Exists,
    OpCode::GetData,
    OpCode::GetChildren,
    OpCode::GetChildren2,
    OpCode::GetAcl,
    OpCode::GetAllChildrenNumber,
    OpCode::GetEphemerals,
    OpCode::Sync,
    OpCode::Multi,
    OpCode::MultiRead,
    OpCode::AddWatch,
    OpCode::CheckWatches,
    OpCode::RemoveWatches,
    OpCode::SetWatches,
    OpCode::SetWatches2,
    OpCode::Ping,
    OpCode::WhoAmI,
    OpCode::CloseSession,
];

pub(crate) struct StepGenerator {
    rng: Rng,
    /// Whether the real server is an ensemble member without a quorum. No requests are pipelined
    /// then, because such a server may refuse a write before it answers an earlier read.
    pub(crate) has_lost_quorum: bool,
    current_client: usize,
}

impl StepGenerator {
    pub(crate) fn new(seed: u64) -> Self {
        Self { rng: Rng::new(seed), has_lost_quorum: false, current_client: 0 }
    }

    /// Draws the next step. The two servers should be in the same state, so the generator looks up
    /// existing nodes and watches only in the in-memory one, `servers.memory`.
    pub(crate) fn step(&mut self, servers: &ServerPair) -> Step {
        if self.rng.chance(15) {
            self.current_client = self.rng.below(CLIENTS);
        }
        let client = self.current_client;
        if !servers.is_open(client) {
            return Step { client, action: Action::Connect(self.handshake(servers)), runs_alone: true };
        }
        match self.rng.below(1000) {
            0..4 => return Step { client, action: Action::Disconnect, runs_alone: true },
            4..7 => {
                return Step {
                    client,
                    action: Action::InvalidFrame(self.invalid_frame(&servers.memory)),
                    runs_alone: true,
                };
            }
            _ => {}
        }
        let (op, body) = self.request(servers);
        let damage = self.damage(op, &body);
        let runs_alone = self.has_lost_quorum || must_run_alone(op, &body, &damage, servers, client);
        Step { client, action: Action::Call { op, body, damage }, runs_alone }
    }

    fn handshake(&mut self, servers: &ServerPair) -> Handshake {
        let session_count = servers.known_session_count();
        let any_earlier =
            RequestedSession::Existing { number: self.rng.below(session_count), has_correct_password: true };
        let session = match self.rng.below(100) {
            0..30 => any_earlier,
            // The newest session may still exist.
            30..60 => {
                RequestedSession::Existing { number: session_count.saturating_sub(1), has_correct_password: true }
            }
            60..64 => RequestedSession::Existing { number: self.rng.below(session_count), has_correct_password: false },
            64..67 => RequestedSession::Unknown(self.rng.pick(&[1, -1, i64::MAX, 0x1234])),
            // `New` holds the password field, which normally has 16 zero bytes.
            67..70 => RequestedSession::New(self.rng.pick(&[None, Some(vec![]), Some(vec![7; 40])])),
            _ => RequestedSession::New(Some(vec![0; 16])),
        };
        // All of these timeouts outlast the run, so that no session times out on just one server.
        let timeout_ms =
            if self.rng.chance(70) { LONG_TIMEOUT_MS } else { self.rng.pick(&[40_000_000, 59_999_999, i32::MAX]) };
        let read_only = self.rng.pick(&[None, Some(false), Some(true)]);
        let zxids_ahead = self.rng.weighted(&[(80, None), (15, Some(0)), (5, Some(1))]);
        Handshake { protocol_version: 0, session, timeout_ms, read_only, zxids_ahead }
    }

    /// Draws a frame that every server refuses: its length is negative, above the limit, or too
    /// short for a header.
    fn invalid_frame(&mut self, server: &Server) -> Vec<u8> {
        let longest = i32::try_from(server.options().jute_max_buffer).unwrap_or(i32::MAX);
        let len: i32 = self.rng.pick(&[-1, i32::MIN, i32::MAX, longest + 1, 0, 1, 7]);
        let body = vec![0; usize::try_from(len).unwrap_or(0).min(REQUEST_HEADER_BYTES)];
        [&len.to_be_bytes()[..], &body].concat()
    }

    fn request(&mut self, servers: &ServerPair) -> (OpCode, Body) {
        let server = &servers.memory;
        let lacks_required_auth = !server.options().required_auth.is_empty() && !servers.has_auth(self.current_client);
        if lacks_required_auth && self.rng.chance(40) {
            return (OpCode::Auth, Body::Auth(auth_packet("digest", b"alice:secret")));
        }
        let op = if lacks_required_auth { self.rng.pick(&UNAUTHENTICATED_OPS) } else { self.operation(server) };
        // Random ACLs lock clients out of nodes, so client 0 sometimes restores an open ACL instead
        // of sending `op`.
        if self.current_client == 0 && !lacks_required_auth && self.rng.chance(15) {
            return self.reset_acl(server);
        }
        if matches!(op, OpCode::CheckWatches | OpCode::RemoveWatches) {
            return (op, self.check_or_remove_watches(server, servers.session_id(self.current_client)));
        }
        (op, self.body(op, server))
    }

    fn operation(&mut self, server: &Server) -> OpCode {
        // Keeps the tree small.
        let delete_weight = if server.node_count() > 60 { 250 } else { 80 };
        self.rng.weighted(&[
            (120, OpCode::Create),
            (60, OpCode::Create2),
            (45, OpCode::CreateContainer),
            (45, OpCode::CreateTtl),
            (delete_weight, OpCode::Delete),
            (100, OpCode::SetData),
            (40, OpCode::SetAcl),
            (60, OpCode::Exists),
            (80, OpCode::GetData),
            (40, OpCode::GetChildren),
            (40, OpCode::GetChildren2),
            (30, OpCode::GetAcl),
            (15, OpCode::GetAllChildrenNumber),
            (15, OpCode::GetEphemerals),
            (15, OpCode::Sync),
            (8, OpCode::WhoAmI),
            (5, OpCode::Ping),
            (80, OpCode::Multi),
            (30, OpCode::MultiRead),
            (40, OpCode::AddWatch),
            (25, OpCode::CheckWatches),
            (35, OpCode::RemoveWatches),
            (15, OpCode::SetWatches),
            (20, OpCode::SetWatches2),
            (12, OpCode::Auth),
            (4, OpCode::CloseSession),
            (14, OpCode::Reconfig),
            (10, OpCode::Sasl),
            (8, OpCode::Check),
            (1, OpCode::Notification),
            (1, OpCode::Error),
            (1, OpCode::Unknown(99)),
        ])
    }

    fn body(&mut self, op: OpCode, server: &Server) -> Body {
        match op {
            OpCode::Create | OpCode::Create2 | OpCode::CreateContainer => Body::Create(self.create(op, server)),
            OpCode::CreateTtl => Body::CreateTtl(self.create_ttl(server)),
            OpCode::Delete => self.delete(server),
            OpCode::Check => Body::DeleteOrCheck(self.path(server), self.version()),
            OpCode::SetData => {
                let path = self.path(server);
                let data = self.data(&path);
                Body::SetData(path, data, self.version())
            }
            OpCode::SetAcl => Body::SetAcl(self.path(server), choices::random_acl(&mut self.rng), self.version()),
            OpCode::Exists | OpCode::GetData | OpCode::GetChildren | OpCode::GetChildren2 => {
                Body::Read(GetDataRequest { path: self.path(server), watch: self.rng.chance(50) })
            }
            OpCode::GetAcl | OpCode::GetAllChildrenNumber | OpCode::GetEphemerals | OpCode::Sync => {
                Body::Path(GetAclRequest { path: self.path(server) })
            }
            OpCode::AddWatch => {
                // Only modes 0 and 1 are valid.
                let mode = if self.rng.chance(95) { self.rng.below(2) } else { self.rng.below(5) + 2 };
                let mode = AddWatchMode::from(i32::try_from(mode).unwrap_or_default());
                Body::AddWatch(AddWatchRequest { path: self.path(server).or(substitute_for_null()), mode })
            }
            OpCode::CheckWatches | OpCode::RemoveWatches => self.check_or_remove_watches(server, None),
            OpCode::SetWatches => {
                let SetWatches2 { relative_zxid, data_watches, exist_watches, child_watches, .. } =
                    self.set_watches(server);
                Body::SetWatches(SetWatches { relative_zxid, data_watches, exist_watches, child_watches })
            }
            OpCode::SetWatches2 => Body::SetWatches2(self.set_watches(server)),
            OpCode::Multi => Body::Multi(self.multi_writes(server)),
            OpCode::MultiRead => Body::Multi(self.multi_reads(server)),
            OpCode::Reconfig => Body::Reconfig(ReconfigRequest::default()),
            OpCode::Auth => Body::Auth(self.auth()),
            OpCode::Sasl => {
                let token = self.rng.pick(&[Some(vec![]), Some(vec![1, 2]), None]);
                Body::Sasl(GetSaslRequest { token: token.map_or(Secret(None), Secret::from) })
            }
            _ => Body::Nothing,
        }
    }

    fn delete(&mut self, server: &Server) -> Body {
        let mut path = if self.rng.chance(60) { choices::leaf(&mut self.rng, server) } else { self.path(server) };
        // Quotas must last long enough to be exceeded. So instead of a quota definition, usually
        // delete the node that the quota applies to.
        if path.as_ref().is_some_and(|path| path.starts_with(choices::QUOTA_DEFINITION_ROOT)) && self.rng.chance(85) {
            path = Some(Text::from(choices::QUOTA_TARGET));
        }
        Body::DeleteOrCheck(path, self.version())
    }

    /// Draws the writes of a multi, and rarely another operation among them.
    fn multi_writes(&mut self, server: &Server) -> Vec<(OpCode, Body)> {
        let weights = [
            (20, OpCode::Create),
            (20, OpCode::Create2),
            (8, OpCode::CreateContainer),
            (8, OpCode::CreateTtl),
            (16, OpCode::Delete),
            (20, OpCode::SetData),
            (20, OpCode::Check),
        ];
        let invalid_ops = [OpCode::GetData, OpCode::SetAcl, OpCode::Exists, OpCode::Sync, OpCode::GetAcl];
        let mut parts = self.multi_parts(server, &weights, &invalid_ops);
        // A real 3.8 server aborts a multi at a null path, and leaves a gap in its zxids.
        if server.options().version == server::Version::V3_8 {
            parts.retain(|(_, part)| !part.has_null_path());
        }
        // A real server is inconsistent about `createContainer` with an ephemeral mode: later
        // operations of the multi see an ephemeral node, but the result is a container.
        parts.retain(|(op, part)| !part.is_ephemeral_container(*op));
        parts
    }

    /// Draws the reads of a multiRead, and rarely another operation among them.
    fn multi_reads(&mut self, server: &Server) -> Vec<(OpCode, Body)> {
        let weights = [(20, OpCode::GetData), (20, OpCode::GetChildren)];
        self.multi_parts(server, &weights, &[OpCode::SetData, OpCode::GetChildren2, OpCode::Exists, OpCode::Check])
    }

    fn multi_parts(
        &mut self,
        server: &Server,
        weights: &[(usize, OpCode)],
        invalid_ops: &[OpCode],
    ) -> Vec<(OpCode, Body)> {
        let len = self.rng.weighted(&[(3, 0), (40, 1), (30, 2), (20, 3), (10, 5), (2, 9)]);
        let mut parts = Vec::new();
        for _ in 0..len {
            let op = if self.rng.chance(1) { self.rng.pick(invalid_ops) } else { self.rng.weighted(weights) };
            parts.push((op, self.body(op, server)));
        }
        parts
    }

    /// Draws a path. `None` is the protocol's null string, which is sent like any other path.
    fn path(&mut self, server: &Server) -> Option<Text> {
        let path = choices::path(&mut self.rng, server)?;
        // Only the real server lists an ensemble in `/zookeeper/config`, so send null instead.
        if self.has_lost_quorum && &*path == choices::CONFIG {
            return None;
        }
        Some(path)
    }

    fn version(&mut self) -> Version {
        self.rng.weighted(&[
            (30, Version::Any),
            (45, Version::Relative(0)),
            (5, Version::Relative(1)),
            (3, Version::Relative(-1)),
            (2, Version::Absolute(0)),
            (1, Version::Absolute(-2)),
            (1, Version::Absolute(i32::MAX)),
            (1, Version::Absolute(i32::MIN)),
        ])
    }

    /// Draws node data. Below `/zookeeper/quota`, the data is a quota definition.
    fn data(&mut self, path: &Option<Text>) -> Option<Bytes> {
        if path.as_ref().is_some_and(|path| path.starts_with(choices::QUOTA_DEFINITION_ROOT)) {
            // The odd `=;` before the hard limits is part of ZooKeeper's format.
            let limits = self.rng.weighted(&[
                (4, "count=3,bytes=40=;byteHardLimit=20;countHardLimit=3"),
                (2, "count=-1,bytes=-1=;countHardLimit=2"),
                (5, "count=-1,bytes=-1=;byteHardLimit=15"),
                (1, "count=5,bytes=50"),
                (1, "count=0,bytes=0"),
                (1, ""),
            ]);
            return Some(Bytes::copy_from_slice(limits.as_bytes()));
        }
        match self.rng.below(20) {
            0 => None,
            1 => Some(Bytes::new()),
            2 => Some(Bytes::from(vec![0xFF; self.rng.below(200)])),
            3 => Some(Bytes::from(vec![b'l'; self.rng.below(3000)])),
            _ => Some(Bytes::from(vec![b'd'; self.rng.below(12)])),
        }
    }

    fn create(&mut self, op: OpCode, server: &Server) -> CreateRequest {
        use CreateMode::*;
        let mode = match op {
            OpCode::CreateContainer => self.rng.weighted(&[
                (80, Container),
                (5, Persistent),
                (5, Ephemeral),
                (4, PersistentSequential),
                (2, EphemeralSequential),
                (2, PersistentWithTtl),
                (2, PersistentSequentialWithTtl),
                (1, Unknown(7)),
                (1, Unknown(-1)),
            ]),
            _ => self.rng.weighted(&[
                (45, Persistent),
                (20, Ephemeral),
                (15, PersistentSequential),
                (10, EphemeralSequential),
                (4, Container),
                (2, PersistentWithTtl),
                (1, PersistentSequentialWithTtl),
                (1, Unknown(7)),
                (1, Unknown(-1)),
            ]),
        };
        let path = self.path(server);
        let data = self.data(&path);
        CreateRequest { path, data, acl: choices::random_acl(&mut self.rng), mode }
    }

    fn create_ttl(&mut self, server: &Server) -> CreateTtlRequest {
        use CreateMode::*;
        let path = self.path(server);
        let data = self.data(&path);
        let mode = self.rng.weighted(&[
            (60, PersistentWithTtl),
            (30, PersistentSequentialWithTtl),
            (2, Persistent),
            (2, Ephemeral),
            (2, PersistentSequential),
            (2, Container),
            (2, Unknown(7)),
        ]);
        let ttl = self.rng.weighted(&[
            (80, 1_000_000),
            (5, 0),
            (5, -1),
            (5, MAX_TTL_MS),
            (5, MAX_TTL_MS + 1),
            (2, i64::MAX),
            (2, i64::MIN),
        ]);
        // A real server never recovers from a negative TTL with a non-TTL mode.
        let ttl = if mode.has_ttl() { ttl } else { ttl.max(0) };
        CreateTtlRequest { path, data, acl: choices::random_acl(&mut self.rng), mode, ttl }
    }

    /// Draws the body of a `checkWatches` or `removeWatches`. It usually names the path of an
    /// existing watch, preferably one of `session`.
    fn check_or_remove_watches(&mut self, server: &Server, session: Option<SessionId>) -> Body {
        use WatcherType::*;
        let mut watches = server.watches();
        if self.rng.chance(60) {
            watches.retain(|watch| Some(watch.session) == session);
        }
        let random_kind = self.rng.weighted(&[
            (30, Any),
            (20, Children),
            (20, Data),
            (15, Persistent),
            (15, PersistentRecursive),
            (1, Unknown(0)),
            (1, Unknown(6)),
            (1, Unknown(-1)),
        ]);
        let (path, kind) = if watches.is_empty() || self.rng.chance(20) {
            (self.path(server), random_kind)
        } else {
            let watch = self.rng.pick(&watches);
            let kind = match (watch.mode, watch.list) {
                (WatchMode::OneShot, WatchList::Children) => Children,
                (WatchMode::OneShot, WatchList::Data) => Data,
                (WatchMode::Persistent, _) => Persistent,
                (WatchMode::PersistentRecursive, _) => PersistentRecursive,
            };
            (Some(Text::from(watch.path.as_str())), if self.rng.chance(40) { kind } else { random_kind })
        };
        Body::Watches(CheckWatchesRequest { path, watcher_type: kind })
    }

    fn set_watches(&mut self, server: &Server) -> SetWatches2 {
        let missed_transactions = self.rng.pick(&[0, 1, 3, 10, 30, 100, i64::MAX]);
        SetWatches2 {
            relative_zxid: zxid_before(server, missed_transactions),
            data_watches: self.path_list(server),
            exist_watches: self.path_list(server),
            child_watches: self.path_list(server),
            persistent_watches: without_null(self.path_list(server)),
            persistent_recursive_watches: without_null(self.path_list(server)),
        }
    }

    fn path_list(&mut self, server: &Server) -> Option<Vec<Option<Text>>> {
        let len = self.rng.below(4);
        if self.rng.chance(2) {
            return None;
        }
        Some((0..len).map(|_| self.path(server)).collect())
    }

    fn auth(&mut self) -> AuthPacket {
        let (scheme, secret): (_, &[u8]) = match self.rng.below(100) {
            0..45 => ("digest", b"alice:secret"),
            45..75 => ("digest", b"bob:secret"),
            75..80 => ("ip", b""),
            80..84 => ("digest", b"no colon"),
            84..88 => ("digest", b""),
            88..91 => ("digest", b"\xFF\xFE:x:y"),
            91..93 => ("digest", b"super:wrong"),
            93..95 => ("world", b"anyone"),
            95..97 => ("sasl", b"x"),
            97..98 => ("auth", b""),
            _ => ("nosuch", b"x"),
        };
        auth_packet(scheme, secret)
    }

    /// Draws a `setACL` that opens a node to all clients. Sometimes authenticates as the super user
    /// instead, so that later `setACL`s are permitted.
    fn reset_acl(&mut self, server: &Server) -> (OpCode, Body) {
        if self.rng.chance(20) {
            return (OpCode::Auth, Body::Auth(auth_packet("digest", b"super:test")));
        }
        let is_root = self.rng.weighted(&[(30, false), (5, true)]);
        let path = if is_root { Some(Text::from("/")) } else { choices::existing(&mut self.rng, server) };
        (OpCode::SetAcl, Body::SetAcl(path, Some(Acl::open()), Version::Any))
    }

    /// Draws how to corrupt the encoded body, if at all.
    fn damage(&mut self, op: OpCode, body: &Body) -> Damage {
        // Do not flip bits in:
        // * a `createTTL`, because a real server never recovers from some modes and TTLs;
        // * a multi, because it is undefined which of several errors is reported;
        // * a quota definition, because its limits must stay numbers.
        let may_flip =
            !matches!(op, OpCode::CreateTtl | OpCode::Multi) && !body.touches(choices::QUOTA_DEFINITION_ROOT);
        match self.rng.below(100) {
            // A real server may abort some invalid multis without a rollback. Do not damage them.
            _ if body.may_fail_midway() => Damage::None,
            0..2 => Damage::Truncate { kept_per_mille: self.rng.below(1000) },
            2..4 if may_flip => {
                Damage::FlipBits { position_per_mille: self.rng.below(1000), mask: 1 << self.rng.below(7) }
            }
            4..6 => Damage::Append(vec![0xAB; self.rng.below(9)]),
            _ => Damage::None,
        }
    }
}

/// Returns the path to send instead of null in a persistent watch. A real server cannot clean up a
/// connection that has a persistent watch on the null path.
fn substitute_for_null() -> Option<Text> {
    Some(Text::from("/a"))
}

fn without_null(list: Option<Vec<Option<Text>>>) -> Option<Vec<Option<Text>>> {
    list.map(|list| list.into_iter().map(|path| path.or(substitute_for_null())).collect())
}

/// Returns whether this request must be the only one in flight. All others are pipelined.
fn must_run_alone(op: OpCode, body: &Body, damage: &Damage, servers: &ServerPair, client: usize) -> bool {
    use OpCode::*;
    let options = servers.memory.options();
    // Requests that end the connection, or are answered out of order. Outside a multi, 3.9 refuses
    // `Check` as unimplemented, and older servers do not answer it if it succeeds.
    let disconnects_or_reorders =
        matches!(op, Auth | Sasl | CloseSession | CreateSession | Notification | Error | Unknown(_) | Check);
    // A real server checks ACLs and quotas before it has applied earlier pipelined requests. A
    // request that follows a change to either could thus be checked against the old state.
    let may_change_acl_or_quota = op == SetAcl || (options.enforce_quota && may_affect_quota(body, damage));
    // A server also closes the connection if authentication is missing, or a frame is too long.
    let lacks_required_auth = !options.required_auth.is_empty() && !servers.has_auth(client);
    // Only the body's length matters here, so any zxid offset will do.
    let body_bytes = body.encoded(op, damage, &servers.memory, 0).len();
    let is_too_long = body_bytes + REQUEST_HEADER_BYTES > options.jute_max_buffer;
    // After a multi that fails midway, or a `createContainer` with an ephemeral mode, pipelined
    // requests could see a state that a real server never commits.
    let exposes_uncommitted_state = || body.may_fail_midway() || body.is_ephemeral_container(op);
    disconnects_or_reorders
        || is_too_long
        || may_change_acl_or_quota
        || exposes_uncommitted_state()
        || lacks_required_auth
}

/// Any damaged request counts, because the damage may change its path.
fn may_affect_quota(body: &Body, damage: &Damage) -> bool {
    body.touches(choices::QUOTA_DEFINITION_ROOT)
        || body.touches(choices::QUOTA_TARGET)
        || !matches!(damage, Damage::None)
}
