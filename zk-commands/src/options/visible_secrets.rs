//! Keeps secrets out of the command line of a process that may run for days. Every user of the
//! machine can read that line in the process list.

use std::io::{self, IsTerminal};

use clap::{ArgMatches, error::ErrorKind};
use zk_proto::internal::is_file_contents;

use super::Options;

impl Options {
    /// Fails if the command line of the process has a secret, and the command has no time limit.
    pub(crate) fn refuse_lasting_secret(&self, line: &ArgMatches) -> Result<(), clap::Error> {
        let (Some(command), Some((option, remedy))) = (self.unlimited_command(line), self.visible_secret()) else {
            return Ok(());
        };
        let message = format!(
            "all users could read the secret of {option} in the process list while \"{command}\" runs: use {remedy}\n"
        );
        Err(clap::Error::raw(ErrorKind::ArgumentConflict, message))
    }

    /// Returns the name of the command, if it can run without end.
    fn unlimited_command(&self, line: &ArgMatches) -> Option<&'static str> {
        match line.subcommand()? {
            ("lock", lock) if !lock.get_flag("show") => Some("lock"),
            ("elect", _) => Some("elect"),
            ("watch", _) => Some("watch"),
            ("wait", _) if self.timeout.is_none() => Some("wait"),
            ("mirror", mirror) if mirror.get_flag("follow") => Some("mirror --follow"),
            ("create", create) if create.get_flag("ephemeral") => Some("create -e"),
            ("shell", _) if io::stdin().is_terminal() => Some("shell"),
            _ => None,
        }
    }

    /// Returns an option that has a secret, and what replaces it.
    fn visible_secret(&self) -> Option<(&'static str, &'static str)> {
        if !self.auth.is_empty() {
            return Some(("--auth", "the variable ZK_AUTH, or --auth-file"));
        }
        if self.sasl.as_ref().is_some_and(|sasl| sasl.as_encoded_bytes().starts_with(b"digest-md5:")) {
            return Some(("--sasl", "the variable ZK_SASL, or --jaas"));
        }
        let is_key_text = self.tls_options.settings().key.is_some_and(|key| is_file_contents(&key) && !key.exists());
        is_key_text.then_some(("--tls-key", "the variable ZK_TLS_KEY, or a file"))
    }
}
