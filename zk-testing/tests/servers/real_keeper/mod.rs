//! Sends the same requests to the imitation of ClickHouse Keeper 26.6 and to a real Keeper 26.12,
//! and compares the replies and events. `.ci/nightly keeper` runs these tests.
//!
//! Each `after_26_6_…` test shows one way in which Keeper has changed. The random requests avoid
//! those, and what the embedded Keeper lacks: `create2`, containers and TTL nodes.
//! `ZK_TEST_ROTATION` is their seed.

#![cfg(unix)]

mod request;
mod session;

use std::{collections::BTreeSet, env, net::SocketAddr, time::Duration};

use request::{Generator, OPEN, Request};
use session::{Outcome, Session};
use zk_proto::code::{AddWatchMode, ErrorCode, OpCode};
use zk_testing::{
    Rng, TestServer,
    ensemble::keeper::{self, Keeper},
    server::Version,
    test_server::Builder,
};

use crate::memory_client::{Client, connect_request};

/// Each run has new sessions and a new tree. Short runs keep the report of a difference short.
const RUNS: usize = 100;
const REQUESTS_PER_RUN: usize = 100;

/// A session with each of the two servers.
struct Pair {
    imitation: Session,
    real: Session,
    /// The imitation's, and the real Keeper's.
    addresses: [SocketAddr; 2],
    history: Vec<String>,
    _server: TestServer,
}

impl Pair {
    fn open() -> Self {
        Self::open_with(TestServer::builder(), keeper::shared())
    }

    fn open_with(imitation: Builder, real: &Keeper) -> Self {
        let server = imitation.version(Version::Keeper26).start().unwrap();
        let addresses = [server.address(), real.address()];
        let [imitation, real] = addresses.map(Session::open);
        Self { imitation, real, addresses, history: Vec::new(), _server: server }
    }

    /// Returns the outcomes on the imitation and on the real Keeper.
    fn perform(&mut self, request: &Request) -> [Outcome; 2] {
        self.history.push(request.description.clone());
        [self.imitation.perform(request), self.real.perform(request)]
    }

    #[track_caller]
    fn assert_same(&mut self, request: &Request) -> Outcome {
        let [mut imitation, mut real] = self.perform(request);
        // 26.6 repeats an event for each watch. A multi can repeat one on both servers.
        imitation.events.dedup();
        if request.op == OpCode::Multi {
            real.events.dedup();
        }
        assert_eq!(imitation, real, "the imitation (left) differs after:\n{}", self.history.join("\n"));
        real
    }
}

#[test]
#[ignore = "needs a real Keeper"]
fn random_requests_have_the_same_outcome() {
    let seed = env::var("ZK_TEST_ROTATION").map_or(0, |seed| seed.parse().unwrap());
    println!("ZK_TEST_ROTATION={seed}");
    let mut rng = Rng::new(seed);
    let mut seen = BTreeSet::new();
    for run in 0..RUNS {
        let root = format!("/random-{run}");
        let mut pair = Pair::open();
        pair.assert_same(&Request::create(&root, OPEN));
        // Keeper refuses the scheme `ip`, so half of the sessions have no identity.
        pair.assert_same(&Request::auth(rng.choose(&["digest", "ip"])));
        let mut generator = Generator { rng: &mut rng, root: &root, has_unreadable_nodes: run % 2 == 0 };
        for _ in 0..REQUESTS_PER_RUN {
            let outcome = pair.assert_same(&generator.request());
            seen.insert(format!("{:?}", outcome.error));
            seen.extend(outcome.events.iter().map(|event| event.split_once(' ').unwrap().0.to_owned()));
        }
    }
    let required = "Ok BadVersion InvalidAcl NoAuth NoChildrenForEphemerals NoNode NoWatcher NodeExists NotEmpty \
                    NodeChildrenChanged NodeCreated NodeDataChanged NodeDeleted";
    let missing: Vec<_> = required.split(' ').filter(|name| !seen.contains(*name)).collect();
    assert!(missing.is_empty(), "{missing:?} never occurred");
}

#[test]
#[ignore = "needs a real Keeper"]
fn system_nodes_have_the_same_stats_and_refuse_the_same_writes() {
    let keeper = Keeper::start();
    let mut pair = Pair::open_with(TestServer::builder(), &keeper);
    // chDB has created the first node already. The second gives both roots the same `pzxid`.
    pair.perform(&Request::create("/clickhouse", OPEN));
    pair.assert_same(&Request::create("/second", OPEN));
    pair.assert_same(&Request::read(OpCode::GetChildren2, "/keeper", false));
    pair.assert_same(&Request::read(OpCode::GetChildren2, "/", false));
    for path in ["/keeper", "/keeper/api_version", "/keeper/new", "/keeper/new/child", "/keeper-app", "/zookeeper"] {
        pair.assert_same(&Request::create(path, OPEN));
        pair.assert_same(&Request::set_data(path, None, -1));
        pair.assert_same(&Request::set_acl(path, OPEN, -1));
        pair.assert_same(&Request::delete(path, -1));
    }
    pair.assert_same(&Request::create("/", OPEN));
    pair.assert_same(&Request::delete("/", -1));
}

#[test]
#[ignore = "needs a real Keeper"]
fn after_26_6_recursive_watches_report_the_changed_node() {
    let mut pair = Pair::open();
    pair.assert_same(&Request::create("/recursive", OPEN));
    pair.assert_same(&Request::add_watch("/recursive", AddWatchMode::PersistentRecursive));

    let [imitation, real] = pair.perform(&Request::create("/recursive/child", OPEN));

    assert_eq!(imitation.events, ["NodeCreated /recursive"]);
    assert_eq!(real.events, ["NodeCreated /recursive/child"]);
}

/// ClickHouse#120265.
#[test]
#[ignore = "needs a real Keeper"]
fn after_26_6_the_open_entry_is_kept_beside_others() {
    let mut pair = Pair::open();
    pair.assert_same(&Request::create("/mixed", &format!("{OPEN} world:anyone:w")));

    let outcomes = pair.perform(&Request::read(OpCode::GetData, "/mixed", false));

    assert_eq!(outcomes.map(|outcome| outcome.error), [ErrorCode::NoAuth, ErrorCode::Ok]);
}

#[test]
#[ignore = "needs a real Keeper"]
fn after_26_6_several_watches_of_a_session_share_one_event() {
    let mut pair = Pair::open();
    pair.assert_same(&Request::create("/twice", OPEN));
    pair.assert_same(&Request::read(OpCode::GetData, "/twice", true));
    pair.assert_same(&Request::read(OpCode::GetChildren, "/twice", true));

    let outcomes = pair.perform(&Request::delete("/twice", -1));

    assert_eq!(outcomes.map(|outcome| outcome.events.len()), [2, 1]);
}

#[test]
#[ignore = "needs a real Keeper"]
fn after_26_6_exists_needs_the_permission_to_read() {
    let mut pair = Pair::open();
    pair.assert_same(&Request::create("/unreadable", "world:anyone:w"));

    let outcomes = pair.perform(&Request::read(OpCode::Exists, "/unreadable", false));

    assert_eq!(outcomes.map(|outcome| outcome.error), [ErrorCode::Ok, ErrorCode::NoAuth]);
}

/// ClickHouse#116690.
#[test]
#[ignore = "needs a real Keeper"]
fn after_26_6_resuming_a_session_is_refused_instead_of_opening_another() {
    let pair = Pair::open();

    let gets_session = pair.addresses.map(|server| {
        let first = Client::connect(server);
        let second = Client::handshake(server, &first.resume_request()).unwrap();
        assert_ne!(second.session_id(), first.session_id());
        second.session.timeout_ms > 0
    });

    assert_eq!(gets_session, [true, false]);
}

#[test]
#[ignore = "needs a real Keeper"]
fn with_keepers_limits_as_options_timeouts_and_large_nodes_are_the_same() {
    let limits = TestServer::builder()
        .min_session_timeout(Duration::from_secs(10))
        .max_session_timeout(Duration::from_secs(100))
        .jute_max_buffer(4 << 20);
    let mut pair = Pair::open_with(limits, keeper::shared());

    for timeout_ms in [100, 60_000, 900_000] {
        let [imitation, real] = pair
            .addresses
            .map(|server| Client::handshake(server, &connect_request(timeout_ms)).unwrap().session.timeout_ms);
        assert_eq!(imitation, real);
    }
    pair.assert_same(&Request::create("/large", OPEN));
    pair.assert_same(&Request::set_data("/large", Some(vec![b'x'; 2 << 20].into()), -1));
}
