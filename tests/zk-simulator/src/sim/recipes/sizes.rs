//! The workload of node sizes from empty to 1 MB: clients read, walk, cache and write many such
//! nodes at once.
//!
//! A client that combines requests must stay within the servers'
//! [budget](crate::sim::Config::budget): 17 MiB for one reply, and about 1 MiB for one transaction.
//! The simulator checks that. This workload checks the data that reads return, and the order in
//! which calls take effect.
//!
//! In each step, a process creates any missing nodes, runs one `Activity`, and then writes through
//! a `WriteBatcher`.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::LazyLock;

use bytes::Bytes;
use zk_proto::{
    AuthInfo, Limits, Zxid,
    client::{Builder, Error, ResponseFuture},
    recipes::{BulkWrites, TreeCache, TreeWalk, WriteBatcher},
    record::{Acl, Stat},
    request::{Create2, Op, OpResult},
};

use super::registry::Registry;
use super::script::{Script, Worker};
use crate::sim::futures::{now_or_never, until_phase};
use crate::sim::workload::LateWrites;
use crate::{
    Rng,
    sim::{Application, Phase, Process, Workload},
};

const ROOT: &str = "/sizes";

const LARGE: usize = 1_000_000;
const OTHER_SIZES: [usize; 8] = [0, 0, 1, 20, 100, 100, 5_000, 70_000];

/// The maximum node size that clients pass to `with_small_nodes`, which enables batched reads.
/// `LARGE` nodes exceed it, so the workload also tests a declaration that turns out to be wrong.
const DECLARED_NODE_SIZE: usize = 70_000;

/// More large nodes than fit the budget of one reply, which is 17 MiB.
const MANY_LARGE: usize = 20;

/// How many activities a process runs. They are few, because each may transfer every node.
const STEPS: usize = 4;

/// How many nodes `create_with_large_acls` creates. Together, their ACLs exceed the budget of one
/// transaction, about 1 MiB: 200 nodes with 30 identities of 400 bytes make 2.4 MB.
const LARGE_ACL_NODES: usize = 200;
/// How many long identities the client of `create_with_large_acls` authenticates with.
const IDENTITIES: usize = 30;
const LARGE_ACL_COUNTER: &str = "protected";

/// The data of every node is a prefix of this arbitrary pattern.
static DATA: LazyLock<Bytes> = LazyLock::new(|| (0..=250).cycle().take(LARGE).collect());

/// Many reads and writes of nodes of all sizes.
#[derive(Clone, Copy, Debug, Default)]
pub struct Sizes;

impl Workload for Sizes {
    fn name(&self) -> &'static str {
        "sizes"
    }

    fn counters(&self) -> &'static [&'static str] {
        &[
            "read",
            "read 1 MB",
            "read before a write",
            "read after a write",
            "walked",
            "cached",
            LARGE_ACL_COUNTER,
            "batched",
        ]
    }

    fn begin(&self, mut rng: Rng) -> Box<dyn Application> {
        Nodes { sizes: draw_sizes(&mut rng), creators: Registry::default() }.into_application()
    }
}

/// Draws the size of each node. Small sizes come in streaks of consecutive nodes.
fn draw_sizes(rng: &mut Rng) -> Vec<usize> {
    let count = rng.between(30, 120);
    let longest_streak = rng.choose(&[1, 40]);
    let mut sizes = Vec::new();
    while sizes.len() < count {
        // Nodes above 5 kB take long to simulate, so they are rare and come singly.
        let size = rng.choose(&OTHER_SIZES);
        if size <= 5_000 {
            sizes.extend(vec![size; rng.between(1, longest_streak)]);
        } else if rng.once_in(3) {
            sizes.push(size);
        }
    }
    let large_nodes = if rng.once_in(10) { MANY_LARGE } else { rng.below(2) };
    // Inserting all large nodes at one index makes them adjacent.
    let are_adjacent = rng.once_in(2);
    let common_index = are_adjacent.then(|| rng.below(sizes.len()));
    for _ in 0..large_nodes {
        let index = common_index.unwrap_or_else(|| rng.below(sizes.len()));
        sizes.insert(index, LARGE);
    }
    sizes
}

struct Nodes {
    /// The initial size in bytes of each child of `ROOT`. `path` turns an index into its path.
    sizes: Vec<usize>,
    /// Has an entry while a process creates missing nodes. Killing the process removes it.
    creators: Registry<()>,
}

impl Script for Nodes {
    const CHECK: &'static str = "reads";
    // The order checks would mistake a late write for a client bug.
    const LATE_WRITES: LateWrites = LateWrites::Never;

    fn configure(&self, process: &Process, mut builder: Builder) -> Builder {
        if has_many_identities(process) {
            builder = builder.default_acl(&Acl::open());
            for id in 0..IDENTITIES {
                // Each user name is padded to 400 characters.
                builder = builder.auth(AuthInfo::digest(&format!("{id:0400}"), "password"));
            }
        }
        let mut limits = Limits::default();
        // Half of the clients accept only replies of up to 4 MiB, which a batch of five `LARGE`
        // nodes exceeds. Their results must still be correct and in order.
        let low_reply_limit = 4 << 20;
        limits.receive_frame_bytes = process.choose(&[low_reply_limit, limits.receive_frame_bytes]);
        builder.limits(limits)
    }

    fn start(mut worker: Worker<Self>) {
        // Two in three clients batch their reads. They declare 70 kB per node, so a batch of 1 MiB
        // has at most 15 reads. If all those nodes turn out to be `LARGE`, the reply has 15 MB,
        // which is still within the budget of 17 MiB.
        if !worker.once_in(3) {
            worker.task.client = worker.client.with_small_nodes(DECLARED_NODE_SIZE);
        }
        worker.spawn(worker.clone().work());
    }
}

/// One arbitrary process of the run has `IDENTITIES` identities.
fn has_many_identities(process: &Process) -> bool {
    process.number() == 3
}

fn path(node: usize) -> String {
    format!("{ROOT}/{node:03}")
}

#[derive(Clone, Copy)]
enum Activity {
    Walk,
    Cache,
    ReadAndWrite,
    CreateWithLargeAcls,
}

struct QueuedWrite<F> {
    data: String,
    /// `None` if the write was cancelled.
    future: Option<F>,
}

struct BatchedWrite {
    /// Unique in the run.
    data: String,
    /// `None` if the future was dropped.
    result: Option<Result<OpResult, Error>>,
}

impl Worker<Nodes> {
    async fn work(self) {
        for step in 0..STEPS {
            if self.sleep_up_to_ms(10_000).await.is_err() || !self.may_start_work() {
                break;
            }
            let _hang_guard = self.detect_hang(format!("step {step}"));
            self.create_missing_nodes().await;
            match self.choose_activity(step) {
                Activity::CreateWithLargeAcls => self.create_with_large_acls().await,
                Activity::Walk => self.walk().await,
                Activity::Cache => self.cache().await,
                Activity::ReadAndWrite => self.read_and_write().await,
            }
            self.write_batched(step).await;
        }
        self.wait_for_shutdown().await;
    }

    /// Chooses at random, except that the process with many identities begins with large ACLs.
    fn choose_activity(&self, step: usize) -> Activity {
        let random = self.choose(&[Activity::Walk, Activity::Cache, Activity::ReadAndWrite, Activity::ReadAndWrite]);
        if step == 0 && has_many_identities(&self.process) { Activity::CreateWithLargeAcls } else { random }
    }

    /// Fills `ROOT` with the nodes that the committed tree lacks.
    async fn create_missing_nodes(&self) {
        // Only one process does this at a time. The creates of a second one would fail, but still
        // transfer all their data.
        if !self.shared.creators.all().is_empty() {
            return;
        }
        let _creating = self.shared.creators.add(self, ());
        let _hang_guard = self.detect_hang("to create the missing nodes");
        let nodes = self.shared.sizes.iter().enumerate().map(|(node, size)| (path(node), *size));
        let is_missing = |path: &str| !self.committed_tree_has(path);
        let missing = [(ROOT.to_owned(), 0)].into_iter().chain(nodes).filter(|(path, _)| is_missing(path));
        let ops: Vec<_> = missing.map(|(path, size)| Op::create(path, DATA.slice(..size))).collect();
        let op_count = ops.len();
        let mut result_count = 0;
        let mut writes = BulkWrites::new(&self.client, ops);
        while let Some(written) = writes.next().await {
            result_count += 1;
            let path = written.op.path();
            self.require(written.result.is_err() || self.committed_tree_has(path), || {
                format!("{path} was reported as created, but is missing")
            });
        }
        self.require(result_count == op_count, || format!("{op_count} bulk writes had {result_count} results"));
    }

    /// Creates empty nodes with the creator's ACL. The requests are small, but the server expands
    /// each ACL to all identities of the client, which makes the transaction large.
    /// `BulkWrites` must foresee that and split the creates, or it exceeds the budget.
    async fn create_with_large_acls(&self) {
        let acl = Acl::creator_all();
        let paths: Vec<_> = (0..LARGE_ACL_NODES).map(|node| format!("/protected-{node}")).collect();
        let ops = paths.iter().map(|path| Op::Create(Create2::new(path, b"").acl(&acl)));
        let mut writes = BulkWrites::new(&self.client, ops);
        while let Some(written) = writes.next().await {
            self.count_if(written.result.is_ok(), LARGE_ACL_COUNTER);
        }
    }

    /// Sets a node many times through a `WriteBatcher`. Some writes fail, and some are cancelled.
    async fn write_batched(&self, step: usize) {
        let node = format!("/batched-{}", self.process_number());
        let batcher = WriteBatcher::new(&self.client);
        _ = batcher.write(Op::create(&node, b"")).await;
        let mut writes = Vec::new();
        for number in 0..self.process.random_between(1, 30) {
            let data = format!("{node}: {step}, {number}");
            // `/missing` never exists, so a write to it fails the `multi` that contains it.
            let path = if self.once_in(5) { "/missing" } else { &node };
            let mut write = Box::pin(batcher.write(Op::set_data(path, data.as_bytes(), None)));
            // The first poll queues the write, and returns a result only on failure.
            let has_failed_at_once = now_or_never(write.as_mut()).is_some();
            if has_failed_at_once {
                // Drops the writes queued so far, without checking them.
                return;
            }
            if self.once_in(5) {
                _ = self.sleep_up_to_ms(20).await;
            }
            let is_cancelled = self.once_in(8);
            if is_cancelled {
                drop(write);
                writes.push(QueuedWrite { data, future: None });
            } else {
                writes.push(QueuedWrite { data, future: Some(write) });
            }
        }
        let mut results = Vec::new();
        for QueuedWrite { data, future } in writes {
            let result = match future {
                Some(write) => Some(write.await),
                None => None,
            };
            results.push(BatchedWrite { data, result });
        }
        self.check_batched(results);
    }

    /// Checks that each write was applied at most once, as its result says, and in call order.
    fn check_batched(&self, results: Vec<BatchedWrite>) {
        let mut last_zxid: Option<Zxid> = None;
        let mut last_version: Option<i32> = None;
        for BatchedWrite { data, result } in results {
            let zxids = self.oracle(|oracle| oracle.writes_of(data.as_bytes()).to_vec());
            self.count_if(matches!(result, Some(Ok(OpResult::DataSet(_)))), "batched");
            let is_consistent = match &result {
                Some(Ok(OpResult::DataSet(stat))) if zxids == [stat.mzxid] => {
                    // The writes of one batch share a zxid, so only versions show their order.
                    let is_in_order = last_version.is_none_or(|last| last < stat.version);
                    last_version = Some(stat.version);
                    is_in_order
                }
                // A success that does not match exactly one committed transaction.
                Some(Ok(_)) => false,
                Some(Err(error)) if error.is_certainly_not_applied() => zxids.is_empty(),
                // A lost or cancelled write may or may not have been applied.
                Some(Err(_)) | None => zxids.len() <= 1,
            };
            self.ensure(is_consistent, "batcher", || {
                format!("the write of {data:?} returned {result:?}, but was committed at {zxids:?}")
            });
            if let Some(zxid) = zxids.first().copied() {
                let has_overtaken = last_zxid.is_some_and(|last| zxid < last);
                last_zxid = Some(zxid);
                self.ensure(!has_overtaken, "order", || format!("{data} has overtaken an earlier write"));
            }
        }
    }

    /// Walks the tree, which must yield each node that the session knew of. No node is ever deleted.
    async fn walk(&self) {
        let session = self.client.session();
        let seen_zxid = self.client.last_zxid();
        let was_visible = |path: &String| self.committed_czxid(path).is_some_and(|czxid| czxid <= seen_zxid);
        let mut missing: BTreeSet<String> = (0..self.shared.sizes.len()).map(path).filter(was_visible).collect();
        let mut walk = TreeWalk::new(&self.client, ROOT).expect("the path is valid");
        while let Some(walked) = walk.next().await {
            let Ok(walked) = walked else { return };
            missing.remove(&walked.path);
            match walked.node {
                Ok(node) => {
                    self.check_was_committed(&walked.path, node.data.as_deref().unwrap_or_default(), &node.stat);
                    self.count("walked");
                }
                // The children of an unreadable node are unknown.
                Err(_) if walked.path == ROOT => missing.clear(),
                Err(_) => {}
            }
        }
        // A new session may begin on a server that lags.
        let is_same_session = session.is_some() && self.client.session() == session;
        self.require(missing.is_empty() || !is_same_session, || format!("a walk has skipped {missing:?}"));
    }

    async fn cache(&self) {
        let cache = TreeCache::new(&self.client, ROOT).expect("the path is valid");
        if let Some(Ok(view)) = until_phase(&self.process, Phase::Settling, cache.synced()).await {
            for (path, node) in view.iter() {
                // A node may be too large to read.
                if let Ok(node) = node {
                    self.check_was_committed(path, &node.data, &node.stat);
                }
            }
            self.count("cached");
        }
    }

    /// Reads all nodes, writes some of them and reads those again, all without waiting for a reply.
    /// Batching or resending must not move a read across a write: the earlier read of a node must
    /// not show the write, and the later read must show it or a newer one.
    async fn read_and_write(&self) {
        let first = self.random_below(self.shared.sizes.len());
        let count = self.random_between(1, 6);
        let written = first..self.shared.sizes.len().min(first + count);
        let reads_before = self.send_reads(0..self.shared.sizes.len());
        let write = |node| {
            let size = self.rng(|rng| if rng.once_in(40) { LARGE } else { rng.choose(&OTHER_SIZES) });
            self.client.set_data(&path(node), DATA.slice(..size)).send()
        };
        let writes: Vec<_> = written.clone().map(write).collect();
        let reads_after = self.send_reads(written.clone());

        let seen_before = self.await_reads(0, reads_before).await;
        let seen_after = self.await_reads(first, reads_after).await;
        for (node, write) in written.zip(writes) {
            let Ok(write_stat) = write.await else { continue };
            if let Some(before) = seen_before[node] {
                let message = || format!("a read of {} shows a later write", path(node));
                self.ensure(before.mzxid < write_stat.mzxid, "order", message);
                self.count("read before a write");
            }
            if let Some(after) = seen_after[node - first] {
                let message = || format!("a read of {} misses an earlier write", path(node));
                self.ensure(after.mzxid >= write_stat.mzxid, "order", message);
                self.count("read after a write");
            }
        }
    }

    fn send_reads(&self, nodes: Range<usize>) -> Vec<ResponseFuture<(Bytes, Stat)>> {
        let read = |node| self.client.get_data(&path(node)).send();
        let read_once_or_twice = |node| {
            if self.once_in(10) {
                // Identical reads in a batch share a result. Send a duplicate and cancel it, to
                // test that the remaining read still gets that result.
                drop(read(node));
            }
            read(node)
        };
        nodes.map(read_once_or_twice).collect()
    }

    /// Checks the results of reads, which begin at the node `first`. Returns the `Stat` of each
    /// that has succeeded.
    async fn await_reads(&self, first: usize, reads: Vec<ResponseFuture<(Bytes, Stat)>>) -> Vec<Option<Stat>> {
        let mut stats = Vec::new();
        for (node, read) in (first..).zip(reads) {
            stats.push(read.await.ok().map(|(data, stat)| {
                self.check_was_committed(&path(node), &data, &stat);
                self.count(if data.len() == LARGE { "read 1 MB" } else { "read" });
                stat
            }));
        }
        stats
    }

    /// Checks that a node had this data and `Stat`.
    fn check_was_committed(&self, path: &str, data: &[u8], stat: &Stat) {
        let was_committed = self.oracle(|oracle| {
            let state = oracle.node_at(path, stat.mzxid).filter(|state| state.mzxid == stat.mzxid);
            state.is_some_and(|state| state.version == stat.version) && oracle.data_at(path, stat.mzxid) == data
        });
        self.require(was_committed, || format!("{path} never had {} bytes and {stat:?}", data.len()));
    }
}
