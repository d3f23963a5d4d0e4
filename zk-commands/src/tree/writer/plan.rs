//! Collects what a command wants to write, and reads what the target has there.

use std::{collections::HashMap, mem, rc::Rc};

use zk_proto::{
    acl::Perms,
    client::Error,
    code::ErrorCode,
    path,
    record::{Acl, Stat},
    request::GetData,
};

use super::{
    Node, UNCHANGED, WriteOptions, failure_at,
    spool::{Spool, Spooled},
};
use crate::{
    failure::{Exit, Failure, ReadError},
    input::node_limit,
    interrupt,
    note::note,
    options::Options,
    session::Session,
    tree::{
        acl_entries::{MASKED_ACL, effective, grants_anyone, has_masked_users, unmasked},
        bulk,
        quotas::{Quota, Quotas},
        reserved::Reserved,
        walk::Content,
        window::pipelined,
    },
};

const RESERVED: &str = "not written, because the servers own this node and those below it";

/// What a command wants to write. Nothing changes before [`check`](Self::check) has passed.
pub(crate) struct WritePlan<'a> {
    pub(super) session: &'a Session,
    pub(super) write: WriteOptions,
    pub(super) max_request_bytes: usize,
    pub(super) default_acl: Option<Rc<[Acl]>>,
    pub(super) has_acl_of_kafka: bool,
    pub(super) root: String,
    /// The quotas above and in the target, with the limits that hold while the command writes.
    pub(crate) quotas: Vec<Quota>,
    /// Parents first.
    pub(super) steps: Vec<Step>,
    pub(super) positions: HashMap<Rc<str>, usize>,
    pub(super) spool: Spool,
    /// Parents first.
    pub(super) deletions: Vec<(String, Stat)>,
    /// The least number that the next sequential child of each node must get.
    pub(super) counters: Vec<(String, u32)>,
    reserved: Reserved,
    has_left_out: bool,
    /// Nodes whose places in the target are read together next, and the size of their data.
    unread: (Vec<Node>, usize),
}

/// A node to create or to replace.
pub(super) struct Step {
    pub(super) path: Rc<str>,
    pub(super) data: Data,
    pub(super) acl: Option<Rc<[Acl]>>,
    pub(super) old: Option<Box<Old>>,
}

#[derive(Clone, Copy)]
pub(super) enum Data {
    /// An existing node keeps its data, and a new one is empty.
    Kept,
    Null,
    New(Spooled),
}

/// What the target has at the path of a node.
#[derive(Default)]
pub(super) struct Old {
    pub(super) stat: Stat,
    /// Empty unless the plan has an ACL for the node.
    pub(super) acl: Vec<Acl>,
    has_same_data: bool,
}

impl Step {
    pub(super) fn size(&self) -> usize {
        if let Data::New(data) = self.data { data.len } else { 0 }
    }

    pub(super) fn shrinks(&self) -> bool {
        let old_size = self.old.as_ref().and_then(|old| usize::try_from(old.stat.data_length).ok());
        self.replaces_data() && old_size.is_some_and(|old_size| self.size() < old_size)
    }

    pub(super) fn replaces_data(&self) -> bool {
        self.old.is_some() && !matches!(self.data, Data::Kept)
    }
}

impl<'a> WritePlan<'a> {
    /// Begins a plan for the tree at `root`.
    pub(crate) fn new(
        session: &'a Session,
        options: &Options,
        root: &str,
        write: WriteOptions,
    ) -> Result<Self, Failure> {
        Ok(Self {
            session,
            write,
            max_request_bytes: node_limit(options).0,
            default_acl: options.default_acl()?.map(Rc::from),
            has_acl_of_kafka: options.has_acl_of_kafka(),
            root: session.client.root().to_server(root).into(),
            reserved: Reserved::in_target(session, root).map_err(|failure| session.locate(failure))?,
            quotas: Quotas::of_tree(session, root).map_err(|failure| session.locate(failure))?.found,
            steps: Vec::new(),
            positions: HashMap::new(),
            spool: Spool::default(),
            deletions: Vec::new(),
            counters: Vec::new(),
            has_left_out: false,
            unread: Default::default(),
        })
    }

    /// Adds the missing parents of the root, including those of the chroot.
    pub(crate) fn add_parents(&mut self) {
        let above = path::ancestors(&self.root).skip(1).filter(|path| *path != "/");
        let mut parents: Vec<_> = above.map(|path| Node::parent(path.to_owned())).collect();
        parents.reverse();
        self.unread.0.extend(parents);
    }

    /// Adds a node, after its parent.
    pub(crate) fn add(&mut self, node: Node) -> Result<(), Failure> {
        // The root always exists.
        if node.path == "/" && !self.write.overwrite {
            let is_protected = node.acl.is_some_and(|acl| !self.write.no_acl && !grants_anyone(&acl, Perms::ALL));
            if is_protected || node.data.is_some_and(|data| !data.is_empty()) {
                note("zk: /: the root keeps its data and its access control list (--overwrite replaces them)");
            }
            return Ok(());
        }
        let node = self.on_server(node)?;
        // If the root is new, no node below it has to be read.
        let is_root = node.path == self.root;
        self.unread.1 += node.data.as_ref().map_or(0, |data| data.len());
        self.unread.0.push(node);
        if is_root || self.unread.0.len() >= bulk::OPERATIONS || self.unread.1 >= 8 * bulk::BYTES {
            self.read_places().map_err(with_nothing_changed_note)?;
        }
        Ok(())
    }

    /// As [`add`](Self::add), but leaves out the servers' own nodes, which other programs export
    /// with the rest of an ensemble.
    pub(crate) fn add_unless_reserved(&mut self, node: Node) -> Result<(), Failure> {
        if !self.is_reserved(&node.path) {
            return self.add(node);
        }
        if !mem::replace(&mut self.has_left_out, true) {
            note(format_args!("zk: {}: {RESERVED}", node.path));
        }
        Ok(())
    }

    /// As [`add`](Self::add), if the command has read what the target has there.
    pub(crate) fn add_compared(&mut self, node: Node, old: Option<Content>) -> Result<(), Failure> {
        let node = self.on_server(node)?;
        let old = old.map(|Content { node: old, acl }| Old {
            stat: old.stat,
            acl: acl.unwrap_or_default(),
            has_same_data: old.data == node.data,
        });
        self.read_places().and_then(|()| self.push(node, old)).map_err(with_nothing_changed_note)
    }

    /// Adds the deletion of a node, after that of its parent. It is deleted only if it still has
    /// this `Stat`'s data.
    pub(crate) fn delete(&mut self, path: &str, stat: Stat) {
        self.deletions.push((self.session.client.root().to_server(path).into(), stat));
    }

    /// Makes the next sequential child of a node get at least this number.
    pub(crate) fn advance_counter(&mut self, path: &str, number: u32) {
        if !self.is_reserved(path) {
            self.counters.push((self.session.client.root().to_server(path).into(), number));
        }
    }

    pub(crate) fn is_reserved(&self, path: &str) -> bool {
        self.reserved.contains(path)
    }

    pub(crate) fn deletions(&self) -> usize {
        self.deletions.len()
    }

    pub(super) fn step(&self, path: &str) -> Option<&Step> {
        self.positions.get(path).map(|position| &self.steps[*position])
    }

    pub(super) fn is_new(&self, path: &str) -> bool {
        self.step(path).is_some_and(|step| step.old.is_none())
    }

    /// Returns whether the plan neither creates the node nor has an ACL for it.
    pub(super) fn keeps_existing_acl(&self, path: &str) -> bool {
        self.step(path).is_none_or(|step| step.old.is_some() && step.acl.is_none())
    }

    pub(super) fn refusal(&self, path: &str, exit: Exit, message: impl std::fmt::Display) -> Failure {
        failure_at(self.session, path, Failure::new(exit, message))
    }

    fn on_server(&self, node: Node) -> Result<Node, Failure> {
        let path: String = self.session.client.root().to_server(&node.path).into();
        if self.is_reserved(&node.path) {
            return Err(with_nothing_changed_note(self.refusal(&path, Exit::Conflict, RESERVED)));
        }
        Ok(Node { path, acl: node.acl.filter(|_| !self.write.no_acl).map(effective), ..node })
    }

    /// Reads what the target has at the paths of the nodes that wait for that.
    pub(super) fn read_places(&mut self) -> Result<(), Failure> {
        interrupt::check()?;
        let (nodes, _) = mem::take(&mut self.unread);
        let Session { without_chroot: client, request_timeout: timeout, .. } = self.session;
        let fail = |node: &Node, error| failure_at(self.session, &node.path, ReadError(error));
        let mut found: Vec<Option<Old>> = nodes.iter().map(|_| None).collect();
        let may_exist = |node: &Node| !path::parent(&node.path).is_some_and(|parent| self.is_new(parent));
        let mut incomplete = Vec::new();
        // These reads can share requests, unlike `exists`.
        let read = |(_, node): &(_, &Node)| client.request(GetData::new(&node.path)).resend().timeout(*timeout).send();
        for ((index, node), read) in pipelined(nodes.iter().enumerate().filter(|(_, node)| may_exist(node)), read) {
            let is_read = read.is_ok();
            found[index] = match read {
                Ok(read) => Some(Old { stat: read.stat, acl: Vec::new(), has_same_data: read.data == node.data }),
                Err(error) if error.code() == Some(ErrorCode::NoNode) => continue,
                Err(Error::Server(ErrorCode::NoAuth) | Error::ReplyTooLarge { .. }) => Some(Old::default()),
                Err(error) => return Err(fail(node, error)),
            };
            if self.write.overwrite && (node.acl.is_some() || !is_read && !node.keeps_data) {
                incomplete.push((index, node));
            }
        }
        let read = |(_, node): &(_, &Node)| client.get_acl(&node.path).resend().timeout(*timeout).send();
        for ((index, node), read) in pipelined(incomplete, read) {
            found[index] = match (read, found[index].take()) {
                (Ok((acl, stat)), old) => {
                    let has_same_data = old.is_some_and(|old| old.has_same_data && old.stat.mzxid == stat.mzxid);
                    Some(Old { stat, acl: effective(acl), has_same_data })
                }
                (Err(Error::Server(ErrorCode::NoNode)), _) => None,
                // Before 3.8.4, `exists` needs no permission.
                (Err(Error::Server(ErrorCode::NoAuth)), _) if node.acl.is_none() => {
                    let stat = self.session.read(client.exists(&node.path)).map_err(|error| fail(node, error.0))?;
                    stat.map(|stat| Old { stat, ..Old::default() })
                }
                (Err(error), _) => return Err(fail(node, error)),
            };
        }
        nodes.into_iter().zip(found).try_for_each(|(node, old)| self.push(node, old))
    }

    /// Makes a step of a node, unless it is a conflict or there is nothing to do.
    fn push(&mut self, node: Node, old: Option<Old>) -> Result<(), Failure> {
        let earlier = self.positions.get(&*node.path).copied();
        if old.is_some() || earlier.is_some() {
            if node.keeps_data && node.acl.is_none() {
                return Ok(());
            }
            if !self.write.overwrite {
                return Err(self.refusal(&node.path, Exit::Conflict, "node exists (--overwrite replaces it)"));
            }
        }
        if let Some(owner) =
            old.as_ref().filter(|old| crate::tree::is_ephemeral(&old.stat)).map(|old| old.stat.ephemeral_owner)
        {
            let message = format!("the node is ephemeral, and belongs to session {owner}");
            return Err(self.refusal(&node.path, Exit::Conflict, message));
        }
        let acl = node.acl.map(|acl| unmasked(&acl, old.as_ref().map_or(&[], |old| &old.acl)));
        if node.hides_hashes && acl.as_deref().is_some_and(has_masked_users) {
            return Err(self.refusal(
                &node.path,
                Exit::NoAuth,
                format_args!("{MASKED_ACL} (--no-acl copies no lists)"),
            ));
        }
        // Neighbours mostly have the same ACL.
        let previous = self.steps.last().and_then(|step| step.acl.clone());
        let acl = acl.map(|acl| previous.filter(|previous| **previous == *acl).unwrap_or_else(|| acl.into()));
        let data = match node.data {
            _ if node.keeps_data || old.as_ref().is_some_and(|old| old.has_same_data) => Data::Kept,
            None => Data::Null,
            Some(data) => Data::New(self.spool.put(&data)?),
        };
        let step = Step { path: node.path.into(), data, acl, old: old.map(Box::new) };
        match earlier {
            // A file may have a node twice.
            Some(earlier) => self.steps[earlier] = step,
            None => {
                self.positions.insert(step.path.clone(), self.steps.len());
                self.steps.push(step);
            }
        }
        Ok(())
    }
}

/// Adds the note "nothing was changed" to a failure that comes before the first write.
pub(super) fn with_nothing_changed_note(failure: Failure) -> Failure {
    failure.with_note(UNCHANGED)
}
