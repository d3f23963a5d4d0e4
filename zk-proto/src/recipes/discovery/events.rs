//! The changes of a service's instances as events, which are derived from consecutive views.

use std::{
    collections::{BTreeSet, VecDeque},
    sync::Arc,
};

use super::{DiscoveredInstance, ServiceDirectory, ServiceView};

impl ServiceDirectory {
    /// Returns the events from now on, beginning with the current instances.
    ///
    /// Use them to feed another load balancer. For example, tower's `Balance::new` takes the stream
    /// that this function returns, with `Change` from `tower::discover`:
    ///
    /// ```
    /// use std::convert::Infallible;
    ///
    /// use futures_util::{Stream, stream};
    /// # use zk_proto::recipes::discovery::{ServiceEvent, ServiceEvents, ServiceInstance};
    /// # enum Change<K, S> { Insert(K, S), Remove(K) }
    ///
    /// fn discover<S>(
    ///     events: ServiceEvents,
    ///     connect: fn(&ServiceInstance) -> S,
    /// ) -> impl Stream<Item = Result<Change<String, S>, Infallible>> + Unpin {
    ///     Box::pin(stream::unfold(events, move |mut events| async move {
    ///         let change = loop {
    ///             match events.next().await? {
    ///                 ServiceEvent::Added(found) | ServiceEvent::Changed(found) if found.enabled => {
    ///                     break Change::Insert(found.node.clone(), connect(&found));
    ///                 }
    ///                 ServiceEvent::Changed(found) | ServiceEvent::Removed(found) => {
    ///                     break Change::Remove(found.node.clone());
    ///                 }
    ///                 _ => {}
    ///             }
    ///         };
    ///         Some((Ok(change), events))
    ///     }))
    /// }
    /// ```
    ///
    /// Like a view, the events include disabled instances. Spring Cloud disables an instance by the
    /// `instance_status` in its payload, not by `enabled`.
    ///
    /// The events report no errors. Await [`synced`](Self::synced) first, which fails if the client
    /// may not read the service.
    pub fn events(&self) -> ServiceEvents {
        ServiceEvents { directory: self.clone(), previous: None, is_synced: false, pending: VecDeque::new() }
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
    /// [no longer contains an instance](ServiceView::unreadable). Contains its last known state.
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
#[derive(Debug)]
pub struct ServiceEvents {
    directory: ServiceDirectory,
    /// The last view that was turned into events.
    previous: Option<ServiceView>,
    /// Whether the last status event was `Synced`.
    is_synced: bool,
    pending: VecDeque<ServiceEvent>,
}

impl ServiceEvents {
    /// Waits for the next event. `None` when the client has ended. This method is cancel safe.
    pub async fn next(&mut self) -> Option<ServiceEvent> {
        loop {
            if let Some(event) = self.pending.pop_front() {
                return Some(event);
            }
            let after = match &self.previous {
                None => self.directory.snapshot(),
                Some(previous) => self.directory.changed(previous).await.ok()?,
            };
            self.queue_instance_events(&after);
            self.queue_status_event(&after);
            self.previous = Some(after);
        }
    }

    fn queue_instance_events(&mut self, after: &ServiceView) {
        let Some(before) = &self.previous else {
            self.pending.extend(after.iter().cloned().map(ServiceEvent::Added));
            return;
        };
        // Compare only the changed nodes, or all nodes if the changes are not known.
        let changed = self.directory.changes(before, after);
        let names: BTreeSet<&str> = match &changed {
            Some(names) => names.iter().map(|name| &**name).collect(),
            None => before.iter().chain(after.iter()).map(|instance| instance.node.as_str()).collect(),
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
