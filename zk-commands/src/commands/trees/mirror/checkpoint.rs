//! Tells the writes of `mirror --follow` from those of other clients, even after a restart.
//!
//! A *checkpoint* is a node on the target's servers, one for each target tree. It is below
//! `/zookeeper`, because that is outside every copied tree, even `/`. It has two parts:
//!
//! * Its data is a [`Record`] of the last full pass. That pass has accepted the target as it was
//!   when the pass began.
//! * Its children are a *journal*, with an entry for each write of the mirror since then. The
//!   mirror stores an entry before it writes, so a kill leaves no write unexplained.
//!
//! The zxid of the mirror's last write would not be enough: it would also cover an earlier write of
//! another client to another node. That zxid only limits the journal. After its writes, the mirror
//! stores the record again, and no entry explains a change that is newer than the record.

use std::collections::HashSet;

use flate2::Crc;
use serde_json::{Value, json};
use zk_blocking::Wait;
use zk_proto::{
    Zxid,
    client::{Error, ErrorKind},
    code::ErrorCode,
    path,
    record::{Acl, Stat},
    request::Create2,
};

use super::MirroredTrees;
use crate::{
    failure::{Exit, Failure, ReadError},
    options::Options,
    session::Session,
    tree::{
        private_nodes::PrivateNodes,
        reserved::MIRROR_CHECKPOINTS,
        window::pipelined,
        writer::{CheckedPlan, SharedCounts},
    },
};

/// Each batch rewrites the last child of the journal, so a child has only 1 KiB.
const ENTRIES_PER_CHILD: usize = 256;

/// A checksum of the path, version and data length that a node has after a write. A checksum of the
/// data would let the journal's readers guess secrets.
type Entry = [u8; 4];

/// The last zxids of both ensembles at the start of a full pass.
#[derive(Clone, Copy)]
pub(super) struct PassStart {
    pub(super) source: Zxid,
    pub(super) target: Zxid,
}

/// What a mirror copies.
#[derive(Clone, PartialEq, Eq)]
struct Subject {
    /// A server path.
    source: String,
    has_acls: bool,
}

struct Record {
    subject: Subject,
    /// The mirror may replace all changes of the target up to this zxid.
    target_zxid: Zxid,
    /// The target has got a copy of each source node that was created up to this zxid.
    source_zxid: Option<Zxid>,
}

pub(super) struct Checkpoint<'a> {
    session: &'a Session,
    options: &'a Options,
    /// A server path.
    path: String,
    subject: Subject,
    exists: bool,
    /// `None` before the first copy. An administrator may have created the node without data.
    record: Option<Record>,
    /// The paths of the journal's nodes.
    children: Vec<String>,
    journal: HashSet<Entry>,
    /// The entries that were added since the journal was cleared, in their stored order.
    added: Vec<Entry>,
    /// The zxid after the mirror's last write. `None` if its last writes were interrupted.
    journal_end: Option<Zxid>,
}

impl<'a> Checkpoint<'a> {
    /// Reads the checkpoint of the target tree, which may not exist yet.
    pub(super) fn load(trees: &MirroredTrees<'a>) -> Result<Self, Failure> {
        let [source, target] = [trees.source, trees.target].map(|tree| tree.session.client.root().to_server(tree.path));
        let mut checkpoint = Self {
            session: trees.target.session,
            options: trees.options,
            path: format!("{MIRROR_CHECKPOINTS}{}", target.replace('%', "%25").replace('/', "%2F")),
            subject: Subject { source: source.into(), has_acls: !trees.args.no_acl },
            exists: false,
            record: None,
            children: Vec::new(),
            journal: HashSet::new(),
            added: Vec::new(),
            journal_end: None,
        };
        checkpoint.read()?;
        Ok(checkpoint)
    }

    /// Returns whether the user has confirmed a first copy from this source, with these ACLs.
    pub(super) fn is_after_first_copy(&self) -> bool {
        let covers = |stored: &Subject| stored.has_acls || !self.subject.has_acls;
        self.record_of_source().is_some_and(|record| covers(&record.subject))
    }

    /// Returns whether another client has created or changed a target node since the mirror has
    /// accepted the target.
    pub(super) fn is_changed_by_other(&self, server_path: &str, stat: &Stat) -> bool {
        let is_own_write = || {
            self.journal_end.is_none_or(|end| stat.mzxid <= end)
                && self.journal.contains(&entry(server_path, stat.version, stat.data_length))
        };
        self.record.as_ref().is_some_and(|record| stat.mzxid > record.target_zxid) && !is_own_write()
    }

    /// Returns whether a full pass has copied this source node. If the target lacks it now, another
    /// client has deleted the copy.
    pub(super) fn was_copied(&self, source: &Stat) -> bool {
        self.record_of_source().and_then(|record| record.source_zxid).is_some_and(|zxid| source.czxid <= zxid)
    }

    /// Returns whether a pass has anything to store, although it writes no node. `newest_change` is
    /// the highest `mzxid` of the target.
    pub(super) fn is_outdated(&self, newest_change: Zxid) -> bool {
        let is_current = |record: &Record| {
            record.subject == self.subject && record.source_zxid.is_some() && newest_change <= record.target_zxid
        };
        !self.children.is_empty() || !self.record.as_ref().is_some_and(is_current)
    }

    /// Forgets which nodes were copied, because the whole target tree is missing.
    pub(super) fn forget_copies(&mut self) {
        if let Some(record) = &mut self.record {
            record.source_zxid = None;
        }
    }

    /// Accepts all changes of the target up to `zxid`, and clears the journal.
    pub(super) fn accept_target(&mut self, zxid: Zxid) -> Result<(), Failure> {
        let source_zxid = self.record_of_source().and_then(|record| record.source_zxid);
        self.record = Some(Record { subject: self.subject.clone(), target_zxid: zxid, source_zxid });
        self.store_record()?;
        let session = self.session;
        let delete = |child: &&String| session.without_chroot.delete(child).timeout(session.request_timeout).send();
        pipelined(session, &self.children, delete).try_for_each(|(_, reply)| reply.map_err(|e| self.failure(e)))?;
        self.children.clear();
        self.journal.clear();
        self.added.clear();
        Ok(())
    }

    /// Stores that the target has got all source nodes that were created up to `zxid`.
    pub(super) fn complete_pass(&mut self, zxid: Zxid) -> Result<(), Failure> {
        if let Some(record) = &mut self.record {
            record.source_zxid = Some(zxid);
        }
        self.store_record()
    }

    /// For a mirror without `--follow`, which has just made the trees equal: lets a later
    /// `--follow` continue from here. Creates no checkpoint.
    pub(super) fn reset_if_exists(trees: &MirroredTrees<'a>, start: PassStart) -> Result<(), Failure> {
        let reset = || {
            let mut checkpoint = Self::load(trees)?;
            if !checkpoint.exists {
                return Ok(());
            }
            checkpoint.accept_target(trees.target.session.client.last_zxid())?;
            checkpoint.complete_pass(start.source)
        };
        // A checkpoint of other credentials stays as it is, so their `--follow` stops.
        reset().or_else(|failure: Failure| if failure.is(Exit::NoAuth) { Ok(()) } else { Err(failure) })
    }

    /// Executes `plan`, with an entry in the journal for each write. The pass must have accepted
    /// the target, unless the journal was empty.
    pub(super) fn write(&mut self, plan: &CheckedPlan<'_>, totals: &SharedCounts) -> Result<(), Failure> {
        let stored = self.added.len();
        self.added.extend(plan.data_writes().map(|write| entry(write.server_path, write.version, write.data_length)));
        if self.added.len() == stored {
            return plan.write_and_count(totals).map(drop);
        }
        self.store_entries(stored)?;
        plan.write_and_count(totals)?;
        self.store_record()
    }

    fn record_of_source(&self) -> Option<&Record> {
        self.record.as_ref().filter(|record| record.subject.source == self.subject.source)
    }

    fn read(&mut self) -> Result<(), Failure> {
        let session = self.session;
        let client = &session.without_chroot;
        let (data, stat) = match session.read(client.get_data(&self.path)) {
            Err(ReadError(error)) if error.code() == Some(ErrorCode::NoNode) => return Ok(()),
            read => read.map_err(|ReadError(error)| self.failure(error))?,
        };
        self.exists = true;
        if !data.is_empty() {
            let message = "this is no checkpoint of a mirror: delete it";
            let invalid = || session.add_context(Failure::new(Exit::Other, message).about(&self.path));
            self.record = Some(Record::decode(&data).ok_or_else(invalid)?);
        }
        let (names, _) = session.read(client.get_children(&self.path)).map_err(|ReadError(e)| self.failure(e))?;
        self.children = names.iter().map(|name| path::join(&self.path, name)).collect();
        self.journal_end = Some(stat.mzxid);
        for (_, read) in pipelined(session, &self.children, |child| session.send_read(client.get_data(child))) {
            let (entries, child_stat) = read.map_err(|error| self.failure(error))?;
            self.journal.extend(entries.as_chunks().0);
            if child_stat.mzxid > stat.mzxid {
                self.journal_end = None;
            }
        }
        Ok(())
    }

    fn store_record(&mut self) -> Result<(), Failure> {
        let Some(record) = &self.record else { return Ok(()) };
        let data = record.encode();
        if !self.exists {
            let acl = self.acl_of_new_node(&self.path)?;
            // ClickHouse Keeper has no `/zookeeper`.
            let create = Create2 { acl: Some(&acl), ..Create2::new(&self.path, data.as_bytes()) };
            let call = self.session.without_chroot.request(create).timeout(self.session.request_timeout);
            call.parents().parents_acl(&acl).wait().map_err(|error| self.failure(error))?;
            self.exists = true;
        }
        self.journal_end = Some(self.set_data(&self.path, data.as_bytes())?.mzxid);
        Ok(())
    }

    /// Stores the entries of `added`, except the first `stored` ones.
    fn store_entries(&mut self, stored: usize) -> Result<(), Failure> {
        self.journal.extend(&self.added[stored..]);
        self.journal_end = None;
        let child_path = |index: usize| path::join(&self.path, &index.to_string());
        let mut chunks = self.added.chunks(ENTRIES_PER_CHILD).enumerate().skip(stored / ENTRIES_PER_CHILD).peekable();
        if let Some((index, entries)) = chunks.next_if(|(index, _)| *index < self.children.len()) {
            self.set_data(&child_path(index), entries.as_flattened())?;
        }
        let new_children: Vec<_> = chunks.map(|(index, entries)| (child_path(index), entries.as_flattened())).collect();
        let Some((first, _)) = new_children.first() else { return Ok(()) };
        let acl = self.acl_of_new_node(first)?;
        let session = self.session;
        let create = |(child, data): &(String, &[u8])| {
            let create = Create2 { acl: Some(&acl), ..Create2::new(child, *data) };
            session.without_chroot.request(create).timeout(session.request_timeout).send()
        };
        for ((child, _), reply) in pipelined(session, new_children, create) {
            reply.map_err(|error| self.failure(error))?;
            self.children.push(child);
        }
        Ok(())
    }

    fn set_data(&self, path: &str, data: &[u8]) -> Result<Stat, Failure> {
        let send = || self.session.without_chroot.set_data(path, data).timeout(self.session.request_timeout).send();
        self.session.resend_throttled(send().wait(), send).map_err(|error| self.failure(error))
    }

    /// Below an open parent, any client could replace the node, so a stricter ACL would only fail
    /// after a change of passwords.
    fn acl_of_new_node(&self, path: &str) -> Result<Vec<Acl>, Failure> {
        let ancestors = PrivateNodes::read_ancestors(self.session, [path].into_iter());
        if ancestors.map_err(|failure| self.session.add_context(failure))?.protected_ancestor(path).is_none() {
            return Ok(Acl::open());
        }
        Ok(self.options.default_acl()?.unwrap_or_else(Acl::creator_all))
    }

    fn failure(&self, error: Error) -> Failure {
        let failure = match error.kind() {
            // A server refuses the creator's ACL from a client without credentials.
            ErrorKind::Server(ErrorCode::NoAuth | ErrorCode::InvalidAcl) => Failure::new(
                Exit::NoAuth,
                "--follow keeps its checkpoint in this node, and lacks the permission: create the node, with an ACL \
                 that gives \"cdrw\" to the mirror's credentials",
            ),
            _ => error.into(),
        };
        self.session.add_context(failure.about(&self.path))
    }
}

impl Record {
    fn encode(&self) -> String {
        let Self { subject: Subject { source, has_acls }, target_zxid, source_zxid } = self;
        let source_zxid = source_zxid.map(|zxid| zxid.0);
        json!({ "source": source, "acls": has_acls, "targetZxid": target_zxid.0, "sourceZxid": source_zxid })
            .to_string()
    }

    fn decode(data: &[u8]) -> Option<Self> {
        let record: Value = serde_json::from_slice(data).ok()?;
        Some(Self {
            subject: Subject { source: record["source"].as_str()?.to_owned(), has_acls: record["acls"].as_bool()? },
            target_zxid: Zxid(record["targetZxid"].as_i64()?),
            source_zxid: record["sourceZxid"].as_i64().map(Zxid),
        })
    }
}

fn entry(server_path: &str, version: i32, data_length: i32) -> Entry {
    let mut checksum = Crc::new();
    checksum.update(server_path.as_bytes());
    checksum.update(&version.to_be_bytes());
    checksum.update(&data_length.to_be_bytes());
    checksum.sum().to_be_bytes()
}
