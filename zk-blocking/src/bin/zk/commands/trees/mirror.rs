//! Makes a tree equal to another one: `mirror`.

use std::{
    collections::BTreeSet,
    mem,
    time::{Duration, Instant},
};

use clap::Args;
use serde_json::json;
use zk_blocking::{
    AddWatchMode, Elapsed, End, Error, ErrorCode, Wait, WaitForEvents, WatchEnd, WatchedEvent, Watcher, request::Op,
    session::WatchedEventKind as Kind,
};

use super::diff::state;
use crate::{
    args::Options,
    commands::nodes::create::create_parents,
    failure::{About, Exit, Failure, ReadError},
    input::node_path::NodePath,
    interrupt,
    output::{change, note, progress::Progress},
    session,
    session::Session,
    tree::{
        bulk,
        compare::{Difference, TreeRoot, compare},
        creating::Node,
        rebase::{join_path, rebase, relative_path},
        walk::{Content, ContentRequest, is_reserved_node},
        writer::{MASKED_ACL, WriteOptions, Writer, has_masked_users},
    },
};

const AFTER_HELP: &str = "\
To move to another ensemble without losing data:
  1. zk -s OLD mirror / / --other NEW --follow     copies the tree, then its changes
  2. stop the programs that write to the old ensemble, then this command (Ctrl-C)
  3. zk -s OLD mirror / / --other NEW              copies the last changes; exit code 0: complete
  4. start the programs with the new servers

The copy has other versions and times of nodes, and the numbers of new sequential nodes start from
zero. Containers and nodes with a TTL become persistent nodes, because servers do not tell clients
their type. Ephemeral nodes belong to their sessions, and are neither copied nor deleted.";

/// The delay after a lost connection, and the shortest one between two comparisons of the trees.
const MIN_DELAY: Duration = Duration::from_secs(1);

/// The most changed nodes that are copied at the same time.
const MAX_BATCH: usize = 256;

/// Make a tree equal to another one, including deletions
///
/// Only differences are written. --dry-run prints them instead, as "zk diff TO FROM" does.
#[derive(Args, Debug)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct Mirror {
    /// The root of the tree to copy
    from: NodePath,

    /// The root of the tree to change
    to: NodePath,

    /// The servers of the second tree, if it is in another ensemble. They get the same credentials
    /// and TLS options
    #[arg(long, value_name = "SERVERS")]
    other: Option<String>,

    /// Print the changes without making them
    #[arg(short = 'n', long)]
    dry_run: bool,

    /// Continue to copy changes until interrupted
    #[arg(long, conflicts_with = "dry_run")]
    follow: bool,

    /// Do not copy access control lists: new nodes are open to all clients
    #[arg(long)]
    no_acl: bool,
}

/// The first tree, which is copied, and the second, which is made equal to it.
struct MirroredTrees<'a> {
    mirror: &'a Mirror,
    from: &'a Session,
    to: &'a Session,
}

/// How many nodes of the second tree were written and deleted.
#[derive(Clone, Copy, Default)]
struct ChangeCounts {
    written: u64,
    deleted: u64,
}

impl Mirror {
    pub(crate) fn run(self, options: &Options) -> Result<(), Failure> {
        let Self { from, to, .. } = &self;
        if self.other.is_none() && (relative_path(from, to).is_some() || relative_path(to, from).is_some()) {
            return Err(Failure::usage(format_args!("{from} and {to} overlap: one contains the other")));
        }
        session::run(options, |session| {
            let other = self.other.as_ref().map(|servers| session.connect_to(options, servers)).transpose()?;
            let from = session.with_own_output(options);
            let trees = MirroredTrees { mirror: &self, from: &from, to: other.as_ref().unwrap_or(&from) };
            if self.dry_run {
                return trees.compare(|difference| match difference {
                    Difference::MissingOrChanged { path, first, second } => {
                        change::print(&mut session.output, &path, second.as_ref().map(state), Some(state(&first)))
                    }
                    Difference::OnlyInSecond { path, second } => {
                        change::print(&mut session.output, &path, Some(state(&second)), None)
                    }
                });
            }
            if !self.follow {
                let ChangeCounts { written, deleted } = trees.copy_differences()?;
                let value = || json!({ "path": &**to, "written": written, "deleted": deleted });
                return session.output.result_in_json(value);
            }
            trees.follow()
        })
    }
}

impl MirroredTrees<'_> {
    /// Passes all differences to `on_difference`. Includes everything that was written to the first tree
    /// before the call.
    fn compare(&self, on_difference: impl FnMut(Difference) -> Result<(), Failure>) -> Result<(), Failure> {
        let Mirror { from, to, .. } = self.mirror;
        self.from.read(self.from.client.sync(from)).about(from)?;
        self.to.read(self.to.client.sync(to)).about(to)?;
        let exists = self.to.read(self.to.client.exists(to)).about(to)?.is_some();
        let second = exists.then_some(TreeRoot { session: self.to, path: to });
        compare(TreeRoot { session: self.from, path: from }, second, !self.mirror.no_acl, on_difference)
    }

    /// Compares all nodes, and writes or deletes those that differ.
    fn copy_differences(&self) -> Result<ChangeCounts, Failure> {
        let Mirror { from, to, no_acl, .. } = self.mirror;
        if **to != *"/" && self.to.read(self.to.client.exists(to)).about(to)?.is_none() {
            create_parents(self.to, to)?;
        }
        let mut progress = Progress::of_walk("comparing", self.from, from);
        let mut writer = Writer::new(self.to, WriteOptions::replacing(*no_acl));
        let mut only_in_second = Vec::new();
        let compared = self.compare(|difference| {
            progress.step();
            match difference {
                Difference::MissingOrChanged { path, first, .. } => {
                    writer.write(self.node(join_path(to, &path), first))
                }
                Difference::OnlyInSecond { path, .. } => {
                    only_in_second.push(join_path(to, &path));
                    Ok(())
                }
            }
        });
        let written = match compared {
            Ok(()) => writer.finish()?,
            Err(failure) => return Err(writer.finish_after(failure)),
        };
        drop(progress);
        // Children come after their parents.
        Ok(ChangeCounts { written, deleted: self.delete(only_in_second.into_iter().rev())? })
    }

    /// Returns the node to write. Reports it if its access control list cannot be copied
    /// completely.
    fn node(&self, path: String, content: Content) -> Node {
        if content.acl.as_deref().is_some_and(has_masked_users) {
            self.from.failures.report(Failure::new(Exit::NoAuth, MASKED_ACL).about(&path));
        }
        let may_have_children = content.node.stat.num_children > 0;
        Node { path, data: content.node.data, acl: content.acl, may_have_children }
    }

    fn delete(&self, paths: impl Iterator<Item = String>) -> Result<u64, Failure> {
        let mut deleted = 0;
        for written in bulk::apply(self.to, paths.map(|path| Op::delete(path, None))) {
            match written.result {
                Ok(_) => deleted += 1,
                Err(Error::Server(ErrorCode::NoNode)) => {}
                Err(error @ Error::Server(_)) => {
                    self.to.failures.report(Failure::from(error).about(written.op.path()));
                }
                Err(error) => return Err(Failure::from(error).about(written.op.path())),
            }
        }
        Ok(deleted)
    }

    /// Keeps the second tree equal to the first. Waits when there is no connection.
    fn follow(&self) -> Result<(), Failure> {
        loop {
            match self.copy_until_events_missed() {
                Err(failure) if failure.code() == Exit::Connection as u8 => {
                    interrupt::end_if_interrupted();
                    self.from.failures.print(failure);
                    _ = interrupt::wait(self.from.client.sleep(MIN_DELAY))?;
                }
                outcome => outcome?,
            }
        }
    }

    /// Makes the trees equal, and then copies changes until the watch has missed events.
    fn copy_until_events_missed(&self) -> Result<(), Failure> {
        let from = &self.mirror.from;
        // Set before the comparison, so that no change is missed.
        let watching = self.from.client.add_watch(from, AddWatchMode::PersistentRecursive);
        let mut watcher = match interrupt::wait(watching)? {
            Err(Error::Server(ErrorCode::Unimplemented)) => return self.follow_by_comparing(),
            watcher => watcher.map_err(ReadError).about(from)?,
        };
        let ChangeCounts { written, deleted } = self.copy_differences()?;
        note(format_args!("zk: {written} nodes written, {deleted} deleted; following {from}"));
        self.copy_changes(&mut watcher)
    }

    /// Compares the trees again and again. For servers before 3.6, which have no recursive watches.
    fn follow_by_comparing(&self) -> Result<(), Failure> {
        let mut is_announced = false;
        loop {
            let start = Instant::now();
            let ChangeCounts { written, deleted } = self.copy_differences()?;
            // Limits the load on the servers.
            let delay = MIN_DELAY.max(start.elapsed() * 4);
            if !mem::replace(&mut is_announced, true) {
                note(format_args!(
                    "zk: {written} nodes written, {deleted} deleted; following {} by comparing it again and again, \
                     because its server is older than 3.6",
                    self.mirror.from
                ));
            }
            interrupt::wait(self.from.client.sleep(delay))??;
        }
    }

    /// Copies changes until events were missed.
    fn copy_changes(&self, watcher: &mut Watcher) -> Result<(), Failure> {
        loop {
            let mut changed = BTreeSet::new();
            let mut next = interrupt::wait(watcher.next())?;
            loop {
                match next {
                    Some(Ok(WatchedEvent { kind, path, .. })) if names_changed_node(kind) => {
                        _ = changed.insert(path.to_string())
                    }
                    // Events were missed, so the trees have to be compared again.
                    Some(Ok(_) | Err(WatchEnd::Session(End::Expired))) | None => return Ok(()),
                    Some(Err(end)) => return Err(Error::from(end)).about(&self.mirror.from),
                }
                if changed.len() >= MAX_BATCH {
                    break;
                }
                next = match watcher.next_timeout(Duration::ZERO) {
                    Ok(next) => next,
                    Err(Elapsed) => break,
                };
            }
            match self.copy(changed)? {
                BatchResult::Copied => {}
                BatchResult::Conflict => return Ok(()),
            }
        }
    }

    /// Copies changed nodes, and deletes those that no longer exist in the first tree.
    fn copy(&self, changed: BTreeSet<String>) -> Result<BatchResult, Failure> {
        let Mirror { from, to, no_acl, .. } = self.mirror;
        let request = |path: String| (ContentRequest::new(self.from, &path, !no_acl), path);
        let is_copied = |path: &String| !is_reserved_node(&self.from.client, path);
        let requests: Vec<_> = changed.into_iter().filter(is_copied).map(request).collect();
        let mut writer = Writer::new(self.to, WriteOptions::replacing(*no_acl));
        let mut deleted = Vec::new();
        for (request, path) in requests {
            let copy_path = rebase(&path, from, to);
            let written = match request.wait() {
                Ok(content) if !content.is_ephemeral() => writer.write(self.node(copy_path, content)),
                Ok(_) | Err(Error::Server(ErrorCode::NoNode)) => {
                    deleted.push(copy_path);
                    Ok(())
                }
                Err(error) => Err(Failure::from(ReadError(error)).about(path)),
            };
            if let Err(failure) = written {
                return conflict_or_error(writer.finish_after(failure));
            }
        }
        if let Err(failure) = writer.finish() {
            return conflict_or_error(failure);
        }
        // Children come after their parents.
        for path in deleted.into_iter().rev() {
            let found = self.to.read(self.to.client.exists(&path)).about(&path)?;
            if found.is_none_or(|stat| stat.ephemeral_owner.0 != 0) {
                continue;
            }
            match self.to.client.delete(&path).timeout(self.to.request_timeout).wait() {
                Ok(()) | Err(Error::Server(ErrorCode::NoNode)) => {}
                Err(error) => return conflict_or_error(Failure::from(error).about(path)),
            }
        }
        Ok(BatchResult::Copied)
    }
}

/// The result of copying changed nodes.
enum BatchResult {
    Copied,
    /// Other clients have changed the trees meanwhile, so they have to be compared again.
    Conflict,
}

/// Returns [`BatchResult::Conflict`] if a write failed because other clients have changed the trees
/// meanwhile, and any other failure as an error.
fn conflict_or_error(failure: Failure) -> Result<BatchResult, Failure> {
    let code = failure.code();
    if code == Exit::NoNode as u8 || code == Exit::Conflict as u8 { Ok(BatchResult::Conflict) } else { Err(failure) }
}

/// Returns whether an event contains the path of a node that has changed. All other events mean that
/// the watch has missed some.
fn names_changed_node(kind: Kind) -> bool {
    matches!(kind, Kind::NodeCreated | Kind::NodeDeleted | Kind::NodeDataChanged | Kind::NodeChildrenChanged)
}
