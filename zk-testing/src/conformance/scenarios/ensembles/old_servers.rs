//! Conformance scenarios for servers that do not support some operations: old ZooKeeper releases,
//! and ClickHouse Keeper. The client must detect that without failing any of the caller's requests.
//!
//! The first two scenarios use the suite's server, and must pass whatever its version. The others
//! start an imitation of 3.4 or Keeper.

use std::time::Duration;

use zk_proto::{
    client::{Client, ErrorKind},
    code::{AddWatchMode, CreateMode, ErrorCode, OpCode},
    recipes::TreeCache,
    request::{Create2, Op, ReadResult},
};

use crate::{
    TestServer,
    conformance::{Need, TestContext, poll_once, wait_for_resume, with_timeout},
    server::Version,
};

/// How often a scenario repeats, because the timing of its requests varies. Each repetition uses a
/// new client, which detects the server's capabilities anew. The exact number does not matter.
const CLIENTS: u64 = 40;

pub async fn detecting_an_old_server_by_a_create_loses_no_request(context: TestContext) {
    let refuses = !context.supports(Need::NoDisconnectOnUnsupportedOp);
    check_detection(&context, &context.servers(), refuses, create_among_other_requests).await;
}

pub async fn detecting_an_old_server_by_a_watch_removal_loses_no_request(context: TestContext) {
    let refuses = !context.supports(Need::NoDisconnectOnUnsupportedOp);
    check_detection(&context, &context.servers(), refuses, remove_watch_and_read).await;
}

pub async fn detecting_an_old_server_takes_one_refusal(context: TestContext) {
    let server = TestServer::builder().version(Version::V3_4).start().unwrap();

    check_detection(&context, &server.connect_string(), true, create_among_other_requests).await;
    check_detection(&context, &server.connect_string(), true, remove_watch_and_read).await;

    for op in [OpCode::Create2, OpCode::RemoveWatches] {
        assert_eq!(server.requests().get(&op), Some(&CLIENTS), "{op}");
    }
}

/// Runs `requests` on new clients. If the server `refuses` one of them, each client must lose its
/// connection exactly once, and otherwise never.
async fn check_detection(context: &TestContext, servers: &str, refuses: bool, requests: impl AsyncFn(&Client)) {
    for _ in 0..CLIENTS {
        // `context.connect` would detect the capabilities beforehand.
        let client = with_timeout(context.builder(servers).connect()).await.unwrap();
        let mut states = client.states();
        assert!(states.next().await.unwrap().is_connected());

        requests(&client).await;
        if refuses {
            wait_for_resume(&mut states).await;
            requests(&client).await;
        }

        assert!(poll_once(states.next()).is_pending(), "a needless disconnect");
        with_timeout(client.close()).await.unwrap();
    }
}

/// The create uses `create2`, on which a server before 3.5 disconnects. The requests that are
/// pipelined around it must still succeed, in order.
async fn create_among_other_requests(client: &Client) {
    let before = client.get_data("/").send();
    let created = client.create("/node-", b"").sequential().send();
    let after = client.get_children("/").send();
    let written = client.set_data("/", b"").send();

    with_timeout(before).await.unwrap();
    let (path, _) = with_timeout(created).await.unwrap();
    let (children, _) = with_timeout(after).await.unwrap();
    assert!(children.iter().any(|child| path.ends_with(child)), "the child list lacks the new node");
    with_timeout(written).await.unwrap();
}

async fn remove_watch_and_read(client: &Client) {
    let (_, _, watcher) = client.get_data("/").watch().await.unwrap();

    // This sends `removeWatches`, which a server before 3.5 does not support.
    drop(watcher);

    assert!(with_timeout(client.exists("/").send()).await.unwrap().is_some());
}

fn start_keeper() -> TestServer {
    TestServer::builder().version(Version::Keeper26).start().unwrap()
}

/// Keeper's recursive watch events name the watched path instead of the changed node, so deleting
/// `/a/b` looks like deleting `/a`. A `TreeCache` therefore falls back to one-shot watches.
pub async fn a_tree_is_followed_though_events_do_not_name_the_node(context: TestContext) {
    let server = start_keeper();
    let client = context.connect(&server.connect_string()).await;
    client.create("/a", b"").await.unwrap();
    client.create("/a/b", b"").await.unwrap();
    let cache = TreeCache::new(&client, "/a").unwrap();
    let mut view = with_timeout(cache.synced()).await.unwrap();
    assert_eq!(view.len(), 2);

    client.delete("/a/b").await.unwrap();
    while view.get("/a/b").unwrap().is_some() {
        view = with_timeout(cache.changed(&view)).await.unwrap();
    }
    client.create("/a/c", b"").await.unwrap();
    while view.get("/a/c").unwrap().is_none() {
        assert!(view.get("/a").unwrap().is_some(), "the cache lost /a, although only /a/b was deleted");
        view = with_timeout(cache.changed(&view)).await.unwrap();
    }

    // The client itself refuses a recursive watch on this server.
    let refused = client.add_watch("/a", AddWatchMode::PersistentRecursive).await;
    assert_eq!(refused.err(), Some(ErrorKind::Server(ErrorCode::Unimplemented).into()));
}

/// Keeper announces optional operations in feature flags, which the client queries by itself. This
/// imitation has all flags on.
pub async fn containers_and_nodes_with_ttl_are_created_if_the_server_announces_them(context: TestContext) {
    let server = start_keeper();
    let client = context.connect(&server.connect_string()).await;

    client.create("/container", b"").mode(CreateMode::Container).await.unwrap();
    client.create("/ttl", b"").ttl(Duration::from_secs(60)).await.unwrap();

    let below = client.create("/ttl/below", b"").await;
    assert_eq!(
        below.err(),
        Some(ErrorKind::Server(ErrorCode::BadArguments).into()),
        "Keeper's TTL nodes cannot have children"
    );
}

/// In a `multiRead`, Keeper reports a failed read in the entry's header alone, without ZooKeeper's
/// error record. The client must decode both that entry and the next one.
pub async fn a_missing_node_among_other_reads_is_an_error(context: TestContext) {
    let server = start_keeper();
    let client = context.connect(&server.connect_string()).await;
    // The reads need only some node with data. Its mode does not matter to them.
    let container = Op::Create(Create2::new("/a", b"hello").mode(CreateMode::Container));
    client.multi().ops([container]).await.unwrap();

    // Declaring that nodes have at most 100 bytes lets the client batch reads into a `multiRead`.
    // It batches only reads that are queued together, so repeat until that has happened.
    let client = client.with_small_nodes(100);
    while !server.requests().contains_key(&OpCode::MultiRead) {
        let missing = client.get_data("/missing").send();
        let present = client.get_data("/a").send();

        assert_eq!(missing.await.err(), Some(ErrorKind::Server(ErrorCode::NoNode).into()));
        assert_eq!(present.await.unwrap().0, "hello");
    }

    let results = client.multi_read().get_data("/missing").get_data("/a").await.unwrap();
    let [ReadResult::Error(ErrorCode::NoNode), ReadResult::Data(node)] = &results[..] else { panic!("{results:?}") };
    assert_eq!(node.data.as_deref(), Some(&b"hello"[..]));
}
