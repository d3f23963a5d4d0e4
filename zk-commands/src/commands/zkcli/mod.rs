//! The commands of zkCli, ZooKeeper's own shell, in `zk shell`.
//!
//! Commands that write nodes are translated to `zk` commands, so that the same checks apply:
//! `delete -v 3 /a` becomes `rm --version=3 -- /a`. Those without an equivalent run directly on the
//! session. Some need both: `ls -w` sets its watch directly, and lists with `zk ls`.
//!
//! A `Line` is one parsed zkCli command. `text(n)` returns its positional argument `n`, and
//! `value("v")` the value of its option `-v`.

mod syntax;
mod watches;

use std::ffi::OsString;

use base64::{Engine, prelude::BASE64_STANDARD};
use serde_json::{Map, json};
use zk_proto::{AuthInfo, code::AddWatchMode, record::Stat, request::GetData};

pub(crate) use syntax::replacement;
pub(super) use syntax::{Line, exclusive_names, help};
use watches::WatchKind;
pub(super) use watches::Watches;

use super::{nodes::read::print_stat, servers::server::print_config, trees::quota};
use crate::{
    failure::{About, Failure},
    input::node_path::NodePath,
    options::Options,
    output::{Output, json},
    platform,
    runtime::{CLOSE_TIMEOUT, Wait},
    session::{self, Session},
    tree::read_permission::ReadPermission,
};

/// The words of a command of `zk`.
type Words = Vec<OsString>;

impl Line {
    /// Runs the part of the line that has no `zk` equivalent, such as setting a watch. Returns the
    /// `zk` commands that do the rest.
    pub(crate) fn run(&self, options: &Options, watches: &mut Watches) -> Result<Vec<Words>, Failure> {
        session::run(options, |session| self.run_directly(session, watches))?;
        let mut commands = Vec::from_iter(self.translate()?);
        // In zkCli, `ls2` and the option `-s` of these commands also print the stat.
        if self.name == "ls2" || (self.has_option("s") && matches!(self.name, "ls" | "set" | "getAcl" | "setAcl")) {
            commands.push(self.command("stat", &[], []));
        }
        Ok(commands)
    }

    /// Adds to `failure` which `zk` command the line was translated to. The message may mention
    /// options of that command, which the user has not typed.
    pub(crate) fn explain(&self, failure: Failure, command: &[OsString]) -> Failure {
        match command.first().filter(|name| *name != self.name) {
            Some(name) => failure.with_note(format_args!("{} runs as \"zk {}\"", self.name, name.to_string_lossy())),
            None => failure,
        }
    }

    /// Returns the equivalent `zk` command, if there is one.
    fn translate(&self) -> Result<Option<Words>, Failure> {
        // zkCli's old syntax has a positional version: `set PATH DATA 3`, `delete PATH 3`.
        let version_at = |index: usize| self.arguments.get(index).map(|_| format!("--version={}", self.text(index)));
        Ok(Some(match self.name {
            "create" => {
                // The arguments are PATH [DATA] [ACL].
                let options = [("s", "-s"), ("e", "-e"), ("c", "-c"), ("t", "--ttl=")];
                let acl = self.arguments.get(2).map(|_| without_empty_entries(&self.text(2))).transpose()?;
                let mut words = self.command("create", &options, acl.map(|acl| format!("--acl={acl}")));
                words.extend(self.arguments.get(1).cloned());
                words
            }
            "set" => {
                let mut words = self.command("set", &[("v", "--version=")], version_at(2));
                words.push(if self.has_option("b") {
                    decode_base64(&self.text(1))?
                } else {
                    self.arguments[1].clone()
                });
                words
            }
            "setAcl" => {
                let mut words = self.command("acl set", &[("v", "--version="), ("R", "-R"), ("r", "-R")], []);
                words.push(without_empty_entries(&self.text(1))?.into());
                words
            }
            "delete" => self.command("rm", &[("v", "--version=")], version_at(1)),
            "deleteall" | "rmr" => self.command("rm -r", &[], []),
            "getAcl" => self.command("acl get", &[], []),
            "ls" | "ls2" => self.command("ls", &[("R", "-R"), ("r", "-R")], []),
            "stat" => self.command("stat", &[], []),
            "listquota" => self.command("quota", &[], []),
            "delquota" if !self.has_limit() => self.command("quota --delete", &[], []),
            "setquota" if !self.has_limit() => return Err(Failure::usage("no limit: add -n, -b, -N or -B")),
            "setquota" => {
                let limits = [("n", "--nodes="), ("b", "--bytes="), ("N", "--hard-nodes="), ("B", "--hard-bytes=")];
                self.command("quota", &limits, [])
            }
            "reconfig" => {
                let options = [("v", "--from="), ("add", "--join="), ("remove", "--leave="), ("members", "--members=")];
                self.command("reconfig", &options, [])
            }
            "version" => vec!["--version".into()],
            _ => return Ok(None),
        }))
    }

    /// Builds the `zk` command `name` for this line's path. `options` maps zkCli's option names to
    /// `zk`'s, as in `("v", "--version=")`.
    fn command(&self, name: &str, options: &[(&str, &str)], extra_options: impl IntoIterator<Item = String>) -> Words {
        let mut words: Words = name.split(' ').map(OsString::from).collect();
        for (zkcli_option, zk_option) in options {
            if let Some(value) = self.value(zkcli_option) {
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

    /// Returns whether a quota limit is named: soft (`-n` nodes, `-b` bytes) or hard (`-N`, `-B`).
    fn has_limit(&self) -> bool {
        ["n", "b", "N", "B"].iter().any(|option| self.has_option(option))
    }

    fn run_directly(&self, session: &mut Session, watches: &mut Watches) -> Result<(), Failure> {
        let path = NodePath::new(&self.text(0));
        let client = session.client.clone();
        match self.name {
            "get" => self.get(session, watches, &path)?,
            "ls" if self.has_option("w") => {
                let (_, _, watcher) = session.read(client.get_children(&path).watch()).about(&path)?;
                watches.add(&path, WatchKind::Children, watcher);
            }
            // `Line::parse` accepts `stat` only with `-w`.
            "stat" => {
                let (_, watcher) = session.read(client.exists(&path).watch()).about(&path)?;
                watches.add(&path, WatchKind::Data, watcher);
                // Warns if the session may not read the node, because the server may then withhold
                // its events.
                ReadPermission::new(session, &path).check()?;
            }
            "config" => self.get_config(session, watches)?,
            "addWatch" => self.add_watch(session, watches, &path)?,
            "removewatches" => {
                watches.remove(&path, self.selected_watch_kind())?;
            }
            "printwatches" => watches.are_silent = self.text(0) != "on",
            "addauth" => {
                let secret = self.arguments.get(1).map_or(&[][..], |secret| secret.as_encoded_bytes());
                session::add_shared_auth(session, AuthInfo::new(&self.text(0), secret))?;
            }
            "getEphemerals" => {
                let prefix = if self.arguments.is_empty() { "/" } else { &path };
                let mut paths = session.read(client.get_ephemerals(prefix)).about(prefix)?;
                paths.sort();
                paths.iter().try_for_each(|path| session.output.result(|| json!({ "path": path }), || path.clone()))?;
            }
            "getAllChildrenNumber" => {
                let count = session.read(client.get_all_children_number(&path)).about(&path)?;
                session.output.result(|| json!({ "path": &*path, "descendants": count }), || count.to_string())?;
            }
            "delquota" if self.has_limit() => {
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
                // If closing takes too long, the session expires on the server.
                _ = client.close().wait_timeout(CLOSE_TIMEOUT);
            }
            _ => {}
        }
        Ok(())
    }

    fn get_config(&self, session: &mut Session, watches: &mut Watches) -> Result<(), Failure> {
        const PATH: &str = "/zookeeper/config";
        let (data, stat, watcher) = session.read(session.client.get_config().watch()).about(PATH)?;
        if self.has_option("w") {
            watches.add(PATH, WatchKind::Data, watcher);
        }
        print_config(&mut session.output, &data, &stat)?;
        self.finish_data(&mut session.output, &data, &stat)?;
        Ok(())
    }

    /// Adds a persistent watch, and checks that the session may read what it covers.
    fn add_watch(&self, session: &mut Session, watches: &mut Watches, path: &NodePath) -> Result<(), Failure> {
        let (mode, kind) = match self.value("m").map(str::to_uppercase).as_deref() {
            Some("PERSISTENT") => (AddWatchMode::Persistent, WatchKind::Persistent),
            None | Some("PERSISTENT_RECURSIVE") => (AddWatchMode::PersistentRecursive, WatchKind::Recursive),
            Some(_) => return Err(Failure::usage("the mode is PERSISTENT or PERSISTENT_RECURSIVE")),
        };
        let added = session.client.add_watch(path, mode).timeout(session.request_timeout).wait();
        watches.add(path, kind, added.about(path)?);
        let mut permission = ReadPermission::new(session, path);
        if kind == WatchKind::Recursive {
            permission.check_tree(session)?;
        } else {
            permission.check()?;
        }
        Ok(())
    }

    /// Returns the kind of watch that an option of `removewatches` selects.
    fn selected_watch_kind(&self) -> Option<WatchKind> {
        use WatchKind::{Children, Data, Persistent, Recursive};
        let kinds = [("c", Children), ("d", Data), ("p", Persistent), ("r", Recursive)];
        kinds.into_iter().find(|(option, _)| self.has_option(option)).map(|(_, kind)| kind)
    }

    /// Reads data and stat in one request, so that the version is that of the data.
    fn get(&self, session: &mut Session, watches: &mut Watches, path: &str) -> Result<(), Failure> {
        let node = if self.has_option("w") {
            let (node, watcher) = session.read(session.client.request_watched(GetData::new(path))).about(path)?;
            watches.add(path, WatchKind::Data, watcher);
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
        let data = match (self.has_option("b"), self.has_option("x")) {
            (true, _) => BASE64_STANDARD.encode(data).into(),
            (_, true) => data.iter().map(|byte| format!("{byte:02x}")).collect::<String>().into(),
            _ => data,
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

/// Drops the empty entries of an access control list, which zkCli's scripts may have.
fn without_empty_entries(text: &str) -> Result<String, Failure> {
    let parts: Vec<_> = text.split(',').filter(|part| !part.trim().is_empty()).collect();
    if parts.is_empty() { Err(Failure::usage("the access control list is empty")) } else { Ok(parts.join(",")) }
}

fn decode_base64(base64: &str) -> Result<OsString, Failure> {
    let data = BASE64_STANDARD.decode(base64).map_err(|_| Failure::usage("the data is not Base64"))?;
    platform::os_string(data).map_err(Failure::usage)
}
