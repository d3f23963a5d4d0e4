//! Clients that report why they lost their connection, for comparison with the injected fault. They
//! run in a child process, because some faults affect whole processes.
//!
//! The child prints `ready` when all clients are connected, and later one `<cause> <is_certain>`
//! line per client. Each line on its standard input is a time in milliseconds, for which it blocks
//! its runtime.

use std::{
    env,
    io::{self, BufRead, BufReader, Write},
    process::{Child, ChildStdin, ChildStdout, Command, Stdio},
    sync::mpsc,
    thread,
    time::{Duration, Instant},
};

use zk_tokio::{Client, State};

/// The number of clients. Their session timeouts are spread evenly between the two bounds below.
pub(crate) const CLIENTS: u32 = 10;
pub(crate) const SHORTEST_TIMEOUT: Duration = Duration::from_secs(3);
pub(crate) const LONGEST_TIMEOUT: Duration = Duration::from_secs(5);

/// The number of worker threads of the clients' runtime.
const WORKERS: usize = 2;

/// The environment variable that passes the connect string to the child. If it is set, this process
/// is the child.
const SERVERS: &str = "ZK_LOSSES_SERVERS";

/// The cause that a client reports for the loss of its connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ReportedCause {
    pub(crate) cause: String,
    /// Whether the client is sure of the cause.
    pub(crate) is_certain: bool,
}

pub(crate) struct Clients {
    child: Child,
    commands: ChildStdin,
    lines: mpsc::Receiver<String>,
}

impl Clients {
    /// Starts the process, and waits until all clients are connected.
    pub(crate) fn start(servers: &str) -> io::Result<Self> {
        let mut command = Command::new(env::current_exe()?);
        let mut child = command.env(SERVERS, servers).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        let commands = child.stdin.take();
        let output = child.stdout.take();
        let (Some(commands), Some(output)) = (commands, output) else { return Err(io::Error::other("no pipes")) };
        let clients = Self { child, commands, lines: read_lines(output) };
        match clients.next_line(Duration::from_secs(60)) {
            Some(_) => Ok(clients),
            None => Err(io::Error::other("the clients got no sessions")),
        }
    }

    /// Blocks all threads of the clients' runtime.
    pub(crate) fn block_executor(&mut self, time: Duration) -> io::Result<()> {
        writeln!(self.commands, "{}", time.as_millis())
    }

    pub(crate) fn process(&self) -> rustix::process::Pid {
        rustix::process::Pid::from_child(&self.child)
    }

    /// Returns the reported causes, once every client has reported one or `timeout` has passed.
    pub(crate) fn reported_causes(&self, timeout: Duration) -> Vec<ReportedCause> {
        let deadline = Instant::now() + timeout;
        let mut reported_causes = Vec::new();
        while reported_causes.len() < CLIENTS as usize {
            let Some(line) = self.next_line(deadline.saturating_duration_since(Instant::now())) else { break };
            let (cause, is_certain) = line.split_once(' ').unwrap_or((&line, ""));
            reported_causes.push(ReportedCause { cause: cause.into(), is_certain: is_certain == "true" });
        }
        reported_causes
    }

    fn next_line(&self, timeout: Duration) -> Option<String> {
        self.lines.recv_timeout(timeout).ok()
    }
}

impl Drop for Clients {
    fn drop(&mut self) {
        _ = self.child.kill();
        _ = self.child.wait();
    }
}

fn read_lines(output: ChildStdout) -> mpsc::Receiver<String> {
    let (sender, lines) = mpsc::channel();
    thread::spawn(move || BufReader::new(output).lines().map_while(Result::ok).try_for_each(|line| sender.send(line)));
    lines
}

/// In the child process, runs the clients until standard input ends, and returns `true`. In the
/// parent, returns `false` at once.
pub(crate) fn run_if_client_process() -> Result<bool, Box<dyn std::error::Error>> {
    let Ok(servers) = env::var(SERVERS) else { return Ok(false) };
    rustix::process::set_parent_process_death_signal(Some(rustix::process::Signal::KILL))?;
    let mut runtime = tokio::runtime::Builder::new_multi_thread();
    let runtime = runtime.worker_threads(WORKERS).enable_all().build()?;
    runtime.block_on(async {
        for number in 0..CLIENTS {
            let timeout = SHORTEST_TIMEOUT + (LONGEST_TIMEOUT - SHORTEST_TIMEOUT) * number / CLIENTS;
            // Without a standby, so that a blocked runtime stalls the driver.
            let seed = zk_tokio::Runtime::seed(&zk_tokio::Tokio);
            let (client, driver) = zk_tokio::builder(&servers)?.session_timeout(timeout).build(seed);
            let io = zk_tokio::TokioIo::new();
            tokio::spawn(zk_tokio::embedding::drive(driver.with_clock(move || zk_tokio::embedding::Io::now(&io)), io));
            client.connected().await?;
            tokio::spawn(report(client));
        }
        Ok::<_, zk_tokio::Error>(())
    })?;
    println!("ready");
    for line in io::stdin().lock().lines() {
        let end = Instant::now() + Duration::from_millis(line?.parse()?);
        // Spawn more blocking tasks than there are workers, so that every worker gets one.
        for _ in 0..4 * WORKERS {
            runtime.spawn(async move { thread::sleep(end.saturating_duration_since(Instant::now())) });
        }
    }
    Ok(true)
}

/// Waits until the client has lost its connection and reconnected, then prints the cause. If
/// `ZK_LOSSES_DETAILS` is set, also prints the full report on standard error.
async fn report(client: Client) {
    let mut states = client.states();
    let mut is_lost = false;
    while let Some(state) = states.next().await {
        match state {
            State::Connected { .. } if is_lost => break,
            State::Connected { .. } => {}
            _ => is_lost = true,
        }
    }
    if let Some(report) = client.last_loss() {
        println!("{} {}", report.cause.name(), report.is_certain);
        if env::var_os("ZK_LOSSES_DETAILS").is_some() {
            eprintln!("{report:#}");
        }
    }
    // Keep `client` alive, so that its session stays open as in a real application.
    std::future::pending::<()>().await;
}
