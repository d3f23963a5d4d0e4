//! Makes a write fail if its node was deleted and recreated after the read.
//!
//! A node that is deleted and created again has version 0, and servers compare only versions. So
//! the client first creates a *witness*, an ephemeral child with a unique name, and reads the
//! node's `czxid` in the next request. The write's transaction removes the witness. No client can
//! delete a node that has a child, so if the witness still exists, the node is still the same.
//!
//! A witness is not a lock. A client that deletes the node deletes all its witnesses too, so each
//! new one would make the other clients' deletes fail. Clients that race therefore share one
//! witness. Its transaction also creates the *gate*, a child with a fixed name. A client that finds
//! the gate uses the witness that is already there.
//!
//! A witness costs a write, so a set gets one only in an `Update`, and only at version 0, which
//! every new node has. For other sets, the `czxid` in the reply shows afterwards whether they have
//! overwritten another node.

use super::witness_budget::Reservation;
use crate::{
    SessionId,
    client::{Client, Error, ErrorKind},
    code::{CreateMode, ErrorCode},
    recipes::{
        lost_write::retry_loop::{RetryLoop, WriteAttempt},
        nodes::{cleanup::child, node_to_delete::NodeToDelete, orphans::new_node_guid, own_node::OwnNode},
        requests::session::{
            ErrorClass, is_acl_needed, retry_in_session, wait_for_session, wait_if_retryable_in_session,
        },
        tasks::futures::{BoxFuture, join},
    },
    record::{Acl, Stat},
    request::{Children, Create2, InvalidRequest, Op},
};

const PREFIX: &str = "_witness-";

/// The number of hex digits behind the prefix.
const ID_DIGITS: usize = 32;

/// The name of the gate. It counts as a witness, but proves nothing, because it is not unique.
const GATE: &str = "_witness-00000000000000000000000000000000";

/// Dropping this deletes the client's own nodes in the background.
pub(in crate::recipes) struct Witness {
    /// The witness and the gate. Empty if they belong to another call.
    own: Vec<OwnNode>,
    /// The witnesses that the write must delete.
    paths: Vec<String>,
    _room: Reservation,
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
    /// The witness and the gate.
    pub(super) const NODE_COUNT: i32 = 2;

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
            if result.as_ref().is_err_and(is_default_acl_unusable) {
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

    async fn try_create(client: &Client, path: &str, read: &Stat, acl: Option<&[Acl]>) -> Result<Witnessed, Error> {
        let Some(room) = Self::reserve(client, path, read) else { return Ok(Witnessed::No) };
        let session = wait_for_session(client).await?;
        let mut witness = Self { own: Vec::new(), paths: Vec::new(), _room: room };
        let mut names = None;
        if read.num_children > 0 {
            let (children, now) = retry_in_session(client, || client.get_children(path).in_session(session)).await?;
            // Programs that list these children would take the witness for one of them.
            if children.iter().any(|name| !is_witness(name)) {
                return Ok(Witnessed::No);
            }
            names = Some((children, now));
        }
        // A gate is alone for a moment while its client deletes both nodes.
        let mut needs_gate = true;
        loop {
            if let Some((names, now)) = &names {
                if now.mzxid != read.mzxid {
                    return Ok(Witnessed::Changed);
                }
                let found = names.iter().filter(|name| is_witness(name));
                witness.paths = found.map(|name| child(path, name)).collect();
                if witness.paths.iter().any(|path| crate::path::name(path) != GATE) {
                    return Ok(Witnessed::Yes(witness));
                }
                needs_gate = witness.paths.is_empty();
            }
            let error = match witness.create_and_list(client, session, path, acl, needs_gate).await {
                Ok(listed) => {
                    names = Some(listed);
                    continue;
                }
                Err(error) => error,
            };
            if let Err(error) = wait_if_retryable_in_session(client, error).await {
                // A witness that is still being deleted in the background would make the write
                // fail.
                for node in witness.own {
                    _ = node.delete().await;
                }
                return Err(error);
            }
        }
    }

    /// Returns `None` if the node can have no children, or the client has no room for them.
    fn reserve(client: &Client, path: &str, read: &Stat) -> Option<Reservation> {
        if read.ephemeral_owner != SessionId(0) {
            return None;
        }
        let path_bytes = size_of::<i32>() + client.root().to_server(&child(path, GATE)).len();
        Reservation::new(client, Self::NODE_COUNT as usize * path_bytes)
    }

    /// Returns operations of the same size as the [`ops`](Self::ops) that these nodes' witnesses
    /// would have. Sends nothing.
    pub(super) fn predict_ops<'a>(client: &Client, nodes: &[(&String, &Stat)]) -> Vec<Op<'a>> {
        let childless = nodes.iter().filter(|(_, read)| read.num_children == 0);
        // Keeps all reservations at once, so that the last nodes may find no room.
        let reserved: Vec<_> = childless
            .filter_map(|(path, read)| Some((child(path, GATE), Self::reserve(client, path, read)?)))
            .collect();
        let deletes = reserved.into_iter().map(|(gate, _)| Op::delete(gate, None));
        deletes.flat_map(|delete| core::iter::repeat_n(delete, Self::NODE_COUNT as usize)).collect()
    }

    /// Creates a witness unless the gate is in the way, and lists the children behind it.
    ///
    /// Each attempt has a new name. A second create of one name could hit a new node, and make it
    /// look unchanged to a client that shares the witness.
    async fn create_and_list(
        &mut self,
        client: &Client,
        session: SessionId,
        path: &str,
        acl: Option<&[Acl]>,
        needs_gate: bool,
    ) -> Result<(Children, Stat), Error> {
        let witness = child(path, &format!("{PREFIX}{}", new_node_guid(client, session, path).to_hex()));
        let gate = needs_gate.then(|| child(path, GATE));
        let guard = |path: &String| {
            OwnNode::before_create(client, session, path.clone(), NodeToDelete::AtPath { path: path.clone() })
        };
        let own: Vec<_> = [&witness].into_iter().chain(&gate).map(guard).collect();
        let create = |path| Op::Create(Create2 { acl, ..Create2::new(path, b"").mode(CreateMode::Ephemeral) });
        // The delete tests the permission, because a witness that stays would block the node.
        let multi = client.multi().op(create(&*witness)).delete(&witness, None).op(create(&*witness));
        let multi = multi.ops(gate.as_deref().map(create)).expect_acl_error().in_session(session);
        let list = client.get_children(path).in_session(session);
        let (created, listed) = join(multi.into_future(), list.into_future()).await;
        if created.as_ref().is_err_and(Error::is_certainly_not_applied) {
            own.into_iter().for_each(OwnNode::forget);
        } else {
            self.own.extend(own);
        }
        match created {
            // `NodeExists` comes from the gate.
            Err(error) if error.code() != Some(ErrorCode::NodeExists) => Err(error),
            _ => listed,
        }
    }

    /// Deletes the witnesses of a node whose delete has failed with `error`. Returns whether a
    /// retry can succeed. Their clients read the node again.
    ///
    /// # Errors
    ///
    /// `NoAuth` if an ACL prevents that. `NotEmpty` would blame children that the program may never
    /// have created.
    pub(in crate::recipes) fn remove_all<'a>(
        client: &'a Client,
        path: &'a str,
        error: &Error,
    ) -> BoxFuture<'a, Result<bool, Error>> {
        let has_children = error.code() == Some(ErrorCode::NotEmpty);
        Box::pin(async move {
            if !has_children {
                return Ok(false);
            }
            let removed = async {
                let (names, _) = client.get_children(path).await?;
                if !names.iter().all(is_witness) {
                    return Ok(false);
                }
                let deletes = names.iter().map(|name| Op::delete(child(path, name), None));
                Ok::<_, Error>(names.is_empty() || client.multi().ops(deletes).expect_acl_error().await.map(|_| true)?)
            };
            removed.await.or_else(|error| match error.code() {
                Some(ErrorCode::NoAuth) => Err(error.into_single()),
                code => Ok(code == Some(ErrorCode::NoNode) || error.is_transient()),
            })
        })
    }

    /// Handles the `NotEmpty` of a delete that had no witness. Returns `error` unless only the
    /// witnesses of other clients were in the way.
    pub(super) async fn remove_for_retry<T>(
        client: &Client,
        path: &str,
        error: Error,
        retries: &RetryLoop<'_>,
    ) -> Result<WriteAttempt<T>, Error> {
        match retries.within_deadline(Self::remove_all(client, path, &error)).await? {
            Some(true) => Ok(WriteAttempt::Conflict),
            Some(false) => Err(error),
            None => Ok(WriteAttempt::TimedOut),
        }
    }

    /// Returns the operations that must precede the write in its transaction.
    pub(super) fn ops(&self) -> impl Iterator<Item = Op<'_>> {
        self.paths.iter().map(|path| Op::delete(path.clone(), None))
    }

    /// Call this once the write was applied, and has deleted the witness.
    pub(super) fn forget(self) {
        self.own.into_iter().for_each(OwnNode::forget);
    }
}

fn is_default_acl_unusable(error: &Error) -> bool {
    is_acl_needed(error)
        || matches!(error.kind(), ErrorKind::Invalid(invalid) if **invalid == InvalidRequest::BareSecret)
}

/// Checks the whole name, because a program's own node must be neither hidden nor deleted.
fn is_witness(name: &str) -> bool {
    name.strip_prefix(PREFIX).is_some_and(|id| id.len() == ID_DIGITS && id.bytes().all(|byte| byte.is_ascii_hexdigit()))
}
