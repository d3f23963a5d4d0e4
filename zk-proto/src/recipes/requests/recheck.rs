//! Finds the changes for which a server sends no event.
//!
//! A server drops the event of a node that the client may not read, and uses up a one-shot watch
//! all the same. Watching the parent instead does not help, because the parent's ACL may change
//! too. So a recipe that waits checks the node periodically: it reads the `Stat`, without a watch.

use core::{
    fmt,
    future::{pending, poll_fn},
    pin::Pin,
};

use super::session::reconnected;
use crate::{
    client::{Client, Error, OneShotWatcher},
    code::ErrorCode,
    recipes::{nodes::revision::Revision, tasks::futures::first},
    record::Stat,
    session::{State, WatchedEventKind},
    wire::Text,
};

/// How many `NoAuth` errors without a success in between make a recipe stop waiting. One is
/// tolerated, because an ACL may have changed only briefly.
const MAX_DENIED_CHECKS: u32 = 2;

/// A one-shot watcher that also finds the changes for which the server sends no event.
///
/// If a check shows a new `mzxid`, for example, a data watcher returns `NodeDataChanged` as if the
/// server had sent it. Checks run:
///
/// * Periodically, because a server drops the event of a node that the client may not read.
/// * After a reconnect. The server then reports a change only if its zxid is above the last one
///   that the client has seen. That misses a node which a restore from a backup has rolled back.
pub(crate) struct CheckedWatcher {
    watcher: OneShotWatcher,
    /// Runs the checks, and completes when one finds a change. `None` once `changed` has returned.
    checks: Option<Pin<Box<dyn Future<Output = Option<WatchedEventKind>> + Send + Sync>>>,
}

impl CheckedWatcher {
    /// Wraps the watcher of `get_data` or `exists`, which has returned `stat`.
    pub(crate) fn of_data(client: &Client, path: &str, stat: Option<Stat>, watcher: OneShotWatcher) -> Self {
        Self::new(client, path, stat.map_or(WatchedState::Absent, WatchedState::Data), watcher, Checker::Waiter)
    }

    /// As [`of_data`](Self::of_data), for a cache, whose checks have a lower priority.
    pub(crate) fn of_cached(client: &Client, path: &str, stat: Option<Stat>, watcher: OneShotWatcher) -> Self {
        Self::new(client, path, stat.map_or(WatchedState::Absent, WatchedState::Data), watcher, Checker::Cache)
    }

    /// Wraps the watcher of `get_children`, which has returned `stat`.
    pub(crate) fn of_children(client: &Client, path: &str, stat: Stat, watcher: OneShotWatcher) -> Self {
        Self::new(client, path, WatchedState::Children(stat), watcher, Checker::Waiter)
    }

    fn new(client: &Client, path: &str, seen: WatchedState, watcher: OneShotWatcher, checker: Checker) -> Self {
        let checks = poll_for_change(client.clone(), Text::from(path), seen, client.connection_count(), checker);
        Self { watcher, checks: Some(Box::pin(checks)) }
    }

    /// Waits for the event. Returns `None` if the caller must read the node to find out: the client
    /// could not check it, or an earlier call has taken the event. Cancel safe.
    pub(crate) async fn changed(&mut self) -> Result<Option<WatchedEventKind>, Error> {
        let Some(checks) = &mut self.checks else { return Ok(None) };
        let event = first! {
            event = poll_fn(|cx| self.watcher.poll_event(cx)) => event.map(|event| Some(event.kind)),
            withheld = checks => Ok(withheld),
        };
        self.checks = None;
        event
    }
}

impl fmt::Debug for CheckedWatcher {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CheckedWatcher").finish_non_exhaustive()
    }
}

/// Checks a node until it differs from `seen`, and returns the event for that change. `connections`
/// is the client's connection count when the watch was set.
async fn poll_for_change(
    client: Client,
    path: Text,
    seen: WatchedState,
    mut connections: u64,
    checker: Checker,
) -> Option<WatchedEventKind> {
    let mut denied_checks = 0;
    loop {
        let periodic_check = async {
            wait_between_checks(&client).await;
            rate_limited_check(&client, &path, checker).await
        };
        let (trigger, checked) = first! {
            () = reconnected(&client, &mut connections) => (Trigger::Reconnect, client.exists(&path).enqueue().await),
            checked = periodic_check => (Trigger::Timer, checked),
        };
        match checked {
            Ok(now) => match seen.event_for(now) {
                Some(kind) => return Some(kind),
                None => denied_checks = 0,
            },
            Err(error) if error.is_server_code(ErrorCode::NoAuth) => denied_checks += 1,
            // There may be no further check, because periodic checks can be turned off. `None`
            // makes the recipe read the node itself.
            Err(error) if trigger == Trigger::Reconnect && is_overload(&error) => return None,
            // Retry at the next check. If the session has ended, the inner `OneShotWatcher` reports
            // it.
            Err(_) => {}
        }
        // An unreadable node may never get an event. Make the recipe read it, and see the error.
        if denied_checks == MAX_DENIED_CHECKS {
            return None;
        }
    }
}

fn is_overload(error: &Error) -> bool {
    error.is_server_code(ErrorCode::ThrottledOp)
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
        if checked.as_ref().is_err_and(|error| error.is_server_code(ErrorCode::NoAuth)) {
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
            let stat = client.exists(path).enqueue();
            return stat.await;
        }
    }
    pending().await
}

/// The kind of recipe that makes a check. It sets the priority under the client's rate limit.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Checker {
    /// A recipe that holds or waits for something, such as a lock. Its checks go before those of
    /// caches.
    Waiter,
    Cache,
}

#[derive(PartialEq)]
enum Trigger {
    Timer,
    Reconnect,
}

/// The node's state when the watch was set.
#[derive(Clone, Copy)]
enum WatchedState {
    Absent,
    Data(Stat),
    Children(Stat),
}

impl WatchedState {
    /// Returns the event for the change from `self` to `now`, if any.
    fn event_for(self, now: Option<Stat>) -> Option<WatchedEventKind> {
        match (self, now) {
            (Self::Absent, now) => now.map(|_| WatchedEventKind::NodeCreated),
            (Self::Data(seen), Some(now)) if now.czxid == seen.czxid => {
                (Revision::of(&now) != Revision::of(&seen)).then_some(WatchedEventKind::NodeDataChanged)
            }
            (Self::Children(seen), Some(now)) if now.czxid == seen.czxid => {
                // Restored servers can reuse zxids. `ctime` then tells two nodes apart.
                let list_state = |stat: Stat| (stat.ctime, stat.pzxid, stat.cversion, stat.num_children);
                (list_state(now) != list_state(seen)).then_some(WatchedEventKind::NodeChildrenChanged)
            }
            // The node is gone, or was deleted and created again.
            (Self::Data(_) | Self::Children(_), _) => Some(WatchedEventKind::NodeDeleted),
        }
    }
}

#[cfg(test)]
mod tests {
    use WatchedEventKind::{NodeChildrenChanged, NodeCreated, NodeDataChanged, NodeDeleted};

    use super::*;
    use crate::Zxid;

    #[test]
    fn a_check_finds_the_event_that_the_watch_would_have_got() {
        let seen = Stat { czxid: Zxid(1), mzxid: Zxid(1), pzxid: Zxid(1), ..Stat::default() };
        // The node now, and the events for a watch on its absence, its data and its children.
        let table = [
            (None, [None, Some(NodeDeleted), Some(NodeDeleted)]),
            (Some(Stat { aversion: 1, ..seen }), [Some(NodeCreated), None, None]),
            (Some(Stat { mzxid: Zxid(2), ..seen }), [Some(NodeCreated), Some(NodeDataChanged), None]),
            (Some(Stat { pzxid: Zxid(2), ..seen }), [Some(NodeCreated), None, Some(NodeChildrenChanged)]),
            (Some(Stat { cversion: 1, ..seen }), [Some(NodeCreated), None, Some(NodeChildrenChanged)]),
            (Some(Stat { czxid: Zxid(2), ..seen }), [Some(NodeCreated), Some(NodeDeleted), Some(NodeDeleted)]),
        ];
        for (now, expected) in table {
            let events = [WatchedState::Absent, WatchedState::Data(seen), WatchedState::Children(seen)]
                .map(|seen| seen.event_for(now));
            assert_eq!(events, expected, "{now:?}");
        }
    }
}
