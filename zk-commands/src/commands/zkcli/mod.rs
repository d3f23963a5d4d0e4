//! The commands of zkCli, ZooKeeper's own shell, in `zk shell`.
//!
//! Commands that write nodes are translated to `zk` commands, so that the same checks apply:
//! `delete -v 3 /a` becomes `rm --version=3 -- /a`. Those without an equivalent run directly on the
//! session. Some need both: `ls -w` sets its watch directly, and lists with `zk ls`.

mod syntax;
mod translate;
mod watches;

use std::ffi::OsString;

use base64::{Engine, prelude::BASE64_STANDARD};
use serde_json::{Map, json};
use zk_blocking::Wait;
use zk_proto::{
    AuthInfo,
    code::{AddWatchMode, OpCode},
    record::Stat,
    request::GetData,
};

pub(crate) use syntax::replacement;
pub(super) use syntax::{Line, help, zkcli_only_names};
use watches::WatchKind;
pub(super) use watches::Watches;

use super::{nodes::read::print_stat, servers::server::print_config, trees::quota};
use crate::{
    failure::{About, Failure},
    input::node_path::NodePath,
    options::Options,
    output::{Output, json},
    session::{self, Session},
    tree::read_permission::ReadPermission,
};

/// A `zk` command line without the program name, such as `["rm", "--", "/a"]`.
type ZkCommand = Vec<OsString>;

impl Line {
    /// Runs the part of the line that has no `zk` equivalent, such as setting a watch. Returns the
    /// `zk` commands that do the rest.
    pub(crate) fn run(&self, options: &Options, watches: &mut Watches) -> Result<Vec<ZkCommand>, Failure> {
        session::run(options, |session| self.run_directly(session, watches))?;
        let mut commands = Vec::from_iter(self.translate()?);
        // In zkCli, `ls2` and the option `-s` of these commands also print the stat.
        if self.name == "ls2" || (self.has_option("s") && matches!(self.name, "ls" | "set" | "getAcl" | "setAcl")) {
            commands.push(self.stat_command());
        }
        Ok(commands)
    }

    /// Returns `zk stat` for this line's path, without options.
    fn stat_command(&self) -> ZkCommand {
        self.zk_command("stat", &[], [])
    }

    /// Adds to `failure` which `zk` command the line was translated to. The message may mention
    /// options of that command, which the user has not typed.
    pub(crate) fn explain(&self, failure: Failure, command: &[OsString]) -> Failure {
        match command.first().filter(|name| *name != self.name) {
            Some(name) => failure.with_note(format_args!("{} runs as \"zk {}\"", self.name, name.to_string_lossy())),
            None => failure,
        }
    }

    /// Returns whether a quota limit is named: soft (`-n` nodes, `-b` bytes) or hard (`-N`, `-B`).
    fn has_quota_limit(&self) -> bool {
        ["n", "b", "N", "B"].iter().any(|option| self.has_option(option))
    }

    fn run_directly(&self, session: &mut Session, watches: &mut Watches) -> Result<(), Failure> {
        let path = NodePath::new(&self.argument_text(0));
        let client = session.client.clone();
        match self.name {
            "get" => self.get(session, watches, &path)?,
            "ls" if self.has_option("w") => {
                let (_, _, watcher) = session.read(client.get_children(&path).watch()).about(&path)?;
                watches.add_one_shot(&path, WatchKind::Children, watcher);
            }
            // This is `stat -w`. A plain `stat` is a command of `zk`, and does not get here.
            "stat" => {
                let (_, watcher) = session.read(client.exists(&path).watch()).about(&path)?;
                watches.add_one_shot(&path, WatchKind::Data, watcher);
                // Warns if the session may not read the node, because the server may then withhold
                // its events.
                ReadPermission::new(session, &path).check()?;
            }
            "config" => self.get_config(session, watches)?,
            "addWatch" => self.add_watch(session, watches, &path)?,
            "removewatches" => {
                watches.remove(&path, self.selected_watch_kind())?;
            }
            "printwatches" => watches.are_silent = self.argument_text(0) != "on",
            "addauth" => {
                let secret = self.arguments.get(1).map_or(&[][..], |secret| secret.as_encoded_bytes());
                session::add_shared_auth(session, AuthInfo::new(&self.argument_text(0), secret))?;
            }
            "getEphemerals" => {
                let prefix = if self.arguments.is_empty() { "/" } else { &path };
                let mut paths =
                    session.read(client.get_ephemerals(prefix)).of_operation(OpCode::GetEphemerals).about(prefix)?;
                paths.sort();
                paths.iter().try_for_each(|path| {
                    session.output.print_json_or_text(|| json!({ "path": path }), || path.clone())
                })?;
            }
            "getAllChildrenNumber" => {
                let count = session
                    .read(client.get_all_children_number(&path))
                    .of_operation(OpCode::GetAllChildrenNumber)
                    .about(&path)?;
                session
                    .output
                    .print_json_or_text(|| json!({ "path": &*path, "descendants": count }), || count.to_string())?;
            }
            // Removes only the selected limits. A `delquota` without options removes the whole
            // quota, and is translated to `zk quota --delete`.
            "delquota" if self.has_quota_limit() => {
                let selected = quota::LimitSelection {
                    nodes: self.has_option("n"),
                    bytes: self.has_option("b"),
                    hard_nodes: self.has_option("N"),
                    hard_bytes: self.has_option("B"),
                };
                quota::remove_limits(session, &path, selected)?;
            }
            "close" => {
                watches.clear();
                session::close(&client)?;
            }
            _ => {}
        }
        Ok(())
    }

    fn get_config(&self, session: &mut Session, watches: &mut Watches) -> Result<(), Failure> {
        const PATH: &str = "/zookeeper/config";
        // The read always sets a watch, but the shell keeps the watcher only with `-w`.
        let (data, stat, watcher) = session.read(session.client.get_config().watch()).about(PATH)?;
        if self.has_option("w") {
            watches.add_one_shot(PATH, WatchKind::Data, watcher);
        }
        print_config(&mut session.output, &data, &stat)?;
        self.finish_data(&mut session.output, &data, &stat)?;
        Ok(())
    }

    /// Adds a persistent watch, and warns of watched nodes that it finds unreadable.
    fn add_watch(&self, session: &mut Session, watches: &mut Watches, path: &NodePath) -> Result<(), Failure> {
        let (mode, kind) = match self.option_value("m").map(str::to_uppercase).as_deref() {
            Some("PERSISTENT") => (AddWatchMode::Persistent, WatchKind::Persistent),
            None | Some("PERSISTENT_RECURSIVE") => (AddWatchMode::PersistentRecursive, WatchKind::Recursive),
            Some(_) => return Err(Failure::usage("the mode is PERSISTENT or PERSISTENT_RECURSIVE")),
        };
        let added = session.client.add_watch(path, mode).timeout(session.request_timeout).wait();
        watches.add_persistent(path, kind, added.of_operation(OpCode::AddWatch).about(path)?);
        let mut permission = ReadPermission::new(session, path);
        permission.check()?;
        if kind == WatchKind::Recursive {
            permission.check_descendants(session)?;
        }
        Ok(())
    }

    /// Returns the kind of watch that an option of `removewatches` selects, or `None` for all.
    fn selected_watch_kind(&self) -> Option<WatchKind> {
        use WatchKind::{Children, Data, Persistent, Recursive};
        let kinds = [("c", Children), ("d", Data), ("p", Persistent), ("r", Recursive)];
        kinds.into_iter().find(|(option, _)| self.has_option(option)).map(|(_, kind)| kind)
    }

    /// Reads data and stat in one request, so that the version is that of the data.
    fn get(&self, session: &mut Session, watches: &mut Watches, path: &str) -> Result<(), Failure> {
        let node = if self.has_option("w") {
            let (node, watcher) = session.read(session.client.request_watched(GetData::new(path))).about(path)?;
            watches.add_one_shot(path, WatchKind::Data, watcher);
            node
        } else {
            session.read(session.client.request(GetData::new(path))).about(path)?
        };
        if session.output.is_json() {
            let mut object = Map::new();
            object.insert("path".into(), path.into());
            json::put_data(&mut object, node.data.as_deref());
            object.insert("stat".into(), json::stat(&node.stat));
            return session.output.value(&object.into());
        }
        let data = node.data.unwrap_or_default();
        let data = if self.has_option("b") {
            BASE64_STANDARD.encode(data).into()
        } else if self.has_option("x") {
            data.iter().map(|byte| format!("{byte:02x}")).collect::<String>().into()
        } else {
            data
        };
        session.output.data(&data)?;
        self.finish_data(&mut session.output, &data, &node.stat)
    }

    /// Ends the line of printed data, and prints the stat for `-s`.
    fn finish_data(&self, output: &mut Output, data: &[u8], stat: &Stat) -> Result<(), Failure> {
        if output.is_json() {
            return Ok(());
        }
        // On a terminal, `Output::data` has already added the newline.
        if !output.is_terminal() && !data.ends_with(b"\n") {
            output.line("")?;
        }
        if self.has_option("s") { print_stat(output, stat) } else { Ok(()) }
    }
}
