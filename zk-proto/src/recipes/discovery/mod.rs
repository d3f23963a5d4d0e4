//! Service discovery: instances of a service register, and clients find one to call.
//!
//! For example, an instance registers as `/services/search/search-17`, with the same JSON as in
//! Curator's discovery. Its client [recreates](super::KeptNode) that node whenever it is missing.
//! Other clients [cache](super::ChildrenCache) the children of `/services/search`. They skip
//! instances that are down, and pick one of the rest by a [`Strategy`]. Begin reading at
//! [`Discovery`].

mod bridge;
mod changes;
mod coercion;
mod directory;
mod down;
mod events;
mod instance;
mod provider;
mod registration;
mod strategy;
mod uri;

use std::sync::Arc;

use super::{ChildrenCache, OnChange, OnForeign};
use crate::{
    client::{Client, Error},
    path,
    recipes::{data::update::Witness, nodes::cleanup::child},
    record::Acl,
};

pub use changes::ServiceChanges;
pub use directory::{DiscoveredInstance, ServiceDirectory, ServiceView};
pub use down::DownPolicy;
pub use events::{ServiceEvent, ServiceEvents};
pub use instance::{InstanceError, ServiceInstance, ServiceType};
pub use provider::ServiceProvider;
pub use registration::ServiceRegistration;
pub use strategy::Strategy;
pub use uri::{UriPart, UriSpec, UriSpecError};

/// Registers instances of services, and finds them. Works beside Curator's `ServiceDiscovery`, if
/// each payload has [the class](ServiceInstance::payload_of_class) that the Java callers expect.
///
/// ```
/// # use zk_proto::client::{Client, Error};
/// # use zk_proto::recipes::discovery::{Discovery, ServiceInstance, Strategy};
/// # async fn example(client: Client) -> Result<(), Error> {
/// let discovery = Discovery::new(&client, "/services")?;
/// let instance = ServiceInstance::new("search", "search-17").address("10.0.0.7").port(9000);
/// let registration = discovery.register(&instance)?.await?;
///
/// let provider = discovery.directory("search")?.provider(Strategy::RoundRobin);
/// provider.synced().await?;
/// let found = provider.pick()?;
/// println!("{:?}:{:?}", found.address, found.port);
///
/// registration.unregister().await?;
/// # Ok(())
/// # }
/// ```
///
/// # What it guarantees
///
/// A registered instance is listed as long as the process lives and has a session, with the data
/// that was [set](ServiceRegistration::update) last. A reconnect in the same session changes
/// nothing on the server: the instance does not vanish meanwhile (CURATOR-320), and a sequential
/// one keeps its number.
///
/// # Failures and drop
///
/// * **Connection lost:** a registration lasts as long as the session. A directory keeps its last
///   view, marked as [stale](ServiceView::is_stale).
/// * **Session expired:** the instance is registered again at once. If the servers have not deleted
///   the old node yet, there is no gap. A directory reads all instances again.
/// * **[`ServiceRegistration`] dropped:** the instance is unregistered in the background, unless it
///   has a [persistent type](ServiceType) (CURATOR-94).
/// * **[`ServiceRegistration::unregister`] called:** the instance is removed, even if the client
///   was registering it again at that moment (CURATOR-164).
/// * **The server [refuses](crate::recipes#when-the-server-refuses):** a registration is
///   [`Failed`](super::KeptState::Failed) until a retry succeeds.
/// * **The sequence counter of the service's node is exhausted:** the registration of a sequential
///   instance is [`Failed`](super::KeptState::Failed).
/// * **[`ServiceDirectory`] dropped, with its clones, providers and streams:** the client stops
///   watching the service.
/// * **The program [blocks](crate::recipes#blocking) the driver:** views do not change meanwhile,
///   and the session can expire.
/// * **A node does not contain an instance, or the client may not read it:** a view
///   [lists](ServiceView::iter) the error in its place, and providers skip it.
///
/// An instance that a client finds may not work: its process may have died less than a session
/// timeout ago, or it may be cut off from callers but not ZooKeeper. Report such instances with
/// [`ServiceProvider::note_error`].
///
/// Register each id at most once per client, and give sequential instances different ids. The
/// server records only which session has created a node, so two registrations of one client with
/// the same id could not tell their nodes apart.
///
/// # Layout
///
/// `base/<service>/<id>`, followed by ten digits for [`ServiceType::DynamicSequential`], with
/// Curator's JSON. [`service_path`](Self::service_path) sets another path for a service
/// (CURATOR-457).
///
/// A registration creates a missing service node as a container, whose deletion ends a
/// `ChildrenWatch` of kazoo for good: if kazoo watches the service, first create that node with
/// [`ensure_path`](super::ensure_path). That helps only before the container exists.
#[doc(alias = "ServiceDiscovery", alias = "ServiceRegistry")]
#[derive(Clone, Debug)]
pub struct Discovery {
    client: Client,
    base: Arc<str>,
    service_path: Option<fn(&str, &str) -> String>,
    acl: Option<Arc<[Acl]>>,
    on_foreign: OnForeign,
    on_change: OnChange,
    format: Format,
}

/// Which fields the JSON has.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Format {
    #[default]
    Full,
    /// All but `enabled`, on which Curator's clients before 4.0 fail (CURATOR-275).
    LegacyFields,
}

impl Discovery {
    /// Creates a discovery below the path `base`. Sends nothing yet.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Invalid`](crate::ErrorKind::Invalid) when `base` is not a valid path.
    pub fn new(client: &Client, base: &str) -> Result<Self, Error> {
        path::validate(base)?;
        Ok(Self {
            client: client.for_recipe(),
            base: base.into(),
            service_path: None,
            acl: None,
            on_foreign: OnForeign::default(),
            on_change: OnChange::default(),
            format: Format::default(),
        })
    }

    /// Sets the function that returns the path of a service. Default: `base/<service>`.
    pub fn service_path(mut self, path: fn(base: &str, name: &str) -> String) -> Self {
        self.service_path = Some(path);
        self
    }

    /// Sets the ACL of the instances' nodes, and of the nodes above them that the client creates.
    /// Default: the client's [`default_acl`](crate::client::Builder::default_acl).
    ///
    /// A static or permanent instance that already exists keeps its ACL, and gets no new data if
    /// that is [more open](crate::recipes#permissions). To change it, call [`Client::set_acl`], or
    /// unregister the instance first.
    pub fn acl(mut self, acl: &[Acl]) -> Self {
        self.acl = Some(acl.into());
        self
    }

    /// Sets what happens when another process has registered an instance of the same service and
    /// id. Default: the client waits until that registration is gone, and [warns](OnForeign::Wait)
    /// after two session timeouts.
    ///
    /// This detects only a duplicate of the type [`Dynamic`](ServiceType::Dynamic). Sequential
    /// instances with the same id are both listed. Static and permanent ones share a node, and by
    /// default keep overwriting each other's data. So give each process its own id.
    pub fn on_foreign(mut self, policy: OnForeign) -> Self {
        self.on_foreign = policy;
        self
    }

    /// Sets what happens when another client changes a registered instance. Default: the change is
    /// reverted. With [`Accept`](OnChange::Accept), the registration adopts the change, as with
    /// Curator's `watchInstances`.
    pub fn on_change(mut self, policy: OnChange) -> Self {
        self.on_change = policy;
        self
    }

    /// Leaves the field `enabled` out of the JSON, because Curator's clients before 4.0 fail on
    /// that field. Other clients then treat every instance as enabled.
    ///
    /// Curator itself writes the field only with `JsonInstanceSerializer(class, false)`.
    pub fn without_enabled(mut self) -> Self {
        self.format = Format::LegacyFields;
        self
    }

    /// Registers an instance in the background, as soon as there is a connection.
    /// To wait for that, await the registration.
    ///
    /// That wait fails with `NodeExists` while this client has
    /// [another registration](super::KeptNode::keep) of the same service and id, unless the type is
    /// sequential. Call that one's [`update`](ServiceRegistration::update), or drop it first.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Invalid`](crate::ErrorKind::Invalid) when the service's name or the id cannot
    /// be part of a path.
    ///
    #[doc = burst_docs!(holds_node)]
    #[doc(alias = "registerService")]
    pub fn register(&self, instance: &ServiceInstance) -> Result<ServiceRegistration, Error> {
        ServiceRegistration::new(self, instance)
    }

    /// Creates a cache of a service's instances, and starts loading it in the background.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Invalid`](crate::ErrorKind::Invalid) when the name cannot be part of a path.
    #[doc(alias = "queryForInstances", alias = "serviceCacheBuilder")]
    pub fn directory(&self, service: &str) -> Result<ServiceDirectory, Error> {
        let path = self.path_of(service)?;
        Ok(ServiceDirectory::new(&self.client, ChildrenCache::new(&self.client, &path)?))
    }

    /// Reads the names of all services below the base path.
    ///
    /// # Errors
    ///
    /// The server's errors. A missing base path is not an error: there are no services then.
    #[doc(alias = "queryForNames")]
    pub async fn services(&self) -> Result<Vec<String>, Error> {
        match self.client.with_request_timeout(self.client.get_children(&self.base).retry_throttled()).await {
            Ok((names, _)) => Ok(names.iter().filter(|name| !Witness::is_at(name)).map(str::to_string).collect()),
            Err(error) if error.is_server_code(crate::code::ErrorCode::NoNode) => Ok(Vec::new()),
            Err(error) => Err(self.client.at("Discovery::services", &self.base)(error)),
        }
    }

    fn path_of(&self, service: &str) -> Result<String, Error> {
        let path = match self.service_path {
            Some(path_of) => path_of(&self.base, service),
            None => {
                path::validate_name(service)?;
                child(&self.base, service)
            }
        };
        path::validate(&path)?;
        Ok(path)
    }
}
