//! Checks one access control list, and gives it to a node or a tree. Paths are the client's.

use std::{cell::Cell, collections::HashMap};

use zk_proto::{
    acl::Perms,
    client::{Error, ResponseFuture},
    code::ErrorCode,
    recipes::TreeWalk,
    record::{Acl, Stat},
    session::State,
};

use super::{
    grants::{Access, Opened},
    plan::unchanged,
    trial::{ATTEMPTS, wrong_version},
};
use crate::{
    failure::{About, Exit, Failure, ReadError},
    note::note,
    output::{Output, change},
    runtime::Wait,
    session::Session,
    tree::{
        acl_walk::{NodeAcl, for_each_acl},
        lists::{effective, grants_anyone, has_scheme, unmasked},
        progress::Progress,
        reserved::Reserved,
        walk::{Position, walk_tree, walked_nodes},
        window::Window,
    },
    unfinished::Done,
};

/// The version that matches all others.
const ANY_VERSION: i32 = -1;

/// A list that the server accepts, for the node or the tree at `root`.
pub(crate) struct NewList<'a> {
    session: &'a Session,
    root: &'a str,
    acl: &'a [Acl],
    access: Access,
    /// The number of nodes that may or may not have the list, because a reply was lost.
    in_doubt: Cell<usize>,
}

/// What the user should know before a list is set.
pub(crate) struct Risks {
    pub(crate) messages: Vec<String>,
    /// Whether all clients may gain access to protected nodes.
    pub(crate) may_open_nodes: bool,
}

impl Risks {
    pub(crate) fn warn(&self) {
        self.messages.iter().for_each(|risk| note(format_args!("zk: warning: {risk}")));
    }
}

/// A node of a walk.
struct Visited {
    path: String,
    /// `None` if its old list has not let the walk list its children.
    stat: Option<Stat>,
}

impl<'a> NewList<'a> {
    /// Refuses a missing node, and a list that the server would refuse.
    pub(crate) fn check(session: &'a Session, root: &'a str, acl: &'a [Acl]) -> Result<Self, Failure> {
        // Either of the permissions "r" and "a" allows this.
        session.read(session.client.get_acl(root)).about(root)?;
        let access = Access::learn(session, &session.client.root().to_server(root), [acl].into_iter())?;
        access.check_valid(acl).map_err(unchanged).about(root)?;
        Ok(Self { session, root, acl, access, in_doubt: Cell::new(0) })
    }

    pub(crate) fn risks(&self, is_recursive: bool) -> Result<Risks, Failure> {
        let Self { root, acl, access, .. } = self;
        let mut risks = Vec::new();
        if acl.iter().any(|entry| has_scheme(entry, "world")) {
            risks.extend(if is_recursive { self.opened_in_tree().map_err(unchanged)? } else { self.opened_root()? });
        }
        if access.dropped(acl).is_some() {
            risks.push("the server drops the entry of the scheme world, and a node without entries is open".into());
        }
        let may_open_nodes = !risks.is_empty();
        if !access.grants(acl, Perms::ADMIN) {
            let lack = if access.may_grant(acl, Perms::ADMIN) { "may lack" } else { "lack" };
            risks.push(format!(
                "in the new list of {root}, your credentials (\"zk whoami\") {lack} the permission \"a\", which you \
                 need to undo it"
            ));
        }
        Ok(Risks { messages: risks, may_open_nodes })
    }

    fn opened_root(&self) -> Result<Option<String>, Failure> {
        let (old, _) = self.read(self.root).wait().map_err(ReadError).about(self.root)?;
        let mut opened = Opened::default();
        opened.add(self.root, &effective(old), self.acl);
        Ok(opened.describe())
    }

    fn opened_in_tree(&self) -> Result<Option<String>, Failure> {
        let mut progress = Progress::of_walk("checking", self.session, self.root);
        let mut opened = Opened::default();
        let mut hidden = None;
        for_each_acl(self.session, self.root, |path, node| {
            progress.step();
            // The command cannot change a list that it may not read.
            let Some(node) = node else { return Ok(()) };
            opened.add(path, &node.acl, self.acl);
            if node.hides_children() {
                hidden.get_or_insert_with(|| path.to_owned());
            }
            Ok(())
        })?;
        let hidden =
            hidden.map(|path| format!("the list may open nodes that cannot be checked, as those below {path}"));
        Ok(opened.describe().into_iter().chain(hidden).reduce(|one, other| format!("{one}; {other}")))
    }

    /// Prints what [`set_root`](Self::set_root) would change, and fails as it would.
    pub(crate) fn print_root_change(&self, output: &mut Output, version: Option<i32>) -> Result<(), Failure> {
        let (old, stat) = self.read(self.root).wait().map_err(ReadError).about(self.root)?;
        let old = effective(old);
        if !self.may_replace(self.root, &old, &stat)? {
            return Err(Error::Server(ErrorCode::NoAuth)).about(self.root);
        }
        if version.is_some_and(|version| version != ANY_VERSION && version != stat.aversion) {
            return Err(Error::Server(ErrorCode::BadVersion)).about(self.root);
        }
        self.print_change(output, self.root, &old)
    }

    /// Prints what [`set_tree`](Self::set_tree) would change, and reports the nodes that it would
    /// skip.
    pub(crate) fn print_tree_changes(&self, output: &mut Output) -> Result<(), Failure> {
        // Each old list is tried once.
        let mut tried = HashMap::new();
        let mut would_set = |path: &str, node: &NodeAcl| {
            let key = Vec::from_iter(node.acl.iter().map(Acl::to_string));
            let is_allowed = match tried.get(&key) {
                Some(is_allowed) => *is_allowed,
                None => *tried.entry(key).or_insert(self.may_replace(path, &node.acl, &node.stat)?),
            };
            Ok::<_, Failure>(is_allowed && (!node.hides_children() || self.can_repair(path)))
        };
        for_each_acl(self.session, self.root, |path, node| match node {
            Some(node) if would_set(path, &node)? => {
                if node.hides_children() {
                    note(format_args!(
                        "zk: {path}: the nodes below would change too, but only the new list shows them"
                    ));
                }
                self.print_change(output, path, &node.acl)
            }
            Some(_) | None => {
                self.session.failures.report(Failure::from(Error::Server(ErrorCode::NoAuth)).about(path));
                Ok(())
            }
        })
    }

    fn print_change(&self, output: &mut Output, path: &str, old: &[Acl]) -> Result<(), Failure> {
        if old == self.acl { Ok(()) } else { change::print_acl(output, path, old, self.acl) }
    }

    /// Asks the server whether the command may replace a list. Changes nothing.
    fn may_replace(&self, path: &str, old: &[Acl], stat: &Stat) -> Result<bool, Failure> {
        if grants_anyone(old, Perms::ADMIN) {
            return Ok(true);
        }
        match self.send(path, Some(wrong_version(stat.aversion))).wait() {
            Ok(_) | Err(Error::Server(ErrorCode::BadVersion | ErrorCode::NoNode)) => Ok(true),
            Err(Error::Server(ErrorCode::NoAuth)) => Ok(false),
            Err(error) => Err(ReadError(error)).about(path),
        }
    }

    /// Sets the list of the root only.
    pub(crate) fn set_root(&self, version: Option<i32>) -> Result<Stat, Failure> {
        self.repeat_if_lost(self.root, version, self.send(self.root, version).wait()).about(self.root)
    }

    /// Sets the lists of the tree, and counts them. Reports the nodes that it has to skip.
    pub(crate) fn set_tree(&self, done: &Done) -> Result<(), Failure> {
        let mut progress = Progress::of_walk("setting", self.session, self.root);
        let mut unlisted = self.set_visible(self.root, false, done, &mut progress)?;
        while let Some(top) = unlisted.pop() {
            unlisted.extend(self.set_visible(&top, true, done, &mut progress)?);
        }
        Ok(())
    }

    /// Returns how many of the reported nodes may have the list after all.
    pub(crate) fn in_doubt(&self) -> usize {
        self.in_doubt.get()
    }

    /// Sets the lists of the nodes that one walk finds. Returns those whose children only the new
    /// list shows.
    fn set_visible(
        &self,
        top: &str,
        is_top_set: bool,
        done: &Done,
        progress: &mut Progress,
    ) -> Result<Vec<String>, Failure> {
        let failures = &self.session.failures;
        let mut unlisted = Vec::new();
        let mut finish = |(Visited { path, stat: old }, outcome)| {
            let outcome = match self.repeat_if_lost(&path, None, outcome) {
                Err(Error::Lost) if self.is_connected() => self.settle_lost_write(&path, old),
                outcome => outcome,
            };
            match outcome {
                Ok(stat) => {
                    done.add_one();
                    unlisted.extend((old.is_none() && stat.num_children > 0).then_some(path));
                }
                Err(Error::Server(ErrorCode::NoNode)) => {}
                Err(error @ Error::Server(ErrorCode::NoAuth)) => failures.report(Failure::from(error).about(path)),
                Err(Error::Lost) if self.is_connected() => {
                    self.in_doubt.set(self.in_doubt.get() + 1);
                    failures.report(Failure::from(Error::Lost).about(path));
                }
                Err(error) => return Err(error).about(path),
            }
            Ok(())
        };
        let mut window = Window::new();
        // From the bottom up, because the new list may not allow to list the children.
        for walked in walked_nodes(self.walk(top)?.children_first(), top) {
            let (Position { path, depth, .. }, listed) = walked?;
            let is_set = is_top_set && depth == 0;
            match listed {
                Ok(_) if is_set => {}
                Err(failure) if is_set || failure.code() != Exit::NoAuth as u8 || !self.can_repair(&path) => {
                    failures.report(failure);
                }
                listed => {
                    progress.step();
                    let request = self.send(&path, None);
                    window.push(Visited { path, stat: listed.ok() }, 0, request);
                    window.overflow().map(&mut finish).transpose()?;
                }
            }
        }
        window.try_for_each(finish)?;
        Ok(unlisted)
    }

    /// Returns whether the new list leaves no child of an unreadable node out of reach.
    fn can_repair(&self, path: &str) -> bool {
        self.access.may_grant(self.acl, Perms::READ)
            || self.read(path).wait().is_ok_and(|(_, stat)| stat.num_children == 0)
    }

    /// Repeats a write whose reply was lost. Returns [`Error::Lost`] if its outcome stays unknown.
    fn repeat_if_lost(&self, path: &str, version: Option<i32>, first: Result<Stat, Error>) -> Result<Stat, Error> {
        if !matches!(first, Err(Error::Lost)) {
            return first;
        }
        let mut repeats = (1..ATTEMPTS).map(|_| self.send(path, version).wait());
        match repeats.find(|outcome| !matches!(outcome, Err(Error::Lost))) {
            Some(outcome @ (Ok(_) | Err(Error::Server(ErrorCode::NoNode)))) => outcome,
            // The first write may have changed the version, or taken the permission away.
            Some(Err(Error::Server(ErrorCode::BadVersion | ErrorCode::NoAuth))) => match self.read(path).wait() {
                Ok((acl, stat))
                    if acl == self.acl && version.is_none_or(|old| stat.aversion == old.wrapping_add(1)) =>
                {
                    Ok(stat)
                }
                Ok(_) | Err(_) => first,
            },
            Some(Err(_)) | None => first,
        }
    }

    /// Tells the outcome of a lost write that cannot be repeated, by comparing the node with the
    /// one that the walk has read. Returns [`Error::Lost`] if that shows nothing.
    fn settle_lost_write(&self, path: &str, old: Option<Stat>) -> Result<Stat, Error> {
        let old = old.ok_or(Error::Lost)?;
        match self.read(path).wait() {
            // Without the permission "a", the server hides the hashes of passwords.
            Ok((shown, stat))
                if stat.aversion == old.aversion.wrapping_add(1) && unmasked(&shown, self.acl) == self.acl =>
            {
                Ok(stat)
            }
            // The node was readable before, and the new list explains why it no longer is.
            Err(Error::Server(ErrorCode::NoAuth)) if !self.access.grants(self.acl, Perms::READ) => Ok(old),
            Ok(_) | Err(_) => Err(Error::Lost),
        }
    }

    fn is_connected(&self) -> bool {
        matches!(self.session.client.state(), State::Connected { .. })
    }

    fn walk(&self, top: &str) -> Result<TreeWalk<Stat>, Failure> {
        let walk = walk_tree(&self.session.client, self.session, top)?.stats_only();
        Ok(walk.filter(Reserved::in_tree(self.session, top)?.filter()))
    }

    fn read(&self, path: &str) -> ResponseFuture<(Vec<Acl>, Stat)> {
        self.session.client.get_acl(path).timeout(self.session.request_timeout).send()
    }

    fn send(&self, path: &str, version: Option<i32>) -> ResponseFuture<Stat> {
        self.session.client.set_acl(path, self.acl).version(version).timeout(self.session.request_timeout).send()
    }
}
