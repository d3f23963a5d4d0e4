//! Finds the changes for which a server sends no event.
//!
//! A server drops the event of a node that the client may not read, and uses up a one-shot watch
//! all the same. Watching the parent instead does not help, because the parent's ACL may change
//! too. So a recipe that waits reads the node's `Stat` from time to time, without a watch. Such a
//! read is called a *check*.

mod watcher;

use core::future::pending;

use crate::{
    client::{Client, Error},
    code::ErrorCode,
    record::Stat,
    session::State,
};

pub(crate) use watcher::CheckedWatcher;

/// How many `NoAuth` errors without a success in between make a recipe stop waiting. One is
/// tolerated, because an ACL may have changed only briefly.
const MAX_DENIED_CHECKS: u32 = 2;

/// The kind of recipe that makes a check. It sets the priority under the client's rate limit.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Checker {
    /// A recipe that holds or waits for something, such as a lock. Its checks go before those of
    /// caches.
    Waiter,
    Cache,
}

/// Waits until a check is due, and reads the node's `Stat`. Waits for ever if checks are turned
/// off, or the client has ended.
pub(crate) async fn next_check(client: &Client, path: &str) -> Result<Option<Stat>, Error> {
    wait_between_checks(client).await;
    rate_limited_check(client, path, Checker::Waiter).await
}

/// As [`next_check`], until a check succeeds.
///
/// # Errors
///
/// When the client may no longer read the node.
pub(crate) async fn next_answered_check(client: &Client, path: &str) -> Result<Option<Stat>, Error> {
    let mut denied_checks = 0;
    loop {
        let checked = next_check(client, path).await;
        if checked == Err(Error::Server(ErrorCode::NoAuth)) {
            denied_checks += 1;
        }
        if checked.is_ok() || denied_checks == MAX_DENIED_CHECKS {
            return checked;
        }
    }
}

/// Sleeps until the next check is due, or for ever if checks are turned off.
pub(crate) async fn wait_between_checks(client: &Client) {
    let Some(pause) = client.recheck_pause() else { return pending().await };
    _ = pause.await;
}

/// Reads the node's `Stat` as soon as the client's rate limit for checks allows it. Waits for ever
/// if checks are turned off, or the client has ended.
pub(crate) async fn rate_limited_check(client: &Client, path: &str, checker: Checker) -> Result<Option<Stat>, Error> {
    let is_cache = checker == Checker::Cache;
    while let Some(permit) = client.recheck_permit(is_cache) {
        if permit.await.is_err() {
            break;
        }
        // While disconnected, wait for another permit. Otherwise checks would pile up in the send
        // queue, and all be sent at once.
        if matches!(client.state(), State::Connected { .. }) {
            #[cfg(feature = "test-hooks")]
            client.report_recheck_to_test_cluster(path);
            let stat = client.exists(path).send();
            return stat.await;
        }
    }
    pending().await
}
