//! Types into a terminal, and waits for what it shows.

use crate::prelude::*;

/// An interactive shell on a pseudo-terminal, into which a test types.
pub(super) struct TerminalShell {
    terminal: Running,
}

impl TerminalShell {
    pub(super) fn zk_shell(zk: &Zk) -> Self {
        Self::start(zk, "zk shell")
    }

    /// Starts an interactive bash, and waits for its prompt.
    pub(super) fn bash(zk: &Zk) -> Self {
        let mut shell = Self::start(zk, "env PS1=ready: HISTFILE= bash --norc -i");
        shell.wait_for("ready:");
        shell
    }

    pub(super) fn start(zk: &Zk, line: &str) -> Self {
        let mut command = terminal_command(line);
        // Build an `sh` command only to copy its environment: `PATH`, `ZK_SERVERS` and `HOME`.
        command.envs(zk.external_command("sh").get_envs().filter_map(|(name, value)| Some((name, value?))));
        command.env("TERM", "xterm");
        Self { terminal: Running::of(command) }
    }

    pub(super) fn wait_for(&mut self, expected: &str) {
        let mut seen = Vec::new();
        while !seen.ends_with(expected.as_bytes()) {
            let mut byte = [0];
            let count = self.terminal.stdout.as_mut().unwrap().read(&mut byte).unwrap();
            assert!(count > 0, "{expected:?} is not shown: {}", String::from_utf8_lossy(&seen));
            seen.push(byte[0]);
        }
    }

    pub(super) fn press(&mut self, keys: &str) {
        self.terminal.stdin.as_mut().unwrap().write_all(keys.as_bytes()).unwrap();
    }

    pub(super) fn exit(mut self) {
        self.press("exit\r");
        self.terminal.close_stdin();
        assert!(self.terminal.wait_for_exit().status.success());
    }
}
