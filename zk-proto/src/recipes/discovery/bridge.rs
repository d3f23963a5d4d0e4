//! Keeps a service's earlier instances available while they register again after an outage.
//!
//! The instances' sessions expire in a long outage, and the list is short or empty until they have
//! registered again. A background task remembers the list from before the outage, and providers add
//! it to the current one for a while.

use core::future::pending;
use std::task::Context;

use super::{ServiceDirectory, ServiceView};
use crate::{
    Instant,
    client::{Background, Sleep},
    recipes::tasks::{
        futures::first,
        observable::{Publisher, Status, Subscription, status_channel},
        wakers::Wait,
    },
    session::{DisconnectReason, State},
};

/// An outage is bridged if it lasts for the session timeout divided by this. So is one that begins
/// with a silent server: the client notices that so late that an idle instance can expire at once.
const OUTAGE_DIVISOR: u32 = 3;

/// How many session timeouts a bridge lasts: one until the servers have expired the old sessions,
/// and one for the instances to register again.
const BRIDGE_TIMEOUTS: u32 = 2;

/// The handle of the task. Dropping it ends the task.
pub(super) struct Bridge(Subscription<Remembered>);

#[derive(Default)]
struct Remembered {
    /// The list from before the outage, while the bridge lasts.
    earlier: Option<ServiceView>,
    /// `earlier` together with the latest view, so that a pick does not merge them again.
    merged: Option<ServiceView>,
    /// How often `earlier` has changed.
    version: u64,
}

/// The instances that providers choose from.
pub(super) struct Listed {
    pub(super) view: ServiceView,
    /// Whether `view` includes earlier instances. The directory's `changes` do not cover those.
    pub(super) is_bridged: bool,
    bridge_version: u64,
}

impl Bridge {
    /// `directory` must not own the result, because the task keeps it.
    pub(super) fn start(directory: ServiceDirectory) -> Self {
        let client = directory.client().clone();
        let (publisher, subscription) = status_channel(&client, Remembered::default());
        client.spawn(|client| follow_outages(client, directory, publisher));
        Self(subscription)
    }

    pub(super) fn apply(&self, view: ServiceView) -> Listed {
        self.0.with(|remembered| remembered.apply(view))
    }

    /// Returns the waker registration for [`has_changed`](Self::has_changed).
    pub(super) fn wait(&self) -> Wait {
        self.0.wait()
    }

    /// Returns whether a bridge has begun or ended since `known`. If not, wakes `cx` when one does.
    pub(super) fn has_changed(&self, known: &Listed, wait: &mut Wait, cx: &Context<'_>) -> bool {
        let if_changed = |remembered: &mut Remembered| (remembered.version != known.bridge_version).then_some(());
        self.0.poll_wait_for_or_end(wait, cx, if_changed) == std::task::Poll::Ready(Some(()))
    }
}

impl Remembered {
    fn apply(&mut self, view: ServiceView) -> Listed {
        let bridge_version = self.version;
        // The sessions expire one by one. Waiting for an empty list would send all calls to the last.
        let Some(earlier) = self.earlier.as_ref().filter(|earlier| 2 * view.len() < earlier.len()) else {
            return Listed { view, is_bridged: false, bridge_version };
        };
        self.merged.take_if(|merged| view.is_newer_than(merged));
        let view = self.merged.get_or_insert_with(|| view.with_missing_nodes_of(earlier)).clone();
        Listed { view, is_bridged: true, bridge_version }
    }

    fn set(&mut self, earlier: Option<ServiceView>) -> bool {
        *self = Self { earlier, merged: None, version: self.version + 1 };
        true
    }
}

impl Status for Remembered {
    /// The last view of an ended client stays as it is, and so does its bridge.
    fn end(&mut self) {}
}

struct Outage {
    noticed: Instant,
    began_with_silence: bool,
    /// What providers chose from then.
    earlier: ServiceView,
}

async fn follow_outages(client: Background, directory: ServiceDirectory, publisher: Publisher<Remembered>) {
    let mut states = client.states();
    let mut outage: Option<Outage> = None;
    let mut bridge_end: Option<Sleep> = None;
    loop {
        first! {
            () = publisher.unsubscribed() => return,
            state = states.next_while_open() => match state {
                None => return,
                // No instance can register on a read-only server.
                Some(State::Connected { timeout, read_only: false, .. }) => {
                    let Some(Outage { noticed, began_with_silence, earlier }) = outage.take() else { continue };
                    let is_long = client.driver_time().saturating_since(noticed) >= timeout / OUTAGE_DIVISOR;
                    // Stalls that keep recurring must not keep the same instances for ever.
                    let starts_bridge = is_long || (began_with_silence && bridge_end.is_none());
                    if starts_bridge && !earlier.is_empty() {
                        publisher.update(|remembered| remembered.set(Some(earlier)));
                        bridge_end = Some(client.sleep(timeout * BRIDGE_TIMEOUTS));
                    }
                }
                Some(_) if outage.is_some() => {}
                Some(state) => {
                    let view = directory.latest();
                    outage = Some(Outage {
                        noticed: client.driver_time(),
                        began_with_silence: matches!(state, State::Suspended { cause: DisconnectReason::Silence, .. }),
                        earlier: publisher.with(|remembered| remembered.apply(view).view),
                    });
                }
            },
            // An outage removes no instance.
            () = elapsed(bridge_end.as_mut().filter(|_| outage.is_none())) => {
                bridge_end = None;
                publisher.update(|remembered| remembered.set(None));
            },
        }
    }
}

async fn elapsed(timer: Option<&mut Sleep>) {
    match timer {
        Some(timer) => _ = timer.await,
        None => pending().await,
    }
}
