//! Decides which access control list each node has while the command writes.
//!
//! At any moment, a node has its old list, the wanted one, or what both share. Where that does not
//! let the command finish, it also has an entry for the command's own credentials until the end. So
//! whenever the command ends, they reach every unfinished node, and no other client has gained
//! anything.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    rc::Rc,
    slice,
};

use zk_proto::{acl::Perms, client::Error, code::ErrorCode, path, record::Acl};

use super::{
    check::Parents,
    failure_at,
    grants::{Access, Opened},
    plan::Plan,
    trial::wrong_version,
};
use crate::{
    failure::{Exit, Failure, ReadError},
    note::note,
    session::Session,
    tree::{
        lists::{effective, grants_anyone, has_masked_users, hides_hashes, reveals_more, unmasked},
        private_nodes::PrivateNodes,
        rebase::relative_path,
        window::pipelined,
    },
};

const LOCKED_OUT: &str = "the access control list would keep this command from finishing the node: run it with \
                          any credentials (--auth), which get an entry until the end";

/// A list to set, if the present one has this version.
pub(super) struct ListChange {
    pub(super) path: Rc<str>,
    pub(super) acl: Rc<[Acl]>,
    pub(super) version: i32,
}

/// The lists that are set before all other writes, and after them.
#[derive(Default)]
pub(super) struct ListChanges {
    pub(super) before: Vec<ListChange>,
    /// Children first.
    pub(super) after: Vec<ListChange>,
    /// How many nodes have an entry for the command in between.
    pub(super) own_entries: usize,
}

/// An existing node whose list has to change, for good or for a while.
struct Relisted {
    old: Vec<Acl>,
    wanted: ListChange,
}

impl Plan<'_> {
    /// Gives new nodes without a list the default one of the settings, or else that of the existing
    /// node above them in the target, so that a protected tree stays protected.
    pub(super) fn inherit_lists(&mut self, parents: &Parents) -> Result<(), Failure> {
        if self.has_acl_of_kafka {
            self.keep_private(parents)?;
        }
        for step in self.steps.iter_mut().filter(|step| step.old.is_none() && step.acl.is_none()) {
            step.acl.clone_from(&self.default_acl);
        }
        if self.write.no_acl {
            return Ok(());
        }
        let heirs = self.steps.iter().filter(|step| step.old.is_none() && step.acl.is_none());
        let mut existing: BTreeSet<_> = heirs.filter_map(|step| path::parent(&step.path)).collect();
        existing.retain(|path| self.step(path).is_none_or(|step| step.old.is_some() && step.acl.is_none()));
        let mut inherited: HashMap<Rc<str>, Rc<[Acl]>> = HashMap::new();
        let Session { without_chroot: client, request_timeout, .. } = self.session;
        for (path, read) in pipelined(existing, |path| client.get_acl(path).resend().timeout(*request_timeout).send()) {
            match read {
                Ok((acl, _)) if acl.is_empty() || grants_anyone(&acl, Perms::ALL) => {}
                Ok(_) | Err(Error::Server(ErrorCode::NoAuth)) if relative_path(path, &self.root).is_none() => {
                    note(format_args!("zk: {path} is protected, but new nodes without a list are open to all clients"));
                }
                Ok((acl, _)) if !hides_hashes(self.session, &acl) => _ = inherited.insert(path.into(), acl.into()),
                Ok(_) | Err(Error::Server(ErrorCode::NoAuth)) => {
                    let message = "new nodes get the access control list of this node, and reading all of it needs \
                                   the permission \"a\": see --acl of upload, and --no-acl of import";
                    return Err(self.refusal(path, Exit::NoAuth, message));
                }
                Err(error) => return Err(failure_at(self.session, path, ReadError(error))),
            }
        }
        for step in self.steps.iter_mut().filter(|step| step.old.is_none() && step.acl.is_none()) {
            step.acl = path::parent(&step.path).and_then(|parent| inherited.get(parent)).cloned();
            if parents.contains_key(&*step.path) {
                inherited.extend(step.acl.clone().map(|acl| (step.path.clone(), acl)));
            }
        }
        Ok(())
    }

    /// Lets only the creator read new nodes without a list that Kafka's default would expose.
    fn keep_private(&mut self, parents: &Parents) -> Result<(), Failure> {
        let new = self.steps.iter().filter(|step| step.old.is_none()).map(|step| &*step.path);
        let tops = new.filter(|path| !path::parent(path).is_some_and(|parent| self.is_new(parent)));
        let mut private = PrivateNodes::above(self.session, tops)?;
        let creator: Rc<[Acl]> = Acl::creator_all().into();
        for step in &mut self.steps {
            match &step.acl {
                Some(acl) if parents.contains_key(&*step.path) => private.set_list(&step.path, acl),
                None if step.old.is_none() && private.includes(&step.path) => step.acl = Some(creator.clone()),
                Some(_) | None => {}
            }
        }
        Ok(())
    }

    /// Checks all lists, and decides when each is set. `denied` are the existing nodes whose lists
    /// do not grant what the command needs.
    pub(super) fn order_lists(&mut self, parents: &Parents, denied: &BTreeSet<String>) -> Result<ListChanges, Failure> {
        let mut relisted = self.relisted(denied)?;
        let new = self.steps.iter().filter(|step| step.old.is_none());
        let new = new.filter_map(|step| Some((&*step.path, step.acl.as_deref()?)));
        let mut wanted = Vec::from_iter(new.chain(relisted.iter().map(|node| (&*node.wanted.path, &*node.wanted.acl))));
        wanted.dedup_by_key(|(_, acl)| *acl);
        let lists = wanted.iter().map(|(_, acl)| *acl).chain(relisted.iter().map(|node| &*node.old));
        let access = Access::learn(self.session, &self.root, lists)?;
        for (path, acl) in wanted {
            access.check_kept(acl).map_err(|failure| failure_at(self.session, path, failure))?;
        }
        self.keep_hidden_lists(&mut relisted, &access, parents);
        self.check_administration(&relisted)?;
        self.note_opened(&relisted);
        let session = self.session;
        let with_own_entry = |path: &str, acl: &[Acl]| {
            access.with_own_entry(acl).ok_or_else(|| failure_at(session, path, Failure::new(Exit::NoAuth, LOCKED_OUT)))
        };
        let mut changes = ListChanges::default();
        for step in self.steps.iter_mut().filter(|step| step.old.is_none()) {
            let (Some(acl), Some(below)) = (step.acl.clone(), parents.get(&*step.path)) else { continue };
            if !access.grants(&acl, below.needs()) {
                step.acl = Some(with_own_entry(&step.path, &acl)?);
                changes.own_entries += 1;
                changes.after.push(ListChange { path: step.path.clone(), acl, version: 0 });
            }
        }
        for Relisted { old, wanted } in relisted {
            let (path, version) = (wanted.path.clone(), wanted.version);
            let needs = self.needs(&path, parents);
            // No reader of only the old list may see the new data, and the other way round.
            let must_switch = needs.contains(Perms::WRITE) && reveals_more(&old, &wanted.acl);
            let may_switch = !(needs.contains(Perms::WRITE) && reveals_more(&wanted.acl, &old));
            if !must_switch && !denied.contains(&*path) {
                changes.after.push(wanted);
            } else if may_switch && access.grants(&wanted.acl, needs) {
                changes.before.push(wanted);
            } else {
                let mut others = if may_switch || must_switch { wanted.acl.to_vec() } else { old.clone() };
                // Readers of both lists go on reading.
                others.retain(|entry| may_switch || !reveals_more(slice::from_ref(entry), &old));
                changes.before.push(ListChange { acl: with_own_entry(&path, &others)?, path, version });
                changes.own_entries += 1;
                changes.after.push(ListChange { version: version.wrapping_add(1), ..wanted });
            }
        }
        changes.after.sort_by(|one, other| other.path.cmp(&one.path));
        Ok(changes)
    }

    /// Returns the existing nodes that get another list, or whose list the command has to extend.
    /// It extends only lists that it also replaces, so that a second run restores them.
    fn relisted(&self, denied: &BTreeSet<String>) -> Result<Vec<Relisted>, Failure> {
        let mut relisted = Vec::new();
        for step in &self.steps {
            let (Some(old), Some(acl)) = (&step.old, &step.acl) else { continue };
            if **acl != *old.acl || denied.contains(&*step.path) {
                let wanted = ListChange { path: step.path.clone(), acl: acl.clone(), version: old.stat.aversion };
                relisted.push(Relisted { old: old.acl.clone(), wanted });
            }
        }
        let others = Vec::from_iter(denied.iter().filter(|path| self.step(path).is_none_or(|step| step.acl.is_none())));
        let deleted: BTreeSet<_> = self.deletions.iter().map(|(path, _)| path).collect();
        let is_mirrored = |path: &String| {
            let is_in_tree = relative_path(path, &self.root).is_some() && !deleted.contains(path);
            self.write.is_mirror && !self.write.no_acl && is_in_tree
        };
        if let Some(path) = others.iter().find(|path| !is_mirrored(path)) {
            return Err(failure_at(self.session, path, Error::Server(ErrorCode::NoAuth)));
        }
        let Session { without_chroot: client, request_timeout, .. } = self.session;
        for (path, read) in pipelined(others, |path| client.get_acl(path).resend().timeout(*request_timeout).send()) {
            let (old, stat) = read.map_err(|error| failure_at(self.session, path, ReadError(error)))?;
            let old = effective(old);
            let wanted = ListChange { path: path.as_str().into(), acl: old.clone().into(), version: stat.aversion };
            relisted.push(Relisted { old, wanted });
        }
        Ok(relisted)
    }

    /// Leaves out the nodes that an interrupted run may have finished: they need no write, and have
    /// the wanted list as far as that list lets the command see it.
    fn keep_hidden_lists(&self, relisted: &mut Vec<Relisted>, access: &Access, parents: &Parents) {
        let before = relisted.len();
        relisted.retain(|Relisted { old, wanted }| {
            let looks_finished = has_masked_users(old) && unmasked(old, &wanted.acl) == *wanted.acl;
            !looks_finished
                || access.grants(&wanted.acl, Perms::ADMIN)
                || self.needs(&wanted.path, parents) != Perms::NONE
        });
        let kept = before - relisted.len();
        if kept > 0 {
            note(format_args!(
                "zk: {kept} nodes keep their lists, which have the wanted users and permissions; the server hides the \
                 hashes of their passwords, so these were not compared"
            ));
        }
    }

    /// Says so if new lists grant all clients more than the old ones.
    fn note_opened(&self, relisted: &[Relisted]) {
        let mut opened = Opened::default();
        for Relisted { old, wanted: ListChange { path, acl, .. } } in relisted {
            opened.add(self.session.client.root().to_client(path).unwrap_or(path), old, acl);
        }
        if let Some(opened) = opened.describe() {
            note(format_args!("zk: {opened}"));
        }
    }

    /// Refuses a list that the command may not replace. Tries one node for each old list.
    fn check_administration(&self, relisted: &[Relisted]) -> Result<(), Failure> {
        let unknown = relisted.iter().rev().filter(|node| !grants_anyone(&node.old, Perms::ADMIN));
        let by_list: BTreeMap<Vec<_>, _> =
            unknown.map(|node| (node.old.iter().map(Acl::to_string).collect(), node)).collect();
        let Session { without_chroot: client, request_timeout, .. } = self.session;
        let set = |Relisted { old, wanted }: &&Relisted| {
            client.set_acl(&wanted.path, old).version(wrong_version(wanted.version)).timeout(*request_timeout).send()
        };
        for (node, result) in pipelined(by_list.into_values(), set) {
            match result {
                Ok(_) | Err(Error::Server(ErrorCode::BadVersion | ErrorCode::InvalidAcl)) => {}
                Err(error) => return Err(failure_at(self.session, &node.wanted.path, ReadError(error))),
            }
        }
        Ok(())
    }
}
