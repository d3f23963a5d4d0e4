//! Binds a delete to the very node that was read.
//!
//! A node that is deleted and created again has version 0, and servers compare only versions. So
//! the client first creates a *witness*, an ephemeral child with a unique name, and reads the
//! node's `czxid` behind it. The delete's transaction removes the witness. No client can delete a
//! node that has a child, so if the witness still exists, the node is still the same.
//!
//! A witness is no lock. A client that deletes the node deletes all its witnesses too.
//!
//! A set gets no witness, because the server would then remove a container that never had a child.
//! The `czxid` in its reply shows afterwards whether it has overwritten another node.

use crate::{
    SessionId,
    client::{Client, Error},
    code::{CreateMode, ErrorCode},
    recipes::support::{
        cleanup::child,
        futures::{BoxFuture, join},
        node_to_delete::NodeToDelete,
        orphans::new_node_guid,
        own_node::OwnNode,
        session::{ErrorClass, is_acl_needed, retry_in_session, wait_for_session, wait_if_retryable_in_session},
    },
    record::{Acl, Stat},
    request::{Children, Create2, Op},
};

const PREFIX: &str = "_witness-";

/// The number of hex digits behind the prefix.
const ID_DIGITS: usize = 32;

/// Dropping this deletes the client's own witness in the background.
pub(in crate::recipes) struct Witness {
    own: OwnNode,
    /// The witnesses that the write must delete.
    paths: Vec<String>,
}

pub(super) enum Witnessed {
    /// The node is still as it was read, and now has a witness.
    Yes(Witness),
    /// The node has changed since it was read.
    Changed,
    /// Only the version protects the write: the node has real children, or can get no witness.
    No,
}

impl Witness {
    /// Returns whether the node at `path` is a witness of any client.
    pub(in crate::recipes) fn is_at(path: &str) -> bool {
        is_witness(crate::path::name(path))
    }

    /// Creates a witness below `path`, whose node was `read`. `acl` is that of the caller's new
    /// nodes.
    pub(super) fn create<'a>(
        client: &'a Client,
        path: &'a str,
        read: &'a Stat,
        acl: Option<&'a [Acl]>,
    ) -> BoxFuture<'a, Result<Witnessed, Error>> {
        Box::pin(async move {
            let mut result = Self::try_create(client, path, read, acl).await;
            // A program that only deletes has no reason to name an ACL, and a witness has no data.
            if result.as_ref().is_err_and(is_acl_needed) {
                result = Box::pin(Self::try_create(client, path, read, Some(&Acl::read_only()))).await;
            }
            match result {
                Err(error) if ErrorClass::of(&error) == ErrorClass::Definite => match error.code() {
                    Some(ErrorCode::NoNode | ErrorCode::BadVersion) => Ok(Witnessed::Changed),
                    // An ACL or a quota.
                    Some(_) => Ok(Witnessed::No),
                    None => Err(error),
                },
                result => result,
            }
        })
    }

    /// Retries within the session, and keeps the name. A second witness, or one that is still being
    /// deleted in the background, would make the write fail.
    async fn try_create(client: &Client, path: &str, read: &Stat, acl: Option<&[Acl]>) -> Result<Witnessed, Error> {
        // An ephemeral node has no children. And witnesses must leave room for the session's locks.
        if read.ephemeral_owner != SessionId(0) || client.has_many_ephemerals() {
            return Ok(Witnessed::No);
        }
        let has_real_child = |names: &Children| names.iter().any(|name| !is_witness(name));
        let session = wait_for_session(client).await?;
        let list = || client.get_children(path).in_session(session).into_future();
        // Programs that list these children would take the witness for one of them.
        if read.num_children > 0 && has_real_child(&retry_in_session(client, list).await?.0) {
            return Ok(Witnessed::No);
        }
        let own_path = child(path, &format!("{PREFIX}{}", new_node_guid(client, session, path).to_hex()));
        let own = OwnNode::before_create(client, session, own_path.clone(), NodeToDelete::AtPath { path: own_path });
        let mut may_exist = false;
        let listed = loop {
            let create = Op::Create(Create2 { acl, ..Create2::new(own.path(), b"").mode(CreateMode::Ephemeral) });
            // The delete tests the permission, because a witness that stays would block the node.
            let ops = [create.clone(), Op::delete(own.path().to_owned(), None), create];
            let multi = client.multi().ops(ops).expect_acl_error().in_session(session);
            let (created, listed) = join(multi.into_future(), list()).await;
            // `NodeExists` shows that a lost attempt was applied.
            let error = match created.err().filter(|error| error.code() != Some(ErrorCode::NodeExists)) {
                Some(error) => {
                    may_exist |= !error.is_certainly_not_applied();
                    error
                }
                None => {
                    may_exist = true;
                    let Err(error) = listed else { break listed };
                    error
                }
            };
            if let Err(error) = wait_if_retryable_in_session(client, error).await {
                break Err(error);
            }
        };
        let (names, now) = match listed {
            Ok(listed) => listed,
            Err(error) => {
                if may_exist {
                    _ = own.delete().await;
                } else {
                    own.forget();
                }
                return Err(error);
            }
        };
        if now.mzxid != read.mzxid {
            return Ok(Witnessed::Changed);
        }
        let mut paths = vec![own.path().to_owned()];
        let all = names.iter().filter(|name| is_witness(name)).map(|name| child(path, name));
        paths.extend(all.filter(|path| path != own.path()));
        Ok(Witnessed::Yes(Self { own, paths }))
    }

    /// Returns the operations that must precede the write in its transaction.
    pub(super) fn ops(&self) -> impl Iterator<Item = Op<'_>> {
        self.paths.iter().map(|path| Op::delete(path.clone(), None))
    }

    /// Call this once the write was applied, and has deleted the witness.
    pub(super) fn forget(self) {
        self.own.forget();
    }
}

/// Checks the whole name, because a program's own node must be neither hidden nor deleted.
fn is_witness(name: &str) -> bool {
    name.strip_prefix(PREFIX).is_some_and(|id| id.len() == ID_DIGITS && id.bytes().all(|byte| byte.is_ascii_hexdigit()))
}
