//! The scripts of the C client, the Java client and kazoo, and the process that runs one.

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

/// Longer than any step of a script takes.
const TIME_LIMIT: Duration = Duration::from_secs(30);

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
    said: Vec<String>,
}

impl Process {
    pub(crate) fn start(mut command: Command) -> Self {
        let description = format!("{command:?}");
        let child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::inherit()).spawn();
        let mut child = child.unwrap_or_else(|error| panic!("{description}: {error}; run .ci/install foreign"));
        let output = BufReader::new(child.stdout.take().expect("the output is piped"));
        let (line, lines) = mpsc::channel();
        thread::spawn(move || output.lines().map_while(Result::ok).try_for_each(|text| line.send(text)));
        Self { description, child, lines, said: Vec::new() }
    }

    /// Returns the next line, or `None` at the end of the output.
    pub(crate) fn line(&mut self) -> Option<String> {
        match self.lines.recv_timeout(TIME_LIMIT) {
            Ok(line) => {
                self.said.push(line.clone());
                Some(line)
            }
            Err(RecvTimeoutError::Disconnected) => None,
            Err(RecvTimeoutError::Timeout) => panic!("{} says no more than {:#?}", self.description, self.said),
        }
    }

    pub(crate) fn send(&mut self, line: &str) {
        let input = self.child.stdin.as_mut().expect("the input is open until the end");
        writeln!(input, "{line}").expect("the process reads");
    }

    /// Waits for the end of the process, after the end of its output.
    pub(crate) fn end(mut self) -> ExitStatus {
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

/// Returns the path of a script.
pub(crate) fn file(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/libraries/foreign/scripts").join(name)
}

/// Runs a command with the server's connect string as its last argument, and compares the steps
/// that it has completed.
fn run(mut command: Command) {
    let server = TestServer::start().expect("a port is free");
    command.arg(server.connect_string());
    let mut process = Process::start(command);
    let mut done = Vec::new();
    while let Some(line) = process.line() {
        match line.as_str() {
            "? cut" => server.cut_connections(),
            "? expire" => server.expire_sessions(),
            line => {
                done.extend(line.strip_prefix("ok: ").map(str::to_owned));
                continue;
            }
        }
        process.send("done");
    }
    let status = process.end();
    assert!(status.success(), "the script ended with {status} behind {done:?}");
    assert_eq!(done, STEPS);
}

/// Returns the Python that has kazoo.
pub(crate) fn python() -> Command {
    let python = Path::new(env!("CARGO_MANIFEST_DIR")).join("../target/foreign/bin/python");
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
