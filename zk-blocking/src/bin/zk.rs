//! The `zk` command-line tool: runs `zk-commands` with the blocking client.
//!
//! The closure is a [`zk_commands::BlockOn`]: it blocks until a future completes or a timeout
//! passes. The future stores its own output, so `zk-commands` detects a timeout by the missing
//! output. The closure can therefore discard the result of `wait_timeout`.

use std::process::ExitCode;

use zk_blocking::{Blocking, Wait};

fn main() -> ExitCode {
    zk_commands::main(&Blocking, |future, timeout| _ = future.wait_timeout(timeout))
}
