//! The load test: each client holds a lock while it sends bursts of requests. A burst can keep its
//! connection or its server busy for longer than a session timeout. No fault happens, so the lock
//! must stay `Held`, and every call must succeed.
//!
//! A saturated ZooKeeper does not share itself evenly between connections, so the default limits
//! promise nothing to a holder among several writers. Each run avoids that by a [`Precaution`].

use std::cell::Cell;
use std::time::Duration;

use bytes::Bytes;
use zk_proto::{
    Limits,
    client::{Builder, Client, Error, ResponseFuture},
    recipes::{Lock, LockStatus, TreeCache, TreeWalk},
};

use super::script::{Script, Worker, end_on_expiry_once_in};
use super::task::ClientEnded;
use crate::sim::futures::until_phase;
use crate::{
    Rng,
    sim::{Application, Phase, Process, Workload, net::Capacity},
};

const ROOT: &str = "/load";
/// The number of children of `ROOT`. A cache or a walk also finds `ROOT` itself.
const NODES: usize = 400;

/// The subtrees in which an injected quota or ACL may fail a call: none in this test.
const NO_FAULTY_SUBTREES: &[&str] = &[];

/// How many bursts a process makes.
const BURSTS: usize = 2;

/// For how long a burst of plain calls keeps a connection or a server busy.
const BURST_SECONDS: usize = 8;

/// The `min_in_flight_requests` that `docs/guarantees.md` advises for up to ten writers.
const ADVISED_MIN_WINDOW: usize = 4;

/// How often a burst that waits for its turn checks again.
const TURN_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Locks that are held during bursts of reads, batched reads, writes, a cache and a walk, on slow
/// connections and servers.
#[derive(Clone, Copy, Debug, Default)]
pub struct Load;

impl Workload for Load {
    fn name(&self) -> &'static str {
        "load"
    }

    fn counters(&self) -> &'static [&'static str] {
        // The first three count clients, by their limits and by whether their lock stayed `Held`.
        // The others count successful bursts. "read in bundles" means batched reads.
        &["default limits", "lower limits", "held throughout", "read", "read in bundles", "written", "cached", "walked"]
    }

    fn is_load_test(&self) -> bool {
        true
    }

    fn begin(&self, mut rng: Rng) -> Box<dyn Application> {
        let nodes_per_second = rng.choose(&[100, 300, 2_000]);
        let precaution = if rng.once_in(3) { Precaution::SmallWindows } else { Precaution::WritesRunAlone };
        Bursts { nodes_per_second, precaution, running: Cell::new(0), is_exclusive: Cell::new(false) }
            .into_application()
    }
}

#[derive(Clone, Copy, PartialEq)]
enum Precaution {
    /// All clients have the default limits. Bursts of reads overlap, but not with one of writes.
    WritesRunAlone,
    /// All clients have [`ADVISED_MIN_WINDOW`], and all bursts overlap.
    SmallWindows,
}

#[derive(Clone, Copy, PartialEq)]
enum Burst {
    Reads,
    BatchedReads,
    Writes,
    Cache,
    Walk,
}

/// The settings and the state of one run.
struct Bursts {
    /// How many nodes a connection can transfer per second; the node size follows from it. At
    /// 2,000, the server is the bottleneck instead of the connection.
    nodes_per_second: usize,
    precaution: Precaution,
    /// How many bursts are running.
    running: Cell<usize>,
    /// Whether the running burst must stay alone.
    is_exclusive: Cell<bool>,
}

impl Script for Bursts {
    const CHECK: &'static str = "progress";

    fn configure(&self, process: &Process, mut builder: Builder) -> Builder {
        match self.precaution {
            Precaution::WritesRunAlone => process.count("default limits"),
            Precaution::SmallWindows => {
                process.count("lower limits");
                let mut limits = Limits::default();
                limits.min_in_flight_requests = ADVISED_MIN_WINDOW;
                builder = builder.limits(limits);
            }
        }
        // The default `configure` makes some clients end when their session expires. This method
        // replaces the default, so it has to do the same.
        end_on_expiry_once_in(Self::END_ON_EXPIRY_ONCE_IN, process, builder)
    }

    fn start(worker: Worker<Self>) {
        worker.spawn(worker.clone().hold_lock());
    }
}

fn path(node: usize) -> String {
    format!("{ROOT}/{}", node % NODES)
}

impl Worker<Bursts> {
    /// Holds a lock until the run ends, and checks that its status never changes.
    async fn hold_lock(self) {
        // The lock's own container would refuse the bursts of writes.
        self.create_empty_nodes(&[&self.lock_path()]).await;
        let lock = Lock::new(&self.client, &self.lock_path()).expect("the path is valid");
        let Some(guard) = self.must_succeed(lock.acquire()).await else { return };
        self.spawn(self.clone().run_bursts());
        match until_phase(&self.process, Phase::Leaving, guard.changed(LockStatus::Held)).await {
            Some(status) => {
                self.report_violation(format!("the lock became {status:?}, although no fault was injected"))
            }
            None => self.count("held throughout"),
        }
    }

    /// Waits until process 1 has created the nodes, and then makes [`BURSTS`] random bursts.
    async fn run_bursts(self) {
        if self.process_number() == 1 {
            self.create_nodes().await;
        }
        self.wait_for_nodes().await;
        for _ in 0..BURSTS {
            if self.sleep_up_to_ms(3_000).await.is_err() || !self.may_start_work() {
                return;
            }
            self.random_burst().await;
        }
    }

    async fn create_nodes(&self) {
        self.create_empty_nodes(&[ROOT]).await;
        let data = self.data();
        let creates = pipeline(NODES, |node| self.client.create(&path(node), data.clone()).send());
        self.await_burst("written", creates).await;
    }

    async fn wait_for_nodes(&self) {
        let last_node = path(NODES - 1);
        while self.oracle(|oracle| oracle.node(&last_node).is_none()) {
            if let Err(ClientEnded) = self.sleep(Duration::from_millis(500)).await {
                break;
            }
        }
        // The nodes are committed, but this client's server may not have applied them yet.
        self.must_succeed(self.client.quorum_sync().send()).await;
    }

    async fn random_burst(&self) {
        let burst = self.choose(&[Burst::Reads, Burst::BatchedReads, Burst::Writes, Burst::Cache, Burst::Walk]);
        let Bursts { precaution, running, is_exclusive, .. } = &*self.shared;
        let must_run_alone = burst == Burst::Writes && *precaution == Precaution::WritesRunAlone;
        while is_exclusive.get() || (must_run_alone && running.get() > 0) {
            if self.sleep(TURN_POLL_INTERVAL).await.is_err() || !self.may_start_work() {
                return;
            }
        }
        running.set(running.get() + 1);
        is_exclusive.set(must_run_alone);
        self.run_burst(burst).await;
        running.set(running.get() - 1);
        is_exclusive.set(false);
    }

    async fn run_burst(&self, burst: Burst) {
        match burst {
            Burst::Reads => self.await_burst("read", self.read(&self.client)).await,
            Burst::BatchedReads => {
                // Promises a maximum node size, which lets the client batch its reads.
                let batching_client = self.client.with_small_nodes(self.data().len());
                self.await_burst("read in bundles", self.read(&batching_client)).await
            }
            Burst::Writes => self.await_burst("written", self.write()).await,
            Burst::Cache => self.await_burst("cached", self.cache()).await,
            Burst::Walk => self.await_burst("walked", self.walk()).await,
        }
    }

    async fn read(&self, client: &Client) -> Result<(), Error> {
        pipeline(self.burst_len(), |node| client.get_data(&path(node)).send()).await
    }

    async fn write(&self) -> Result<(), Error> {
        // Writes to the lock's parent node, because it exists and the lock ignores its data.
        let path = self.lock_path();
        let data = self.data();
        pipeline(self.burst_len(), |_| self.client.set_data(&path, data.clone()).send()).await
    }

    async fn cache(&self) -> Result<(), Error> {
        let nodes = TreeCache::new(&self.client, ROOT)?.synced().await?.iter().count();
        self.require(nodes == NODES + 1, || format!("expected the root and {NODES} children, cached {nodes} nodes"));
        Ok(())
    }

    async fn walk(&self) -> Result<(), Error> {
        let mut walk = TreeWalk::new(&self.client, ROOT)?;
        let mut nodes = 0;
        while let Some(walked) = walk.next().await {
            nodes += usize::from(walked?.node.is_ok());
        }
        self.require(nodes == NODES + 1, || format!("expected the root and {NODES} children, walked {nodes} nodes"));
        Ok(())
    }

    /// Awaits a call. An error gives `None`, and fails the run unless the client has ended.
    async fn must_succeed<T>(&self, call: impl Future<Output = Result<T, Error>>) -> Option<T> {
        self.call_or_check_error(NO_FAULTY_SUBTREES, call).await
    }

    /// Awaits a burst, which must neither fail nor hang, and increments `counter`.
    async fn await_burst(&self, counter: &'static str, burst: impl Future<Output = Result<(), Error>>) {
        self.call_and_count(NO_FAULTY_SUBTREES, counter, burst).await;
    }

    fn lock_path(&self) -> String {
        format!("/lock-{}", self.process_number())
    }

    /// Returns the simulated speed of a connection (in bytes) and of a server (in requests).
    fn capacity(&self) -> Capacity {
        self.net.borrow().capacity.expect("load tests limit the capacity")
    }

    /// Returns node data of such a size that `nodes_per_second` nodes saturate a connection.
    ///
    /// All nodes of a run have this size, because a client limits its requests by the size of
    /// earlier replies. If replies suddenly grew, a server could have to buffer over 3 s worth of
    /// them for the client, which fails the run.
    fn data(&self) -> Bytes {
        vec![b'x'; self.capacity().bytes_per_second / self.shared.nodes_per_second].into()
    }

    /// Returns how many calls keep the bottleneck busy for `BURST_SECONDS`.
    fn burst_len(&self) -> usize {
        BURST_SECONDS * self.shared.nodes_per_second.min(self.capacity().requests_per_second)
    }
}

/// Sends `count` requests, and only then awaits their replies.
async fn pipeline<T>(count: usize, send: impl Fn(usize) -> ResponseFuture<T>) -> Result<(), Error> {
    for call in (0..count).map(send).collect::<Vec<_>>() {
        call.await?;
    }
    Ok(())
}
