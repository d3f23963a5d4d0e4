//! Runs clients in a child process. A scenario can pause that process, and count its resources
//! apart from those of other tests.
//!
//! The child process is the test binary itself, with an environment variable that names its task.
//! The child reports events as lines on stdout. It exits when its stdin closes, so it never
//! outlives its parent.

use std::{
    env,
    io::{self, BufRead, BufReader, Read},
    process::{Child, Command, Stdio},
    sync::mpsc::{self, Receiver, RecvTimeoutError},
    thread,
    time::{Duration, Instant},
};

#[cfg(unix)]
use rustix::process::{Pid, Signal, kill_process};
use zk_proto::{
    client::Client,
    code::AddWatchMode::PersistentRecursive,
    session::{End, State},
};

use super::{
    Adapter, SHORT_TIMEOUT, TestContext, context, is_suspended, pause as sleep, wait_for_state, with_timeout, within,
};

/// The environment variable that tells the child what to do:
/// `<task> <connect string> <session timeout in ms>`. Only the task `hold` uses the timeout.
const TASK_VARIABLE: &str = "ZK_TESTING_PROCESS";

/// How long the parent waits for an expected line from the child.
const LINE_TIMEOUT: Duration = Duration::from_secs(60);

/// A child process that runs clients, and is killed when this is dropped.
pub(super) struct Process {
    child: Child,
    lines: Receiver<String>,
}

impl Process {
    /// Starts a process with a client that has an ephemeral node `/own`, and watches `/watched`.
    /// The child prints each state of its client, and the event of that watch. To make the child
    /// print its current session id, create the node `/ask`.
    pub(super) fn hold_a_session(servers: &str, timeout: Duration) -> Self {
        Self::start(&format!("hold {servers} {}", timeout.as_millis()))
    }

    /// Starts a process that creates clients, drops them in every state, and counts their
    /// resources.
    pub(super) fn create_and_drop_clients(servers: &str) -> Self {
        Self::start(&format!("create-and-drop {servers} 0"))
    }

    fn start(task: &str) -> Self {
        let mut child = Command::new(env::current_exe().unwrap())
            .env(TASK_VARIABLE, task)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let stdout = BufReader::new(child.stdout.take().expect("stdout is piped"));
        let (sender, lines) = mpsc::channel();
        // The thread ends with the process, or when the receiver is dropped.
        thread::spawn(move || stdout.lines().map_while(Result::ok).try_for_each(|line| sender.send(line)));
        Self { child, lines }
    }

    /// Waits for a line with this prefix, and returns the rest of it.
    #[track_caller]
    pub(super) fn wait_for_line(&mut self, prefix: &str) -> String {
        let deadline = Instant::now() + LINE_TIMEOUT;
        let mut other_lines = Vec::new();
        loop {
            match self.lines.recv_timeout(deadline.saturating_duration_since(Instant::now())) {
                Ok(line) => match line.strip_prefix(prefix) {
                    Some(rest) => return rest.to_owned(),
                    None => other_lines.push(line),
                },
                Err(RecvTimeoutError::Timeout) => panic!("timed out waiting for {prefix:?}; got {other_lines:?}"),
                Err(RecvTimeoutError::Disconnected) => {
                    panic!("the child exited without printing {prefix:?}; got {other_lines:?}")
                }
            }
        }
    }

    pub(super) fn pause(&self) {
        self.set_running(false);
    }

    pub(super) fn resume(&self) {
        self.set_running(true);
    }

    #[cfg(unix)]
    fn set_running(&self, is_running: bool) {
        let signal = if is_running { Signal::CONT } else { Signal::STOP };
        kill_process(Pid::from_child(&self.child), signal).unwrap();
    }

    #[cfg(not(unix))]
    fn set_running(&self, _: bool) {
        // `needs [Linux]` is the syntax of the scenario table.
        panic!("a scenario that pauses a process needs [Linux]");
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // The process may have ended by itself.
        _ = self.child.kill();
        _ = self.child.wait();
    }
}

pub(super) fn is_child_process() -> bool {
    env::var_os(TASK_VARIABLE).is_some()
}

/// Runs the task that the environment names, if this process was started as a child.
pub(super) fn main(adapter: impl Adapter) {
    let Ok(task) = env::var(TASK_VARIABLE) else { return };
    let [name, servers, timeout_ms] = task.split(' ').collect::<Vec<_>>()[..] else { panic!("no such task: {task}") };
    let timeout = Duration::from_millis(timeout_ms.parse().unwrap());
    // The parent never writes to stdin, so this read returns only when the pipe closes.
    thread::spawn(|| {
        _ = io::stdin().read(&mut [0]);
        std::process::exit(0);
    });
    context::run_without_shared_server(adapter, async |context| match name {
        "hold" => hold_a_session(&context, servers, timeout).await,
        "create-and-drop" => create_and_drop_clients(&context, servers).await,
        _ => panic!("no such task: {task}"),
    });
}

/// The child's side of `Process::hold_a_session`.
async fn hold_a_session(context: &TestContext, servers: &str, timeout: Duration) {
    let client = with_timeout(context.builder(servers).session_timeout(timeout).connect()).await.unwrap();
    client.create("/own", b"").ephemeral().await.unwrap();
    let (_, watcher) = client.exists("/watched").watch().await.unwrap();
    let (_, session_query) = client.exists("/ask").watch().await.unwrap();
    let queried_client = client.clone();
    context.spawn(async move {
        if let Ok(event) = watcher.changed().await {
            println!("event {:?}", event.kind);
        }
    });
    context.spawn(async move {
        if session_query.changed().await.is_ok() {
            println!("session {}", queried_client.session().unwrap_or_default());
        }
    });
    print_states(&client).await;
}

async fn print_states(client: &Client) {
    let mut states = client.states();
    while let Some(state) = states.next().await {
        match state {
            State::Connecting => println!("connecting"),
            State::Connected { session, .. } => println!("connected {session}"),
            State::Suspended { .. } => println!("suspended"),
            State::PresumedLost => println!("presumed lost"),
            State::Ended(End::Expired) => println!("ended expired"),
            State::Ended(end) => println!("ended {end:?}"),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct ResourceCounts {
    sockets: usize,
    threads: usize,
    tasks: usize,
}

impl ResourceCounts {
    fn now(context: &TestContext) -> Self {
        let descriptors = std::fs::read_dir("/proc/self/fd").expect("Linux has /proc");
        let is_socket = |entry: &std::fs::DirEntry| {
            let target = std::fs::read_link(entry.path());
            target.is_ok_and(|target| target.to_string_lossy().starts_with("socket:"))
        };
        Self {
            sockets: descriptors.flatten().filter(is_socket).count(),
            threads: std::fs::read_dir("/proc/self/task").expect("Linux has /proc").count(),
            tasks: context.tasks(),
        }
    }
}

/// The child's side of `Process::create_and_drop_clients`. Panics if a client leaks a resource.
async fn create_and_drop_clients(context: &TestContext, servers: &str) {
    // A runtime may have sockets of its own, as tokio has for signals.
    let runtime_sockets = ResourceCounts::now(context).sockets;
    // The first client creates the permanent resources: the threads of the runtime and the timer
    // thread.
    let first = context.connect(servers).await;
    // Uses a timer, so that the timer thread exists before the resources are counted.
    sleep(Duration::from_millis(1)).await;
    with_timeout(first.close()).await.unwrap();
    drop(first);
    wait_for_resources(context, |counts| counts.sockets == runtime_sockets && counts.tasks == 0).await;
    let before = ResourceCounts::now(context);
    println!("before: {before:?}");

    for round in 0..20 {
        // Cancels `connect` at a later stage in each round.
        let cancel_connect_after = Duration::from_micros(100 * round);
        drop_clients_in_every_state(context, servers, before, cancel_connect_after).await;
    }

    // Fewer threads than `before` are fine: if the adapter has a thread for each client, `before`
    // may include the thread of `first`, which was about to exit.
    wait_for_resources(context, |counts| {
        counts.sockets == before.sockets && counts.tasks == before.tasks && counts.threads <= before.threads
    })
    .await;
    println!("nothing is left");
}

async fn drop_clients_in_every_state(
    context: &TestContext,
    servers: &str,
    before: ResourceCounts,
    cancel_connect_after: Duration,
) {
    let connected = context.connect(servers).await;
    assert!(ResourceCounts::now(context).sockets > before.sockets, "a connected client has a socket");

    // This client will be dropped while disconnected, so its session has to expire.
    let disconnected = with_timeout(context.builder(servers).session_timeout(SHORT_TIMEOUT).connect()).await.unwrap();
    let mut states = disconnected.states();
    // Nothing listens on port 1, so the client stays disconnected.
    disconnected.set_servers("127.0.0.1:1".parse().unwrap());
    wait_for_state(&mut states, is_suspended).await;

    let connecting = context.builder(servers).connect_lazy();
    let pending: Vec<_> = (0..10).map(|_| connected.exists("/").watch().send()).collect();
    let watcher = connected.add_watch("/", PersistentRecursive).await.unwrap();
    connected.spawn(|client| async move { while client.exists("/").await.is_ok() {} });
    let closing = context.connect(servers).await;
    let close = closing.close();
    _ = within(cancel_connect_after, context.builder(servers).connect()).await;

    drop((connected, disconnected, connecting, pending, watcher, closing, close));
}

async fn wait_for_resources(context: &TestContext, is_met: impl Fn(ResourceCounts) -> bool) {
    let settled = async {
        while !is_met(ResourceCounts::now(context)) {
            sleep(Duration::from_millis(20)).await;
        }
    };
    // Gives up before the parent's `wait_for_line` does, so that the message can name the
    // resources.
    if within(LINE_TIMEOUT / 2, settled).await.is_none() {
        panic!("leaked resources: {:?}", ResourceCounts::now(context));
    }
}
