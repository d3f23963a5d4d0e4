//! Tells a missing node from a missing chroot.
//!
//! Below a mistyped chroot, every node is missing. A view would look empty, and a barrier open. So
//! a recipe that is about to report a missing node first checks the chroot of the connect string.

use super::{futures::BoxFuture, session::sync_if_possible_then_read};
use crate::{
    client::{Client, Error, ErrorKind},
    code::ErrorCode,
};

/// Fails with [`ErrorKind::NoChroot`] if the chroot of the connect string is missing, unless an
/// earlier check has found it. Does not retry its reads.
pub(in crate::recipes) fn check_chroot(client: &Client) -> BoxFuture<'_, Result<(), Error>> {
    Box::pin(async move {
        if client.is_chroot_unchecked() {
            read_chroot(client).await?;
            client.note_chroot_found();
        }
        Ok(())
    })
}

/// As [`check_chroot`], but always asks a server.
pub(super) async fn read_chroot(client: &Client) -> Result<(), Error> {
    let root = client.configured_root();
    let client = client.without_chroot();
    let exists = || client.exists(root.as_str()).expect_acl_error();
    let found = match exists().await {
        // Another client may have just created the node, so read again after a `sync`.
        Ok(None) => sync_if_possible_then_read(client.sync("/"), exists()).await,
        found => found,
    };
    match found {
        Ok(None) => Err(ErrorKind::NoChroot(root.clone()).into()),
        // Only a node that exists has an ACL.
        Ok(Some(_)) => Ok(()),
        Err(error) if error.is_server_code(ErrorCode::NoAuth) => Ok(()),
        Err(error) => Err(error),
    }
}
