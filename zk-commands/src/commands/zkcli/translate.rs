//! Translates zkCli commands to `zk` commands: `delete -v 3 /a` becomes `rm --version=3 -- /a`.

use std::ffi::OsString;

use base64::{Engine, prelude::BASE64_STANDARD};

use super::{Line, ZkCommand};
use crate::{failure::Failure, platform};

impl Line {
    /// Returns the equivalent `zk` command, if there is one. The parser has already checked the
    /// number of arguments.
    pub(super) fn translate(&self) -> Result<Option<ZkCommand>, Failure> {
        // zkCli's old syntax has a positional version: `set PATH DATA 3`, `delete PATH 3`.
        let version_at =
            |index: usize| self.arguments.get(index).map(|_| format!("--version={}", self.argument_text(index)));
        Ok(Some(match self.name {
            "create" => {
                // The arguments are PATH [DATA] [ACL].
                let options = [("s", "-s"), ("e", "-e"), ("c", "-c")];
                let ttl = self.option_value("t").map(|milliseconds| format!("--ttl={milliseconds}ms"));
                let acl = self.arguments.get(2).map(|_| without_empty_entries(&self.argument_text(2))).transpose()?;
                let mut words =
                    self.zk_command("create", &options, ttl.into_iter().chain(acl.map(|acl| format!("--acl={acl}"))));
                words.extend(self.arguments.get(1).cloned());
                words
            }
            "set" => {
                let mut words = self.zk_command("set", &[("v", "--version=")], version_at(2));
                words.push(if self.has_option("b") {
                    decode_base64(&self.argument_text(1))?
                } else {
                    self.arguments[1].clone()
                });
                words
            }
            "setAcl" => {
                let mut words = self.zk_command("acl set", &[("v", "--version="), ("R", "-R"), ("r", "-R")], []);
                words.push(without_empty_entries(&self.argument_text(1))?.into());
                words
            }
            "delete" => self.zk_command("rm", &[("v", "--version=")], version_at(1)),
            "deleteall" | "rmr" => self.zk_command("rm -r", &[], []),
            "getAcl" => self.zk_command("acl get", &[], []),
            "ls" | "ls2" => self.zk_command("ls", &[("R", "-R"), ("r", "-R")], []),
            "stat" => self.zk_command("stat", &[], []),
            "listquota" => self.zk_command("quota", &[], []),
            // Deleting only some limits has no equivalent command, and is implemented separately.
            "delquota" if !self.has_quota_limit() => self.zk_command("quota --delete", &[], []),
            "setquota" if !self.has_quota_limit() => return Err(Failure::usage("no limit: add -n, -b, -N or -B")),
            "setquota" => {
                let limits = [("n", "--nodes="), ("b", "--bytes="), ("N", "--hard-nodes="), ("B", "--hard-bytes=")];
                self.zk_command("quota", &limits, [])
            }
            "reconfig" => {
                let options = [("v", "--from="), ("add", "--join="), ("remove", "--leave="), ("members", "--members=")];
                self.zk_command("reconfig", &options, [])
            }
            "version" => vec!["--version".into()],
            _ => return Ok(None),
        }))
    }

    /// Builds the `zk` command `name` for this line's path. `options` maps zkCli's option names to
    /// `zk`'s, as in `("v", "--version=")`. The option's value is appended; a flag's is empty.
    pub(super) fn zk_command(
        &self,
        name: &str,
        options: &[(&str, &str)],
        extra_options: impl IntoIterator<Item = String>,
    ) -> ZkCommand {
        let mut words: ZkCommand = name.split(' ').map(OsString::from).collect();
        for (zkcli_option, zk_option) in options {
            if let Some(value) = self.option_value(zkcli_option) {
                words.push(format!("{zk_option}{value}").into());
            }
        }
        words.extend(extra_options.into_iter().map(OsString::from));
        if let Some(path) = self.arguments.first() {
            words.push("--".into());
            words.push(path.clone());
        }
        words
    }
}

/// Drops the empty entries of an ACL, which zkCli's scripts may have.
fn without_empty_entries(text: &str) -> Result<String, Failure> {
    let parts: Vec<_> = text.split(',').filter(|part| !part.trim().is_empty()).collect();
    if parts.is_empty() { Err(Failure::usage("the ACL is empty")) } else { Ok(parts.join(",")) }
}

fn decode_base64(base64: &str) -> Result<OsString, Failure> {
    let data = BASE64_STANDARD.decode(base64).map_err(|_| Failure::usage("the data is not Base64"))?;
    platform::os_string(data).map_err(Failure::usage)
}
