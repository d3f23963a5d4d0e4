//! Starts the server of a workload: `bench-server`, which sends prepared replies, or ZooKeeper.

use std::{
    env, fs,
    io::{BufRead, BufReader},
    path::PathBuf,
    process::{Child, Command, Stdio},
    thread,
    time::{Duration, Instant},
};

use bench_harness::{LARGE_BYTES, LARGE_NODE, NODES, SMALL_DATA, SMALL_NODE, TREE, Workload, tree_paths};
use zk_blocking::{
    Client, Wait,
    recipes::{BulkWrites, TreeWalk},
    request::Op,
};
use zk_testing::ensemble;

use crate::{
    Result,
    plan::{Placement, Plan},
    programs::binary_folder,
    proxy,
};

/// A server process, which is stopped on drop.
pub(crate) enum Server {
    /// `bench-server`, with its plain and its TLS address.
    Mock { process: Child, plain: String, tls: String },
    /// ZooKeeper, optionally behind a proxy that delays replies.
    Real(Box<ensemble::Server>, Option<ensemble::Proxy>),
}

impl Server {
    /// Starts `bench-server` on the core that the plan gives it.
    pub(crate) fn start_mock(plan: &Plan) -> Result<Self> {
        let (certificate, key) = certificate()?;
        // A single-threaded client runs on core 0.
        let core = if plan.placement == Placement::SharedCore { "0" } else { "1" };
        let mut command = Command::new("taskset");
        command.args(["-c", core]);
        command.arg(binary_folder().join("bench-server")).arg(certificate).arg(key).stdout(Stdio::piped());
        let mut process = command.spawn()?;
        let mut line = String::new();
        BufReader::new(process.stdout.take().ok_or("stdout is not piped")?).read_line(&mut line)?;
        let (plain, tls) = line.trim().split_once(' ').ok_or("bench-server told no addresses")?;
        Ok(Self::Mock { process, plain: plain.to_owned(), tls: tls.to_owned() })
    }

    /// Starts a real ZooKeeper with the nodes of the workloads. `tree_nodes` is the size of the
    /// tree. With a `delay`, clients connect through a proxy that adds it to each round trip.
    pub(crate) fn start_real(tree_nodes: usize, delay: Option<Duration>) -> Result<Self> {
        let server = real_server()?;
        let client = zk_blocking::connect(&server.connect_string())?;
        client.create("/bench", b"").wait()?;
        client.create(SMALL_NODE, &SMALL_DATA).wait()?;
        client.create(LARGE_NODE, &vec![b'y'; LARGE_BYTES][..]).wait()?;
        let paths = NODES.iter().cloned().chain(tree_paths(tree_nodes));
        write_in_bulk(&client, paths.map(|path| Op::create(path, &SMALL_DATA)))?;
        // Warms up the server's JIT compiler, with single and then with batched reads.
        read_whole_tree(&client)?;
        let max_node_bytes = 4096;
        read_whole_tree(&client.with_small_nodes(max_node_bytes))?;
        client.close().wait()?;
        let proxy = delay.map(|delay| proxy::start(server.address(), delay, Default::default())).transpose()?;
        Ok(Self::Real(Box::new(server), proxy))
    }

    /// Waits until a real server has dropped the connections, requests and watches of earlier
    /// clients, so that the next one does not pay for them.
    pub(crate) fn wait_until_idle(&self) -> Result<()> {
        const TIMEOUT: Duration = Duration::from_secs(60);
        // The `mntr` command itself counts as a connection.
        const IDLE: [&str; 3] = ["zk_num_alive_connections\t1", "zk_outstanding_requests\t0", "zk_watch_count\t0"];
        let Self::Real(server, _) = self else { return Ok(()) };
        let began = Instant::now();
        while began.elapsed() < TIMEOUT {
            let report = server.four_letter("mntr")?;
            if IDLE.iter().all(|wanted| report.lines().any(|line| line == *wanted)) {
                return Ok(());
            }
            thread::sleep(Duration::from_millis(20));
        }
        Err(format!("the server still works for an earlier client after {TIMEOUT:?}").into())
    }

    pub(crate) fn address(&self, workload: Workload) -> String {
        match self {
            Self::Mock { tls, .. } if workload.is_tls() => tls.clone(),
            Self::Mock { plain, .. } => plain.clone(),
            Self::Real(server, None) => server.connect_string(),
            Self::Real(_, Some(proxy)) => proxy.address().to_string(),
        }
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        if let Self::Mock { process, .. } = self {
            _ = process.kill();
            _ = process.wait();
        }
    }
}

/// Applies all operations, and fails at the first error.
pub(crate) fn write_in_bulk<'a>(client: &Client, ops: impl Iterator<Item = Op<'a>>) -> Result<()> {
    let mut writes = BulkWrites::new(client, ops);
    while let Some(written) = writes.next().wait() {
        written.result?;
    }
    Ok(())
}

fn read_whole_tree(client: &Client) -> Result<()> {
    let mut walk = TreeWalk::new(client, TREE)?;
    while let Some(walked) = walk.next().wait() {
        walked?.node?;
    }
    Ok(())
}

/// Starts a real ZooKeeper without nodes.
pub(crate) fn real_server() -> Result<ensemble::Server> {
    // By default, a test server has no optimizing JIT compiler, and a heap that is too small for
    // the watches that other libraries' caches set. `_JAVA_OPTIONS` overrides both defaults.
    Ok(ensemble::Builder::new().env("_JAVA_OPTIONS", "-Xmx2g -XX:TieredStopAtLevel=4").start()?)
}

/// Returns the paths of a certificate for localhost and of its key. Creates them if they are
/// missing.
pub(crate) fn certificate() -> Result<(PathBuf, PathBuf)> {
    let temp_folder = temp_folder();
    let certificate = temp_folder.join("certificate.pem");
    let key = temp_folder.join("key.pem");
    if !key.exists() {
        fs::create_dir_all(&temp_folder)?;
        let generated = rcgen::generate_simple_self_signed(["localhost".to_owned(), "127.0.0.1".to_owned()])?;
        fs::write(&certificate, generated.cert.pem())?;
        fs::write(&key, generated.signing_key.serialize_pem())?;
    }
    Ok((certificate, key))
}

pub(crate) fn remove_temp_files() {
    _ = fs::remove_dir_all(temp_folder());
}

fn temp_folder() -> PathBuf {
    env::temp_dir().join(format!("zk-bench-{}", std::process::id()))
}
