//! Services: instances of every type register, change and unregister. Directories follow them, and
//! providers pick instances.
//!
//! Directories are checked against the committed history. At the end, each instance is registered
//! as it was last set. No instance may be missing without a reason, and a sequential one exists
//! once.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use zk_proto::{
    Zxid,
    client::{Builder, Client, OnExpiry},
    path,
    recipes::{
        KeptState,
        discovery::{Discovery, ServiceDirectory, ServiceInstance, ServiceRegistration, ServiceType, Strategy},
    },
    session::WatchedEventKind,
};

use super::reasons::DeletionReasons;
use crate::sim::recipes::common::{PendingCalls, for_some_polls, is_active, is_expected, is_over};
use crate::sim::{Application, Oracle, Phase, Process, Rng, Violation, Workload};

const BASE: &str = "/services";
const SERVICES: [&str; 2] = ["search", "store"];

/// Data that no client library writes.
const GARBAGE: &str = "garbage";

/// Service discovery.
#[derive(Clone, Copy, Debug, Default)]
pub struct Services;

impl Workload for Services {
    fn name(&self) -> &'static str {
        "discovery"
    }

    fn counters(&self) -> &'static [&'static str] {
        COUNTERS
    }

    fn begin(&self, _: Rng) -> Box<dyn Application> {
        Box::new(ServiceApp::default())
    }
}

const COUNTERS: &[&str] = &[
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
    "updated while away",
];

/// A registration that has not ended.
struct Entry {
    process: u32,
    client: Client,
    service: &'static str,
    registration: Rc<ServiceRegistration>,
    wanted: ServiceInstance,
}

#[derive(Default)]
struct Ledger {
    entries: BTreeMap<u64, Entry>,
    directories: Vec<(u32, Client, &'static str, ServiceDirectory)>,
    next: u64,
    reasons: DeletionReasons,
    /// The ids of sequential instances, each of which may exist once.
    numbered: BTreeSet<String>,
}

#[derive(Default)]
struct ServiceApp {
    calls: PendingCalls,
    ledger: Rc<RefCell<Ledger>>,
    /// The last transaction up to which the history was checked.
    looked_at: Zxid,
}

impl Application for ServiceApp {
    fn configure(&mut self, process: &Process, builder: Builder) -> Builder {
        if process.rng(|rng| rng.once_in(6)) { builder.on_expiry(OnExpiry::End) } else { builder }
    }

    fn start(&mut self, process: Process, client: Client) {
        let worker = Rc::new(Worker {
            discovery: Discovery::new(&client, BASE).expect("the path is fine"),
            process: process.clone(),
            client,
            calls: self.calls.clone(),
            ledger: self.ledger.clone(),
        });
        process.spawn(worker.clone().use_services());
        for _ in 0..process.rng(|rng| rng.between(1, 3)) {
            process.spawn(worker.clone().register_services());
        }
    }

    fn check(&mut self, oracle: &Oracle) -> Result<(), Violation> {
        let mut ledger = self.ledger.borrow_mut();
        for change in oracle.changes_since(self.looked_at) {
            let Some(parent) = path::parent(&change.path).filter(|parent| path::parent(parent) == Some(BASE)) else {
                continue;
            };
            if path::name(&change.path) == GARBAGE {
                continue;
            }
            if change.kind == WatchedEventKind::NodeCreated {
                for id in ledger.numbered.iter().filter(|id| change.path.contains(id.as_str())) {
                    let all: Vec<&str> = oracle.children(parent).filter(|path| path.contains(id.as_str())).collect();
                    if all.len() > 1 {
                        return Err(Violation::new("discovery", format!("there are two of one: {all:?}")));
                    }
                }
            }
            ledger.reasons.check(oracle, change)?;
        }
        self.looked_at = oracle.last();
        Ok(())
    }

    fn check_at_rest(&mut self, oracle: &Oracle) -> Result<(), Violation> {
        self.calls.check_at_rest()?;
        let ledger = self.ledger.borrow();
        let mut wanted = BTreeSet::new();
        for entry in ledger.entries.values().filter(|entry| !is_over(&entry.client)) {
            wanted.insert(entry.check_at_rest(oracle)?);
        }
        for service in SERVICES {
            let path = format!("{BASE}/{service}");
            let is_passing = |path: &&str| oracle.node(path).is_some_and(|node| node.owner.0 != 0);
            if let Some(left) = oracle.children(&path).filter(is_passing).find(|path| !wanted.contains(*path)) {
                return Err(Violation::new(
                    "clean-up",
                    format!("{left} is left although no process has registered it"),
                ));
            }
        }
        let following = ledger.directories.iter().filter(|(_, client, ..)| !is_over(client));
        following.into_iter().try_for_each(|(process, _, service, directory)| {
            check_directory(oracle, &format!("{BASE}/{service}"), directory)
                .map_err(|what| Violation::new("discovery", format!("client P{process} follows {service}: {what}")))
        })
    }

    fn killed(&mut self, process: u32) {
        self.calls.killed(process);
        let mut ledger = self.ledger.borrow_mut();
        ledger.entries.retain(|_, entry| entry.process != process);
        ledger.directories.retain(|(other, ..)| *other != process);
    }
}

impl Entry {
    /// Checks that the instance is registered as it was last set, and returns the path.
    fn check_at_rest(&self, oracle: &Oracle) -> Result<String, Violation> {
        let state = self.registration.state();
        let session = self.client.session().unwrap_or_default();
        let is_dynamic = matches!(self.wanted.service_type, ServiceType::Dynamic | ServiceType::DynamicSequential);
        if let KeptState::Present(presence) = &state {
            if let Some(node) = oracle.node(&presence.path) {
                let data = node.data.clone().unwrap_or_default();
                let is_same = ServiceInstance::from_json(&data).is_ok_and(|found| found == self.wanted);
                let is_own = !is_dynamic || node.owner == session;
                if is_same && is_own && presence.created == node.czxid {
                    return Ok(presence.path.to_string());
                }
            }
        }
        let what = format!("client P{} of {session} offers {:?}: {state:?}", self.process, self.wanted);
        Err(Violation::new("discovery", what))
    }
}

/// Checks a directory against the committed nodes.
fn check_directory(oracle: &Oracle, path: &str, directory: &ServiceDirectory) -> Result<(), String> {
    let view = directory.snapshot();
    if view.is_stale() {
        return Err("it is not up to date at rest".to_string());
    }
    let mut count = 0;
    for found in view.iter() {
        let node =
            oracle.node(&format!("{path}/{}", found.node)).ok_or_else(|| format!("{} is not there", found.node))?;
        let data = node.data.clone().unwrap_or_default();
        let is_same = ServiceInstance::from_json(&data).is_ok_and(|there| there == found.instance);
        if !is_same || found.created != node.czxid {
            return Err(format!("{found:?} is {node:?}"));
        }
        count += 1;
    }
    for (path, error) in view.unreadable() {
        let data = oracle.node(path).map(|node| node.data.clone().unwrap_or_default());
        if data.as_ref().and_then(|data| ServiceInstance::from_json(data).err()).as_ref() != Some(error) {
            return Err(format!("{path} is said to be wrong: {error}, and is {data:?}"));
        }
    }
    let there: Vec<&str> = oracle.children(path).collect();
    if count + view.unreadable().len() != there.len() {
        return Err(format!("it has {count} instances and {:?}, and there are {there:?}", view.unreadable()));
    }
    Ok(())
}

/// A process that registers and uses services.
struct Worker {
    process: Process,
    client: Client,
    discovery: Discovery,
    calls: PendingCalls,
    ledger: Rc<RefCell<Ledger>>,
}

impl Worker {
    /// Picks instances again and again.
    async fn use_services(self: Rc<Self>) {
        let process = &self.process;
        let service = process.rng(|rng| rng.choose(&SERVICES));
        let directory = self.discovery.directory(service).expect("the name is fine");
        let entry = (process.number(), self.client.clone(), service, directory.clone());
        self.ledger.borrow_mut().directories.push(entry);
        let strategies = [
            Strategy::Random,
            Strategy::RoundRobin,
            Strategy::Sticky,
            Strategy::Weighted(|instance| u32::from(instance.port.unwrap_or(1))),
            Strategy::RendezvousHash,
        ];
        let provider = directory.provider(process.rng(|rng| rng.choose(&strategies)));
        while is_active(process, &self.client) {
            let view = directory.snapshot();
            if !view.unreadable().is_empty() {
                process.count("garbage seen");
            }
            let usable = view.iter().filter(|instance| instance.enabled).count();
            match provider.pick_for("key") {
                Some(picked) => {
                    process.count(if view.is_stale() { "picked without a connection" } else { "picked" });
                    process.ensure(picked.enabled, "discovery", || format!("{picked:?} is disabled"));
                    if process.rng(|rng| rng.once_in(3)) {
                        provider.note_error(&picked);
                    }
                }
                None => {
                    process.count("nothing picked");
                    process.ensure(usable == 0, "discovery", || format!("none of {usable} is picked of {view:?}"));
                }
            }
            if process.rng(|rng| rng.once_in(10)) {
                let garbage = format!("{BASE}/{service}/{GARBAGE}");
                if self.client.create(&garbage, b"{").await.is_err() {
                    _ = self.client.delete(&garbage).await;
                }
            }
            let pause = process.rng(|rng| rng.millis(10, 1_500));
            if self.client.sleep(pause).await.is_err() {
                break;
            }
        }
        self.process.reached(Phase::Leaving).await;
        self.ledger.borrow_mut().directories.retain(|(other, ..)| *other != self.process.number());
    }

    /// Registers one instance after the other.
    async fn register_services(self: Rc<Self>) {
        while is_active(&self.process, &self.client) {
            let (number, registration) = self.register();
            self.update_instance(number, &registration).await;
            if self.process.phase() > Phase::Trouble {
                self.process.count("registered at rest");
                self.process.reached(Phase::Leaving).await;
                self.note_given_up(number);
                return;
            }
            self.unregister(number, registration).await;
            let pause = self.process.rng(|rng| rng.millis(0, 700));
            if self.client.sleep(pause).await.is_err() {
                return;
            }
        }
        self.process.reached(Phase::Leaving).await;
    }

    fn register(&self) -> (u64, Rc<ServiceRegistration>) {
        let process = &self.process;
        let mut ledger = self.ledger.borrow_mut();
        ledger.next += 1;
        let number = ledger.next;
        let service = process.rng(|rng| rng.choose(&SERVICES));
        let (service_type, name) = match process.rng(|rng| rng.below(4)) {
            0 => (ServiceType::DynamicSequential, "type DynamicSequential"),
            1 => (ServiceType::Permanent, "type Permanent"),
            _ => (ServiceType::Dynamic, "type Dynamic"),
        };
        let id = format!("instance-{number}-");
        let instance = ServiceInstance::new(service, &id).port(process.rng(|rng| rng.between(1, 9)) as u16);
        let instance = instance.service_type(service_type.clone());
        process.count(name);
        process.note(|| format!("registers {id} of {service} as {service_type:?}"));
        let registration = Rc::new(self.discovery.register(&instance).expect("the names are fine"));
        if service_type == ServiceType::DynamicSequential {
            ledger.numbered.insert(id);
        }
        let entry = Entry {
            process: process.number(),
            client: self.client.clone(),
            service,
            registration: registration.clone(),
            wanted: instance,
        };
        ledger.entries.insert(number, entry);
        (number, registration)
    }

    /// Changes a registered instance, while operators interfere.
    async fn update_instance(&self, number: u64, registration: &ServiceRegistration) {
        let process = &self.process;
        for turn in 0..process.rng(|rng| rng.between(0, 8)) {
            if process.phase() > Phase::Trouble {
                return;
            }
            match process.rng(|rng| rng.below(6)) {
                0 | 1 => {
                    let is_away = !matches!(registration.state(), KeptState::Present(_));
                    let is_enabled = process.rng(|rng| rng.once_in(2));
                    let change = |instance: &mut ServiceInstance| {
                        instance.payload = Some(turn.into());
                        instance.enabled = is_enabled;
                    };
                    registration.update(change);
                    if let Some(entry) = self.ledger.borrow_mut().entries.get_mut(&number) {
                        change(&mut entry.wanted);
                    }
                    process.count(if is_away { "updated while away" } else { "updated" });
                }
                2 => self.interfere_as_operator().await,
                _ => {}
            }
            let pause = process.rng(|rng| rng.millis(0, 4_000));
            if self.client.sleep(pause).await.is_err() {
                return;
            }
        }
    }

    /// Deletes or changes an instance of another process, as operators do.
    async fn interfere_as_operator(&self) {
        let others: Vec<String> = {
            let ledger = self.ledger.borrow();
            let others = ledger.entries.values().filter(|entry| entry.process != self.process.number());
            let path = |entry: &Entry| match entry.registration.state() {
                KeptState::Present(presence) => Some(presence.path.to_string()),
                _ => None,
            };
            others.filter_map(path).collect()
        };
        if others.is_empty() {
            return;
        }
        let path = &others[self.process.rng(|rng| rng.below(others.len()))];
        self.ledger.borrow_mut().reasons.expect_deletion(path);
        if self.client.delete(path).await.is_ok() {
            self.process.count("disturbed");
        }
    }

    /// Notes that the process gives up an instance.
    fn note_given_up(&self, number: u64) -> Option<Entry> {
        let mut ledger = self.ledger.borrow_mut();
        let entry = ledger.entries.remove(&number)?;
        let session = self.client.session();
        match entry.wanted.service_type {
            ServiceType::DynamicSequential => ledger.reasons.leave_numbered(&entry.wanted.id, session),
            _ => ledger.reasons.leave(&format!("{BASE}/{}/{}", entry.service, entry.wanted.id), session),
        }
        Some(entry)
    }

    async fn unregister(&self, number: u64, registration: Rc<ServiceRegistration>) {
        let process = &self.process;
        let Some(Entry { wanted, service, .. }) = self.note_given_up(number) else { return };
        let Ok(registration) = Rc::try_unwrap(registration) else { return };
        let id = &wanted.id;
        let is_lasting = wanted.service_type == ServiceType::Permanent;
        match process.rng(|rng| rng.below(4)) {
            // A permanent instance would stay for ever without an owner.
            0 if !is_lasting => {
                drop(registration);
                process.count("dropped");
            }
            1 if !is_lasting => {
                let polls = process.rng(|rng| rng.below(6));
                _ = for_some_polls(registration.unregister(), polls).await;
            }
            _ => {
                let call = self.calls.begin(process, format!("{id} is to be unregistered"));
                let unregistered = registration.unregister().await;
                drop(call);
                match unregistered {
                    Ok(()) => {
                        process.count("unregistered");
                        let path = format!("{BASE}/{service}/{id}");
                        let is_left = process.oracle(|oracle| oracle.node(&path).is_some());
                        process.ensure(!is_left, "discovery", || format!("{id} was unregistered, and is there"));
                    }
                    Err(error) => {
                        process.ensure(is_expected(&self.process, &self.client, &error), "discovery", || {
                            format!("{id} cannot be unregistered: {error}")
                        });
                    }
                }
            }
        }
    }
}
