//! The servers' own nodes, which commands for trees neither copy nor change.

use zk_proto::{Chroot, Zxid};

use super::rebase::relative_path;
use crate::{
    failure::{About, Failure},
    session::Session,
};

const ZOOKEEPER: &str = "/zookeeper";
/// ClickHouse Keeper's. On ZooKeeper, this is a node like any other.
const KEEPER: &str = "/keeper";

/// Returns whether the servers are ClickHouse Keeper.
pub(crate) fn is_keeper(session: &Session) -> Result<bool, Failure> {
    match session.read(session.without_chroot.exists(KEEPER)) {
        // No transaction has created the nodes that a server starts with.
        Ok(stat) => Ok(stat.is_some_and(|stat| stat.czxid == Zxid(0))),
        Err(error) if error.0.code().is_some() => Ok(false),
        Err(error) => Err(session.locate(error.into())),
    }
}

/// Tells the servers' own nodes from others.
#[derive(Clone)]
pub(crate) struct Reserved {
    chroot: Chroot,
    is_keeper: bool,
}

impl Reserved {
    /// Finds the servers' own nodes in the tree at `root`.
    pub(crate) fn in_tree(session: &Session, root: &str) -> Result<Self, Failure> {
        let chroot = session.client.root().clone();
        let on_server = chroot.to_server(root);
        let is_keeper =
            (on_server == "/" || relative_path(&on_server, KEEPER).is_some()) && is_keeper(session).about(root)?;
        Ok(Self { chroot, is_keeper })
    }

    /// As [`in_tree`](Self::in_tree), for a tree to write. Fails if its root is reserved.
    pub(crate) fn in_target(session: &Session, root: &str) -> Result<Self, Failure> {
        let reserved = Self::in_tree(session, root)?;
        if reserved.contains(root) {
            return Err(Failure::usage("the servers' own nodes cannot be the target").about(root));
        }
        Ok(reserved)
    }

    /// Returns whether a node is the top of the servers' own nodes, or below it.
    pub(crate) fn contains(&self, path: &str) -> bool {
        let path = self.chroot.to_server(path);
        self.tops().any(|top| relative_path(&path, top).is_some())
    }

    /// Returns whether a node is the top of the servers' own nodes.
    pub(crate) fn is_top(&self, path: &str) -> bool {
        let path = self.chroot.to_server(path);
        self.tops().any(|top| path == top)
    }

    /// Returns a filter for walks. A walk that starts among the servers' own nodes reads them.
    pub(crate) fn filter(self) -> impl Fn(&str) -> bool + Send + use<> {
        move |path| !self.is_top(path)
    }

    fn tops(&self) -> impl Iterator<Item = &'static str> + use<> {
        [ZOOKEEPER].into_iter().chain(self.is_keeper.then_some(KEEPER))
    }
}
