//! Deletes a node and all nodes below it.

use core::future::ready;

use super::{bulk::BulkWrites, walk::TreeWalk};
use crate::{
    client::{Client, Error, ErrorKind},
    code::{ErrorCode, OpCode},
    recipes::{
        reporting::report::warn_if_denied,
        requests::session::{retry_in_any_session, sync_if_possible_then_read, wait_if_retryable},
    },
    request::Op,
};

/// How many times the deletion lists the tree at most, if other clients keep adding nodes.
const MAX_ATTEMPTS: usize = 64;

/// Deletes a node and all nodes below it. Returns a lower bound on the number of deleted nodes.
/// Succeeds if there is no such node. That costs one transaction, as a failed `delete` does.
///
/// Lists the nodes, and deletes them from the bottom up, up to a thousand in each transaction. This
/// is not atomic: other clients may see some of the nodes while others are gone. Nodes that other
/// clients create in the meantime are deleted too. If the connection breaks, the deletion continues
/// on the next one.
///
/// The call ends as soon as it learns that the node at `path` is gone. Until then, it cannot tell a
/// new tree at that path from the old one. So it may delete nodes of a new tree if a reply is lost,
/// or if another client deletes the old tree first.
///
/// Dropping the future stops the deletion, and may leave a part of the tree.
///
/// # Errors
///
/// * [`ErrorKind::Invalid`] when the path is not valid.
/// * [`BadArguments`](ErrorCode::BadArguments) when it is `/`, also under a
///   [chroot](Client::chroot). Nothing is deleted then.
/// * [`NotEmpty`](ErrorCode::NotEmpty) when nodes are created as fast as they are deleted.
/// * The server's error, when it [refuses](crate::recipes#when-the-server-refuses).
#[doc(alias = "deletingChildrenIfNeeded", alias = "delete_all")]
#[doc(alias = "remove_all")]
pub async fn delete_recursive(client: &Client, path: &str) -> Result<usize, Error> {
    delete_tree(client, path).await.map_err(client.at("delete_recursive", path))
}

async fn delete_tree(client: &Client, path: &str) -> Result<usize, Error> {
    let mut deleted = 0;
    for attempt in 0..MAX_ATTEMPTS {
        let nodes = list(client, path).await?;
        if nodes.is_empty() && attempt == 0 {
            // The node may only seem missing because this server lags behind the others, so sync
            // and list again. In later attempts, the server has already caught up.
            Box::pin(catch_up(client)).await?;
            continue;
        }
        if nodes.is_empty() {
            return Ok(deleted);
        }
        let mut writes = BulkWrites::new(client, nodes.into_iter().map(|path| Op::delete(path, None)));
        while let Some(written) = writes.next().await {
            let is_top = written.op.path() == path;
            match written.result {
                // Once the top node is gone, any node at this path belongs to a new tree.
                Ok(_) if is_top => return Ok(deleted + 1),
                Err(error) if error.is_server_code(ErrorCode::NoNode) && is_top => return Ok(deleted),
                Ok(_) => deleted += 1,
                Err(error) if is_race(&error) => {}
                Err(error) => {
                    warn_if_denied(client, OpCode::Delete, written.op.path(), &error);
                    // The next attempt lists what is left.
                    client.with_request_timeout(wait_if_retryable(client, error)).await?;
                }
            }
        }
    }
    Err(ErrorKind::Server(ErrorCode::NotEmpty).into())
}

/// Sends `quorum_sync`, so that the server has every completed write. Retries across reconnects and
/// sessions, within the client's request timeout.
async fn catch_up(client: &Client) -> Result<(), Error> {
    // Only the sync matters, so the read is a no-op. A read-only server's refusal is ignored.
    let sync = || sync_if_possible_then_read(client.quorum_sync(), ready(Ok(())));
    client.with_request_timeout(retry_in_any_session(client, sync)).await
}

/// Lists a node and all nodes below it. Each node follows its children. Returns an empty list if
/// there is no such node. Refuses `/`, which no client can delete.
async fn list(client: &Client, path: &str) -> Result<Vec<String>, Error> {
    let mut nodes = Vec::new();
    let mut walk = TreeWalk::new(client, path)?.paths_only().children_first();
    // `TreeWalk::new` has validated the path.
    if path == "/" {
        return Err(ErrorKind::Server(ErrorCode::BadArguments).into());
    }
    while let Some(walked) = walk.next().await {
        match walked {
            Ok(walked) => {
                // Fail if this node could not be listed.
                walked.node.inspect_err(|error| warn_if_denied(client, OpCode::GetChildren, &walked.path, error))?;
                nodes.push(walked.path);
            }
            Err(error) if error.is_server_code(ErrorCode::NoNode) => return Ok(Vec::new()),
            Err(error) => return Err(error),
        }
    }
    Ok(nodes)
}

/// Returns whether another client has deleted the node, or created one below it.
fn is_race(error: &Error) -> bool {
    matches!(error.code(), Some(ErrorCode::NoNode | ErrorCode::NotEmpty))
}
