//! The clients of the benchmark, and those that cannot run here.

use std::{
    env, fs,
    path::{Path, PathBuf},
    process::Command,
};

use bench_harness::Workload;

use crate::{Outcome, contention::rows::Variant, options::Options};

/// The expected speed of a client.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Pace {
    Fast,
    Middling,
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
    pub(crate) program: Vec<String>,
    pub(crate) flavour: &'static str,
    pub(crate) pace: Pace,
    pub(crate) threads: Threads,
    /// The workloads that it supports.
    workloads: &'static [Workload],
}

impl Client {
    /// Returns whether it supports a workload.
    pub(crate) fn does(&self, workload: Workload) -> bool {
        self.workloads.contains(&workload)
    }
}

pub(crate) const BASELINE: &str = "baseline";

pub(crate) struct Clients {
    pub(crate) found: Vec<Client>,
    /// The clients that cannot run, with the reason.
    pub(crate) missing: Vec<String>,
}

use Workload::{
    BigReads, BigWrites, Bulk, Bundles, Burst, Crowd, Idle, OneByOne, Reads, Rewatch, TlsBigReads, TlsBigWrites,
    TlsReads, Tree, Watches, Writes,
};

const ALL: &[Workload] = Workload::ALL;
/// All workloads except those that need a real server.
const BY_BASELINE: &[Workload] = ALL.split_at(ALL.len() - 5).0;
const PLAIN: &[Workload] = &[OneByOne, Reads, Writes, Crowd, BigReads, BigWrites, Watches, Idle, Rewatch];
/// [`PLAIN`], and those on many nodes, which these clients' programs write with plain calls.
const BY_HAND: &[Workload] =
    &[OneByOne, Reads, Writes, Crowd, BigReads, BigWrites, Watches, Idle, Rewatch, Tree, Bundles, Bulk, Burst];
const TLS: &[Workload] = &[TlsReads, TlsBigReads, TlsBigWrites];
const BLOCKING: &[Workload] = &[OneByOne, Reads, Writes, Crowd, BigReads, BigWrites, Watches, Idle];
const BY_KAZOO: &[Workload] = &[OneByOne, Reads, Writes, Crowd, BigReads, BigWrites, Watches, Idle, Rewatch, Tree];

/// The libraries that Curator needs beside ZooKeeper's own client.
pub(crate) const CURATOR: &[&str] =
    &["curator-client", "curator-framework", "curator-recipes", "guava", "snappy-java", "metrics-core"];

/// Finds the clients that can run here.
///
/// # Errors
///
/// When an unknown client is selected.
pub(crate) fn find(options: &Options) -> Outcome<Clients> {
    let mut candidates = Vec::new();
    let rust = [
        (BASELINE, "floor", &[""][..], Pace::Fast, BY_BASELINE),
        ("zk-blocking", "client-zk-blocking", &[""], Pace::Fast, PLAIN),
        ("zk-tokio", "client-zk-tokio", &["ct", "mt"], Pace::Fast, ALL),
        ("zk-tokio", "client-zk-tokio", &["small-nodes", "walk"], Pace::Fast, &[Tree]),
        ("zk-tokio", "client-zk-tokio", &["wide-window"], Pace::Fast, &[Burst]),
        ("zk-async-std", "client-zk-async-std", &[""], Pace::Fast, PLAIN),
        ("tokio-rustls", "client-tokio-rustls", &[""], Pace::Fast, TLS),
        ("zookeeper-client", "client-zookeeper-client", &["ct", "mt"], Pace::Middling, BY_HAND),
        ("tokio-zookeeper", "client-tokio-zookeeper", &["ct", "mt"], Pace::Middling, PLAIN),
        ("zookeeper-async", "client-zookeeper-async", &["ct", "mt"], Pace::Middling, PLAIN),
        ("zookeeper", "client-zookeeper", &[""], Pace::Middling, BLOCKING),
    ];
    for (name, binary, flavours, pace, workloads) in rust {
        let program = binaries().join(binary);
        for &flavour in flavours {
            let name = if flavour.is_empty() { name.to_owned() } else { format!("{name}-{flavour}") };
            let threads = match name.as_str() {
                BASELINE | "zk-blocking" | "tokio-rustls" => Threads::One,
                _ if flavour == "ct" => Threads::One,
                _ => Threads::Many,
            };
            let program = program.exists().then(|| vec![program.display().to_string()]);
            let program = program.ok_or_else(|| format!("the program {binary} was not built"));
            candidates.push((name, program, flavour, pace, threads, workloads));
        }
    }
    let caches = java("Caches", CURATOR);
    for (name, program, flavour, pace, workloads) in [
        ("c", c(), "", Pace::Middling, PLAIN),
        ("java", java("Client", &[]), "", Pace::Middling, BY_HAND),
        ("curator", caches.clone(), "curator-cache", Pace::Middling, &[Tree]),
        ("curator-warm", caches.clone(), "curator-cache-warm", Pace::Middling, &[Tree]),
        ("curator-tree-cache", caches, "tree-cache", Pace::Middling, &[Tree]),
        ("kazoo", kazoo(), "", Pace::Slow, BY_KAZOO),
    ] {
        candidates.push((name.to_owned(), program, flavour, pace, Threads::Many, workloads));
    }

    let known: Vec<&str> = candidates.iter().map(|(name, ..)| name.as_str()).chain([Variant::Plain.client()]).collect();
    if let Some(unknown) = options.clients.iter().find(|name| !known.contains(&name.as_str())) {
        return Err(format!("no client {unknown:?}; there are {}", known.join(", ")).into());
    }
    candidates.retain(|(name, ..)| options.clients.is_empty() || options.clients.contains(name));
    let mut clients = Clients { found: Vec::new(), missing: Vec::new() };
    for (name, program, flavour, pace, threads, workloads) in candidates {
        match program {
            Ok(program) => clients.found.push(Client { name, program, flavour, pace, threads, workloads }),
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

/// Runs a build command. The error contains its output.
fn make(command: &mut Command) -> Result<(), String> {
    let name = command.get_program().display().to_string();
    let output = command.output().map_err(|error| format!("{name}: {error}"))?;
    if output.status.success() {
        return Ok(());
    }
    let error_text = String::from_utf8_lossy(&output.stderr);
    Err(format!("{name}: {}", error_text.lines().find(|line| line.contains("error")).unwrap_or("failed")))
}

fn c() -> Result<Vec<String>, String> {
    let program = binaries().join("client-c");
    let source = sources().join("c/client.c");
    make(
        Command::new("gcc")
            .args(["-O2", "-DTHREADED", "-o"])
            .arg(&program)
            .arg(source)
            .args(["-lzookeeper_mt", "-lpthread"]),
    )?;
    Ok(vec![program.display().to_string()])
}

/// Builds the Java class of a client, which needs these libraries.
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
    make(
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

fn kazoo() -> Result<Vec<String>, String> {
    let python = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../target/foreign/bin/python");
    let python = if python.exists() { python } else { PathBuf::from("python3") };
    make(Command::new(&python).args(["-c", "import kazoo"]))
        .map_err(|_| "there is no kazoo; .ci/install foreign gets it".to_owned())?;
    Ok(vec![python.display().to_string(), sources().join("kazoo/client.py").display().to_string()])
}
