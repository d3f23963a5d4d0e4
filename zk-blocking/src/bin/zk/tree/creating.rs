//! Creates a batch of nodes while the command goes on.

use std::{
    pin::Pin,
    task::{Context, Poll, Waker},
};

use bytes::Bytes;
use zk_blocking::{
    Acl, Error, Wait,
    recipes::BulkWrites,
    request::{Create2, Op},
};

use crate::session::Session;

/// A node to write.
pub(crate) struct Node {
    pub(crate) path: String,
    pub(crate) data: Option<Bytes>,
    pub(crate) acl: Option<Vec<Acl>>,
    /// Whether children may follow.
    pub(crate) may_have_children: bool,
}

/// Each node of a batch with its result.
type Created = Vec<(Node, Result<(), Error>)>;

/// A batch of nodes that was sent.
pub(super) enum Creating {
    InFlight(Pin<Box<dyn Future<Output = Created>>>),
    Done(Created),
}

impl Creating {
    /// Sends the creates of these nodes, each with its list in `acls` instead of its own.
    pub(super) fn send(session: &Session, nodes: Vec<Node>, acls: Vec<Option<Vec<Acl>>>) -> Self {
        let (client, timeout) = (session.client.clone(), session.request_timeout);
        let mut creating = Box::pin(async move {
            let creates = nodes.iter().zip(&acls).map(|(node, acl)| {
                Op::Create(Create2 { acl: acl.as_deref(), ..Create2::new(&node.path, node.data.clone()) })
            });
            let mut writes = BulkWrites::new(&client, creates).request_timeout(timeout);
            let mut results = Vec::with_capacity(nodes.len());
            while let Some(written) = writes.next().await {
                results.push(written.result.map(drop));
            }
            drop(writes);
            nodes.into_iter().zip(results).collect()
        });
        // The first poll queues the request.
        match creating.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(created) => Self::Done(created),
            Poll::Pending => Self::InFlight(creating),
        }
    }

    pub(super) fn wait(self) -> Created {
        match self {
            Self::InFlight(creating) => creating.wait(),
            Self::Done(created) => created,
        }
    }
}
