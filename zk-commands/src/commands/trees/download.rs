//! Copies a tree to a directory: `download`.

use std::{
    collections::HashMap,
    fs::{self, File},
    io::{self, ErrorKind, Write},
    path::{Component, Path, PathBuf},
};

use clap::Args;
use serde_json::json;
use zk_proto::acl::Perms;

use super::upload::DATA_FILE;
use crate::{
    failure::{About, Exit, Failure},
    input::node_path::NodePath,
    note::note,
    options::Options,
    platform,
    session::{self, Session},
    tree::{
        acl_entries::grants_anyone,
        acls::AclOptions,
        progress::Progress,
        rebase::relative_path,
        reserved::Reserved,
        walk::{Position, skip_unreadable, walk_tree},
    },
    unfinished::{self, CompletedCount},
};

/// Copy a tree to a directory, with a file or directory for each node
///
/// A node with children becomes a directory, with its data in the file zknode.data, as in Solr's
/// tools. Ephemeral nodes, /zookeeper and ACLs are left out. No file is deleted,
/// and no symbolic link in the directory is followed. A node that cannot be a file is reported, and
/// the others are written. So is the second of two nodes whose names are the same to the disk, as
/// when it ignores case. "zk upload" does the reverse.
///
/// A replaced file keeps its owner, its group and its permissions. If a node is not world-readable,
/// its new file or directory is accessible only to the current user, and a replaced file only to
/// its owner and group. On Windows, all files get the permissions of their directory instead.
#[derive(Args, Debug)]
pub(crate) struct Download {
    /// The root of the tree
    path: NodePath,

    /// The directory for that node. It is created if it does not exist
    #[arg(value_name = "DIR", value_hint = clap::ValueHint::DirPath)]
    directory: PathBuf,

    /// Replace existing files. Without this option, the directory must be empty
    #[arg(long)]
    overwrite: bool,

    #[command(flatten)]
    acl_options: AclOptions,
}

/// The parts of a node that its file stores.
#[derive(Clone, Copy)]
struct FileContents<'a> {
    data: &'a [u8],
    /// Whether some clients may not read the node.
    is_private: bool,
}

struct WrittenNode {
    node_path: String,
    file: PathBuf,
    /// With `--overwrite`, what this run has written into the node's directory, by file id. Names
    /// would not do: only the disk knows which cases and Unicode spellings it takes for the same.
    entries: HashMap<(u64, u64), PathBuf>,
}

impl WrittenNode {
    fn record_entry(&mut self, file: &Path) {
        self.entries.extend(platform::file_id(file).map(|id| (id, file.to_owned())));
    }

    fn has_written(&self, file: &Path) -> bool {
        let Ok(id) = platform::file_id(file) else { return false };
        let Some(earlier) = self.entries.get(&id) else { return false };
        // Not every file system has unique ids. If the directory lists both names, they are two files.
        let listed = fs::read_dir(&self.file).into_iter().flatten().flatten().map(|entry| entry.path());
        listed.filter(|path| path == file || path == earlier).count() < 2
    }
}

impl Download {
    pub(crate) fn run(self, options: &Options) -> Result<(), Failure> {
        if !self.overwrite && fs::read_dir(&self.directory).is_ok_and(|mut entries| entries.next().is_some()) {
            let message = "the directory is not empty (--overwrite replaces its files)";
            return Err(Failure::new(Exit::Conflict, message).about(self.directory.display()));
        }
        let describe_early_end = |written| format!("{written} nodes were written, and the directory lacks the others");
        session::run(options, |session| {
            unfinished::count_and_report(describe_early_end, |written| self.copy(session, options, written))
        })
    }

    /// Walks the tree depth-first, writes each node, and counts it in `written`. Fails if it cannot
    /// write the root. If another write fails, reports that and skips the subtree.
    fn copy(&self, session: &mut Session, options: &Options, written: &CompletedCount) -> Result<(), Failure> {
        let mut progress = Progress::of_walk("downloading", session, &self.path);
        let walk = walk_tree(&session.client, session, &self.path)?;
        let walk = walk.filter(Reserved::in_tree(session, &self.path)?.filter());
        let reader = session.clone_for_reading(options);
        let walked_nodes = self.acl_options.read_contents(&reader, walk, &self.path, true);
        let mut nodes = skip_unreadable(walked_nodes, session).peekable();
        // The current node's ancestors, indexed by depth.
        let mut ancestors: Vec<WrittenNode> = Vec::new();
        let mut ephemeral = 0_u64;
        let mut private = 0_u64;
        while let Some(found) = nodes.next() {
            let (Position { path, depth, .. }, source) = found?;
            progress.step();
            ancestors.truncate(depth);
            if ancestors.len() < depth {
                // An ancestor could not be written, which has been reported.
                continue;
            }
            // The root is written even if it is ephemeral, because the user has named it.
            if source.is_ephemeral() && depth > 0 {
                ephemeral += 1;
                continue;
            }
            let is_private = source.acl.as_deref().is_some_and(|acl| !grants_anyone(acl, Perms::READ));
            let contents = FileContents { data: source.node.data.as_deref().unwrap_or_default(), is_private };
            // Peek at the next node too: a child may have been created after the stat was read.
            let mut next_is_child = || matches!(nodes.peek(), Some(Ok((next, _))) if next.depth > depth);
            let is_directory = source.node.stat.num_children > 0 || next_is_child();
            let file = if let Some(parent) = ancestors.last() {
                match self.write_child(parent, &path, contents, is_directory) {
                    Ok(file) => file,
                    Err(failure) => {
                        report_skipped(session, failure, is_directory);
                        continue;
                    }
                }
            } else {
                self.write_root(contents)?;
                self.directory.clone()
            };
            written.add_one();
            private += u64::from(is_private);
            let mut node = WrittenNode { node_path: path, file, entries: HashMap::new() };
            if self.overwrite {
                if let Some(parent) = ancestors.last_mut() {
                    parent.record_entry(&node.file);
                }
                if is_directory && !contents.data.is_empty() {
                    node.record_entry(&node.file.join(DATA_FILE));
                }
            }
            ancestors.push(node);
        }
        drop(progress);
        print_notes(ephemeral, private);
        session.output.print_if_json(|| json!({ "path": &*self.path, "written": written.count() }))
    }

    fn write_root(&self, contents: FileContents<'_>) -> Result<(), Failure> {
        if !self.directory.is_dir() {
            let created = self.directory.parent().map_or(Ok(()), fs::create_dir_all);
            created.and_then(|()| create_directory(&self.directory, contents)).about(self.directory.display())?;
        }
        self.write_data_file(&self.directory, contents)
    }

    /// Writes a node into its parent's directory, and returns its file or directory.
    fn write_child(
        &self,
        parent: &WrittenNode,
        path: &str,
        contents: FileContents<'_>,
        is_directory: bool,
    ) -> Result<PathBuf, Failure> {
        let file = file_for_node(path, &parent.node_path, &parent.file)?;
        if self.overwrite && parent.has_written(&file) {
            return Err(file_failure(ErrorKind::AlreadyExists.into(), &file));
        }
        let is_existing_directory = fs::symlink_metadata(&file).is_ok_and(|existing| existing.is_dir());
        if is_existing_directory && self.overwrite {
            // Keep the directory even if the node has no children, because `zk upload` turns an
            // empty directory into such a node.
            self.write_data_file(&file, contents)?;
        } else if is_directory {
            create_directory(&file, contents).map_err(|error| file_failure(error, &file))?;
            self.write_data_file(&file, contents)?;
        } else {
            self.write_file(&file, contents)?;
        }
        Ok(file)
    }

    /// Writes a directory node's data to [`DATA_FILE`]. Creates no new file for empty data.
    fn write_data_file(&self, directory: &Path, contents: FileContents<'_>) -> Result<(), Failure> {
        let file = directory.join(DATA_FILE);
        if contents.data.is_empty() && fs::symlink_metadata(&file).is_err() {
            Ok(())
        } else {
            self.write_file(&file, contents)
        }
    }

    /// Writes a file without following a link. An existing file is replaced as a whole, and keeps
    /// its owner and permissions.
    fn write_file(&self, file: &Path, contents: FileContents<'_>) -> Result<(), Failure> {
        let written = match fs::symlink_metadata(file) {
            Ok(existing) if self.overwrite && existing.is_file() => replace_file(file, &existing, contents),
            _ => create_file(file, contents),
        };
        written.map_err(|error| file_failure(error, file))
    }
}

fn report_skipped(session: &Session, failure: Failure, is_directory: bool) {
    let failure = if is_directory { failure.with_note("the nodes below it are left out too") } else { failure };
    session.failures.report(failure);
}

fn print_notes(ephemeral: u64, private: u64) {
    if ephemeral > 0 {
        note(format_args!("zk: {ephemeral} ephemeral nodes were left out"));
    }
    if private > 0 {
        let access = if cfg!(unix) {
            "their new files are only for this user, replaced files only for their owner and group"
        } else {
            "their files are not, because on Windows they get the permissions of their directory"
        };
        note(format_args!(
            "zk: {private} nodes are protected: {access}, and \"zk upload\" needs --acl to protect them again"
        ));
    }
}

fn create_file(file: &Path, contents: FileContents<'_>) -> io::Result<()> {
    let mut new = if contents.is_private { platform::private_file(file)? } else { File::create_new(file)? };
    new.write_all(contents.data)
}

/// Writes a temporary file with the old file's metadata, and renames it over the old file.
fn replace_file(file: &Path, existing: &fs::Metadata, contents: FileContents<'_>) -> io::Result<()> {
    let directory = file.parent().unwrap_or(Path::new("."));
    let (mut new, temporary) = tempfile::Builder::new().prefix(".zk-download-").tempfile_in(directory)?.into_parts();
    platform::copy_owner(existing, &new)?;
    #[cfg(target_os = "linux")]
    platform::copy_acl(file, &new)?;
    let permissions = existing.permissions();
    new.set_permissions(if contents.is_private { platform::without_others(permissions) } else { permissions })?;
    // The data comes last, because the old file's POSIX ACL may let other users read.
    new.write_all(contents.data)?;
    drop(new);
    Ok(temporary.persist(file)?)
}

fn create_directory(directory: &Path, contents: FileContents<'_>) -> io::Result<()> {
    if contents.is_private { platform::private_directory(directory) } else { fs::create_dir(directory) }
}

fn file_failure(error: io::Error, file: &Path) -> Failure {
    let failure = match error.kind() {
        ErrorKind::AlreadyExists => Failure::new(Exit::Conflict, "a link or another file is in the way"),
        _ => error.into(),
    };
    failure.about(file.display())
}

/// Returns the file for the node `path` inside `directory`. The node's name comes from the server
/// and is untrusted: it must be a single path component, so that it cannot escape the directory.
fn file_for_node(path: &str, parent: &str, directory: &Path) -> Result<PathBuf, Failure> {
    let name = relative_path(path, parent).and_then(|below| below.strip_prefix('/')).unwrap_or_default();
    let is_one_name = Path::new(name).components().eq([Component::Normal(name.as_ref())]);
    if !is_one_name || name == DATA_FILE || (cfg!(windows) && is_special_on_windows(name)) {
        return Err(Failure::new(Exit::Other, "no file can have the name of this node").about(path));
    }
    Ok(directory.join(name))
}

/// Returns whether Windows treats `name` as a device (`NUL`) or an alternate data stream (`a:b`),
/// or would strip its trailing dot or space.
fn is_special_on_windows(name: &str) -> bool {
    let stem = name.split('.').next().unwrap_or_default().trim_end().to_ascii_uppercase();
    let is_port = |kind| {
        stem.strip_prefix(kind)
            .is_some_and(|number| number.chars().count() == 1 && number.chars().all(char::is_numeric))
    };
    name.contains(':')
        || name.ends_with(['.', ' '])
        || matches!(&*stem, "CON" | "PRN" | "AUX" | "NUL" | "CONIN$" | "CONOUT$")
        || is_port("COM")
        || is_port("LPT")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_name_from_a_server_leads_out_of_the_directory() {
        for name in ["..", ".", "", "../x", "/etc/x", "a/../..", "a/", "a/.", DATA_FILE] {
            assert!(file_for_node(&format!("/t/{name}"), "/t", Path::new("out")).is_err(), "{name}");
        }
        assert_eq!(file_for_node("/..a", "/", Path::new("out")).unwrap(), Path::new("out").join("..a"));
    }

    #[test]
    fn a_second_directory_entry_with_the_same_id_is_no_collision() {
        let directory = std::env::temp_dir().join(format!("zk-same-id-{}", std::process::id()));
        let [first, second] = ["first", "second"].map(|name| directory.join(name));
        fs::create_dir(&directory).unwrap();
        fs::write(&first, "").unwrap();
        fs::hard_link(&first, &second).unwrap();
        let mut parent = WrittenNode { node_path: "/".into(), file: directory.clone(), entries: HashMap::new() };

        parent.record_entry(&first);

        assert!(parent.has_written(&first));
        assert!(!parent.has_written(&second));
        fs::remove_dir_all(directory).unwrap();
    }

    #[test]
    fn devices_and_streams_of_windows_are_recognized() {
        assert!(["nul", "Con.txt", "com1", "a:b", ".. ", "..."].into_iter().all(is_special_on_windows));
        assert!(!["config", "coma", "schema.xml"].into_iter().any(is_special_on_windows));
    }
}
