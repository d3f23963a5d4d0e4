//! What wakes the background task of a `KeptNode`.
//!
//! The task always wakes when the caller stops it, when the session's state changes, and when
//! another client's node has blocked the path for too long. Other events depend on its [`Phase`]:
//!
//! | phase | waits for |
//! |---|---|
//! | `Idle` | nothing else |
//! | `Stepping` | the replies to its requests |
//! | `Watching` | a watch event, the time to renew a TTL, new data, or a retry request |
//! | `Refused` (by the server) | the events of `Watching`, or the end of the delay |
//! | `BackingOff` | the end of the delay, or a retry request |

use std::future::pending;

use super::{CheckedWatcher, EndReason, Outcome, Phase, Reconciler};
use crate::{
    client::{Sleep, States, WatchEnd},
    recipes::support::futures::first,
    session::State,
};

pub(super) enum Event {
    Stop(EndReason),
    /// The caller has set new data, or asked for a retry.
    CallerRequest,
    /// The session's state has changed. `None` if the client is closing.
    State(Option<State>),
    /// The requests of `Phase::Stepping`, such as a create of the node, have completed.
    StepDone(Outcome),
    /// `Err` if the watch has ended without an event.
    NodeChanged(Result<(), WatchEnd>),
    TtlRenewalDue,
    BackedOff,
    /// It is time to report that another client's node blocks the path.
    BlockedTooLong,
}

impl Reconciler {
    pub(super) async fn next_event(&mut self, states: &mut States) -> Event {
        let handled_generation = self.handled_generation;
        let handled_retries = self.handled_retry_requests;
        let wants_data = matches!(self.phase, Phase::Watching | Phase::Refused(_));
        let wants_retries = wants_data || matches!(self.phase, Phase::BackingOff(_));
        let caller_event = self.status.wait_for(|status| {
            if let Some(reason) = status.ending {
                return Some(Event::Stop(reason));
            }
            // `generation` counts the caller's data changes, and `retry_requests` its `retry`
            // calls. `None` keeps waiting.
            let has_new_data = wants_data && status.generation != handled_generation;
            let has_retry_request = wants_retries && status.retry_requests != handled_retries;
            (has_new_data || has_retry_request).then_some(Event::CallerRequest)
        });
        let phase = &mut self.phase;
        let watcher = &mut self.node.watcher;
        let ttl_timer = &mut self.node.ttl_timer;
        let phase_event = async {
            match phase {
                Phase::Idle => pending().await,
                Phase::Stepping(step) => Event::StepDone(step.as_mut().await),
                Phase::BackingOff(sleep) => {
                    elapsed(sleep).await;
                    Event::BackedOff
                }
                Phase::Refused(sleep) => first! {
                    event = node_change_or_renewal_due(watcher, ttl_timer) => event,
                    () = elapsed(sleep) => Event::BackedOff,
                },
                Phase::Watching => node_change_or_renewal_due(watcher, ttl_timer).await,
            }
        };
        first! {
            event = caller_event => event,
            state = states.next_while_open() => Event::State(state),
            event = phase_event => event,
            () = elapsed_if_set(&mut self.blocked_timer) => Event::BlockedTooLong,
        }
    }
}

async fn node_change_or_renewal_due(watcher: &mut Option<CheckedWatcher>, ttl_timer: &mut Option<Sleep>) -> Event {
    let changed = async {
        match watcher {
            Some(watcher) => watcher.changed().await.map(|_| ()),
            None => pending().await,
        }
    };
    first! {
        changed = changed => Event::NodeChanged(changed),
        () = elapsed_if_set(ttl_timer) => Event::TtlRenewalDue,
    }
}

async fn elapsed_if_set(sleep: &mut Option<Sleep>) {
    match sleep {
        Some(sleep) => elapsed(sleep).await,
        None => pending().await,
    }
}

/// Waits for the end of a delay. Stays pending if the client has ended: `Event::State` reports
/// that.
async fn elapsed(sleep: &mut Sleep) {
    if sleep.await.is_err() {
        pending().await
    }
}
