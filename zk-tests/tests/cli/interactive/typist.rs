//! Types into a terminal, and waits for what it shows.

use crate::prelude::*;

/// An interactive shell on a pseudo-terminal, into which a test types.
pub(super) struct Typist(pub(super) Running);

impl Typist {
    /// Starts `zk shell`.
    pub(super) fn new(zk: &Zk) -> Self {
        Self::start(zk, "zk shell")
    }

    /// Starts an interactive bash, and waits for its prompt.
    pub(super) fn in_bash(zk: &Zk) -> Self {
        let mut typist = Self::start(zk, "env PS1=ready: HISTFILE= bash --norc -i");
        typist.wait_for("ready:");
        typist
    }

    fn start(zk: &Zk, line: &str) -> Self {
        let mut command = terminal(line);
        command.envs(zk.shell("sh").get_envs().filter_map(|(name, value)| Some((name, value?))));
        command.env("TERM", "xterm");
        Self(Running::of(command))
    }

    /// Waits until the terminal shows a text.
    pub(super) fn wait_for(&mut self, expected: &str) {
        let mut seen = Vec::new();
        while !seen.ends_with(expected.as_bytes()) {
            let mut byte = [0];
            let count = self.0.stdout.as_mut().unwrap().read(&mut byte).unwrap();
            assert!(count > 0, "{expected:?} is not shown: {}", String::from_utf8_lossy(&seen));
            seen.push(byte[0]);
        }
    }

    pub(super) fn press(&mut self, keys: &str) {
        self.0.stdin.as_mut().unwrap().write_all(keys.as_bytes()).unwrap();
    }

    pub(super) fn end(mut self) {
        self.press("exit\r");
        drop(self.0.stdin.take());
        assert!(self.0.end().0.success());
    }
}
