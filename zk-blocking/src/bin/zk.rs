//! The `zk` command-line tool: runs `zk-commands` with the blocking client.
//!
//! The closure is a [`zk_commands::BlockOn`]: it blocks until a future completes or a timeout
//! passes, and need not report which.

use std::process::ExitCode;

use zk_blocking::{Blocking, Wait};

fn main() -> ExitCode {
    zk_commands::main(&Blocking, |future, timeout| _ = future.wait_timeout(timeout))
}
