//! Runs a test script in each foreign client (C, Java and kazoo) against the in-memory server.
//!
//! A script prints `ok: STEP` after each step. It requests a fault by printing `? cut` or
//! `? expire`, and continues when it reads `done`.

use std::{
    io::{BufRead, BufReader, Write},
    path::{Path, PathBuf},
    process::{Child, Command, ExitStatus, Stdio},
    sync::mpsc::{self, Receiver, RecvTimeoutError},
    thread,
    time::Duration,
};

use zk_testing::TestServer;

use crate::foreign::command_line::java;

/// How long to wait for a foreign process before the test fails.
///
/// This only detects a hang, so it must allow for a process that gets little CPU time. The first
/// wait includes the start of a JVM, which may have to compile its script too.
pub(crate) const HANG_TIMEOUT: Duration = Duration::from_mins(5);

/// The session timeout of the foreign clients, and how long a script waits for an event.
///
/// It is long because a client drops its connection if it stalls for two thirds of the timeout,
/// which no script expects. No test waits this long: `? expire` ends a session at once.
pub(crate) const SESSION_TIMEOUT: Duration = Duration::from_mins(2);

/// The steps that every client performs, in this order.
const STEPS: [&str; 14] = [
    "create",
    "sequential",
    "ephemeral",
    "children",
    "watches",
    "bad version",
    "multi",
    "multi that fails",
    "access list",
    "sync",
    "reconnect",
    "close",
    "expiry",
    "end",
];

/// A process with output that is read line by line. It does not outlive the test.
pub(crate) struct Process {
    description: String,
    child: Child,
    lines: Receiver<String>,
    /// Its output so far.
    output: Vec<String>,
}

impl Process {
    pub(crate) fn start(mut command: Command) -> Self {
        let description = format!("{command:?}");
        let child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::inherit()).spawn();
        let mut child = child.unwrap_or_else(|error| panic!("{description}: {error}; run .ci/install foreign"));
        let stdout = BufReader::new(child.stdout.take().expect("the output is piped"));
        let (sender, lines) = mpsc::channel();
        thread::spawn(move || stdout.lines().map_while(Result::ok).try_for_each(|line| sender.send(line)));
        Self { description, child, lines, output: Vec::new() }
    }

    /// Returns the next line, or `None` at the end of the output.
    pub(crate) fn next_line(&mut self) -> Option<String> {
        match self.lines.recv_timeout(HANG_TIMEOUT) {
            Ok(line) => {
                self.output.push(line.clone());
                Some(line)
            }
            Err(RecvTimeoutError::Disconnected) => None,
            Err(RecvTimeoutError::Timeout) => {
                panic!("{} printed nothing for {HANG_TIMEOUT:?} after {:#?}", self.description, self.output)
            }
        }
    }

    pub(crate) fn send(&mut self, line: &str) {
        let input = self.child.stdin.as_mut().expect("the input is open until the end");
        writeln!(input, "{line}").expect("the process reads");
    }

    /// Waits for the end of the process, after the end of its output.
    pub(crate) fn wait_for_exit(mut self) -> ExitStatus {
        self.child.wait().expect("a process can be waited for")
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // The process may have ended already.
        _ = self.child.kill();
        _ = self.child.wait();
    }
}

pub(crate) fn file(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/libraries/foreign/scripts").join(name)
}

/// Starts a server that grants [`SESSION_TIMEOUT`].
pub(crate) fn start_server() -> TestServer {
    TestServer::builder().max_session_timeout(SESSION_TIMEOUT).start().expect("a port is free")
}

/// Runs a script, injects the faults that it requests, and asserts that it completes all steps.
/// The script's arguments are the connect string and the session timeout in seconds.
fn run(mut command: Command) {
    let server = start_server();
    command.arg(server.connect_string()).arg(SESSION_TIMEOUT.as_secs().to_string());
    let mut process = Process::start(command);
    let mut done = Vec::new();
    while let Some(line) = process.next_line() {
        if let Some(step) = line.strip_prefix("ok: ") {
            done.push(step.to_owned());
            continue;
        }
        match line.as_str() {
            "? cut" => server.cut_connections(),
            "? expire" => server.expire_sessions(),
            _ => continue,
        }
        process.send("done");
    }
    let status = process.wait_for_exit();
    assert!(status.success(), "the script ended with {status} after {done:?}");
    assert_eq!(done, STEPS);
}

/// Returns the Python that has kazoo.
pub(crate) fn python() -> Command {
    let python = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../target/foreign/bin/python");
    require(&python);
    Command::new(python)
}

/// Panics if a file is missing that `.ci/install foreign` installs.
pub(crate) fn require(path: &Path) {
    assert!(path.exists(), "there is no {}: run .ci/install foreign", path.display());
}

#[test]
fn the_c_client_runs_its_script() {
    let program = Path::new(env!("CARGO_TARGET_TMPDIR")).join("foreign-session-c");
    let mut compiler = Command::new("gcc");
    compiler.args(["-std=gnu11", "-Wall", "-Werror", "-O1", "-DTHREADED", "-o"]).arg(&program);
    compiler.arg(file("session.c")).args(["-lzookeeper_mt", "-lpthread"]);
    let compiled = compiler.output().expect("gcc is there: run .ci/install foreign");
    let reported = String::from_utf8_lossy(&compiled.stderr);
    assert!(compiled.status.success(), "the script does not compile: run .ci/install foreign?\n{reported}");
    run(Command::new(program));
}

#[test]
fn the_java_client_runs_its_script() {
    let mut command = java();
    command.arg(file("Session.java"));
    run(command);
}

#[test]
fn kazoo_runs_its_script() {
    let mut command = python();
    command.arg(file("session.py"));
    run(command);
}
