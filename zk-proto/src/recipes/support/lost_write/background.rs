//! Schedules the background clean-up after a write whose reply was lost.
//!
//! Suppose that the client sends `create /a` to a stalled server, and then tries in vain to
//! reconnect to it. The client resumes its session on another server, and finds `/a` missing. When
//! the first server recovers, it processes the old handshake, which moves the session back to it.
//! The leader then accepts the old create: the write *lands late*.
//!
//! So a task looks for `/a` periodically, to delete it. No caller waits for the task, so it can
//! allow for a long stall (40 s by default). [`late_nodes`](crate::recipes::support::late_nodes)
//! supplies the checks.

use core::time::Duration;

use super::LateWriteTracker;
use crate::{SessionId, client::Client, recipes::support::session::sleep_while_open};

/// How often the client looks for a node that a late write may create.
///
/// The client polls instead of watching. A watch needs a permission, and a watch on the parent of a
/// lock would fire for every contender.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// Looks for the effect of a late write, and undoes it.
pub(in crate::recipes::support) trait PeriodicCheck: Clone + Send + 'static {
    /// Checks once, while the write can still land. May fail silently, as another check follows.
    fn run(self, client: &Client, session: SessionId) -> impl Future<Output = ()> + Send;

    /// Starts the last check, when the write can no longer land. This check has to retry by itself.
    fn run_last(self, client: &Client, session: SessionId);
}

impl LateWriteTracker {
    /// Runs a check every [`CHECK_INTERVAL`] while the write can land, and once more afterwards.
    /// Stops early if `session` ends or the client closes.
    pub(in crate::recipes::support) fn check_during_stall<C: PeriodicCheck>(
        self,
        client: &Client,
        session: SessionId,
        new_check: impl FnOnce() -> C,
    ) {
        // `None`: the write cannot land late.
        let Some(deadline) = self.landing_deadline(client) else { return };
        let check = new_check();
        client.for_recipe().spawn(move |client| async move {
            while sleep_while_open(&client, CHECK_INTERVAL).await && client.session() == Some(session) {
                let check = check.clone();
                if client.driver_time() >= deadline {
                    return check.run_last(&client, session);
                }
                check.run(&client, session).await;
            }
        });
    }

    /// Calls `action` when the write can no longer land: at once if it never could land late, and
    /// otherwise from a background task. If the client closes first, `action` is dropped.
    pub(in crate::recipes::support) fn after_longest_stall(
        self,
        client: &Client,
        action: impl FnOnce(&Client) + Send + 'static,
    ) {
        let Some(deadline) = self.landing_deadline(client) else { return action(client) };
        client.for_recipe().spawn(move |client| async move {
            if sleep_while_open(&client, deadline.saturating_since(client.driver_time())).await {
                action(&client);
            }
        });
    }
}
