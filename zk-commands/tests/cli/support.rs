//! Helpers that run `zk` as a child process against test servers, and check its results.
//!
//! Linux's script(1) provides terminals, so tests that need one are skipped without it.

use std::{
    env,
    ffi::OsStr,
    fmt, fs,
    io::{BufRead, BufReader, Read, Write},
    net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream},
    path::{Path, PathBuf},
    process::{Child, ChildStderr, ChildStdin, ChildStdout, Command, ExitStatus, Output, Stdio},
    sync::LazyLock,
    thread,
    time::{Duration, Instant},
};

use serde_json::Value;
use zk_testing::{
    TestServer,
    ensemble::{shared, skip},
};

pub(crate) const SIGHUP: i32 = 1;
pub(crate) const SIGINT: i32 = 2;
pub(crate) const SIGTERM: i32 = 15;

/// Runs `zk` with one connect string.
pub(crate) struct Zk {
    servers: String,
    /// Keeps the port of `without_server` reserved.
    _closed: Option<ClosedPort>,
}

impl Zk {
    pub(crate) fn on(servers: impl Into<String>) -> Self {
        Self { servers: servers.into(), _closed: None }
    }

    /// Returns a `Zk` whose server address refuses connections.
    pub(crate) fn without_server() -> Self {
        let closed = ClosedPort::new();
        Self { servers: closed.address.to_string(), _closed: Some(closed) }
    }

    pub(crate) fn servers(&self) -> &str {
        &self.servers
    }

    /// Returns a `zk` command, isolated from the user's configuration.
    pub(crate) fn command<S: AsRef<OsStr>>(&self, arguments: &[S]) -> Command {
        let mut command = self.external_command(crate::zk_binary());
        command.args(arguments);
        // The output of a failed table-driven test then shows which command failed.
        println!("zk {:?}", command.get_args().collect::<Vec<_>>());
        command
    }

    /// Runs a command line, its words separated by blanks.
    pub(crate) fn run(&self, line: &str) -> Outcome {
        self.run_words(&line.split_whitespace().collect::<Vec<_>>())
    }

    pub(crate) fn run_words<S: AsRef<OsStr>>(&self, arguments: &[S]) -> Outcome {
        Outcome::of(self.command(arguments).output().unwrap())
    }

    pub(crate) fn run_with_stdin(&self, line: &str, input: impl Into<Vec<u8>>) -> Outcome {
        let mut command = self.command(&line.split_whitespace().collect::<Vec<_>>());
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        let mut stdin = child.stdin.take().unwrap();
        let input = input.into();
        // The program may end before it has read everything.
        let writing = thread::spawn(move || _ = stdin.write_all(&input));
        let outcome = Outcome::of(child.wait_with_output().unwrap());
        writing.join().unwrap();
        outcome
    }

    /// Runs a bash script, with the `zk` under test in its `PATH`.
    pub(crate) fn run_in_bash(&self, script: &str) -> Outcome {
        Outcome::of(self.external_command("bash").args(["-c", script]).output().unwrap())
    }

    /// Returns a command for another program, with `zk` in its `PATH` and `ZK_SERVERS` set.
    pub(crate) fn external_command(&self, program: &str) -> Command {
        let programs = Path::new(crate::zk_binary()).parent().unwrap();
        let mut command = isolated_command(program);
        let path = env::var_os("PATH").unwrap();
        command.env("PATH", env::join_paths([programs.into()].into_iter().chain(env::split_paths(&path))).unwrap());
        command.env("ZK_SERVERS", &self.servers).stdin(Stdio::null());
        command
    }

    /// Runs a command line on a terminal, without any input. The terminal shows standard error too.
    pub(crate) fn on_terminal(&self, line: &str) -> Outcome {
        let line = format!("{} -s {} {line}", crate::zk_binary(), self.servers);
        let mut output = terminal_command(&line).stdin(Stdio::null()).output().unwrap();
        if let Ok(shown) = std::str::from_utf8(&output.stdout) {
            output.stdout = without_slow_connect_notes(shown).into_bytes();
        }
        Outcome::of(output)
    }

    /// Runs a command line that must succeed, with nothing on standard error. Returns its output.
    #[track_caller]
    pub(crate) fn ok(&self, line: &str) -> String {
        self.run(line).ok()
    }

    /// Sets an ACL that the caller lacks the permission to undo, and checks that `zk` warns of it.
    #[track_caller]
    pub(crate) fn set_irreversible_acl(&self, path: &str, acl: &str) {
        self.run(&format!("acl set --yes {path} {acl}")).warns(&["need to undo it"]);
    }

    /// Runs a command line with `--json`, and returns the values that it prints.
    #[track_caller]
    pub(crate) fn json(&self, line: &str) -> Vec<Value> {
        json_lines(&self.ok(&format!("--json {line}")))
    }

    /// Starts a command line that runs for a while.
    pub(crate) fn start(&self, line: &str) -> Running {
        self.start_words(&line.split_whitespace().collect::<Vec<_>>())
    }

    /// Creates an ephemeral node with `create -e`. It exists while the returned process runs.
    pub(crate) fn hold_ephemeral(&self, arguments: &str) -> Running {
        let mut creator = self.start(&format!("create -e {arguments}"));
        // `zk` prints the path once the node exists.
        creator.stdout_line();
        creator
    }

    pub(crate) fn start_words<S: AsRef<OsStr>>(&self, arguments: &[S]) -> Running {
        Running::of(self.command(arguments))
    }
}

/// Returns a command for `program` with a temporary home folder, and without the user's variables
/// for `zk`, shells and editors.
pub(crate) fn isolated_command(program: &str) -> Command {
    const PREFIXES: [&str; 2] = ["ZK_", "XDG_"];
    const NAMES: [&str; 7] = ["BASH_ENV", "EDITOR", "ENV", "HISTFILE", "INPUTRC", "VISUAL", "ZDOTDIR"];
    let mut command = Command::new(program);
    for name in env::vars_os().filter_map(|(name, _)| name.into_string().ok()) {
        if NAMES.contains(&&*name) || PREFIXES.iter().any(|prefix| name.starts_with(prefix)) {
            command.env_remove(name);
        }
    }
    command.env("HOME", temp_folder("home"));
    command
}

/// Returns a temporary folder that is unique to this test process. Creates it if necessary.
pub(crate) fn temp_folder(name: &str) -> PathBuf {
    let path = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("{}-{name}", std::process::id()));
    fs::create_dir_all(&path).unwrap();
    path
}

/// A port of this process that refuses connections. It is the local end of a connection, because
/// macOS does not answer at all for a socket that is only bound.
pub(crate) struct ClosedPort {
    pub(crate) address: SocketAddr,
    _ends: (TcpStream, TcpListener),
}

impl ClosedPort {
    pub(crate) fn new() -> Self {
        let peer = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let stream = connect_from_own_port(peer.local_addr().unwrap());
        Self { address: stream.local_addr().unwrap(), _ends: (stream, peer) }
    }
}

/// Binds first. Otherwise Linux may give the same port to `zk`, which would connect to itself.
#[cfg(unix)]
fn connect_from_own_port(peer: SocketAddr) -> TcpStream {
    use rustix::net::{AddressFamily, SocketType, bind, connect, socket};
    let socket = socket(AddressFamily::INET, SocketType::STREAM, None).unwrap();
    bind(&socket, &SocketAddr::from((Ipv4Addr::LOCALHOST, 0))).unwrap();
    connect(&socket, &peer).unwrap();
    socket.into()
}

#[cfg(not(unix))]
fn connect_from_own_port(peer: SocketAddr) -> TcpStream {
    TcpStream::connect(peer).unwrap()
}

/// Polls `condition` until it holds. Panics with `what` after 30 s.
#[track_caller]
pub(crate) fn wait_until(what: &str, mut condition: impl FnMut() -> bool) {
    let start = Instant::now();
    while !condition() {
        assert!(start.elapsed() < Duration::from_secs(30), "timed out waiting until {what}");
        thread::sleep(Duration::from_millis(5));
    }
}

pub(crate) fn json_lines(lines: &str) -> Vec<Value> {
    lines.lines().map(|line| serde_json::from_str(line).unwrap_or_else(|error| panic!("{error}: {line}"))).collect()
}

/// Returns whether `zk` prints this line because connecting is slow, as on a busy machine.
fn is_slow_connect_note(line: &str) -> bool {
    line.starts_with("zk: no session yet; ")
}

pub(crate) fn without_slow_connect_notes(text: &str) -> String {
    text.split_inclusive('\n').filter(|line| !is_slow_connect_note(line)).collect()
}

pub(crate) struct Outcome {
    pub(crate) code: Option<i32>,
    pub(crate) stdout: Vec<u8>,
    pub(crate) stderr: String,
}

impl Outcome {
    pub(crate) fn of(output: Output) -> Self {
        let stderr = without_slow_connect_notes(&String::from_utf8(output.stderr).unwrap());
        Self { code: output.status.code(), stdout: output.stdout, stderr }
    }

    pub(crate) fn stdout_text(&self) -> &str {
        std::str::from_utf8(&self.stdout).unwrap()
    }

    #[track_caller]
    pub(crate) fn ok(self) -> String {
        assert_eq!(self.code, Some(0), "{self}");
        assert_eq!(self.stderr, "", "{self}");
        String::from_utf8(self.stdout).unwrap()
    }

    /// As [`ok`](Self::ok), but expects one note: that an import does not restore data versions.
    #[track_caller]
    pub(crate) fn ok_with_version_note(self) -> String {
        let has_only_the_note =
            self.stderr.contains("does not restore the data version") && self.stderr.lines().count() == 1;
        assert!(self.code == Some(0) && has_only_the_note, "{self}");
        String::from_utf8(self.stdout).unwrap()
    }

    /// Asserts success, an empty stdout, and that stderr contains all `messages`.
    #[track_caller]
    pub(crate) fn warns(self, messages: &[&str]) {
        self.exits_with(0, "", messages);
    }

    /// Asserts the exit code, an empty stdout, and that stderr contains all `messages`.
    #[track_caller]
    pub(crate) fn fails(self, code: i32, messages: &[&str]) {
        self.exits_with(code, "", messages);
    }

    /// Asserts the exit code, all of stdout, and that stderr contains all `messages`.
    #[track_caller]
    pub(crate) fn exits_with(self, code: i32, printed: &str, messages: &[&str]) {
        assert_eq!(self.code, Some(code), "expected {messages:?}: {self}");
        assert_eq!(self.stdout_text(), printed, "{self}");
        for message in messages {
            assert!(self.stderr.contains(message), "{message:?} is missing: {self}");
        }
    }
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}\n{}\n{}", self.code, String::from_utf8_lossy(&self.stdout), self.stderr)
    }
}

/// A child process that is still running, with its pipes.
pub(crate) struct Running {
    pub(crate) child: Child,
    pub(crate) stdin: Option<ChildStdin>,
    pub(crate) stdout: Option<BufReader<ChildStdout>>,
    pub(crate) stderr: Option<BufReader<ChildStderr>>,
}

impl Running {
    pub(crate) fn of(mut command: Command) -> Self {
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        Self {
            stdin: child.stdin.take(),
            stdout: child.stdout.take().map(BufReader::new),
            stderr: child.stderr.take().map(BufReader::new),
            child,
        }
    }

    pub(crate) fn stdout_line(&mut self) -> String {
        next_line(self.stdout.as_mut().unwrap())
    }

    /// Reads a line of standard error, skipping notes about a slow connect.
    pub(crate) fn stderr_line(&mut self) -> String {
        std::iter::repeat_with(|| self.unfiltered_stderr_line()).find(|line| !is_slow_connect_note(line)).unwrap()
    }

    pub(crate) fn unfiltered_stderr_line(&mut self) -> String {
        next_line(self.stderr.as_mut().unwrap())
    }

    #[cfg(unix)]
    pub(crate) fn signal(&self, name: &str) {
        send_signal(self.child.id(), name);
    }

    /// Skips lines of standard error until one contains `text`.
    pub(crate) fn wait_for_stderr(&mut self, text: &str) {
        let mut lines = self.stderr.as_mut().unwrap().lines();
        assert!(lines.any(|line| line.unwrap().contains(text)), "standard error ended without {text:?}");
    }

    pub(crate) fn close_stdin(&mut self) {
        self.stdin = None;
    }

    pub(crate) fn wait_for_exit(mut self) -> Exited {
        let status = self.child.wait().unwrap();
        let mut stderr = String::new();
        self.stderr.take().unwrap().read_to_string(&mut stderr).unwrap();
        Exited { status, stderr: without_slow_connect_notes(&stderr) }
    }
}

/// Kills the process, so that it does not outlive the test.
impl Drop for Running {
    fn drop(&mut self) {
        _ = self.child.kill();
        _ = self.child.wait();
    }
}

pub(crate) struct Exited {
    pub(crate) status: ExitStatus,
    /// The part of standard error that the test had not read yet.
    pub(crate) stderr: String,
}

#[cfg(unix)]
pub(crate) fn send_signal(process: impl fmt::Display, name: &str) {
    assert!(try_send_signal(process, name));
}

/// Returns whether the signal was sent.
#[cfg(unix)]
pub(crate) fn try_send_signal(process: impl fmt::Display, name: &str) -> bool {
    Command::new("sh").args(["-c", &format!("kill -{name} {process}")]).status().unwrap().success()
}

fn next_line(from: &mut impl BufRead) -> String {
    let mut line = String::new();
    from.read_line(&mut line).unwrap();
    line.trim_end_matches('\n').to_string()
}

/// Returns whether the calling test must be skipped because it cannot have a terminal. macOS has a
/// `script` with other options, and no `timeout`.
pub(crate) fn without_terminal() -> bool {
    static HAS_TERMINAL: LazyLock<bool> = LazyLock::new(|| succeeds(&mut terminal_command("test -t 0")));
    skip::without("util-linux's script and GNU timeout", *HAS_TERMINAL)
}

/// Returns whether the calling test must be skipped because OpenSSL is missing. On macOS, `openssl`
/// is LibreSSL, which has other options.
pub(crate) fn without_openssl() -> bool {
    let version = Command::new("openssl").arg("version").output();
    skip::without("OpenSSL", version.is_ok_and(|output| output.stdout.starts_with(b"OpenSSL")))
}

/// Returns whether the calling test must be skipped because `unshare` cannot run with these
/// arguments.
#[cfg(target_os = "linux")]
pub(crate) fn without_namespaces(arguments: &[&str]) -> bool {
    let is_allowed = succeeds(Command::new("unshare").args(arguments));
    if !is_allowed {
        // Not `skip::without`, which fails in CI: no package can grant this permission.
        let test = thread::current();
        _ = writeln!(std::io::stderr(), "skipped {}: it needs user namespaces", test.name().unwrap_or("a test"));
    }
    !is_allowed
}

fn succeeds(command: &mut Command) -> bool {
    command.stdin(Stdio::null()).output().is_ok_and(|output| output.status.success())
}

/// Returns the command that runs a command line on a terminal, for a minute at most.
///
/// `script` provides the terminal and starts a shell, which `exec` replaces with the program.
/// Without `exec`, some shells would stay as the program's parent, and Ctrl-C would end them even
/// if the program handles it.
pub(crate) fn terminal_command(line: &str) -> Command {
    let mut command = isolated_command("timeout");
    command.args(["--foreground", "60", "script", "-qec", &format!("exec {line}"), "/dev/null"]);
    command.env("SHELL", "/bin/sh").env("TERM", "xterm");
    command
}

/// Runs a command on a terminal, types into it, and returns the text that the terminal has shown.
pub(crate) fn type_into(command: &Command, input: &str) -> String {
    let quote = |word: &OsStr| format!("'{}'", word.to_str().unwrap());
    let line: Vec<_> = [command.get_program()].into_iter().chain(command.get_args()).map(quote).collect();
    let mut terminal = terminal_command(&line.join(" "));
    terminal.envs(command.get_envs().filter_map(|(name, value)| Some((name, value?))));
    let mut running = terminal.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    running.stdin.take().unwrap().write_all(input.as_bytes()).unwrap();
    let output = running.wait_with_output().unwrap();
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// Runs a test on an in-memory server, and on a real one with a chroot for the test.
#[track_caller]
pub(crate) fn on_each_server(name: &str, test: impl Fn(&Zk)) {
    let server = TestServer::start().unwrap();
    println!("on an in-memory server");
    let root = format!("/{name}");
    Zk::on(server.connect_string()).ok(&format!("create {root}"));
    test(&Zk::on(format!("{}{root}", server.connect_string())));
    if skip::without_server() {
        return;
    }
    println!("on a real server");
    // The tests share one real server.
    test(&Zk::on(format!("{}{}", shared().connect_string(), shared().chroot(name).unwrap())));
}

/// Returns an in-memory server, and a `Zk` that connects to it.
pub(crate) fn in_memory() -> (TestServer, Zk) {
    let server = TestServer::start().unwrap();
    let zk = Zk::on(server.connect_string());
    (server, zk)
}

/// Writes a file with a unique name, and returns its path.
pub(crate) fn temp_file(name: &str, contents: &[u8]) -> String {
    let path = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("{}-{name}", std::process::id()));
    fs::write(&path, contents).unwrap();
    path.to_str().unwrap().to_string()
}
