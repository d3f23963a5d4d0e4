//! Concurrent and batched requests do not make real servers run out of memory. The servers here
//! exit on an `OutOfMemoryError`, as they do under `zkServer.sh`.
//!
//! A server keeps each reply in its heap until it has sent it, so a few hundred pipelined reads of
//! 1 MB can fill the heap. The client's flow control prevents that by limiting the reads in flight.
//! It cannot know a reply's size in advance, and allows more reads after many small replies. So the
//! hardest case is large nodes that follow small ones.
//!
//! The read tests pass if all calls succeed and the servers survive. The last test covers another
//! memory limit: the largest transaction that a follower accepts.

use std::sync::Barrier;

use bytes::Bytes;
use zk_blocking::{
    AuthInfo,
    recipes::{BulkWrites, TreeCache, TreeWalk},
    request::{Create2, Op},
};
use zk_testing::{
    Rng,
    ensemble::{Builder, Server},
};

use crate::prelude::*;

/// The size of a large node in bytes, just below the server's default limit.
const LARGE: usize = 1_000_000;
const SMALL: usize = 100;
const CLIENTS: usize = 10;

fn with_heap(megabytes: usize) -> Builder {
    Builder::new().env("_JAVA_OPTIONS", format!("-Xmx{megabytes}m -XX:+ExitOnOutOfMemoryError"))
}

fn connect(servers: &str) -> Client {
    zk_blocking::builder(servers).unwrap().session_timeout(Duration::from_secs(60)).connect().wait().unwrap()
}

fn bulk_write(client: &Client, ops: impl IntoIterator<Item = Op<'static>>) {
    let mut writes = BulkWrites::new(client, ops);
    while let Some(written) = writes.next().wait() {
        written.result.unwrap();
    }
}

fn data(bytes: usize) -> Bytes {
    vec![b'x'; bytes].into()
}

/// Creates `/t/00000`, `/t/00001` and so on with these data sizes, and returns their paths.
fn create_nodes(client: &Client, sizes: &[usize]) -> Vec<String> {
    let paths: Vec<_> = (0..sizes.len()).map(|node| format!("/t/{node:05}")).collect();
    client.create("/t", b"").wait().unwrap();
    bulk_write(client, paths.iter().zip(sizes).map(|(path, size)| Op::create(path.as_str(), data(*size))));
    // A server keeps its last 500 transactions in memory, with two more copies of their data.
    // Displace the large creates with empty writes, to free that memory.
    for write in (0..500).map(|_| client.set_data("/t", b"").send()).collect::<Vec<_>>() {
        write.wait().unwrap();
    }
    paths
}

fn read_concurrently(client: &Client, paths: &[String]) {
    for read in paths.iter().map(|path| client.get_data(path).send()).collect::<Vec<_>>() {
        read.wait().unwrap();
    }
}

fn walk_tree(client: &Client) {
    let mut walk = TreeWalk::new(client, "/t").unwrap();
    while let Some(walked) = walk.next().wait() {
        walked.unwrap().node.unwrap();
    }
}

fn load_tree_cache(client: &Client) {
    let view = TreeCache::new(client, "/t").unwrap().synced().wait().unwrap();
    assert_eq!(view.iter().find_map(|(_, node)| node.err()), None);
}

fn export_tree(servers: &str) {
    let status = Zk::on(servers).command(&["--timeout", "60s", "export", "/t"]).stdout(Stdio::null()).status();
    assert!(status.unwrap().success());
}

/// Calls `work(number, client, server_address)` for ten clients at the same moment. Panics when a
/// client loses its connection: its server has probably exited, and `work` would wait for ever.
fn run_clients(name: &str, servers: &[&Server], work: impl Fn(usize, &Client, &str) + Sync) {
    let start = Barrier::new(CLIENTS);
    let addresses: Vec<_> = (0..CLIENTS).map(|number| servers[number % servers.len()].connect_string()).collect();
    let clients: Vec<_> = addresses.iter().map(|address| connect(address)).collect();
    thread::scope(|scope| {
        let run = |number: usize| {
            let start = &start;
            let work = &work;
            let client = &clients[number];
            let address = &addresses[number];
            scope.spawn(move || {
                start.wait();
                work(number, client, address);
            })
        };
        let threads: Vec<_> = (0..CLIENTS).map(run).collect();
        while !threads.iter().all(|thread| thread.is_finished()) {
            if clients.iter().any(|client| client.metrics().links_lost > 0) {
                // Stop the clients, so that their calls fail and the scope can join its threads.
                clients.iter().for_each(|client| _ = client.detach());
                panic!("{name}: a connection was lost");
            }
            thread::park_timeout(Duration::from_millis(50));
        }
    });
    let are_all_serving = servers.iter().all(|server| server.mode().is_ok_and(|mode| mode.is_some()));
    assert!(are_all_serving, "{name}: a server has stopped serving");
}

#[test]
#[ignore = "nightly"]
fn many_reads_of_one_large_node() {
    let server = with_heap(256).start().unwrap();
    let paths = create_nodes(&connect(&server.connect_string()), &[1, LARGE]);
    // The small node is never read.
    let large_node = &paths[1];

    // Ten clients ask for 128 MB each, which adds up to five times the heap.
    run_clients("one node", &[&server], |_, client, _| {
        read_concurrently(client, &vec![large_node.clone(); 128]);
    });
}

#[derive(Clone, Copy, Debug)]
enum Workload {
    Read,
    Walk,
    Cache,
    Export,
}

const WORKLOADS: [Workload; 4] = [Workload::Read, Workload::Walk, Workload::Cache, Workload::Export];

impl Workload {
    fn run(self, client: &Client, address: &str, paths: &[String]) {
        match self {
            Self::Read => read_concurrently(client, paths),
            Self::Walk => walk_tree(client),
            Self::Cache => load_tree_cache(client),
            Self::Export => export_tree(address),
        }
    }
}

/// Returns sequences of node sizes that would mislead a client that expects the next replies to be
/// as small as the last ones.
fn unpredictable_sizes() -> Vec<(&'static str, Vec<usize>)> {
    // Ten clients read 40 MB each, which is more than the heap holds at once.
    const LARGE_NODES: usize = 40;
    let mut at_random = vec![SMALL; 3_000];
    let mut rng = Rng::new(1);
    (0..LARGE_NODES).for_each(|_| at_random.insert(rng.below(at_random.len()), LARGE));
    vec![
        ("large first", [vec![LARGE; LARGE_NODES], vec![SMALL; 300]].concat()),
        ("after some small ones", [vec![SMALL; 300], vec![LARGE; LARGE_NODES]].concat()),
        ("after many small ones", [vec![SMALL; 10_000], vec![LARGE; LARGE_NODES], vec![SMALL; 1_000]].concat()),
        ("two runs", [vec![SMALL; 2_000], vec![LARGE; LARGE_NODES / 2]].concat().repeat(2)),
        ("at random", at_random),
    ]
}

#[test]
#[ignore = "takes minutes; the nightly run has it"]
fn ten_clients_read_walk_cache_and_export_nodes_of_unpredictable_sizes() {
    for (name, sizes) in unpredictable_sizes() {
        let server = with_heap(256).start().unwrap();
        let paths = create_nodes(&connect(&server.connect_string()), &sizes);
        run_clients(&format!("{name}, mixed"), &[&server], |number, client, address| {
            WORKLOADS[number % WORKLOADS.len()].run(client, address, &paths);
        });
        for workload in WORKLOADS {
            run_clients(&format!("{name}, only {workload:?}"), &[&server], |_, client, address| {
                workload.run(client, address, &paths);
            });
        }
    }
}

#[test]
#[ignore = "starts an ensemble; the nightly run has it"]
fn an_ensemble_survives_ten_clients_rereading_nodes_that_have_grown() {
    let ensemble = with_heap(256).start_ensemble(3).unwrap();
    let writer = connect(&ensemble.connect_string());
    let paths = create_nodes(&writer, &[SMALL; 2_000]);
    let have_read = Barrier::new(CLIENTS);
    let have_grown = Barrier::new(CLIENTS);

    run_clients("grown", &ensemble.servers().iter().collect::<Vec<_>>(), |number, client, _| {
        // The cache watches all nodes, so it also rereads those that grow.
        let cache = TreeCache::new(client, "/t").unwrap();
        cache.synced().wait().unwrap();
        // Several rounds of small replies make flow control allow many reads in flight.
        (0..3).for_each(|_| read_concurrently(client, &paths));
        have_read.wait();
        // One thread grows 30 nodes to 1 MB. For ten clients, that is 300 MB of replies.
        if number == 0 {
            bulk_write(&writer, paths[1_000..1_030].iter().map(|path| Op::set_data(path.as_str(), data(LARGE), None)));
        }
        have_grown.wait();
        read_concurrently(client, &paths);
    });
}

// The tree is shaped like one of Solr's. The heap has `zkServer.sh`'s default size.
#[test]
#[ignore = "moves 150 MB through JSON; the nightly run has it"]
fn a_server_survives_the_export_of_150_large_nodes_after_small_ones() {
    let server = with_heap(1000).start().unwrap();
    create_nodes(&connect(&server.connect_string()), &[vec![SMALL; 300], vec![LARGE; 150]].concat());

    export_tree(&server.connect_string());
}

// `Acl::creator_all` is a single `auth` entry. The leader expands it into one entry per identity,
// so a transaction is much larger than its request. A follower rejects an oversized transaction
// with "Unreasonable length". `BulkWrites` avoids that by sizing its batches with the expanded ACL.
#[test]
#[ignore = "starts an ensemble; the nightly run has it"]
fn followers_accept_bulk_writes_from_a_client_with_many_identities() {
    let ensemble = with_heap(256).start_ensemble(3).unwrap();
    let client = connect(&ensemble.connect_string());
    for id in 0..30 {
        client.add_auth(AuthInfo::digest(&format!("tenant-service-{id:02}"), "password")).wait().unwrap();
    }
    let acl = Acl::creator_all();

    // As requests, these creates would fit in one batch of 512 KiB. With 30 ACL entries each, they
    // take about 2.3 MB, which exceeds the followers' limit of 2 MiB.
    bulk_write(
        &client,
        (0..1_000).map(|node| Op::Create(Create2::new(&format!("/{node}"), data(380)).acl(&acl)).into_owned()),
    );

    assert_eq!(client.metrics().links_lost, 0);
    assert!(ensemble.servers().iter().all(|server| !server.log().unwrap().contains("Unreasonable length")));
}
