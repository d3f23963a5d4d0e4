//! A random test case: one `zk` command, and the one or two servers that it runs on.

use std::{fmt, net::SocketAddr};

use super::tree::{Nodes, nodes_of};
use crate::{prelude::*, writes::entry_text};

/// The data that `set` and `create` write.
pub(super) const DATA_ARGUMENT: &str = "given";
/// The `--max-size` of every command: the largest request, in bytes.
pub(super) const MAX_SIZE: u64 = 2048;

#[derive(Clone, Debug, PartialEq)]
pub(super) enum Command {
    /// Runs `zk mirror`. With `chroots`, the target has its own connect string (`--other`).
    Mirror {
        chroots: Option<ChrootDepths>,
    },
    Copy {
        is_recursive: bool,
        overwrites: bool,
    },
    /// Imports a file that has the source tree, with another ACL for one node.
    Import {
        file: String,
        overwrites: bool,
        acl_override: AclOverride,
    },
    /// Uploads a directory that has the source tree.
    Upload {
        directory: PathBuf,
        overwrites: bool,
        acl: Vec<Acl>,
    },
    /// Downloads the source tree into a directory with an unrelated file, which must survive.
    Download(PathBuf),
    Move,
    Remove,
    SetAcls(Vec<Acl>),
    Set,
    Create(Vec<Acl>),
}

/// How many leading components of each path move into the chroot of its connect string.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct ChrootDepths {
    pub(super) source: usize,
    pub(super) target: usize,
}

/// The ACL that an import file has for the source node at `path`, instead of the node's own.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct AclOverride {
    pub(super) path: String,
    pub(super) acl: Vec<Acl>,
}

/// A command, its servers, and their nodes before it runs.
pub(super) struct Case {
    /// The source and the target may be the same server.
    pub(super) source_server: Arc<TestServer>,
    pub(super) target_server: Arc<TestServer>,
    pub(super) source_before: Nodes,
    pub(super) target_before: Nodes,
    /// Absolute paths, without a chroot.
    pub(super) source: String,
    pub(super) target: String,
    pub(super) command: Command,
    /// The `--auth` option of the command. Empty for an anonymous user.
    pub(super) credentials: &'static str,
    /// Keeps the sessions open that own the trees' ephemeral nodes.
    pub(super) _ephemeral_owners: Vec<Client>,
}

impl Case {
    /// Returns whether the super user can run the command again to complete it.
    pub(super) fn is_repeatable(&self) -> bool {
        // The server replaces an `auth` entry with the caller's identity, so the super user would
        // store a different ACL than the first run.
        let has_no_auth_entry = |acl: &[Acl]| !acl.iter().any(|entry| entry_text(entry).starts_with("auth:"));
        match &self.command {
            Command::Import { overwrites, acl_override: AclOverride { acl, .. }, .. }
            | Command::Upload { overwrites, acl, .. } => *overwrites && has_no_auth_entry(acl),
            command => matches!(command, Command::Mirror { .. } | Command::Copy { overwrites: true, .. }),
        }
    }

    /// Returns the command line, for these addresses of the two servers.
    pub(super) fn command_line(&self, [source_address, target_address]: [SocketAddr; 2], credentials: &str) -> String {
        let Self { source, target, .. } = self;
        let flag = |is_set: &bool, flag| if *is_set { flag } else { "" };
        let entries = |acl: &[Acl], separator| acl.iter().map(entry_text).collect::<Vec<_>>().join(separator);
        // The cases confirm all changes, or most of them would end before their first write.
        let options = format!("--max-size {MAX_SIZE} --yes {credentials}");
        let command = match &self.command {
            Command::Mirror { chroots: Some(depths) } => {
                let (source_chroot, source) = split_chroot(source, depths.source);
                let (target_chroot, target) = split_chroot(target, depths.target);
                return format!(
                    "{options} -s {source_address}{source_chroot} mirror {source} {target} \
                     --delete --no-preserve-root --other {target_address}{target_chroot}"
                );
            }
            Command::Mirror { chroots: None } => format!("mirror --delete --no-preserve-root {source} {target}"),
            Command::Copy { is_recursive, overwrites } => {
                format!(
                    "cp --no-preserve-root {} {} {source} {target}",
                    flag(is_recursive, "-r"),
                    flag(overwrites, "--overwrite")
                )
            }
            Command::Import { file, overwrites, .. } => {
                format!("import --no-preserve-root {} {target} {file}", flag(overwrites, "--overwrite"))
            }
            Command::Upload { directory, overwrites, acl } => {
                let acl: String = acl.iter().map(|entry| format!(" --acl {}", entry_text(entry))).collect();
                format!(
                    "upload --no-preserve-root -p {} {} {target}{acl}",
                    flag(overwrites, "--overwrite"),
                    directory.display()
                )
            }
            Command::Download(directory) => format!("download --overwrite {source} {}", directory.display()),
            Command::Move => format!("mv {source} {target}"),
            Command::Remove => format!("rm --no-preserve-root -r {target}"),
            Command::SetAcls(acl) => format!("acl set --no-preserve-root -R {target} {}", entries(acl, " ")),
            Command::Set => format!("set {target} {DATA_ARGUMENT}"),
            Command::Create(acl) => format!("create -p {target} {DATA_ARGUMENT} --acl {}", entries(acl, " --acl ")),
        };
        // Without `--other`, the source and the target are on the same server.
        format!("{options} -s {source_address} {command}")
    }
}

impl fmt::Display for Case {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let now = nodes_of(&self.target_server);
        for (title, nodes) in [("source", &self.source_before), ("target before", &self.target_before), ("now", &now)] {
            writeln!(f, "{title}:")?;
            for NodeInfo { path, data, stat, acl, .. } in nodes.values() {
                let acl: Vec<_> = acl.iter().map(entry_text).collect();
                // Show only the length and the first few bytes, to keep the line short.
                let data = data.as_ref().map(|data| (data.len(), data.slice(..data.len().min(6))));
                writeln!(f, "  {path} {data:?} {acl:?} owner {} cversion {}", stat.ephemeral_owner, stat.cversion)?;
            }
        }
        Ok(())
    }
}

/// Splits a path into a chroot of at most `depth` components and the rest. For example,
/// `split_chroot("/a/b", 1)` is `("/a", "/b")`.
fn split_chroot(path: &str, depth: usize) -> (&str, &str) {
    let chroot_len = match path.match_indices('/').nth(depth) {
        Some((slash_index, _)) => slash_index,
        None => path.trim_end_matches('/').len(),
    };
    let (chroot, rest) = path.split_at(chroot_len);
    (chroot, if rest.is_empty() { "/" } else { rest })
}
