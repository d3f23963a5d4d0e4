//! Writes trees from the top down, for `cp`, `import` and `mirror`.
//!
//! A node gets its access control list together with its data, so that no client can read the data
//! without permission. But the list may not allow this command to create children. So a node that
//! may get children first has an additional entry for the writer, and gets its final list when all
//! nodes are written.

use std::mem;

use bytes::Bytes;
use clap::Args;
use zk_blocking::{
    Acl, Error, ErrorCode, Wait,
    acl::Perms,
    request::{GetChildren, Op},
};

use super::{
    bulk,
    creating::{Creating, Node},
    window::Window,
};
use crate::{
    failure::{About, Exit, Failure, ReadError},
    session::Session,
};

/// Options for writing a tree.
#[derive(Args, Clone, Copy, Debug)]
pub(crate) struct WriteOptions {
    /// Replace the data of existing nodes. Without this option, an existing node is a conflict
    #[arg(long)]
    pub(crate) overwrite: bool,

    /// Do not copy access control lists: the written nodes are open to all clients
    #[arg(long, conflicts_with = "acl")]
    pub(crate) no_acl: bool,

    /// Copy access control lists, which is the default
    #[arg(long, hide = true)]
    acl: bool,
}

impl WriteOptions {
    /// Replaces existing nodes.
    pub(crate) fn replacing(no_acl: bool) -> Self {
        Self { overwrite: true, no_acl, acl: false }
    }
}

/// Writes nodes, parents first, many at a time.
pub(crate) struct Writer<'a> {
    session: &'a Session,
    write: WriteOptions,
    /// Nodes that are written together next.
    batch: Vec<Node>,
    /// The size of their data.
    batch_bytes: usize,
    /// The previous batch, which the server writes while the command reads the next one.
    creating: Option<Creating>,
    has_written: bool,
    written: u64,
    /// Nodes that still have the writer's entry, with their final lists.
    temporary_acls: Vec<(String, Vec<Acl>)>,
    /// The writer's entry, once it was needed. The inner `None` means that there can be none.
    writer_entry: Option<Option<Acl>>,
}

impl<'a> Writer<'a> {
    pub(crate) fn new(session: &'a Session, write: WriteOptions) -> Self {
        Self {
            session,
            write,
            batch: Vec::new(),
            batch_bytes: 0,
            creating: None,
            has_written: false,
            written: 0,
            temporary_acls: Vec::new(),
            writer_entry: None,
        }
    }

    /// Writes a node. Its result may only be reported by a later call, or by
    /// [`finish`](Self::finish).
    pub(crate) fn write(&mut self, mut node: Node) -> Result<(), Failure> {
        // Without a list, a new node is open to all clients.
        node.acl = node.acl.filter(|_| !self.write.no_acl);
        // The root always exists. Its data is only replaced with `--overwrite`.
        if node.path == "/" {
            return if self.write.overwrite { self.replace(&[node]) } else { Ok(()) };
        }
        self.batch_bytes += node.data.as_ref().map_or(0, Bytes::len);
        self.batch.push(node);
        // Writes the first node alone: if that exists already, no children may be written.
        if !self.has_written {
            return self.write_batch();
        }
        if self.batch.len() >= bulk::OPERATIONS || self.batch_bytes >= bulk::BYTES {
            return self.send_batch();
        }
        Ok(())
    }

    /// Writes the rest, and returns the number of all nodes that were written.
    pub(crate) fn finish(mut self) -> Result<u64, Failure> {
        match self.write_batch().and_then(|()| self.set_final_acls()) {
            Ok(()) => Ok(self.written),
            Err(failure) => Err(self.with_written_count(failure)),
        }
    }

    /// Ends after a failure: writes the nodes that came before it, and adds the number of written
    /// nodes to the failure. If the batch in flight fails, that failure came first.
    pub(crate) fn finish_after(mut self, mut failure: Failure) -> Failure {
        match self.wait_for_creates() {
            Err(earlier) => failure = earlier,
            Ok(()) if failure.prevents_further_work() => {}
            Ok(()) => _ = self.write_batch(),
        }
        if let Err(failure) = self.set_final_acls() {
            self.session.failures.report(failure);
        }
        self.with_written_count(failure)
    }

    fn with_written_count(&self, failure: Failure) -> Failure {
        match self.written {
            0 => failure,
            written => failure.with_note(format_args!("{written} nodes were written before")),
        }
    }

    fn write_batch(&mut self) -> Result<(), Failure> {
        self.send_batch()?;
        self.wait_for_creates()
    }

    /// Begins to write the batch when the previous one has succeeded. Drops it otherwise.
    fn send_batch(&mut self) -> Result<(), Failure> {
        self.has_written = true;
        self.batch_bytes = 0;
        let mut nodes = mem::take(&mut self.batch);
        self.wait_for_creates()?;
        if self.write.overwrite {
            let (existing, missing) = self.split_by_existence(nodes)?;
            // These first, because an old list may not allow to create children.
            self.replace(&existing)?;
            nodes = missing;
        }
        let acls = nodes.iter().map(|node| self.initial_acl(node)).collect::<Result<_, _>>()?;
        self.creating = Some(Creating::send(self.session, nodes, acls));
        Ok(())
    }

    /// Returns the nodes that exist, and the others.
    fn split_by_existence(&self, nodes: Vec<Node>) -> Result<(Vec<Node>, Vec<Node>), Failure> {
        let Session { client, request_timeout, .. } = self.session;
        // These reads share requests, unlike `exists`.
        let request = |node: &Node| client.request(GetChildren::new(&node.path)).timeout(*request_timeout).send();
        let requests: Vec<_> = nodes.iter().map(request).collect();
        let mut existing = Vec::new();
        let mut missing = Vec::new();
        for (node, request) in nodes.into_iter().zip(requests) {
            match request.wait() {
                Err(Error::Server(ErrorCode::NoNode)) => missing.push(node),
                Ok(_) | Err(Error::Server(_) | Error::ReplyTooLarge { .. }) => existing.push(node),
                Err(error) => return Err(ReadError(error)).about(&node.path),
            }
        }
        Ok((existing, missing))
    }

    fn wait_for_creates(&mut self) -> Result<(), Failure> {
        let Some(creating) = self.creating.take() else { return Ok(()) };
        let mut existing = Vec::new();
        let mut outcome = Ok(());
        for (node, created) in creating.wait() {
            match created {
                Ok(()) => self.written += 1,
                // Another client has created it meanwhile, or it comes twice.
                Err(Error::Server(ErrorCode::NodeExists)) if self.write.overwrite => existing.push(node),
                Err(error) => outcome = outcome.and(Err(write_failure(error).about(&node.path))),
            }
        }
        outcome?;
        self.replace(&existing)
    }

    /// Replaces existing nodes. Sets the lists first, so that no client can read the new data
    /// without permission.
    fn replace(&mut self, nodes: &[Node]) -> Result<(), Failure> {
        let mut acls = Vec::new();
        for node in nodes {
            if let Some(acl) = &node.acl {
                acls.push((node.path.clone(), self.temporary_acl(&node.path, acl)?));
            }
        }
        self.set_acls(acls)?;
        let mut outcome = Ok(());
        let sets = nodes.iter().map(|node| Op::set_data(node.path.as_str(), node.data.clone(), None));
        for set in bulk::apply(self.session, sets) {
            match set.result {
                Ok(_) => self.written += 1,
                Err(error) => outcome = outcome.and(Err(error).about(set.op.path())),
            }
        }
        outcome
    }

    /// Returns the list with which to create a node.
    fn initial_acl(&mut self, node: &Node) -> Result<Option<Vec<Acl>>, Failure> {
        match &node.acl {
            Some(acl) if node.may_have_children => self.temporary_acl(&node.path, acl).map(Some),
            acl => Ok(acl.clone()),
        }
    }

    /// Returns the list that a node has while its children are written.
    fn temporary_acl(&mut self, path: &str, acl: &[Acl]) -> Result<Vec<Acl>, Failure> {
        let anyone = |entry: &Acl| entry.id.scheme.as_deref() == Some("world") && entry.perms.contains(Perms::ALL);
        if acl.iter().any(anyone) {
            return Ok(acl.to_vec());
        }
        let own = match &self.writer_entry {
            Some(own) => own.clone(),
            None => {
                let own = writer_entry(self.session)?;
                self.writer_entry.insert(own).clone()
            }
        };
        if own.is_some() {
            self.temporary_acls.push((path.to_string(), acl.to_vec()));
        }
        Ok(acl.iter().cloned().chain(own).collect())
    }

    /// Sets the final lists, the lowest nodes first.
    fn set_final_acls(&mut self) -> Result<(), Failure> {
        let temporary_acls = mem::take(&mut self.temporary_acls);
        self.set_acls(temporary_acls.into_iter().rev())
    }

    /// Sets access control lists, as many as possible, and returns the first failure. Leaves out
    /// nodes that were deleted meanwhile.
    fn set_acls(&self, acls: impl IntoIterator<Item = (String, Vec<Acl>)>) -> Result<(), Failure> {
        let Session { client, request_timeout, .. } = self.session;
        let mut window = Window::new();
        let mut first = None;
        let mut settle = |(path, set): (String, Result<_, Error>)| match set {
            Ok(_) | Err(Error::Server(ErrorCode::NoNode)) => {}
            Err(error) => _ = first.get_or_insert_with(|| Failure::from(error).about(path)),
        };
        for (path, acl) in acls {
            let request = client.set_acl(&path, &acl).timeout(*request_timeout).send();
            window.push(path, 0, request);
            window.overflow().into_iter().for_each(&mut settle);
        }
        window.for_each(&mut settle);
        first.map_or(Ok(()), Err)
    }
}

/// Returns an entry that allows this session to write, but not to read. The entry has the session's
/// credentials, or else its address. Returns `None` on servers before 3.7, which do not return
/// these.
fn writer_entry(session: &Session) -> Result<Option<Acl>, Failure> {
    const PERMS: Perms = Perms(Perms::CREATE.0 | Perms::WRITE.0 | Perms::ADMIN.0);
    let known = match session.read(session.client.who_am_i()) {
        Ok(known) => known,
        Err(error) if error.0.code().is_some() => return Ok(None),
        Err(error) => return Err(error.into()),
    };
    let id_of = |scheme: &str| known.iter().find(|info| info.auth_scheme.as_deref() == Some(scheme));
    if known.iter().any(|info| !matches!(info.auth_scheme.as_deref(), None | Some("ip"))) {
        return Ok(Some(Acl::new(PERMS, "auth", "")));
    }
    Ok(id_of("ip").and_then(|info| info.user.as_deref()).map(|address| Acl::new(PERMS, "ip", address)))
}

/// Converts an error of a write.
fn write_failure(error: Error) -> Failure {
    match error.code() {
        Some(ErrorCode::NoNode) => Failure::new(Exit::NoNode, "the parent does not exist"),
        Some(ErrorCode::NodeExists) => Failure::new(Exit::Conflict, "node exists (--overwrite replaces it)"),
        _ => error.into(),
    }
}

/// Returns whether a list contains users without the hashes of their passwords. Servers hide the
/// hashes from clients without the permission `a`. Such an entry grants nothing.
pub(crate) fn has_masked_users(acl: &[Acl]) -> bool {
    acl.iter().any(|entry| {
        entry.id.scheme.as_deref() == Some("digest") && entry.id.id.as_deref().is_some_and(|id| id.ends_with(":x"))
    })
}

/// The message about access control lists with hidden hashes.
pub(crate) const MASKED_ACL: &str = "the server hides hashes of passwords in the access control list without the permission \"a\": \
                                 the copy grants nothing to these users";
