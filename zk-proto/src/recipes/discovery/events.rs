//! The changes of a service's instances as events, which are derived from consecutive views.

use std::{
    collections::{BTreeSet, VecDeque},
    fmt,
    future::poll_fn,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use futures_core::{FusedStream, Stream};

use super::{DiscoveredInstance, ServiceDirectory, ServiceView};
use crate::{client::budget::Debt, recipes::tasks::wakers::Wait};

impl ServiceDirectory {
    /// Returns the events from now on, beginning with the current instances.
    ///
    /// To feed a load balancer, use [`ServiceProvider::changes`](super::ServiceProvider::changes).
    ///
    /// Like a view, the events include disabled instances. Spring Cloud disables an instance by the
    /// `instance_status` in its payload, not by `enabled`.
    ///
    /// The events report no errors. Await [`synced`](Self::synced) first, which fails if the client
    /// may not read the service.
    pub fn events(&self) -> ServiceEvents {
        ServiceEvents {
            directory: self.clone(),
            previous: None,
            is_synced: false,
            pending: VecDeque::new(),
            wait: self.cache().wait(),
            is_terminated: false,
            debt: Debt::default(),
        }
    }
}

/// A change of a service's instances.
///
/// The name of its [node](DiscoveredInstance::node) identifies an instance. Its events are
/// [`Added`](Self::Added), any number of [`Changed`](Self::Changed), then
/// [`Removed`](Self::Removed), and so on.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub enum ServiceEvent {
    /// A new instance.
    Added(Arc<DiscoveredInstance>),
    /// An instance has other data. Or it has registered again, and this client never saw it
    /// missing; [`created`](DiscoveredInstance::created) then differs.
    Changed(Arc<DiscoveredInstance>),
    /// An instance has unregistered, its session has ended, or its node
    /// has become [unreadable or invalid](ServiceView::iter). Contains its last known state.
    Removed(Arc<DiscoveredInstance>),
    /// All instances are known. The first `Synced` follows the events of the initial instances;
    /// another one follows each [`Stale`](Self::Stale).
    Synced,
    /// The view is [stale](ServiceView::is_stale), as when the connection is lost. This client may
    /// miss changes until the next [`Synced`](Self::Synced).
    Stale,
}

/// The events of a service: first the current instances, as [`ServiceEvent::Added`], then all
/// changes.
///
/// A slow consumer gets only the latest state of each instance, not every change. Among changes
/// that are reported together, [`Removed`](ServiceEvent::Removed) comes last, so that a balancer has
/// the new instances before it loses those that have unregistered. After a reconnect or an expiry,
/// only real changes are reported.
///
/// This is a fused `Stream`: it ends with the client, and then keeps returning `None`.
#[must_use = "streams do nothing unless polled"]
pub struct ServiceEvents {
    directory: ServiceDirectory,
    /// The last view that was turned into events.
    previous: Option<ServiceView>,
    /// Whether the last status event was `Synced`.
    is_synced: bool,
    pending: VecDeque<ServiceEvent>,
    wait: Wait,
    is_terminated: bool,
    debt: Debt,
}

impl ServiceEvents {
    /// Waits for the next event. `None` when the client has ended. This method is cancel safe.
    pub async fn next(&mut self) -> Option<ServiceEvent> {
        poll_fn(|cx| Pin::new(&mut *self).poll_next(cx)).await
    }

    fn queue_events(&mut self, after: ServiceView) {
        self.queue_instance_events(&after);
        self.queue_status_event(&after);
        self.previous = Some(after);
    }

    fn queue_instance_events(&mut self, after: &ServiceView) {
        let Some(before) = &self.previous else {
            self.pending.extend(after.instances().cloned().map(ServiceEvent::Added));
            return;
        };
        // Compare only the changed nodes, or all nodes if the changes are not known.
        let changed = self.directory.changes(before, after);
        let names: BTreeSet<&str> = match &changed {
            Some(names) => names.iter().map(|name| &**name).collect(),
            None => before.instances().chain(after.instances()).map(|instance| instance.node.as_str()).collect(),
        };
        let mut removals = Vec::new();
        for name in names {
            match (before.get(name), after.get(name)) {
                (None, Some(new)) => self.pending.push_back(ServiceEvent::Added(new.clone())),
                (Some(old), Some(new)) if old != new => self.pending.push_back(ServiceEvent::Changed(new.clone())),
                (Some(old), None) => removals.push(ServiceEvent::Removed(old.clone())),
                (Some(_), Some(_)) | (None, None) => {}
            }
        }
        self.pending.extend(removals);
    }

    fn queue_status_event(&mut self, after: &ServiceView) {
        let is_synced = !after.is_stale();
        if self.is_synced != is_synced {
            self.is_synced = is_synced;
            self.pending.push_back(if is_synced { ServiceEvent::Synced } else { ServiceEvent::Stale });
        }
    }
}

impl fmt::Debug for ServiceEvents {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.directory.cache().fmt_handle("ServiceEvents", f)
    }
}

impl Stream for ServiceEvents {
    type Item = ServiceEvent;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<ServiceEvent>> {
        let this = self.get_mut();
        ready!(this.debt.poll_pay(this.directory.cache().client().budget(), cx));
        while !this.is_terminated {
            if let Some(event) = this.pending.pop_front() {
                this.debt = Debt::ONE;
                return Poll::Ready(Some(event));
            }
            let after = match &this.previous {
                None => Some(this.directory.latest()),
                Some(previous) => ready!(this.directory.poll_changed(previous, &mut this.wait, cx)),
            };
            match after {
                Some(after) => this.queue_events(after),
                None => this.is_terminated = true,
            }
        }
        this.debt = Debt::ONE;
        Poll::Ready(None)
    }
}

impl FusedStream for ServiceEvents {
    fn is_terminated(&self) -> bool {
        self.is_terminated
    }
}
