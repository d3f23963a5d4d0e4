//! Lists the client programs, builds those in C and Java, and finds out which can run here.

use std::{
    env, fs,
    path::{Path, PathBuf},
    process::Command,
};

use bench_harness::Workload::{
    self, Bulk, Bundles, Burst, Idle, LargeReads, LargeWrites, OneByOne, Reads, Rewatch, Tasks, TlsLargeReads,
    TlsLargeWrites, TlsReads, Tree, Watches, Writes,
};

use crate::{Result, contention::rows::Variant, options::Options};

/// The expected speed of a client. Slower clients perform fewer operations.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Speed {
    Fast,
    Medium,
    Slow,
}

/// The number of threads that a client uses.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Threads {
    One,
    Many,
}

/// A client that can be run.
pub(crate) struct Client {
    pub(crate) name: String,
    /// The command that starts it.
    pub(crate) program: Vec<String>,
    /// The last argument, which selects a variant of the program. Empty if there is none.
    pub(crate) flavour: &'static str,
    pub(crate) speed: Speed,
    pub(crate) threads: Threads,
    /// The workloads that it supports.
    workloads: &'static [Workload],
}

impl Client {
    /// Returns whether it supports a workload.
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

const ALL: &[Workload] = Workload::ALL;
/// The number of workloads that need a real server. They come last in [`ALL`].
const REAL_SERVER_WORKLOADS: usize = 5;
/// All workloads except those that need a real server.
const WITHOUT_REAL_SERVER: &[Workload] = ALL.split_at(ALL.len() - REAL_SERVER_WORKLOADS).0;
/// The workloads that need neither TLS nor a real server.
const BASIC: &[Workload] = &[OneByOne, Reads, Writes, Tasks, LargeReads, LargeWrites, Watches, Idle, Rewatch];
/// [`BASIC`], and the real-server workloads that a program can implement without recipes.
const EXTENDED: &[Workload] =
    &[OneByOne, Reads, Writes, Tasks, LargeReads, LargeWrites, Watches, Idle, Rewatch, Tree, Bundles, Bulk, Burst];
const TLS: &[Workload] = &[TlsReads, TlsLargeReads, TlsLargeWrites];
const BASIC_WITHOUT_REWATCH: &[Workload] = &[OneByOne, Reads, Writes, Tasks, LargeReads, LargeWrites, Watches, Idle];
const BASIC_AND_TREE: &[Workload] =
    &[OneByOne, Reads, Writes, Tasks, LargeReads, LargeWrites, Watches, Idle, Rewatch, Tree];

/// The libraries that Curator needs beside ZooKeeper's own client.
pub(crate) const CURATOR: &[&str] =
    &["curator-client", "curator-framework", "curator-recipes", "guava", "snappy-java", "metrics-core"];

/// A [`Client`] whose program may be missing.
#[derive(Clone)]
struct Candidate {
    name: &'static str,
    /// The command, or why there is none.
    program: Result<Vec<String>, String>,
    flavour: &'static str,
    speed: Speed,
    threads: Threads,
    workloads: &'static [Workload],
}

impl Candidate {
    fn new(
        name: &'static str,
        program: Result<Vec<String>, String>,
        speed: Speed,
        workloads: &'static [Workload],
    ) -> Self {
        Self { name, program, flavour: "", speed, threads: Threads::Many, workloads }
    }

    /// Returns the client whose program is the package `client-NAME` of this workspace.
    fn rust(name: &'static str, speed: Speed, workloads: &'static [Workload]) -> Self {
        Self::new(name, rust(&format!("client-{name}")), speed, workloads)
    }

    /// Returns a client that runs the same program with the argument `flavour`.
    fn variant(&self, name: &'static str, flavour: &'static str) -> Self {
        Self { name, flavour, ..self.clone() }
    }

    fn single_threaded(self) -> Self {
        Self { threads: Threads::One, ..self }
    }

    fn only(self, workloads: &'static [Workload]) -> Self {
        Self { workloads, ..self }
    }
}

/// Returns all clients, in the order of the result tables. `ct` and `mt` stand for tokio's
/// current-thread and multi-thread runtimes.
fn candidates() -> Vec<Candidate> {
    let zk_tokio = Candidate::rust("zk-tokio", Speed::Fast, ALL);
    let zookeeper_client = Candidate::rust("zookeeper-client", Speed::Medium, EXTENDED);
    let tokio_zookeeper = Candidate::rust("tokio-zookeeper", Speed::Medium, BASIC);
    let zookeeper_async = Candidate::rust("zookeeper-async", Speed::Medium, BASIC);
    let curator = Candidate::new("curator", java("Caches", CURATOR), Speed::Medium, &[Tree]);
    vec![
        Candidate::rust(BASELINE, Speed::Fast, WITHOUT_REAL_SERVER).single_threaded(),
        Candidate::rust("zk-blocking", Speed::Fast, BASIC).single_threaded(),
        zk_tokio.variant("zk-tokio-ct", "ct").single_threaded(),
        zk_tokio.variant("zk-tokio-mt", "mt"),
        zk_tokio.variant("zk-tokio-small-nodes", "small-nodes").only(&[Tree]),
        zk_tokio.variant("zk-tokio-walk", "walk").only(&[Tree]),
        zk_tokio.variant("zk-tokio-wide-window", "wide-window").only(&[Burst]),
        Candidate::rust("zk-async-std", Speed::Fast, BASIC),
        Candidate::rust("tokio-rustls", Speed::Fast, TLS).single_threaded(),
        zookeeper_client.variant("zookeeper-client-ct", "ct").single_threaded(),
        zookeeper_client.variant("zookeeper-client-mt", "mt"),
        tokio_zookeeper.variant("tokio-zookeeper-ct", "ct").single_threaded(),
        tokio_zookeeper.variant("tokio-zookeeper-mt", "mt"),
        zookeeper_async.variant("zookeeper-async-ct", "ct").single_threaded(),
        zookeeper_async.variant("zookeeper-async-mt", "mt"),
        Candidate::rust("zookeeper", Speed::Medium, BASIC_WITHOUT_REWATCH),
        Candidate::new("c", build_c_client(), Speed::Medium, BASIC),
        Candidate::new("java", java("Client", &[]), Speed::Medium, EXTENDED),
        curator.variant("curator", "curator-cache"),
        curator.variant("curator-warm", "curator-cache-warm"),
        curator.variant("curator-tree-cache", "tree-cache"),
        Candidate::new("kazoo", find_kazoo(), Speed::Slow, BASIC_AND_TREE),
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
    if let Some(unknown) = options.clients.iter().find(|name| !known.contains(&name.as_str())) {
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

/// Returns the folder with this program and the clients.
pub(crate) fn binaries() -> PathBuf {
    env::current_exe().ok().and_then(|program| Some(program.parent()?.to_owned())).unwrap_or_default()
}

fn sources() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../clients")
}

/// Runs a build command. On failure, returns the first line of stderr that mentions an error.
fn run_build(command: &mut Command) -> Result<(), String> {
    let name = command.get_program().display().to_string();
    let output = command.output().map_err(|error| format!("{name}: {error}"))?;
    if output.status.success() {
        return Ok(());
    }
    let error_text = String::from_utf8_lossy(&output.stderr);
    Err(format!("{name}: {}", error_text.lines().find(|line| line.contains("error")).unwrap_or("failed")))
}

/// Returns the command of a program of this workspace, if it was built.
pub(crate) fn rust(binary: &str) -> Result<Vec<String>, String> {
    let program = binaries().join(binary);
    if !program.exists() {
        return Err(format!("the program {binary} was not built"));
    }
    Ok(vec![program.display().to_string()])
}

/// Builds the C client, and returns its command.
fn build_c_client() -> Result<Vec<String>, String> {
    let program = binaries().join("client-c");
    let source = sources().join("c/client.c");
    run_build(
        Command::new("gcc")
            .args(["-O2", "-DTHREADED", "-o"])
            .arg(&program)
            .arg(source)
            .args(["-lzookeeper_mt", "-lpthread"]),
    )?;
    Ok(vec![program.display().to_string()])
}

/// Compiles a Java client, and returns its command. `libraries` are the jars that it needs in
/// addition to ZooKeeper's.
pub(crate) fn java(class: &str, libraries: &[&str]) -> Result<Vec<String>, String> {
    let jars = [
        "zookeeper",
        "zookeeper-jute",
        "slf4j-api",
        "slf4j-nop",
        "netty-handler",
        "netty-common",
        "netty-buffer",
        "netty-transport",
    ];
    let jars: Vec<_> = jars.iter().chain(libraries).map(|jar| format!("/usr/share/java/{jar}.jar")).collect();
    let classes = binaries().join("client-java");
    fs::create_dir_all(&classes).map_err(|error| error.to_string())?;
    let path = format!("{}:{}", classes.display(), jars.join(":"));
    run_build(
        Command::new("javac")
            .args(["-cp", &path, "-d"])
            .arg(&classes)
            .arg("-sourcepath")
            .arg(sources().join("java"))
            .arg("-Xprefer:source")
            .arg(sources().join(format!("java/{class}.java"))),
    )?;
    Ok(["java", "-Xmx2g", "-cp", &path, class].map(str::to_owned).into())
}

/// Returns the command of the Python client, if kazoo is installed.
fn find_kazoo() -> Result<Vec<String>, String> {
    let python = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../target/foreign/bin/python");
    let python = if python.exists() { python } else { PathBuf::from("python3") };
    run_build(Command::new(&python).args(["-c", "import kazoo"]))
        .map_err(|_| "there is no kazoo; .ci/install foreign gets it".to_owned())?;
    Ok(vec![python.display().to_string(), sources().join("kazoo/client.py").display().to_string()])
}
