//! Generates a test case from a seed: random trees on one or two servers, and a `zk` command.

use zk_blocking::{
    CreateMode,
    acl::{Perms, digest_id},
    path,
};
use zk_testing::Rng;

use super::{
    case::{AclOverride, Case, ChrootDepths, Command, MAX_SIZE},
    tree::{Nodes, copyable_nodes, is_within, nodes_of},
};
use crate::{
    prelude::*,
    server_files::empty_folder,
    writes::{AUTH_AS_BOB, AUTH_AS_EVE, AUTH_AS_SUPER, connect_as, entry_text, server_with_super_user_and_quotas},
};

impl Case {
    pub(super) fn new(seed: u64) -> Self {
        let random = &mut Random(Rng::new(seed));
        let mut clients = Vec::new();
        let mut start_populated_server = |random: &mut Random| {
            let server = Arc::new(server_with_super_user_and_quotas().0);
            let client = connect_as(&server.connect_string(), "super:test");
            create_random_tree(&client, random, "/", 3);
            clients.push(client);
            server
        };
        let kind = random.command_kind();
        let source_server = start_populated_server(random);
        let target_server = if kind == CommandKind::MirrorBetweenServers {
            start_populated_server(random)
        } else {
            source_server.clone()
        };
        let source_before = nodes_of(&source_server);
        let target_before = nodes_of(&target_server);

        let mut source = pick_shallow_path(random, &source_before);
        let mut target = pick_shallow_path(random, &target_before);
        if random.below(3) == 0 {
            target = path::join(&target, "new");
        }

        // True in three cases of four. It selects `--overwrite` for `cp`, `import` and `upload`, an
        // unused target for `mv`, and `create` instead of `set`.
        let is_usual_variant = random.below(4) > 0;
        let command = match kind {
            CommandKind::MirrorBetweenServers | CommandKind::MirrorWithChroots => {
                let depths = ChrootDepths { source: random.below(3) as usize, target: random.below(3) as usize };
                Command::Mirror { chroots: Some(depths) }
            }
            CommandKind::Mirror => Command::Mirror { chroots: None },
            CommandKind::Copy => Command::Copy { is_recursive: random.below(5) > 0, overwrites: is_usual_variant },
            CommandKind::Import => {
                let acl_override = draw_acl_override(random, &source_before, &source);
                let file = write_export_file(&source_before, &source, &acl_override);
                Command::Import { file, overwrites: is_usual_variant, acl_override }
            }
            CommandKind::Move => {
                // `mv` refuses a tree with an ephemeral node, and most trees near the root have
                // one. So pick the source at any depth.
                let candidates: Vec<_> = copyable_nodes(&source_before, "/").map(|(_, node)| node).collect();
                source = random.pick(&candidates).path.clone();
                // `mv` has no `--overwrite`, so it needs an unused target to succeed.
                if is_usual_variant {
                    target = "/new".into();
                }
                Command::Move
            }
            CommandKind::Upload => {
                let acl = if random.below(3) == 0 { Vec::new() } else { random.possibly_invalid_acl() };
                Command::Upload {
                    directory: write_upload_directory(&source_before, &source),
                    overwrites: is_usual_variant,
                    acl,
                }
            }
            CommandKind::Download => {
                let directory = empty_folder("random-download");
                // The test later checks that the download has kept this unrelated file.
                fs::write(directory.join("older"), "kept").unwrap();
                Command::Download(directory)
            }
            CommandKind::Remove => Command::Remove,
            CommandKind::SetAcls => Command::SetAcls(random.acl()),
            CommandKind::CreateOrSet if is_usual_variant => Command::Create(random.acl()),
            CommandKind::CreateOrSet => Command::Set,
        };

        // `""` is an anonymous user. Repeated entries are twice as likely.
        let credentials = *random.pick(&["", AUTH_AS_BOB, AUTH_AS_BOB, AUTH_AS_EVE, AUTH_AS_SUPER, AUTH_AS_SUPER]);
        Self {
            source_server,
            target_server,
            source_before,
            target_before,
            source,
            target,
            command,
            credentials,
            _ephemeral_owners: clients,
        }
    }
}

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

    /// Draws an ACL that the server may refuse: a creator ACL needs an authenticated client, and a
    /// digest id needs the form `user:hash`.
    fn possibly_invalid_acl(&mut self) -> Vec<Acl> {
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

/// Creates a random tree of up to `levels` levels. Every level uses the same names, so that a copy
/// often meets existing nodes at its target.
fn create_random_tree(client: &Client, random: &mut Random, parent: &str, levels: u32) {
    // Each name is drawn with a chance of 1 in `one_in`. `n-` is the prefix of sequential nodes.
    // The name `zookeeper` is reserved only at the top level. Elsewhere, it is an ordinary node.
    for (name, one_in) in [("a", 1), ("b", 1), ("zookeeper", 8), ("n-", 4), ("n-", 4)] {
        let is_drawn = random.below(one_in) == 0;
        // Below the top level, a quarter of the drawn names is dropped again.
        let is_thinned_out = is_drawn && parent != "/" && random.below(4) == 0;
        let is_reserved = parent == "/" && name == "zookeeper";
        if !is_drawn || is_thinned_out || is_reserved {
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
fn pick_shallow_path(random: &mut Random, nodes: &Nodes) -> String {
    let depth = *random.pick(&[1, 1, 2]);
    let is_shallow = |path: &&String| path.matches('/').count() <= depth && !is_within(path, "/zookeeper");
    (*random.pick(&nodes.keys().filter(is_shallow).collect::<Vec<_>>())).clone()
}

/// Picks one node at or below `root`, and another ACL for it to have in the import file.
fn draw_acl_override(random: &mut Random, nodes: &Nodes, root: &str) -> AclOverride {
    let paths: Vec<_> = nodes.keys().filter(|path| is_within(path, root)).collect();
    AclOverride { path: (*random.pick(&paths)).clone(), acl: random.possibly_invalid_acl() }
}

/// Returns whether a node has copyable children. The count includes the node itself.
fn is_directory(nodes: &Nodes, path: &str) -> bool {
    copyable_nodes(nodes, path).count() > 1
}

/// Writes the tree at `root` to a directory for `zk upload`, and returns the directory.
fn write_upload_directory(nodes: &Nodes, root: &str) -> PathBuf {
    let directory = empty_folder("random-upload");
    for (relative_path, node) in copyable_nodes(nodes, root) {
        let mut file = directory.join(relative_path.trim_start_matches('/'));
        if relative_path.is_empty() || is_directory(nodes, &node.path) {
            fs::create_dir_all(&file).unwrap();
            // A node that becomes a directory keeps its own data in this file.
            file.push("zknode.data");
        }
        fs::write(file, node.data.as_deref().unwrap()).unwrap();
    }
    directory
}

/// Writes the tree at `root` to a file for `zk import`, and returns the file's path.
fn write_export_file(nodes: &Nodes, root: &str, acl_override: &AclOverride) -> String {
    let entry = |(relative_path, node): (&str, &NodeInfo)| {
        let data = node.data.as_deref().map(String::from_utf8_lossy);
        let acl = if node.path == acl_override.path { &acl_override.acl } else { &node.acl };
        let acl: Vec<_> = acl.iter().map(entry_text).collect();
        json!({ "path": if relative_path.is_empty() { "/" } else { relative_path }, "data": data, "acl": acl })
    };
    temp_file("random", copyable_nodes(nodes, root).map(entry).collect::<Value>().to_string().as_bytes())
}
