//! The [`Discovery`] workload: service instances of every type register, change and unregister.
//! A [`ServiceDirectory`] caches the instances of a service, and its providers pick from them.
//!
//! An instance's node may only be deleted for a reason, such as an operator's request, and a
//! sequential instance must not get two nodes. At the end, each node must contain its instance as
//! it was last set, and each directory must match the committed nodes.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;

use zk_proto::{
    SessionId,
    client::{Error, ErrorKind},
    path,
    recipes::{
        KeptState,
        discovery::{
            Discovery, ServiceDirectory, ServiceInstance, ServiceProvider, ServiceRegistration, ServiceType, Strategy,
        },
    },
};

use super::{DeletionLedger, NodeKey, path_if_present};
use crate::sim::recipes::registry::{Entry, Registry};
use crate::sim::recipes::script::{Script, Worker, check_none_left};
use crate::sim::recipes::task::{ClientEnded, RELEASE_MODES, ReleaseMode, ReleaseSpec};
use crate::sim::{Change, Oracle, Violation};

const BASE: &str = "/services";
const SERVICES: [&str; 2] = ["search", "store"];

/// The name of a node with invalid JSON, which directories must report as unreadable.
const INVALID_NODE: &str = "garbage";

workload! {
    /// Service discovery.
    pub struct Services;
    name: "discovery",
    script: Registrations::default(),
    must_cover: [
        // An operator has deleted an instance's node.
        "disturbed",
        "dropped",
        "garbage seen",
        "nothing picked",
        "picked",
        "picked without a connection",
        "registered at rest",
        "type Dynamic",
        "type DynamicSequential",
        "type Permanent",
        "unregistered",
        "updated",
        // The instance was updated while its registration was not `Present`.
        "updated while away",
    ],
}

/// A registration that has not ended.
struct Registered {
    /// `BASE/service/id`. The node of a sequential instance has a longer name.
    path: String,
    registration: ServiceRegistration,
    /// The instance as the process last set it.
    wanted: RefCell<ServiceInstance>,
}

#[derive(Default)]
struct Registrations {
    ledger: RefCell<DeletionLedger>,
    registered: Registry<Registered>,
    /// Each directory, with the name of its service.
    directories: Registry<(&'static str, ServiceDirectory)>,
}

impl Script for Registrations {
    const CHECK: &'static str = "discovery";

    fn start(worker: Worker<Self>) {
        worker.spawn(worker.clone().pick_instances());
        for _ in 0..worker.random_between(1, 3) {
            worker.spawn(worker.clone().register_instances());
        }
    }

    fn check_change(&self, change: &Change, oracle: &Oracle) -> Result<(), Violation> {
        let is_in_service = path::parent(&change.path).and_then(path::parent) == Some(BASE);
        let is_instance = is_in_service && path::name(&change.path) != INVALID_NODE;
        if !is_instance {
            return Ok(());
        }
        let mut ledger = self.ledger.borrow_mut();
        ledger.handle_owner_states(self.registered.all().iter().map(|entry| entry.registration.state()));
        ledger.check(change, oracle)
    }

    fn check_at_rest(&self, oracle: &Oracle) -> Result<(), Violation> {
        let mut registered_paths = BTreeSet::new();
        for entry in self.registered.of_live_clients() {
            registered_paths.insert(check_registered(&entry, oracle)?);
        }
        let instances = oracle.children(BASE).flat_map(|service| oracle.children(service));
        // A permanent instance may outlive its process, so only ephemeral nodes can be leaks.
        let ephemeral = instances.filter(|path| oracle.node(path).is_some_and(|node| node.owner != SessionId(0)));
        check_none_left(ephemeral.filter(|path| !registered_paths.contains(*path)), "no process has registered it")?;
        self.directories.of_live_clients().iter().try_for_each(|entry| {
            let (service, directory) = &entry.value;
            check_directory(oracle, &format!("{BASE}/{service}"), directory)
                .map_err(|what| entry.violation(Self::CHECK, format!("has a wrong directory of {service}: {what}")))
        })
    }
}

/// Checks that an instance is registered as it was last set, and returns the path.
fn check_registered(entry: &Entry<Registered>, oracle: &Oracle) -> Result<String, Violation> {
    let state = entry.registration.state();
    let wanted = entry.wanted.borrow();
    let session = entry.task.client.session().unwrap_or_default();
    // `presence` has the path and the `czxid` (`created`) of the node that the registration claims.
    if let KeptState::Present(presence) = &state {
        let is_permanent = wanted.service_type == ServiceType::Permanent;
        let is_own_node = oracle.node(&presence.path).is_some_and(|node| {
            let has_right_owner = is_permanent || node.owner == session;
            has_right_owner && node.czxid == presence.created
        });
        let has_wanted_data =
            ServiceInstance::from_json(oracle.data(&presence.path)).is_ok_and(|found| found == *wanted);
        if is_own_node && has_wanted_data {
            return Ok(presence.path.to_string());
        }
    }
    Err(entry.violation("discovery", format!("(session {session}) has no node that matches {wanted:?}: {state:?}")))
}

/// Checks that a directory lists exactly the committed children of `path`: each either as the
/// stored instance, or as unreadable with the right parse error.
fn check_directory(oracle: &Oracle, path: &str, directory: &ServiceDirectory) -> Result<(), String> {
    let view = directory.snapshot().map_err(|error| format!("it has not loaded at rest: {error}"))?;
    if view.is_stale() {
        return Err("the view is still stale at rest".to_string());
    }
    // `found.node` is the name of the instance's node, and `found.created` its `czxid`.
    for found in view.iter().flatten() {
        let node = oracle
            .node(&format!("{path}/{}", found.node))
            .ok_or_else(|| format!("{} is listed, but does not exist", found.node))?;
        let data = node.data.clone().unwrap_or_default();
        let is_same = ServiceInstance::from_json(&data).is_ok_and(|stored| stored == found.instance);
        if !is_same || found.created != node.czxid {
            return Err(format!("{found:?} differs from the committed node {node:?}"));
        }
    }
    for error in view.iter().filter_map(Result::err) {
        let data = error.path().and_then(|path| oracle.node(path)).map(|node| node.data.clone().unwrap_or_default());
        let parse_error = data.as_ref().and_then(|data| ServiceInstance::from_json(data).err()).map(Error::from);
        if parse_error.as_ref() != Some(&error) {
            return Err(format!("an entry is an error ({error}), but its data {data:?} gives {parse_error:?}"));
        }
    }
    let stored: Vec<&str> = oracle.children(path).collect();
    if view.iter().count() != stored.len() {
        return Err(format!("expected {stored:?}, found {view:?}"));
    }
    Ok(())
}

impl Worker<Registrations> {
    fn discovery(&self) -> Discovery {
        Discovery::new(&self.client, BASE).expect("the path is valid")
    }

    /// Picks instances of one service while faults happen. The provider must return an enabled
    /// instance whenever its directory has one, even if the directory is stale.
    async fn pick_instances(self) {
        let service = self.choose(&SERVICES);
        let directory = self.discovery().directory(service).expect("the name is valid");
        // Makes the directory visible to `check_at_rest` until this task ends.
        let _entry = self.shared.directories.add(&self, (service, directory.clone()));
        let strategies = [
            Strategy::Random,
            Strategy::RoundRobin,
            Strategy::Sticky,
            Strategy::Weighted(|instance| u32::from(instance.port.unwrap_or(1))),
            Strategy::RendezvousHash,
        ];
        let provider = directory.provider(self.choose(&strategies));
        while self.may_start_work() {
            self.pick_once(&directory, &provider);
            if self.once_in(10) {
                self.toggle_invalid_node(service).await;
            }
            if let Err(ClientEnded) = self.sleep(self.random_millis(10, 1_500)).await {
                break;
            }
        }
        self.wait_for_shutdown().await;
    }

    fn pick_once(&self, directory: &ServiceDirectory, provider: &ServiceProvider) {
        let picked = provider.pick_for("key");
        let Ok(view) = directory.snapshot() else {
            return self.require(picked.is_err(), || format!("the provider picked before the load: {picked:?}"));
        };
        let errors: Vec<Error> = view.iter().filter_map(Result::err).collect();
        self.count_if(!errors.is_empty(), "garbage seen");
        match picked {
            Ok(picked) => {
                self.count(if view.is_stale() { "picked without a connection" } else { "picked" });
                self.require(picked.enabled, || format!("the provider picked a disabled instance: {picked:?}"));
                if self.once_in(3) {
                    // Enough errors make the provider treat the instance as down.
                    provider.note_error(&picked);
                }
            }
            Err(error) => {
                self.count("nothing picked");
                // Even if `note_error` has marked all instances as down, the provider picks one.
                // So an error is correct only if no instance is enabled.
                let usable = view.iter().flatten().filter(|instance| instance.enabled).count();
                self.require(usable == 0, || {
                    format!("the provider picked none of {usable} enabled instances: {view:?}")
                });
                let is_expected =
                    if errors.is_empty() { *error.kind() == ErrorKind::NoInstance } else { errors.contains(&error) };
                self.require(is_expected, || format!("the provider failed with `{error}` for {view:?}"));
            }
        }
    }

    /// Creates the unreadable node of a service, or deletes it if it exists.
    async fn toggle_invalid_node(&self, service: &str) {
        let path = format!("{BASE}/{service}/{INVALID_NODE}");
        if self.client.create(&path, b"{").await.is_err() {
            _ = self.client.delete(&path).await;
        }
    }

    /// Registers, updates and ends one instance after the other. A registration that exists when
    /// faults end stays until the run ends, so that `check_at_rest` can check it.
    async fn register_instances(self) {
        while self.may_start_work() {
            let entry = self.register();
            self.update_and_interfere(&entry).await;
            if self.have_faults_ended() {
                self.count("registered at rest");
                self.wait_for_shutdown().await;
                self.allow_deletion(&entry);
                // Returning drops the registration.
                return;
            }
            self.allow_deletion(&entry);
            let Registered { path, registration, wanted } = entry.into_value();
            let ServiceInstance { id, service_type, .. } = wanted.into_inner();
            self.end_registration(registration, service_type, &path, &id).await;
            if let Err(ClientEnded) = self.sleep_up_to_ms(700).await {
                return;
            }
        }
        self.wait_for_shutdown().await;
    }

    fn register(&self) -> Rc<Entry<Registered>> {
        let mut ledger = self.shared.ledger.borrow_mut();
        // The last dash keeps `instance-1-` from matching the name of `instance-12-`.
        let id = format!("instance-{}-", ledger.next_number());
        let service = self.choose(&SERVICES);
        let (service_type, counter) = match self.random_below(4) {
            0 => (ServiceType::DynamicSequential, "type DynamicSequential"),
            1 => (ServiceType::Permanent, "type Permanent"),
            _ => (ServiceType::Dynamic, "type Dynamic"),
        };
        self.count(counter);
        self.note(|| format!("registers {id} of {service} as {service_type:?}"));
        if service_type == ServiceType::DynamicSequential {
            // The id serves as the node's tag.
            ledger.sequential_tags.insert(id.clone());
        }
        // The port doubles as the weight for `Strategy::Weighted`.
        let instance =
            ServiceInstance::new(service, &id).port(self.random_between(1, 9) as u16).service_type(service_type);
        let registration = self.discovery().register(&instance).expect("the names are valid");
        let path = format!("{BASE}/{service}/{id}");
        self.shared.registered.add(self, Registered { path, registration, wanted: instance.into() })
    }

    /// For a few rounds, updates this instance, deletes another process's instance, or just waits.
    async fn update_and_interfere(&self, Registered { registration, wanted, .. }: &Registered) {
        for round in 0..self.random_between(0, 8) {
            if self.have_faults_ended() {
                return;
            }
            match self.random_below(6) {
                0 | 1 => {
                    let is_present = matches!(registration.state(), KeptState::Present(_));
                    self.count(if is_present { "updated" } else { "updated while away" });
                    let is_enabled = self.once_in(2);
                    let change = |instance: &mut ServiceInstance| {
                        instance.payload = Some(round.into());
                        instance.enabled = is_enabled;
                    };
                    registration.update(change);
                    change(&mut wanted.borrow_mut());
                }
                // Acts as an operator, and deletes an instance of another process.
                2 => {
                    let path = |other: &Registered| path_if_present(other.registration.state());
                    if let Some(path) = self.pick_node_of_other_process(&self.shared.registered, path) {
                        self.record_and_delete_as_operator(&self.shared.ledger, &path, "disturbed").await;
                    }
                }
                _ => {}
            }
            if let Err(ClientEnded) = self.sleep_up_to_ms(4_000).await {
                return;
            }
        }
    }

    /// Tells the ledger that this process is about to end a registration.
    fn allow_deletion(&self, registered: &Registered) {
        let instance = registered.wanted.borrow();
        let node = match instance.service_type {
            ServiceType::DynamicSequential => NodeKey::Tag(instance.id.clone()),
            _ => NodeKey::Path(registered.path.clone()),
        };
        self.shared.ledger.borrow_mut().allow_deletion_by_owner(self, node);
    }

    /// Ends a registration in a random `ReleaseMode`. If an awaited `unregister` succeeds, the node
    /// must be gone.
    async fn end_registration(
        &self,
        registration: ServiceRegistration,
        service_type: ServiceType,
        path: &str,
        id: &str,
    ) {
        // The end of the session would not delete a permanent instance's node. So never drop its
        // registration or cancel the call, but wait until it is unregistered.
        let mode =
            self.choose(if service_type == ServiceType::Permanent { &[ReleaseMode::Await] } else { &RELEASE_MODES });
        // The simulator injects quota and ACL errors, and `release` accepts those within
        // `affected_tree`. A sequential node has a longer name than `path`, and so lies outside
        // that subtree. Use the parent for such a node.
        let affected_tree = match service_type {
            ServiceType::DynamicSequential => path::parent(path).unwrap_or(BASE),
            _ => path,
        };
        let spec = ReleaseSpec { max_polls_before_cancel: 6, drop_counter: "dropped", success_counter: "unregistered" };
        let was_unregistered =
            self.release(&[affected_tree], registration, mode, spec, ServiceRegistration::unregister).await;
        if was_unregistered {
            // This misses a leaked sequential node, whose path differs. `check_at_rest` finds it.
            self.require(!self.committed_tree_has(path), || {
                format!("{id} still has a node after `unregister` succeeded")
            });
        }
    }
}
