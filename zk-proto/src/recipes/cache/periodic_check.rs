//! Periodically checks each node of a cache with `exists`, one node at a time.
//!
//! A server [withholds](crate::recipes::requests::recheck) the watch events of a node that the
//! client may not read. These checks find the changes that the cache has missed in that way.

use core::{future::Future, pin::Pin};
use std::sync::Arc;

use super::shared::Shared;
use crate::{
    client::{Background, Error},
    recipes::requests::recheck::{Checker, rate_limited_check, wait_between_checks},
    record::Stat,
};

/// A node, and the reply to `exists`.
pub(super) type CheckResult = (Arc<str>, Result<Option<Stat>, Error>);

pub(super) type PeriodicCheck = Pin<Box<dyn Future<Output = CheckResult> + Send>>;

/// Checks the next cached node after the path `last`. If there is none, or `last` is `None`, pauses
/// and then checks the root. Never completes if checks are turned off, or the client has ended.
pub(super) fn check_next_node(client: &Background, shared: &Shared, last: Option<Arc<str>>) -> PeriodicCheck {
    let client = client.clone();
    let shared = shared.clone();
    Box::pin(async move {
        let path = match last.and_then(|last| shared.with(|state| state.mirror.path_after(&last))) {
            Some(path) => path,
            None => {
                wait_between_checks(&client).await;
                shared.with(|state| state.mirror.scope.root.clone())
            }
        };
        let reply = rate_limited_check(&client, &path, Checker::Cache).await;
        (path, reply)
    })
}
