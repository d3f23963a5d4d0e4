//! Generates a test case from a seed: random trees on one or two servers, and a `zk` command.

use std::{fmt, net::SocketAddr};

use zk_blocking::{
    CreateMode,
    acl::{Perms, digest_id},
    path,
};
use zk_testing::sim::Rng;

use crate::{
    prelude::*,
    server_files::empty_folder,
    writes::{BOB, EVE, SUPER, connect_as, entry_text, strict_server},
};

/// The `--max-size` of every command: the largest request, in bytes.
const MAX_SIZE: u64 = 2048;

/// Draws the parts of a case.
pub(super) struct Random(pub(super) Rng);

impl Random {
    pub(super) fn below(&mut self, end: u64) -> u64 {
        self.0.number() % end
    }

    pub(super) fn pick<'a, T>(&mut self, from: &'a [T]) -> &'a T {
        &from[self.below(from.len() as u64) as usize]
    }

    fn command_kind(&mut self) -> CommandKind {
        match self.below(25) {
            0..3 => CommandKind::MirrorBetweenServers,
            3..5 => CommandKind::MirrorWithChroots,
            5..7 => CommandKind::Mirror,
            7..10 => CommandKind::Copy,
            10..13 => CommandKind::Import,
            13 => CommandKind::Remove,
            14 => CommandKind::SetAcls,
            15 => CommandKind::CreateOrSet,
            16..19 => CommandKind::Move,
            19..23 => CommandKind::Upload,
            23.. => CommandKind::Download,
        }
    }

    fn acl(&mut self) -> Vec<Acl> {
        let user = |name, perms| Acl::digest(perms, &digest_id(name, "pw"));
        match self.below(12) {
            0 | 1 => vec![user("bob", Perms::ALL)],
            2 => vec![user("bob", Perms::ALL), Acl::anyone(Perms::READ)],
            3 => vec![user("eve", Perms::ALL), user("bob", Perms::READ | Perms::ADMIN)],
            4 | 5 => vec![Acl::anyone(Perms::READ | Perms::ADMIN)],
            6 => vec![Acl::ip(Perms::ALL, "127.0.0.0/8")],
            _ => Acl::open(),
        }
    }

    /// Returns an ACL as an operator gives it, which the server may refuse.
    fn operator_acl(&mut self) -> Vec<Acl> {
        match self.below(8) {
            0 | 1 => Acl::creator_all(),
            2 => Acl::creator_all_others_read(),
            3 => vec![Acl::anyone(Perms::READ), Acl::new(Perms::ALL, "digest", "no-hash")],
            _ => self.acl(),
        }
    }

    fn data(&mut self) -> String {
        match self.below(30) {
            // The request for such a node is just above or just below `MAX_SIZE`, depending on the
            // lengths of its path and ACL.
            0 => "x".repeat((MAX_SIZE - 40 - self.below(80)) as usize),
            other => format!("data-{}", other % 6),
        }
    }
}

/// A `Command` whose arguments are yet to be drawn.
#[derive(Clone, Copy, PartialEq)]
enum CommandKind {
    MirrorBetweenServers,
    MirrorWithChroots,
    Mirror,
    Copy,
    Import,
    Remove,
    SetAcls,
    CreateOrSet,
    Move,
    Upload,
    Download,
}

pub(super) type Nodes = BTreeMap<String, NodeInfo>;

pub(super) fn nodes_of(server: &TestServer) -> Nodes {
    server.dump("/").into_iter().map(|node| (node.path.clone(), node)).collect()
}

#[derive(Clone, Debug, PartialEq)]
pub(super) enum Command {
    /// With `chroots`, the target has its own connect string (`--other`). The numbers are the
    /// chroot depths of source and target: depth 1 turns `/a/b` into the chroot `/a` and the path
    /// `/b`.
    Mirror {
        chroots: Option<[usize; 2]>,
    },
    Copy {
        is_recursive: bool,
        overwrites: bool,
    },
    /// Imports a file that has the source tree, with another ACL for one node.
    Import {
        file: String,
        overwrites: bool,
        /// The path of that node, and its ACL in the file.
        given: (String, Vec<Acl>),
    },
    /// Uploads a directory that has the source tree.
    Upload {
        directory: PathBuf,
        overwrites: bool,
        acl: Vec<Acl>,
    },
    /// Downloads the source tree into a directory with an older file.
    Download(PathBuf),
    Move,
    Remove,
    SetAcls(Vec<Acl>),
    Set,
    Create(Vec<Acl>),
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
    /// The owners of the ephemeral nodes.
    _clients: Vec<Client>,
}

impl Case {
    pub(super) fn new(seed: u64) -> Self {
        let random = &mut Random(Rng::new(seed));
        let mut clients = Vec::new();
        let mut start = |random: &mut Random| {
            let server = Arc::new(strict_server().0);
            let client = connect_as(&server.connect_string(), "super:test");
            create_random_tree(&client, random, "/", 3);
            clients.push(client);
            server
        };
        let kind = random.command_kind();
        let source_server = start(random);
        let target_server =
            if kind == CommandKind::MirrorBetweenServers { start(random) } else { source_server.clone() };
        let source_before = nodes_of(&source_server);
        let target_before = nodes_of(&target_server);
        let mut source = near_the_root(random, &source_before);
        let mut target = near_the_root(random, &target_before);
        if random.below(3) == 0 {
            target = path::join(&target, "new");
        }
        let overwrites = random.below(4) > 0;
        let command = match kind {
            CommandKind::MirrorBetweenServers | CommandKind::MirrorWithChroots => {
                Command::Mirror { chroots: Some([0; 2].map(|_| random.below(3) as usize)) }
            }
            CommandKind::Mirror => Command::Mirror { chroots: None },
            CommandKind::Copy => Command::Copy { is_recursive: random.below(5) > 0, overwrites },
            CommandKind::Import => {
                let paths: Vec<_> = source_before.keys().filter(|path| is_within(path, &source)).collect();
                let given = ((*random.pick(&paths)).clone(), random.operator_acl());
                Command::Import { file: write_export_file(&source_before, &source, &given), overwrites, given }
            }
            CommandKind::Move => {
                // `mv` refuses a tree with an ephemeral node, as most trees near the root are. So
                // pick the source at any depth.
                source = random.pick(&Vec::from_iter(copyable_nodes(&source_before, "/"))).1.path.clone();
                // `mv` has no `--overwrite`. Reuse that draw to mostly choose an unused target.
                if overwrites {
                    target = "/new".into();
                }
                Command::Move
            }
            CommandKind::Upload => {
                let acl = if random.below(3) == 0 { Vec::new() } else { random.operator_acl() };
                Command::Upload { directory: write_upload_directory(&source_before, &source), overwrites, acl }
            }
            CommandKind::Download => {
                let directory = empty_folder("random-download");
                fs::write(directory.join("older"), "kept").unwrap();
                Command::Download(directory)
            }
            CommandKind::Remove => Command::Remove,
            CommandKind::SetAcls => Command::SetAcls(random.acl()),
            // The draw for `overwrites` chooses between two commands.
            CommandKind::CreateOrSet if overwrites => Command::Create(random.acl()),
            CommandKind::CreateOrSet => Command::Set,
        };
        let credentials = *random.pick(&["", BOB, BOB, EVE, SUPER, SUPER]);
        Self {
            source_server,
            target_server,
            source_before,
            target_before,
            source,
            target,
            command,
            credentials,
            _clients: clients,
        }
    }

    /// Returns whether the super user can run the command again to complete it.
    pub(super) fn is_repeatable(&self) -> bool {
        // With other credentials, `auth` would mean another ACL.
        let has_no_auth_entry = |acl: &[Acl]| !acl.iter().any(|entry| entry_text(entry).starts_with("auth:"));
        match &self.command {
            Command::Import { overwrites, given: (_, acl), .. } | Command::Upload { overwrites, acl, .. } => {
                *overwrites && has_no_auth_entry(acl)
            }
            command => matches!(command, Command::Mirror { .. } | Command::Copy { overwrites: true, .. }),
        }
    }

    /// Returns the command line, for these addresses of the two servers.
    pub(super) fn line(&self, [first, second]: [SocketAddr; 2], credentials: &str) -> String {
        let Self { source, target, .. } = self;
        let flag = |is_set: &bool, flag| if *is_set { flag } else { "" };
        let entries = |acl: &[Acl], between| acl.iter().map(entry_text).collect::<Vec<_>>().join(between);
        let credentials = format!("--max-size {MAX_SIZE} {credentials}");
        let command = match &self.command {
            Command::Mirror { chroots: Some([source_depth, target_depth]) } => {
                let (source_chroot, source) = split_chroot(source, *source_depth);
                let (target_chroot, target) = split_chroot(target, *target_depth);
                return format!(
                    "{credentials} -s {first}{source_chroot} mirror {source} {target} --other {second}{target_chroot}"
                );
            }
            Command::Mirror { chroots: None } => format!("mirror {source} {target}"),
            Command::Copy { is_recursive, overwrites } => {
                format!("cp {} {} {source} {target}", flag(is_recursive, "-r"), flag(overwrites, "--overwrite"))
            }
            Command::Import { file, overwrites, .. } => {
                format!("import {} {target} {file}", flag(overwrites, "--overwrite"))
            }
            Command::Upload { directory, overwrites, acl } => {
                let acl: String = acl.iter().map(|entry| format!(" --acl {}", entry_text(entry))).collect();
                format!("upload -p {} {} {target}{acl}", flag(overwrites, "--overwrite"), directory.display())
            }
            Command::Download(directory) => format!("download --overwrite {source} {}", directory.display()),
            Command::Move => format!("mv {source} {target}"),
            Command::Remove => format!("rm -r {target}"),
            Command::SetAcls(acl) => format!("acl set -R {target} {}", entries(acl, " ")),
            Command::Set => format!("set {target} given"),
            Command::Create(acl) => format!("create -p {target} given --acl {}", entries(acl, " --acl ")),
        };
        format!("{credentials} -s {first} {command}")
    }
}

impl fmt::Display for Case {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let now = nodes_of(&self.target_server);
        for (title, nodes) in [("source", &self.source_before), ("target before", &self.target_before), ("now", &now)] {
            writeln!(f, "{title}:")?;
            for NodeInfo { path, data, stat, acl, .. } in nodes.values() {
                let acl: Vec<_> = acl.iter().map(entry_text).collect();
                let data = data.as_ref().map(|data| (data.len(), data.slice(..data.len().min(6))));
                writeln!(f, "  {path} {data:?} {acl:?} owner {} cversion {}", stat.ephemeral_owner, stat.cversion)?;
            }
        }
        Ok(())
    }
}

/// Creates a random tree of up to `levels` levels. Every level uses the same names, so that a copy
/// often meets existing nodes at its target.
fn create_random_tree(client: &Client, random: &mut Random, parent: &str, levels: u32) {
    // Each name is drawn with a chance of 1 in `one_in`.
    for (name, one_in) in [("a", 1), ("b", 1), ("zookeeper", 8), ("n-", 4), ("n-", 4)] {
        let is_skipped = random.below(one_in) > 0 || (parent != "/" && random.below(4) == 0);
        let is_reserved = parent == "/" && name == "zookeeper";
        if is_skipped || is_reserved {
            continue;
        }
        let mode = match name {
            "n-" => CreateMode::PersistentSequential,
            _ if parent != "/" && random.below(8) == 0 => CreateMode::Ephemeral,
            _ => CreateMode::Persistent,
        };
        let path = path::join(parent, name);
        let data = random.data();
        let acl = random.acl();
        let (path, _) = client.create(&path, data.as_bytes()).mode(mode).acl(&acl).wait().unwrap();
        // Delete half of the sequential nodes, which leaves gaps in the sequence numbers.
        if name == "n-" && random.below(2) == 0 {
            client.delete(&path).wait().unwrap();
        } else if levels > 1 && mode == CreateMode::Persistent {
            create_random_tree(client, random, &path, levels - 1);
        }
    }
}

/// Picks an existing path of at most two components, outside `/zookeeper`.
fn near_the_root(random: &mut Random, nodes: &Nodes) -> String {
    let depth = *random.pick(&[1, 1, 2]);
    let is_near = |path: &&String| path.matches('/').count() <= depth && !is_within(path, "/zookeeper");
    (*random.pick(&nodes.keys().filter(is_near).collect::<Vec<_>>())).clone()
}

pub(super) fn is_within(path: &str, root: &str) -> bool {
    relative(path, root).is_some()
}

/// Returns the path below a root: empty for the root itself.
pub(super) fn relative<'a>(path: &'a str, root: &str) -> Option<&'a str> {
    let below = path.trim_end_matches('/').strip_prefix(root.trim_end_matches('/'))?;
    (below.is_empty() || below.starts_with('/')).then_some(below)
}

/// Returns the persistent nodes of a tree, by their relative paths.
pub(super) fn copyable_nodes<'a>(nodes: &'a Nodes, root: &'a str) -> impl Iterator<Item = (&'a str, &'a NodeInfo)> {
    let is_copied = |node: &&NodeInfo| node.stat.ephemeral_owner.0 == 0 && !is_within(&node.path, "/zookeeper");
    nodes.values().filter(is_copied).filter_map(move |node| Some((relative(&node.path, root)?, node)))
}

/// Returns whether a node has children that are copied.
fn is_directory(nodes: &Nodes, path: &str) -> bool {
    copyable_nodes(nodes, path).count() > 1
}

/// Writes the tree at `root` to a directory for `zk upload`, and returns the directory.
fn write_upload_directory(nodes: &Nodes, root: &str) -> PathBuf {
    let directory = empty_folder("random-upload");
    for (below, node) in copyable_nodes(nodes, root) {
        let mut file = directory.join(below.trim_start_matches('/'));
        if below.is_empty() || is_directory(nodes, &node.path) {
            fs::create_dir_all(&file).unwrap();
            // A node that becomes a directory keeps its own data in this file.
            file.push("zknode.data");
        }
        fs::write(file, node.data.as_deref().unwrap()).unwrap();
    }
    directory
}

/// Writes the tree at `root` to a file for `zk import`, and returns the file's path. The node at
/// `given_path` gets the ACL `given`.
fn write_export_file(nodes: &Nodes, root: &str, (given_path, given): &(String, Vec<Acl>)) -> String {
    let entry = |(below, node): (&str, &NodeInfo)| {
        let data = node.data.as_deref().map(String::from_utf8_lossy);
        let acl: Vec<_> = if node.path == *given_path { given } else { &node.acl }.iter().map(entry_text).collect();
        json!({ "path": if below.is_empty() { "/" } else { below }, "data": data, "acl": acl })
    };
    temp_file("random", copyable_nodes(nodes, root).map(entry).collect::<Value>().to_string().as_bytes())
}

/// Splits a path into a chroot of at most `names` components and the rest. For example,
/// `split_chroot("/a/b", 1)` is `("/a", "/b")`.
fn split_chroot(path: &str, names: usize) -> (&str, &str) {
    let end = path.match_indices('/').nth(names).map_or(path.trim_end_matches('/').len(), |(at, _)| at);
    (&path[..end], if end == path.len() { "/" } else { &path[end..] })
}
