//! Explains why a server has refused to set a node's data.

use core::time::Duration;

use crate::{
    acl::is_for_children_only,
    client::{Client, Error, ErrorKind},
    code::ErrorCode,
    recipes::{requests::session::wait_for_disconnect, tasks::futures::first},
};

/// Returns the error for a set of `path` that has failed with `error`. After `NoAuth`, it reads the
/// node's ACL. That only improves the message, so it waits neither for a reconnect nor beyond
/// `time_left`.
pub(crate) async fn explain_refused_write(
    client: &Client,
    path: &str,
    error: Error,
    time_left: Option<Duration>,
) -> Error {
    if !error.is_server_code(ErrorCode::NoAuth) {
        return error;
    }
    let mut read = client.get_acl(path).expect_acl_error();
    if let Some(limit) = time_left {
        read = read.timeout(limit);
    }
    let is_for_children = first! {
        read = read.into_future() => read.is_ok_and(|(acl, _)| is_for_children_only(&acl)),
        () = wait_for_disconnect(client) => false,
    };
    if is_for_children { error.with_kind(ErrorKind::NotWritable(path.into())) } else { error }
}
