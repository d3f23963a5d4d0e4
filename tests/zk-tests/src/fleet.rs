//! The processes of a test, and the three real servers that they use.
//!
//! A process is usually [the test program again](this_test), which learns from its environment that
//! it is a worker.

use std::{
    env,
    fs::{self, File},
    io::{self, Write},
    process::{self, Child, Command, Stdio},
    thread,
    time::Duration,
};

use rustix::process::{Pid, Signal, kill_process};
use zk_testing::ensemble::{Builder, Ensemble};

/// The longest time for one call, an election or a worker's shutdown.
pub const STEP_LIMIT: Duration = Duration::from_secs(60);

/// Starts three real servers.
pub fn start_ensemble() -> Ensemble {
    // With the default tick of the tests, a follower on a loaded machine can lose its leader.
    Builder::new().tick_time(Duration::from_secs(2)).start_ensemble(3).unwrap()
}

/// Returns a command that runs only the calling test.
pub fn this_test() -> Command {
    let mut command = Command::new(env::current_exe().unwrap());
    command.args([&test_name(), "--exact", "--include-ignored", "--nocapture", "--quiet"]);
    command
}

fn test_name() -> String {
    thread::current().name().expect("a test's thread has its name").to_owned()
}

/// A process that writes its output to a file. Dropping it kills the process.
pub struct Process {
    child: Child,
    log: String,
}

impl Process {
    /// Starts a process. Its log is in `folder`, and has the calling test's name and `index`.
    pub fn start(command: &mut Command, folder: &str, index: usize) -> Self {
        let log = format!("{folder}/{}-{index}.log", test_name());
        let file = File::create(&log).unwrap();
        let child = command.stdin(Stdio::piped()).stdout(file.try_clone().unwrap()).stderr(file).spawn().unwrap();
        Self { child, log }
    }

    /// Returns its standard output and standard error so far.
    pub fn log(&self) -> String {
        fs::read_to_string(&self.log).unwrap()
    }

    /// Writes an empty line to its input.
    pub fn send_line(&self) {
        self.child.stdin.as_ref().unwrap().write_all(b"\n").unwrap();
    }

    /// Ends its input.
    pub fn end_input(&mut self) {
        self.child.stdin = None;
    }

    /// Sends SIGTERM.
    pub fn terminate(&mut self) {
        self.assert_is_running();
        kill_process(Pid::from_child(&self.child), Signal::TERM).unwrap();
    }

    /// Sends SIGKILL, and waits for the exit.
    pub fn kill(&mut self) {
        self.assert_is_running();
        self.child.kill().unwrap();
        self.child.wait().unwrap();
    }

    /// Ends its input, asserts that it exits with success, and returns its log.
    pub fn wait_for_success(&mut self) -> String {
        assert!(self.child.wait().unwrap().success(), "{}", self.log());
        self.log()
    }

    fn assert_is_running(&mut self) {
        assert_eq!(self.child.try_wait().unwrap(), None, "{}", self.log());
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        _ = self.child.kill();
        _ = self.child.wait();
    }
}

/// In a worker, waits for the end of the standard input. Also limits the rest of the worker's life,
/// in case it hangs, or the test has died with its servers.
pub fn wait_for_end_of_input() {
    _ = io::copy(&mut io::stdin(), &mut io::sink());
    thread::spawn(|| {
        thread::sleep(STEP_LIMIT);
        process::exit(1);
    });
}
