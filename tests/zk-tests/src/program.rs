//! Runs an example as a process, and checks what it prints.

use std::{
    env,
    io::{BufRead, BufReader},
    net::SocketAddr,
    path::PathBuf,
    process::{Child, Command, ExitStatus, Stdio},
    sync::mpsc,
    thread,
    time::{Duration, Instant},
};

/// The longest wait for any step. A step takes a few seconds; the rest is for a loaded machine.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Returns the path of an example that was built with the same profile as this test or example.
pub fn example_path(name: &str) -> PathBuf {
    // Cargo puts a test somewhere below the profile's folder, at a depth that it does not promise.
    let program = env::current_exe().unwrap();
    let examples = program.ancestors().map(|folder| folder.join("examples")).find(|folder| folder.is_dir());
    examples.expect("the examples were built").join(name)
}

/// A running example. Dropping it kills the process.
pub struct Program {
    name: &'static str,
    process: Child,
    /// The lines of its standard output and standard error, without the client's log.
    lines: mpsc::Receiver<String>,
}

impl Program {
    /// Starts the program, and waits until its subscriber has logged the connection.
    pub fn start(server: SocketAddr, name: &'static str, args: &[&str]) -> Self {
        let mut command = Command::new(example_path(name));
        command.args(args).env("ZK_SERVERS", server.to_string()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut process = command.spawn().expect("the example was built");
        let (sender, lines) = mpsc::channel();
        let (log_sender, log) = mpsc::channel();
        forward_lines(BufReader::new(process.stdout.take().unwrap()), sender.clone(), log_sender.clone());
        forward_lines(BufReader::new(process.stderr.take().unwrap()), sender, log_sender);
        let program = Self { name, process, lines };
        assert!(log.recv_timeout(TIMEOUT).is_ok(), "{name} logs nothing");
        program
    }

    /// Skips lines until one begins with `start`.
    #[track_caller]
    pub fn wait_for_line(&self, start: &str) {
        let deadline = Instant::now() + TIMEOUT;
        let mut skipped = Vec::new();
        while let Ok(line) = self.lines.recv_timeout(deadline.saturating_duration_since(Instant::now())) {
            if line.starts_with(start) {
                return;
            }
            skipped.push(line);
        }
        panic!("{} was to print {start}, but printed {skipped:#?}", self.name);
    }

    /// Skips the lines that have arrived so far, and waits for another. Returns `None` if the
    /// program has exited.
    #[track_caller]
    pub fn next_new_line(&self) -> Option<String> {
        self.skip_lines();
        let line = self.lines.recv_timeout(TIMEOUT);
        assert_ne!(line, Err(mpsc::RecvTimeoutError::Timeout), "{} was to print a line", self.name);
        line.ok()
    }

    /// Skips the lines that have arrived so far.
    pub fn skip_lines(&self) {
        self.lines.try_iter().for_each(drop);
    }

    /// Asserts that the program runs, and has printed nothing more.
    #[track_caller]
    pub fn assert_no_new_line(&self) {
        assert_eq!(self.lines.try_recv(), Err(mpsc::TryRecvError::Empty), "{} was to wait in silence", self.name);
    }

    /// Asserts that the program has not exited.
    #[track_caller]
    pub fn assert_is_running(&mut self) {
        assert_eq!(self.process.try_wait().unwrap(), None, "{} was to wait for its reply", self.name);
    }

    /// Waits until the program exits by itself.
    #[track_caller]
    pub fn wait_for_exit(&mut self) -> ExitStatus {
        wait_until("the program exits", || self.process.try_wait().unwrap().is_some());
        self.process.wait().unwrap()
    }

    /// Sends a signal, and asserts that the program exits with success.
    #[track_caller]
    pub fn stop(mut self, signal: &str) {
        let command = format!("kill -{signal} {}", self.process.id());
        assert!(Command::new("sh").args(["-c", &command]).status().unwrap().success());
        assert!(self.wait_for_exit().success(), "{} was to exit with success", self.name);
    }
}

impl Drop for Program {
    fn drop(&mut self) {
        _ = self.process.kill();
        _ = self.process.wait();
    }
}

fn forward_lines(output: impl BufRead + Send + 'static, lines: mpsc::Sender<String>, log: mpsc::Sender<String>) {
    thread::spawn(move || {
        for line in output.lines().map_while(Result::ok) {
            let is_log = line.contains(" INFO") || line.contains(" WARN");
            let sender = if is_log { &log } else { &lines };
            _ = sender.send(line);
        }
    });
}

/// Polls `condition` until it holds. Panics with `what` if that takes too long.
#[track_caller]
pub fn wait_until(what: &str, mut condition: impl FnMut() -> bool) {
    let deadline = Instant::now() + TIMEOUT;
    while !condition() {
        assert!(Instant::now() < deadline, "timed out waiting until {what}");
        thread::sleep(Duration::from_millis(5));
    }
}
