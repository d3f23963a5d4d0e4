//! Recognizes the reserved subtrees that belong to the servers: `/zookeeper`, and `/keeper` on
//! ClickHouse Keeper. Tree commands neither copy nor change them.

use zk_proto::{Chroot, Zxid};

use super::rebase::relative_path;
use crate::{
    failure::{About, Failure, ReadError},
    session::Session,
};

const ZOOKEEPER: &str = "/zookeeper";
/// The path of a checkpoint of `mirror --follow` is this prefix and the escaped path of its tree.
pub(crate) const MIRROR_CHECKPOINTS: &str = "/zookeeper/mirror-";
/// Reserved on ClickHouse Keeper only. On ZooKeeper, this is a node like any other.
const KEEPER: &str = "/keeper";

/// Returns whether the servers are ClickHouse Keeper.
pub(crate) fn is_keeper(session: &Session) -> Result<bool, Failure> {
    match session.read(session.without_chroot.exists(KEEPER)) {
        // Keeper's built-in node has `czxid` 0, unlike a `/keeper` that a client has created.
        Ok(stat) => Ok(stat.is_some_and(|stat| stat.czxid == Zxid(0))),
        // A refusal, such as `NoAuth`, is no evidence of Keeper, so assume ZooKeeper.
        Err(ReadError(error)) if error.code().is_some() => Ok(false),
        Err(error) => Err(session.add_context(error.into())),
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
        // Detecting Keeper costs a request, so skip it where `/keeper` does not matter.
        // `relative_path` returns `Some` for `/keeper` and the paths below it.
        let overlaps_keeper_tree = on_server == "/" || relative_path(&on_server, KEEPER).is_some();
        let is_keeper = overlaps_keeper_tree && is_keeper(session).about(root)?;
        Ok(Self { chroot, is_keeper })
    }

    /// Like [`in_tree`](Self::in_tree), for a tree to write. Fails if its root is reserved.
    pub(crate) fn in_target(session: &Session, root: &str) -> Result<Self, Failure> {
        let reserved = Self::in_tree(session, root)?;
        if reserved.contains(root) {
            return Err(Failure::usage("the servers' own nodes cannot be the target").about(root));
        }
        Ok(reserved)
    }

    /// Returns whether a client path is in a reserved subtree.
    pub(crate) fn contains(&self, path: &str) -> bool {
        let path = self.chroot.to_server(path);
        self.roots().any(|root| relative_path(&path, root).is_some())
    }

    /// Returns whether a client path is the root of a reserved subtree.
    pub(crate) fn is_root(&self, path: &str) -> bool {
        let path = self.chroot.to_server(path);
        self.roots().any(|root| path == root)
    }

    /// Returns a walk filter that skips the reserved subtrees. It rejects only their roots, so a
    /// walk that starts at `/zookeeper/quota` still visits the nodes below that.
    pub(crate) fn filter(self) -> impl Fn(&str) -> bool + Send + use<> {
        move |path| !self.is_root(path)
    }

    fn roots(&self) -> impl Iterator<Item = &'static str> + use<> {
        [ZOOKEEPER].into_iter().chain(self.is_keeper.then_some(KEEPER))
    }
}
