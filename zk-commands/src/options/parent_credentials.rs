//! Passes the file of `--auth-file` to a `zk` in the command of `lock`, `elect` or `watch`.
//!
//! The variables' names lack `AUTH`, because the command may be a program that uses `zk-settings`,
//! which refuses an unknown name with that word.

use std::{
    path::{self, Path},
    process::Command,
};

use zk_proto::{AuthInfo, ConnectString};

use super::{Options, credentials, env_variable};
use crate::failure::Failure;

const FILE_VARIABLE: &str = "ZK_PARENT_CREDENTIALS";
/// The servers that the file is for. The command may change `ZK_SERVERS`.
const SERVERS_VARIABLE: &str = "ZK_PARENT_SERVERS";

impl Options {
    pub(super) fn pass_auth_file(&self, command: &mut Command) -> Result<(), Failure> {
        let auth_file = self.auth_file.as_ref().or(self.shell_auth_file.as_ref());
        if let Some(file) = auth_file.filter(|file| can_be_read_by_child(file)) {
            command.env(FILE_VARIABLE, path::absolute(file)?).env(SERVERS_VARIABLE, self.servers()?);
        }
        Ok(())
    }

    /// Reads the file of an outer `zk`. Returns nothing for other servers, which must not learn
    /// its passwords.
    pub(super) fn credentials_of_parent(&self) -> Result<Vec<AuthInfo>, Failure> {
        let Some(file) = env_variable(FILE_VARIABLE).filter(|_| self.uses_servers_of_parent()) else {
            return Ok(Vec::new());
        };
        credentials::from_file(file.as_ref(), self.connect_timeout())
            .map_err(|failure| failure.with_note(format_args!("{FILE_VARIABLE} names this file")))
    }

    /// Returns whether each of the command's servers is one of the parent's, with any chroot.
    fn uses_servers_of_parent(&self) -> bool {
        let text = |name| env_variable(name)?.into_string().ok();
        let servers = |list: Option<String>| Some(list?.parse::<ConnectString>().ok()?.servers);
        let own = servers(self.servers.clone().or_else(|| text("ZK_SERVERS")));
        let (Some(own), Some(parent)) = (own, servers(text(SERVERS_VARIABLE))) else { return false };
        own.iter().all(|server| parent.iter().any(|known| known == server))
    }
}

/// Returns whether another process would find the same credentials under this name.
fn can_be_read_by_child(path: &Path) -> bool {
    let is_descriptor = ["-", "/dev/stdin", "/dev/fd", "/proc/self"].iter().any(|name| path.starts_with(name));
    path.is_file() && !is_descriptor
}
