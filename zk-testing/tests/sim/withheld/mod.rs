//! Recipes whose events a server withholds or delays: it may not tell a client about a node, or is
//! too busy to set a watch.

mod cost;
mod views;
mod waiters;

use std::future::{Future, IntoFuture, pending};
use std::pin::pin;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bytes::{BufMut, BytesMut};
use zk_proto::{
    AuthInfo, Instant, LinkId, Machine, Wants,
    client::{Builder, Client, Driver, Error},
    code::OpCode,
    record::Acl,
};
use zk_testing::server::{ConnectionId, Options, Server, Version};

/// The default time between two checks of a client: a sixth of the session timeout.
const TURN: Duration = Duration::from_millis(1_667);

/// The documented time in which a recipe notices a withheld change, if its client watches up to
/// four nodes.
const BOUND: Duration = TURN.saturating_mul(5);

const MOMENT: Duration = Duration::from_millis(10);

/// Clients and one server in memory, in virtual time, on a network without delay.
struct Bench {
    server: Server,
    /// A client that the ACL of [`hide`](Self::hide) allows everything.
    owner: Client,
    /// The client under test.
    reader: Client,
    peers: Vec<Peer>,
    now: Instant,
}

struct Peer {
    driver: Driver,
    link: Option<(LinkId, ConnectionId)>,
    up: BytesMut,
    down: BytesMut,
}

impl Bench {
    /// Returns a bench with a server that allows every `exists`, and one with a server that checks
    /// the ACL.
    fn both() -> [Self; 2] {
        [Version::V3_8, Version::V3_9].map(|version| Self::with(version, |builder| builder))
    }

    fn new() -> Self {
        Self::with(Version::V3_9, |builder| builder)
    }

    fn with(version: Version, configure: impl FnOnce(Builder) -> Builder) -> Self {
        let builder = || Builder::new("server").unwrap();
        let (owner, first) = builder().auth(AuthInfo::digest("owner", "secret")).recheck_interval(None).build([1; 32]);
        let (reader, second) = configure(builder()).build([2; 32]);
        let peer = |driver| Peer { driver, link: None, up: BytesMut::new(), down: BytesMut::new() };
        let mut options = Options::default();
        options.version = version;
        let peers = vec![peer(first), peer(second)];
        let mut bench = Self { server: Server::new(options, 1), owner, reader, peers, now: Instant::ORIGIN };
        bench.pass(Duration::from_secs(1));
        bench
    }

    /// Returns handles of the owner and the reader.
    fn clients(&self) -> (Client, Client) {
        (self.owner.clone(), self.reader.clone())
    }

    /// Takes all permissions on a node from the reader.
    fn hide(&mut self, path: &str) {
        self.ok(self.owner.clone().set_acl(path, &Acl::creator_all()));
    }

    fn show(&mut self, path: &str) {
        self.ok(self.owner.clone().set_acl(path, &Acl::open()));
    }

    /// Returns how many requests of an operation the server has got.
    fn requests(&self, op: OpCode) -> u64 {
        self.server.requests().get(&op).copied().unwrap_or(0)
    }

    /// Runs a call that must succeed within a second.
    #[track_caller]
    fn ok<T>(&mut self, call: impl IntoFuture<Output = Result<T, Error>>) -> T {
        self.within(Duration::from_secs(1), call.into_future()).expect("it ends in time").unwrap()
    }

    fn pass(&mut self, time: Duration) {
        self.within(time, pending::<()>());
    }

    /// Runs a future until it ends, or `limit` has passed.
    fn within<T>(&mut self, limit: Duration, future: impl Future<Output = T>) -> Option<T> {
        let (end, mut future) = (self.now + limit, pin!(future));
        let mut was_busy = true;
        loop {
            if let Poll::Ready(output) = future.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
                return Some(output);
            }
            let turns = self.peers.iter_mut().map(|peer| peer.turn(&mut self.server, self.now));
            let is_busy = turns.filter(|is_busy| *is_busy).count() > 0;
            // A background task may have ended the future's wait without any traffic.
            if std::mem::replace(&mut was_busy, is_busy) || is_busy {
                continue;
            }
            if self.now == end {
                return None;
            }
            let deadlines = self.peers.iter_mut().map(|peer| peer.driver.poll_timeout());
            self.now = deadlines.chain([self.server.poll_timeout()]).flatten().fold(end, Instant::min).max(self.now);
            self.server.handle_timeout(self.now);
            was_busy = true;
        }
    }
}

impl Peer {
    /// Moves bytes both ways, and runs the driver. Returns whether anything has happened.
    fn turn(&mut self, server: &mut Server, now: Instant) -> bool {
        let mut is_busy = self.connect(server, now);
        if let Some((link, connection)) = self.link {
            while let Some(transmit) = self.driver.poll_transmit(link, now) {
                self.up.put(transmit);
                is_busy = true;
            }
            server.handle_input(connection, &mut self.up, now);
            while let Some(bytes) = server.poll_transmit(connection) {
                self.down.put(bytes);
            }
            if !self.down.is_empty() {
                self.driver.handle_input(link, &mut self.down, now);
                is_busy = true;
            } else if server.wants_close(connection) || server.wants_drop(connection) {
                self.driver.handle_disconnected(link, now);
                is_busy = true;
            }
        }
        if self.driver.poll_timeout().is_some_and(|deadline| deadline <= now) {
            self.driver.handle_timeout(now);
            is_busy = true;
        }
        self.driver.poll_work(&mut Context::from_waker(Waker::noop()), now).is_ready() || is_busy
    }

    /// Opens the connection that the driver wants. Returns whether that was another one.
    fn connect(&mut self, server: &mut Server, now: Instant) -> bool {
        let wanted = match self.driver.wants() {
            Wants::Link { id, .. } => Some(id),
            Wants::Offline | Wants::Nothing(_) => None,
        };
        if wanted == self.link.map(|(link, _)| link) {
            return false;
        }
        if let Some((_, connection)) = self.link {
            server.handle_disconnected(connection);
        }
        self.up.clear();
        self.down.clear();
        self.link = wanted.map(|link| (link, server.connect(([127, 0, 0, 1], 50_000).into(), now)));
        wanted.into_iter().for_each(|link| self.driver.handle_connected(link, now));
        true
    }
}
