//! Injects [`Refusal`]s, in which servers reject requests: overload, quotas, and ACL changes.
//!
//! A simulated operator sets and removes quotas and ACLs with ordinary transactions. Refusals have
//! their own random generator, so the other faults of a run are the same with and without them.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use zk_proto::{
    Instant, Zxid,
    acl::Perms,
    code::{CreateMode, OpCode},
    path,
    record::{Acl, CreateRequest, DeleteRequest, SetAclRequest},
    wire::{Jute, Text},
};

use super::Simulation;
use crate::{
    Rng,
    sim::{
        ensemble::{Effect, Transaction},
        faults::Refusal,
        net::SimEvent,
    },
};

/// Refusals end at least this long before the other faults, so that every server has time to apply
/// the transactions that remove quotas and restore ACLs.
const END_MARGIN: Duration = Duration::from_secs(1);

/// The sets of permissions that an operator may revoke; repeated ones are more likely. `ADMIN`
/// stays, so that the operator can restore the ACL.
const REVOKED_PERMS: [i32; 6] = {
    let read = Perms::READ.0;
    let writes = Perms::WRITE.0 | Perms::CREATE.0 | Perms::DELETE.0;
    [read, read, read | writes, read | writes, writes, Perms::DELETE.0]
};

/// The refusals of one run.
pub(super) struct RefusalInjector {
    /// The kinds that the seed has chosen.
    kinds: Vec<Refusal>,
    rng: Rng,
    /// The restrictions in force, by the id in their `SimEvent::EndOfRefusal`.
    active: BTreeMap<u32, Restriction>,
    last_id: u32,
}

/// What an operator has to undo.
enum Restriction {
    /// The path, `czxid` and former permissions of each node with a changed ACL.
    Acl(Vec<(String, Zxid, Perms)>),
    /// The nodes of a quota, the parent first.
    Quota([String; 3]),
}

impl RefusalInjector {
    pub(super) fn new(seed: u64) -> Self {
        // The inverted seed gives other numbers than the run's main generator.
        let mut rng = Rng::new(!seed);
        // Half of all runs have no refusals.
        let kinds = match rng.below(8) {
            0..4 => Vec::new(),
            4 => vec![rng.choose(Refusal::ALL)],
            5 => vec![Refusal::Throttling, Refusal::Quota],
            _ => Refusal::ALL.to_vec(),
        };
        Self { kinds, rng, active: BTreeMap::new(), last_id: 0 }
    }

    /// Returns whether this run may change ACLs. Servers withhold the watch events of a node that
    /// the client may not read.
    pub(super) fn may_change_acls(&self) -> bool {
        self.kinds.contains(&Refusal::AclChange)
    }

    /// Returns the nodes of one ACL change that is in force, if there is any.
    fn nodes_with_changed_acl(&mut self) -> Option<&mut Vec<(String, Zxid, Perms)>> {
        self.active.values_mut().find_map(|restriction| match restriction {
            Restriction::Acl(nodes) => Some(nodes),
            Restriction::Quota(_) => None,
        })
    }

    /// Draws the time until the next refusal, if this run has any.
    pub(super) fn draw_delay(&mut self) -> Option<Duration> {
        (!self.kinds.is_empty()).then(|| self.rng.millis(100, 4_000))
    }
}

impl Simulation {
    /// Begins the next refusal, and schedules the one after it.
    pub(super) fn inject_next_refusal(&mut self) {
        let now = self.now();
        let end_of_faults = Instant::ORIGIN + self.config.fault_phase;
        let latest_end = end_of_faults - END_MARGIN;
        let Some(delay) = self.refusals.draw_delay() else { return };
        if now >= latest_end {
            return;
        }
        self.schedule(delay, SimEvent::NextRefusal);

        let refusal = self.refusals.rng.choose(&self.refusals.kinds);
        // The refusal's details come from a forked generator, so later refusals get the same random
        // numbers whether or not the configuration allows this one.
        let mut rng = self.refusals.rng.fork();
        if self.config_allows_refusal(refusal) {
            // Drawing the upper bound first favours short refusals.
            let longest_ms = rng.choose(&[300, 3_000, 12_000]);
            let until = latest_end.min(now + rng.millis(20, longest_ms));
            self.begin_refusal(refusal, until, &mut rng);
        }
    }

    fn config_allows_refusal(&self, refusal: Refusal) -> bool {
        let is_enabled = self.config.faults.refusals().any(|enabled| enabled == refusal);
        is_enabled && !self.is_at_fault_limit()
    }

    /// Begins a refusal that ends at `until`.
    fn begin_refusal(&mut self, refusal: Refusal, until: Instant, rng: &mut Rng) {
        let now = self.now();
        let restriction = match refusal {
            Refusal::Throttling => {
                // Servers stop throttling at `until` by themselves, so there is nothing to undo.
                self.overload(until, rng);
                self.record_refusal(refusal);
                return;
            }
            Refusal::Quota => self.set_quota(rng),
            Refusal::AclChange => self.tighten_acls(rng),
        };
        let Some(restriction) = restriction else { return };
        self.record_refusal(refusal);
        self.refusals.last_id += 1;
        let id = self.refusals.last_id;
        self.refusals.active.insert(id, restriction);
        self.schedule(until.saturating_since(now), SimEvent::EndOfRefusal(id));
    }

    /// Removes a quota, or opens ACLs again.
    pub(super) fn end_refusal(&mut self, id: u32) {
        match self.refusals.active.remove(&id) {
            Some(Restriction::Acl(nodes)) => {
                for (path, created, perms) in nodes {
                    // Skip a node that was deleted or recreated meanwhile.
                    if self.ensemble.node(&path).is_some_and(|node| node.stat.czxid == created) {
                        self.set_acl(&path, perms);
                    }
                }
            }
            Some(Restriction::Quota(nodes)) => {
                for path in nodes.iter().rev() {
                    self.write_as_operator(OpCode::Delete, &DeleteRequest { path: text(path), version: -1 });
                }
            }
            None => {}
        }
    }

    fn record_refusal(&mut self, refusal: Refusal) {
        let mut net = self.net.borrow_mut();
        net.fault_count += 1;
        net.injected_refusals = net.injected_refusals.with_refusal(refusal);
        net.coverage.count("fault", refusal.name());
    }

    /// Lets one server or all of them throttle requests.
    fn overload(&mut self, until: Instant, rng: &mut Rng) {
        let server = rng.below(self.ensemble.len());
        let percent = rng.choose(&[5, 30, 30, 100]);
        let servers = if rng.once_in(2) { server..server + 1 } else { 0..self.ensemble.len() };
        self.net.borrow_mut().trace_line(|| format!("servers {servers:?} throttle {percent} % until {until:?}"));
        servers.for_each(|server| self.ensemble.overload(server, percent, until, rng.fork()));
    }

    /// Sets a hard quota on a random tree, close to the tree's current size, so that writes soon
    /// hit it. Returns `None` if it picks the root, or a tree that has a quota.
    fn set_quota(&mut self, rng: &mut Rng) -> Option<Restriction> {
        let chosen = self.choose_path(rng)?;
        // Quotas must not be nested, so they are only set on children of the root.
        let top = path::ancestors(&chosen).find(|above| path::parent(above) == Some("/"))?;
        let quota = format!("/zookeeper/quota{top}");
        if self.ensemble.node(&quota).is_some() {
            return None;
        }
        let tree: Vec<_> = self.subtree_paths(top).iter().filter_map(|path| self.ensemble.node(path)).collect();
        // The limit is the current usage, plus -2..2 nodes or -20..20 bytes.
        let limit = if rng.once_in(2) {
            format!("countHardLimit={}", (tree.len() + rng.below(4)).saturating_sub(2))
        } else {
            let bytes: usize = tree.iter().filter_map(|node| node.data.as_ref()).map(Bytes::len).sum();
            format!("byteHardLimit={}", (bytes + rng.below(40)).saturating_sub(20))
        };
        self.net.borrow_mut().trace_line(|| format!("{top} gets {limit}"));
        let nodes = [quota.clone(), format!("{quota}/zookeeper_limits"), format!("{quota}/zookeeper_stats")];
        for (path, data) in nodes.iter().zip([String::new(), limit, String::new()]) {
            let data = Some(data.into());
            let acl = Some(Acl::open());
            self.write_as_operator(
                OpCode::Create,
                &CreateRequest { path: text(path), data, acl, mode: CreateMode::Persistent },
            );
        }
        Some(Restriction::Quota(nodes))
    }

    /// Revokes permissions of all clients on a random node, its parent, or its parent's subtree.
    fn tighten_acls(&mut self, rng: &mut Rng) -> Option<Restriction> {
        let chosen = self.choose_path(rng)?;
        let paths = match (rng.below(3), path::parent(&chosen)) {
            (0, Some(parent)) => self.subtree_paths(parent),
            (1, Some(parent)) => vec![parent.to_owned()],
            _ => vec![chosen],
        };
        // Only open nodes are changed. Those that are containers of recipes lack `WRITE`.
        let open_perms = [Perms::ALL, Perms(Perms::ALL.0 & !Perms::WRITE.0)];
        let open = paths.iter().filter_map(|path| self.ensemble.node(path)).filter_map(|node| {
            let perms = open_perms.into_iter().find(|perms| node.acl == [Acl::anyone(*perms)])?;
            Some((node.path, node.stat.czxid, perms))
        });
        let nodes: Vec<_> = open.collect();
        let revoked = rng.choose(&REVOKED_PERMS);
        nodes.iter().for_each(|(path, _, perms)| self.set_acl(path, Perms(perms.0 & !revoked)));
        (!nodes.is_empty()).then_some(Restriction::Acl(nodes))
    }

    /// Hides the markers of exactly-once writes that `transaction` has created during an ACL change.
    /// They are so short-lived that chance would hardly choose one.
    pub(super) fn schedule_hiding_of_markers(&mut self, transaction: &Transaction) {
        let creates_marker = |effect: &Effect| matches!(effect, Effect::Created { path, .. } if is_marker(path));
        if self.refusals.nodes_with_changed_acl().is_some() && transaction.effects.iter().any(creates_marker) {
            self.schedule(Duration::ZERO, SimEvent::HideMarkers);
        }
    }

    /// Makes all markers unreadable, until an ACL change that is in force ends.
    pub(super) fn hide_markers(&mut self) {
        for path in self.subtree_paths("/").into_iter().filter(|path| is_marker(path)) {
            let open = self.ensemble.node(&path).filter(|node| node.acl == Acl::open());
            let (Some(node), Some(changed)) = (open, self.refusals.nodes_with_changed_acl()) else { continue };
            changed.push((node.path, node.stat.czxid, Perms::ALL));
            self.set_acl(&path, Perms(Perms::ALL.0 & !Perms::READ.0));
        }
    }

    fn set_acl(&mut self, path: &str, perms: Perms) {
        {
            let mut net = self.net.borrow_mut();
            net.trace_line(|| format!("{path} allows {perms}"));
            // Tells the run's checks whether clients may read the node from now on.
            net.checker.oracle.set_hidden(path, !perms.contains(Perms::READ));
        }
        let acl = Some(vec![Acl::new(perms, "world", "anyone")]);
        self.write_as_operator(OpCode::SetAcl, &SetAclRequest { path: text(path), acl, version: -1 });
    }

    fn write_as_operator(&mut self, op: OpCode, request: &impl Jute) {
        self.ensemble.write_as_operator(op, request, self.now());
    }

    fn choose_path(&self, rng: &mut Rng) -> Option<String> {
        let paths = self.subtree_paths("/");
        paths.get(rng.below(paths.len())).cloned()
    }

    /// Returns the paths of a tree, without the servers' own nodes.
    fn subtree_paths(&self, root: &str) -> Vec<String> {
        // `ancestors` includes the path itself.
        let is_within = |path: &str, root: &str| path::ancestors(path).any(|above| above == root);
        let paths = self.ensemble.paths().into_iter();
        paths.filter(|path| is_within(path, root) && !is_within(path, "/zookeeper")).collect()
    }
}

fn is_marker(path: &str) -> bool {
    path::parent(path).is_some_and(|parent| parent.ends_with("-ops"))
}

fn text(path: &str) -> Option<Text> {
    Some(Text::from(path))
}
