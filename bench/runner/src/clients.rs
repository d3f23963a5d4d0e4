//! Lists the client programs, and finds out which can run here.

use bench_harness::Workload::{
    self, Bulk, Bundles, Burst, Idle, LargeReads, LargeWrites, Mix, OneByOne, Reads, Rewatch, Tasks, TlsLargeReads,
    TlsLargeWrites, TlsReads, Tree, Watches, Writes,
};
use clap::ValueEnum;

use crate::{
    Result,
    contention::cases::Variant,
    options::Options,
    programs::{CURATOR_JARS, build_c_client, build_java, find_kazoo, find_rust},
};

/// The expected speed of a client. Slower clients perform fewer operations.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Speed {
    Fast,
    Medium,
    Slow,
}

/// How many threads a client uses. The benchmark runs on two cores: under
/// `Placement::SeparateCores`, a client with one thread is pinned to one of them, and others get
/// both.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Threads {
    One,
    Many,
}

pub(crate) struct Client {
    pub(crate) name: String,
    /// The command that starts it.
    pub(crate) program: Vec<String>,
    /// The last argument, which selects a variant of the program. Empty if there is none.
    pub(crate) flavour: &'static str,
    pub(crate) speed: Speed,
    pub(crate) threads: Threads,
    workloads: Vec<Workload>,
}

impl Client {
    pub(crate) fn supports(&self, workload: Workload) -> bool {
        self.workloads.contains(&workload)
    }
}

/// The program that sends pre-encoded requests without a client library.
pub(crate) const BASELINE: &str = "baseline";

pub(crate) struct Clients {
    pub(crate) found: Vec<Client>,
    /// The clients that cannot run, with the reason.
    pub(crate) missing: Vec<String>,
}

/// The workloads that all programs have.
const BASIC: &[Workload] = &[OneByOne, Reads, Writes, Tasks, LargeReads, LargeWrites, Watches, Idle, Rewatch];
/// The workloads that also run with the caller on the main thread.
const FROM_MAIN: &[Workload] = &[OneByOne, Reads, Writes, Tasks];
/// The variations of `Tasks`.
const CALLERS: &[Workload] = &[Mix, Workload::Threads];
const TLS: &[Workload] = &[TlsReads, TlsLargeReads, TlsLargeWrites];
/// The real-server workloads that a program can implement without recipes.
const MANY_NODES: &[Workload] = &[Tree, Bundles, Bulk, Burst];

/// A [`Client`] whose program may be missing.
#[derive(Clone)]
struct Candidate {
    name: &'static str,
    /// The command, or why there is none.
    program: Result<Vec<String>, String>,
    flavour: &'static str,
    speed: Speed,
    threads: Threads,
    workloads: Vec<Workload>,
}

impl Candidate {
    fn new(name: &'static str, program: Result<Vec<String>, String>, speed: Speed, workloads: &[Workload]) -> Self {
        Self { name, program, flavour: "", speed, threads: Threads::Many, workloads: workloads.to_vec() }
    }

    /// Returns the client whose program is the package `client-NAME` of this workspace.
    fn rust(name: &'static str, speed: Speed, workloads: &[Workload]) -> Self {
        Self::new(name, find_rust(&format!("client-{name}")), speed, workloads)
    }

    /// Returns a client that runs the same program with the argument `flavour`.
    fn variant(&self, name: &'static str, flavour: &'static str) -> Self {
        Self { name, flavour, ..self.clone() }
    }

    fn single_threaded(self) -> Self {
        Self { threads: Threads::One, ..self }
    }

    fn only(self, workloads: &[Workload]) -> Self {
        Self { workloads: workloads.to_vec(), ..self }
    }

    fn and(mut self, workloads: &[Workload]) -> Self {
        self.workloads.extend(workloads);
        self
    }
}

/// Returns all clients, in the order of the result tables. `ct` and `mt` stand for tokio's
/// current-thread and multi-thread runtimes. `main` is the multi-thread runtime with the caller on
/// the main thread.
fn candidates() -> Vec<Candidate> {
    let zk_tokio = Candidate::rust("zk-tokio", Speed::Fast, Workload::value_variants());
    let zookeeper_client = Candidate::rust("zookeeper-client", Speed::Medium, BASIC).and(MANY_NODES).and(CALLERS);
    let tokio_zookeeper = Candidate::rust("tokio-zookeeper", Speed::Medium, BASIC).and(&[Burst]).and(CALLERS);
    let zookeeper_async = Candidate::rust("zookeeper-async", Speed::Medium, BASIC).and(&[Burst]).and(CALLERS);
    let curator = Candidate::new("curator", build_java("Caches", CURATOR_JARS), Speed::Medium, &[Tree]);
    vec![
        Candidate::rust(BASELINE, Speed::Fast, BASIC).and(TLS).single_threaded(),
        Candidate::rust("zk-blocking", Speed::Fast, BASIC).and(CALLERS).single_threaded(),
        zk_tokio.variant("zk-tokio-ct", "ct").single_threaded(),
        zk_tokio.variant("zk-tokio-mt", "mt"),
        zk_tokio.variant("zk-tokio-main", "main").only(FROM_MAIN).and(&[Tree]),
        zk_tokio.variant("zk-tokio-small-nodes", "small-nodes").only(&[Tree]),
        zk_tokio.variant("zk-tokio-walk", "walk").only(&[Tree]),
        zk_tokio.variant("zk-tokio-wide-window", "wide-window").only(&[Burst]),
        Candidate::rust("zk-async-std", Speed::Fast, BASIC).and(&[Mix]),
        Candidate::rust("tokio-rustls", Speed::Fast, TLS).single_threaded(),
        zookeeper_client.variant("zookeeper-client-ct", "ct").single_threaded(),
        zookeeper_client.variant("zookeeper-client-mt", "mt"),
        zookeeper_client.variant("zookeeper-client-main", "main").only(FROM_MAIN).and(&[Tree]),
        tokio_zookeeper.variant("tokio-zookeeper-ct", "ct").single_threaded(),
        tokio_zookeeper.variant("tokio-zookeeper-mt", "mt"),
        tokio_zookeeper.variant("tokio-zookeeper-main", "main").only(FROM_MAIN),
        zookeeper_async.variant("zookeeper-async-ct", "ct").single_threaded(),
        zookeeper_async.variant("zookeeper-async-mt", "mt"),
        zookeeper_async.variant("zookeeper-async-main", "main").only(FROM_MAIN),
        Candidate::new("c", build_c_client(), Speed::Medium, BASIC).and(&[Workload::Threads]),
        Candidate::new("java", build_java("Client", &[]), Speed::Medium, BASIC)
            .and(MANY_NODES)
            .and(&[Workload::Threads]),
        curator.variant("curator", "curator-cache"),
        curator.variant("curator-warm", "curator-cache-warm"),
        curator.variant("curator-tree-cache", "tree-cache"),
        Candidate::new("kazoo", find_kazoo("client.py"), Speed::Slow, BASIC).and(&[Tree]),
    ]
}

/// Finds the clients that can run here.
///
/// # Errors
///
/// When an unknown client is selected.
pub(crate) fn find(options: &Options) -> Result<Clients> {
    let mut candidates = candidates();
    // The workload `contention` has one more client, which makes plain calls instead of using
    // recipes. Its name is a valid selection too.
    let known: Vec<&str> = candidates.iter().map(|candidate| candidate.name).chain([Variant::Plain.client()]).collect();
    if let Some(unknown) = options.clients.iter().chain(&options.against).find(|name| !known.contains(&name.as_str())) {
        return Err(format!("no client {unknown:?}; there are {}", known.join(", ")).into());
    }
    candidates.retain(|candidate| options.selects_client(candidate.name));
    let mut clients = Clients { found: Vec::new(), missing: Vec::new() };
    for Candidate { name, program, flavour, speed, threads, workloads } in candidates {
        let name = name.to_owned();
        match program {
            Ok(program) => clients.found.push(Client { name, program, flavour, speed, threads, workloads }),
            Err(why) => clients.missing.push(format!("{name} ({why})")),
        }
    }
    Ok(clients)
}
