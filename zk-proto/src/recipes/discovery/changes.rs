//! Streams the changes of a provider's instances to an external load balancer.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    fmt,
    future::poll_fn,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use futures_core::{FusedStream, Stream};

use super::{DiscoveredInstance, ServiceProvider, ServiceView, bridge::Listed};
use crate::{client::budget::Debt, recipes::tasks::wakers::Wait};

type Change = (String, Option<Arc<DiscoveredInstance>>);

impl ServiceProvider {
    /// Returns the instances that this provider chooses from, and then their changes, to feed
    /// another load balancer. The stream follows the [filters](Self::filter) and the
    /// [bridge](Self::pick) after an outage, but not [`note_error`](Self::note_error).
    ///
    /// This function turns it into tower's `Discover`, with `StreamExt` of the crate `futures-util`:
    ///
    // A test in `zk-tests` compiles and runs this example.
    /// ```ignore
    /// fn discover<S>(
    ///     changes: ServiceChanges,
    ///     mut connect: impl FnMut(&ServiceInstance) -> S,
    /// ) -> impl Stream<Item = Result<Change<String, S>, Infallible>> {
    ///     changes.map(move |(node, instance)| match instance {
    ///         Some(instance) => Ok(Change::Insert(node, connect(&instance))),
    ///         None => Ok(Change::Remove(node)),
    ///     })
    /// }
    /// ```
    ///
    /// The stream reports no errors. Await [`synced`](Self::synced) first, which fails if the client
    /// may not read the service.
    pub fn changes(&self) -> ServiceChanges {
        ServiceChanges {
            provider: self.clone(),
            previous: None,
            reported: BTreeMap::new(),
            pending: VecDeque::new(),
            directory_wait: self.directory().cache().wait(),
            bridge_wait: self.directory().bridge().wait(),
            is_terminated: false,
            debt: Debt::default(),
        }
    }
}

/// The changes of a provider's instances. Returned by [`ServiceProvider::changes`].
///
/// Each item has the name of an instance's [node](DiscoveredInstance::node), with the instance to
/// insert or replace, or `None` to remove it. Among changes that are reported together, removals
/// come last. A slow consumer gets only the latest state of each instance.
///
/// An outage removes no instance, and neither does the end of the client. This is a fused `Stream`:
/// it ends with the client, and then keeps returning `None`.
#[must_use = "streams do nothing unless polled"]
pub struct ServiceChanges {
    provider: ServiceProvider,
    /// The last list that was turned into changes.
    previous: Option<Listed>,
    /// What the consumer has once it has taken all `pending` changes.
    reported: BTreeMap<String, Arc<DiscoveredInstance>>,
    pending: VecDeque<Change>,
    directory_wait: Wait,
    bridge_wait: Wait,
    is_terminated: bool,
    debt: Debt,
}

impl ServiceChanges {
    /// Waits for the next change. `None` when the client has ended. This method is cancel safe.
    pub async fn next(&mut self) -> Option<(String, Option<Arc<DiscoveredInstance>>)> {
        poll_fn(|cx| Pin::new(&mut *self).poll_next(cx)).await
    }

    /// Waits until the directory or its bridge has changed. Returns `None` when the client has ended.
    fn poll_view(&mut self, cx: &Context<'_>) -> Poll<Option<ServiceView>> {
        let directory = self.provider.directory();
        match &self.previous {
            Some(previous) if !directory.bridge().has_changed(previous, &mut self.bridge_wait, cx) => {
                directory.poll_changed(&previous.view, &mut self.directory_wait, cx)
            }
            Some(_) | None => Poll::Ready(Some(directory.latest())),
        }
    }

    fn queue_changes(&mut self, after: Listed) {
        let mut removals = Vec::new();
        for name in self.names_to_compare(&after) {
            match after.view.get(&name).filter(|instance| self.provider.is_eligible(instance)) {
                Some(instance) if self.reported.get(&name) == Some(instance) => {}
                Some(instance) => {
                    self.reported.insert(name.clone(), instance.clone());
                    self.pending.push_back((name, Some(instance.clone())));
                }
                None => removals.extend(self.reported.remove(&name).map(|_| (name, None))),
            }
        }
        self.pending.extend(removals);
        self.previous = Some(after);
    }

    /// Returns the nodes that have changed, or all nodes if that is not known.
    fn names_to_compare(&self, after: &Listed) -> BTreeSet<String> {
        let before = self.previous.as_ref().filter(|before| !before.is_bridged && !after.is_bridged);
        match before.and_then(|before| self.provider.directory().changes(&before.view, &after.view)) {
            Some(names) => names.iter().map(|name| name.to_string()).collect(),
            None => {
                self.reported.keys().chain(after.view.instances().map(|instance| &instance.node)).cloned().collect()
            }
        }
    }
}

impl Stream for ServiceChanges {
    type Item = (String, Option<Arc<DiscoveredInstance>>);

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let this = self.get_mut();
        ready!(this.debt.poll_pay(this.provider.directory().client().budget(), cx));
        while !this.is_terminated && this.pending.is_empty() {
            match ready!(this.poll_view(cx)) {
                Some(view) => this.queue_changes(this.provider.directory().bridge().apply(view)),
                None => this.is_terminated = true,
            }
        }
        this.debt = Debt::ONE;
        Poll::Ready(this.pending.pop_front())
    }
}

impl FusedStream for ServiceChanges {
    fn is_terminated(&self) -> bool {
        self.is_terminated
    }
}

impl fmt::Debug for ServiceChanges {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.provider.directory().cache().fmt_handle("ServiceChanges", f)
    }
}
