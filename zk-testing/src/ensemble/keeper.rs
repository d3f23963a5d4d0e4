//! A real ClickHouse Keeper for the tests of this repository. Not part of the API.
//!
//! `ZK_TEST_KEEPER` names the program that runs it, as `.ci/install keeper` prints it. Every
//! function panics if it fails, so no test passes without a Keeper.

use std::{
    env,
    io::{BufRead, BufReader},
    net::SocketAddr,
    path::Path,
    process::{Child, Command, Stdio},
    sync::OnceLock,
};

use tempfile::TempDir;

use super::{Proxy, launch::ports::loopback};
use crate::temp_dir::private_temp_dir;

const PROGRAM_VARIABLE: &str = "ZK_TEST_KEEPER";

/// Returns whether the environment names a Keeper.
pub fn is_configured() -> bool {
    env::var_os(PROGRAM_VARIABLE).is_some()
}

/// Returns the Keeper that all tests of this process share. It stops when the process ends, and
/// leaves its data in the temporary folder.
pub fn shared() -> &'static Keeper {
    static SHARED: OnceLock<Keeper> = OnceLock::new();
    SHARED.get_or_init(Keeper::start)
}

/// A fault that ends all connections to a Keeper.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// An orderly shutdown, and a start with the same data.
    Restart,
    /// SIGKILL, and a start with the same data.
    Crash,
    /// The network closes the connections.
    Cut,
}

impl Fault {
    /// Every fault.
    pub const ALL: [Self; 3] = [Self::Restart, Self::Crash, Self::Cut];
}

/// One Keeper node. Dropping it kills the process, and deletes its data.
#[derive(Debug)]
pub struct Keeper {
    folder: TempDir,
    process: Child,
    /// Gives clients one address, although the process takes another port at each start.
    proxy: Proxy,
}

impl Keeper {
    /// Starts an empty Keeper. It serves clients when this returns.
    pub fn start() -> Self {
        let folder = private_temp_dir().expect("the temporary directory is writable");
        let (process, address) = spawn(folder.path());
        Self { folder, process, proxy: Proxy::start(address).expect("a port is free") }
    }

    /// Returns the address for clients.
    pub fn address(&self) -> SocketAddr {
        self.proxy.address()
    }

    /// Returns [`address`](Self::address) as a connect string.
    pub fn connect_string(&self) -> String {
        self.proxy.connect_string()
    }

    /// Injects a fault. The Keeper serves clients again when this returns.
    pub fn inject(&mut self, fault: Fault) {
        if fault == Fault::Cut {
            self.proxy.cut();
            return;
        }
        self.proxy.refuse();
        if fault == Fault::Crash {
            self.process.kill().expect("the Keeper runs");
        }
        // `wait` closes the program's input, which makes it shut down.
        let status = self.process.wait().expect("the Keeper is a child process");
        assert_eq!(status.success(), fault == Fault::Restart, "the Keeper has ended with {status}");
        let (process, address) = spawn(self.folder.path());
        self.process = process;
        self.proxy = Proxy::start_at(self.address(), address).expect("the port is reserved");
    }
}

impl Drop for Keeper {
    fn drop(&mut self) {
        _ = self.process.kill();
        _ = self.process.wait();
    }
}

fn spawn(folder: &Path) -> (Child, SocketAddr) {
    let program = env::var_os(PROGRAM_VARIABLE)
        .unwrap_or_else(|| panic!("the test needs a Keeper; set {PROGRAM_VARIABLE}=$(.ci/install keeper)"));
    let mut command = Command::new(program);
    command.arg(folder).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut process = command.spawn().unwrap_or_else(|error| panic!("cannot run {command:?}: {error}"));
    let output = BufReader::new(process.stdout.as_mut().expect("the output is piped"));
    let port = output.lines().next().and_then(|line| line.ok()?.parse().ok());
    (process, loopback(port.expect("the Keeper starts, and prints its port")))
}
