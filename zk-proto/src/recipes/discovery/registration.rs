//! Keeps a service instance registered, as JSON in a node such as `/services/search/search-17`.

use std::{
    fmt,
    sync::{Mutex, MutexGuard, PoisonError},
};

use bytes::Bytes;

use super::{Discovery, Format, ServiceInstance, ServiceType};
use crate::{
    client::Error,
    path,
    recipes::{
        membership::kept::{Kept, KeptMode, KeptNode, KeptState, Presence},
        nodes::cleanup::child,
        tasks::futures::HandleFuture,
    },
};

/// Keeps an instance registered until it is [unregistered](Self::unregister) or this is dropped.
/// Dropping it unregisters the instance in the background, unless its type is [static or
/// permanent](ServiceType).
///
/// Awaiting it waits as [`registered`](Self::registered) does, and returns it. An error or a
/// cancellation drops it.
#[must_use = "dropping it unregisters the instance"]
pub struct ServiceRegistration {
    desired: Mutex<DesiredInstance>,
    format: Format,
    /// The instance's node, which a background task creates and restores.
    node: Kept,
}

/// The instance that should be registered.
struct DesiredInstance {
    instance: ServiceInstance,
    /// The JSON that the instance was read from or written as.
    data: Bytes,
}

impl DesiredInstance {
    /// Replaces the instance, but keeps its service name, id and type.
    fn replace(&mut self, with: ServiceInstance) {
        let ServiceInstance { name, id, service_type, .. } = std::mem::take(&mut self.instance);
        self.instance = ServiceInstance { name, id, service_type, ..with };
    }
}

impl ServiceRegistration {
    pub(super) fn new(discovery: &Discovery, instance: &ServiceInstance) -> Result<Self, Error> {
        path::validate_name(&instance.id)?;
        let path = child(&discovery.path_of(&instance.name)?, &instance.id);
        let mode = match &instance.service_type {
            ServiceType::Dynamic | ServiceType::Other(_) => KeptMode::Ephemeral,
            ServiceType::DynamicSequential => KeptMode::EphemeralSequential,
            ServiceType::Static | ServiceType::Permanent => KeptMode::Persistent,
        };
        let data = Bytes::from(instance.encode(discovery.format));
        // A missing parent is created as a container. `on_foreign` says what to do if another
        // session owns the node, and `on_change` what to do if another client changes its data.
        let spec = KeptNode::new(&discovery.client, &path)?.in_container().mode(mode).data(&data);
        let mut spec = spec.on_foreign(discovery.on_foreign).on_change(discovery.on_change);
        if let Some(acl) = &discovery.acl {
            spec = spec.acl(acl);
        }
        let desired = DesiredInstance { instance: instance.clone(), data };
        Ok(Self { desired: Mutex::new(desired), format: discovery.format, node: spec.keep() })
    }

    /// Returns the instance that should be registered: as it was set last, or as another client has
    /// changed it, if that is [accepted](Discovery::on_change).
    pub fn instance(&self) -> ServiceInstance {
        self.lock_desired().instance.clone()
    }

    /// Locks the desired instance, and brings it up to date. With `OnChange::Accept`, `node` may
    /// have adopted data that another client wrote.
    fn lock_desired(&self) -> MutexGuard<'_, DesiredInstance> {
        let mut desired = self.desired.lock().unwrap_or_else(PoisonError::into_inner);
        let data = self.node.data();
        if data != desired.data {
            // Data that is not an instance stays on the server until the next update, but is
            // ignored here.
            if let Ok(accepted) = ServiceInstance::from_json(&data) {
                desired.replace(accepted);
            }
            desired.data = data;
        }
        desired
    }

    /// Changes the instance. The client writes the change in the background, as soon as there is a
    /// connection, and also registers the changed instance in later sessions (CURATOR-146). The
    /// service, the id and the type cannot be changed.
    ///
    /// A static or permanent instance gets the change [even after a drop](Kept::set_data), unless
    /// another client, such as a successor, has written the node since this registration did.
    ///
    /// The registration is locked while `change` runs, so the function must not call its methods.
    #[doc(alias = "updateService")]
    pub fn update(&self, change: impl FnOnce(&mut ServiceInstance)) {
        let mut desired = self.lock_desired();
        let mut changed = desired.instance.clone();
        change(&mut changed);
        desired.replace(changed);
        // Under the lock, so that the later one of two updates is written last.
        desired.data = desired.instance.encode(self.format).into();
        self.node.set_data(&desired.data);
    }

    /// Returns the state of the registration. It is [`Blocked`](KeptState::Blocked) when another
    /// process has registered a [dynamic](super::Discovery::on_foreign) instance with the same id.
    pub fn state(&self) -> KeptState {
        self.node.state()
    }

    /// Waits until the state differs from `known`, and returns it. This method is cancel safe.
    pub async fn changed(&self, known: &KeptState) -> KeptState {
        self.node.changed(known).await
    }

    /// Waits until the instance is registered as it was set last. If another process has registered
    /// a dynamic instance with the same id, this [by default](Discovery::on_foreign) waits until
    /// that registration is gone.
    ///
    /// This is for a registration that is already in a variable. Otherwise, await the registration
    /// itself. Dropping this future only ends the wait.
    ///
    /// # Errors
    ///
    /// When the server refuses permanently, or the client has ended.
    pub async fn registered(&self) -> Result<Presence, Error> {
        self.node.established().await.map_err(self.node.at("ServiceRegistration::registered"))
    }

    /// Retries now, after a [failure](KeptState::Failed).
    pub fn retry(&self) {
        self.node.retry();
    }

    /// Unregisters an instance of any type, and waits until the server has deleted its node, even
    /// across reconnects. If the client was registering the instance again at that moment, it is
    /// removed too (CURATOR-164).
    ///
    /// # Errors
    ///
    /// As [`Kept::remove`]. After a timeout, the client still deletes the node in the background.
    #[doc(alias = "unregisterService")]
    pub async fn unregister(self) -> Result<(), Error> {
        self.node.withdraw().await.map_err(self.node.at("ServiceRegistration::unregister"))
    }

    /// As [`unregister`](Self::unregister), for a registration that several tasks share. The
    /// instance is never registered again through this handle: see [`Kept::withdraw`].
    ///
    /// # Errors
    ///
    /// As [`unregister`](Self::unregister).
    pub async fn withdraw(&self) -> Result<(), Error> {
        self.node.withdraw().await.map_err(self.node.at("ServiceRegistration::withdraw"))
    }
}

impl IntoFuture for ServiceRegistration {
    type Output = Result<Self, Error>;
    type IntoFuture = HandleFuture<Self>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move { self.registered().await.map(|_| self) })
    }
}

impl fmt::Debug for ServiceRegistration {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ServiceRegistration").field("node", &self.node).finish_non_exhaustive()
    }
}
