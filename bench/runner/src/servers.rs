//! The server of a run, which is always a new process.

use std::{
    env, fs,
    io::{BufRead, BufReader},
    path::PathBuf,
    process::{Child, Command, Stdio},
    thread,
    time::{Duration, Instant},
};

use bench_harness::{BIG, BIG_BYTES, NODES, SMALL, SMALL_DATA, TREE, Workload, tree_paths};
use zk_blocking::{Client, Wait, recipes::TreeWalk, request::Op};
use zk_testing::ensemble;

use crate::{
    Outcome,
    clients::binaries,
    contention::rows::write,
    plan::{Placement, Plan},
    proxy,
};

/// A server, for as long as it is needed.
pub(crate) enum Server {
    Ours { process: Child, plain: String, secure: String },
    Real(Box<ensemble::Server>, Option<ensemble::Proxy>),
}

impl Server {
    /// Starts the server that a workload needs.
    pub(crate) fn start(plan: &Plan) -> Outcome<Self> {
        let (certificate, key) = certificate()?;
        let core = if plan.placement == Placement::Together { "0" } else { "1" };
        let mut command = Command::new("taskset");
        command.args(["-c", core]);
        command.arg(binaries().join("bench-server")).arg(certificate).arg(key).stdout(Stdio::piped());
        let mut process = command.spawn()?;
        let mut line = String::new();
        BufReader::new(process.stdout.take().ok_or("it was piped")?).read_line(&mut line)?;
        let (plain, secure) = line.trim().split_once(' ').ok_or("bench-server told no addresses")?;
        Ok(Self::Ours { process, plain: plain.to_owned(), secure: secure.to_owned() })
    }

    /// Starts a real ZooKeeper with the nodes of the workloads. `tree` is the number of nodes in
    /// the tree.
    pub(crate) fn start_real(tree: usize, delay: Option<Duration>) -> Outcome<Self> {
        let server = real_server()?;
        let client = zk_blocking::connect(&server.connect_string())?;
        client.create("/bench", b"").wait()?;
        client.create(SMALL, &SMALL_DATA).wait()?;
        client.create(BIG, &vec![b'y'; BIG_BYTES][..]).wait()?;
        let paths = NODES.iter().cloned().chain(tree_paths(tree));
        write(&client, paths.map(|path| Op::create(path, &SMALL_DATA)))?;
        // Warms up the server, which compiles its code while it runs.
        walk(&client)?;
        walk(&client.with_small_nodes(4096))?;
        client.close().wait();
        let proxy = delay.map(|delay| proxy::start(server.address(), delay, Default::default())).transpose()?;
        Ok(Self::Real(Box::new(server), proxy))
    }

    /// Waits until a real server has dropped the connections, requests and watches of earlier
    /// clients, so that the next one does not pay for them.
    pub(crate) fn wait_until_idle(&self) -> Outcome<()> {
        const LIMIT: Duration = Duration::from_secs(60);
        // The question itself takes a connection.
        const IDLE: [&str; 3] = ["zk_num_alive_connections\t1", "zk_outstanding_requests\t0", "zk_watch_count\t0"];
        let Self::Real(server, _) = self else { return Ok(()) };
        let began = Instant::now();
        while began.elapsed() < LIMIT {
            let report = server.four_letter("mntr")?;
            if IDLE.iter().all(|wanted| report.lines().any(|line| line == *wanted)) {
                return Ok(());
            }
            thread::sleep(Duration::from_millis(20));
        }
        Err(format!("the server still works for an earlier client after {LIMIT:?}").into())
    }

    pub(crate) fn address(&self, workload: Workload) -> String {
        match self {
            Self::Ours { secure, .. } if workload.is_tls() => secure.clone(),
            Self::Ours { plain, .. } => plain.clone(),
            Self::Real(server, None) => server.connect_string(),
            Self::Real(_, Some(proxy)) => proxy.address().to_string(),
        }
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        if let Self::Ours { process, .. } = self {
            _ = process.kill();
            _ = process.wait();
        }
    }
}

/// Reads the whole tree.
fn walk(client: &Client) -> Outcome<()> {
    let mut walk = TreeWalk::new(client, TREE)?;
    while let Some(walked) = walk.next().wait() {
        walked?;
    }
    Ok(())
}

/// Starts a real ZooKeeper without nodes.
pub(crate) fn real_server() -> Outcome<ensemble::Server> {
    // Servers for tests have a small heap and no optimizing compiler. The watches of other clients'
    // caches do not fit that heap. These options override the command line's.
    Ok(ensemble::Builder::new().env("_JAVA_OPTIONS", "-Xmx2g -XX:TieredStopAtLevel=4").start()?)
}

/// Returns the paths of a certificate for localhost and of its key. Creates them if they are
/// missing.
pub(crate) fn certificate() -> Outcome<(PathBuf, PathBuf)> {
    let folder = folder();
    let certificate = folder.join("certificate.pem");
    let key = folder.join("key.pem");
    if !key.exists() {
        fs::create_dir_all(&folder)?;
        let made = rcgen::generate_simple_self_signed(["localhost".to_owned(), "127.0.0.1".to_owned()])?;
        fs::write(&certificate, made.cert.pem())?;
        fs::write(&key, made.key_pair.serialize_pem())?;
    }
    Ok((certificate, key))
}

/// Removes the files that were created for the servers.
pub(crate) fn clean() {
    _ = fs::remove_dir_all(folder());
}

fn folder() -> PathBuf {
    env::temp_dir().join(format!("zk-bench-{}", std::process::id()))
}
