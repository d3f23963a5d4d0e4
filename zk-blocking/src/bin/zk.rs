//! The `zk` command-line tool: runs `zk-commands` with the blocking client.

use std::process::ExitCode;

use zk_blocking::{Blocking, Wait};

fn main() -> ExitCode {
    zk_commands::main(&Blocking, |future, timeout| _ = future.wait_timeout(timeout))
}
