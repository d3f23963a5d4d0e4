//! Reads trees for commands, with the library's [`TreeWalk`].
//!
//! A node that the credentials do not allow to read is reported, and the walk continues. In the
//! shell, Ctrl-C ends it.

use std::iter;

use zk_blocking::{
    Acl, Client, Error, ResponseFuture, Stat, Wait,
    recipes::{TreeWalk, WalkedNode},
    request::{GetData, NodeData},
};

use crate::{
    failure::{About, Failure, ReadError},
    interrupt,
    session::Session,
};

/// An item of a walk: a node, or why it cannot be read. The outer error ends the walk.
pub(crate) type Walked<N> = Result<(Position, Result<N, Failure>), Failure>;

/// The position of a node in a walk.
#[derive(Clone, Debug)]
pub(crate) struct Position {
    pub(crate) path: String,
    /// The number of levels below the first node.
    pub(crate) depth: usize,
    /// Whether the node is the last child of its parent.
    pub(crate) is_last: bool,
}

/// Starts a walk at a node. `client` may belong to another ensemble than `session`.
pub(crate) fn walk_tree(client: &Client, session: &Session, path: &str) -> Result<TreeWalk, Failure> {
    Ok(TreeWalk::new(client, path).about(path)?.request_timeout(session.request_timeout))
}

/// Returns a filter that leaves out `/zookeeper`, the servers' own node, which cannot be deleted or
/// created.
pub(crate) fn except_reserved_node(client: &Client) -> impl Fn(&str) -> bool + Send + use<> {
    let client = client.clone();
    move |path| !is_reserved_node(&client, path)
}

/// Returns whether a path of this client is the servers' own node.
pub(crate) fn is_reserved_node(client: &Client, path: &str) -> bool {
    client.root().to_server(path) == "/zookeeper"
}

/// Returns all nodes of a walk that starts at `path`.
pub(crate) fn walked_nodes<N>(mut walk: TreeWalk<N>, path: &str) -> impl Iterator<Item = Walked<N>> + use<N> {
    let first = path.to_string();
    iter::from_fn(move || {
        let walked = match interrupt::check().and_then(|()| interrupt::wait(walk.next())) {
            Ok(walked) => walked?,
            Err(interrupted) => return Some(Err(interrupted)),
        };
        Some(walked.map_err(ReadError).about(&first).map(|WalkedNode { path, depth, is_last, node, .. }| {
            let node = node.map_err(ReadError).about(&path);
            (Position { path, depth, is_last }, node)
        }))
    })
}

/// Reports nodes that cannot be read, and continues. Fails if the first node cannot be read.
pub(crate) fn skip_unreadable<N, I: Iterator<Item = Walked<N>>>(
    nodes: I,
    session: &Session,
) -> impl Iterator<Item = Result<(Position, N), Failure>> + use<N, I> {
    let failures = session.failures.clone();
    nodes.filter_map(move |walked| match walked {
        Ok((position, Ok(node))) => Some(Ok((position, node))),
        Ok((position, Err(failure))) if position.depth > 0 => {
            failures.report(failure);
            None
        }
        Ok((_, Err(failure))) | Err(failure) => Some(Err(failure)),
    })
}

/// The contents of a node.
pub(crate) struct Content {
    pub(crate) node: NodeData,
    /// `None` when it was not requested.
    pub(crate) acl: Option<Vec<Acl>>,
}

impl Content {
    pub(crate) fn is_ephemeral(&self) -> bool {
        self.node.stat.ephemeral_owner.0 != 0
    }
}

/// Returns all nodes of a walk with their contents.
pub(crate) fn contents(walk: TreeWalk, path: &str, with_acl: bool) -> Box<dyn Iterator<Item = Walked<Content>>> {
    fn map<N: 'static>(
        walk: TreeWalk<N>,
        path: &str,
        content: fn(N) -> Content,
    ) -> Box<dyn Iterator<Item = Walked<Content>>> {
        Box::new(
            walked_nodes(walk, path).map(move |walked| walked.map(|(position, node)| (position, node.map(content)))),
        )
    }
    if with_acl {
        map(walk.with_acl(), path, |(node, acl)| Content { node, acl: Some(acl) })
    } else {
        map(walk, path, |node| Content { node, acl: None })
    }
}

/// Requests in flight for the contents of a single node.
pub(crate) struct ContentRequest {
    node: ResponseFuture<NodeData>,
    acl: Option<ResponseFuture<(Vec<Acl>, Stat)>>,
}

impl ContentRequest {
    pub(crate) fn new(session: &Session, path: &str, with_acl: bool) -> Self {
        let Session { client, request_timeout, .. } = session;
        Self {
            node: client.request(GetData::new(path)).resend().timeout(*request_timeout).send(),
            acl: with_acl.then(|| client.get_acl(path).resend().timeout(*request_timeout).send()),
        }
    }

    pub(crate) fn wait(self) -> Result<Content, Error> {
        let node = self.node.wait()?;
        let acl = self.acl.map(Wait::wait).transpose()?.map(|(acl, _)| acl);
        Ok(Content { node, acl })
    }
}
