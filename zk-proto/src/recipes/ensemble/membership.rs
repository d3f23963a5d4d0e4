//! Decides which servers a client uses, as the ensemble's configuration changes.
//!
//! Suppose that the connect string is `balancer,zk1`, and a `reconfig` replaces `zk1` with `zk2`.
//! The client then uses `balancer,zk2`. It drops `zk1`, which has left the ensemble. It keeps
//! `balancer`: a name that no configuration has ever listed may be a load balancer.
//!
//! The servers of the connect string are the *seeds*. Those of the configuration are the *members*.

use std::collections::BTreeSet;

use super::ports::{Ports, client_addresses};
use crate::{Security, Server, Servers, admin::Member, client::Client};

#[derive(Debug)]
pub(super) struct Ensemble {
    seeds: Servers,
    /// Whether the client uses TLS with servers that have no scheme.
    has_tls: bool,
    /// All past and present members.
    ever_listed: Vec<Server>,
    /// The members of the current version, each with the `N` of its `server.N` line.
    members: Vec<(u64, Server)>,
    /// The `version=` line of the current configuration, or its whole text if it has no such line.
    version: String,
    /// Every `version` seen so far, including the current one.
    seen_versions: BTreeSet<String>,
    /// Whether to use plain, TLS or proxy ports. The client infers that from a seed that is also a
    /// member, and remembers it in case that seed leaves the ensemble.
    ports: Option<Ports>,
}

impl Ensemble {
    pub(super) fn new(seeds: Servers, has_tls: bool) -> Self {
        Self {
            seeds,
            has_tls,
            ever_listed: Vec::new(),
            members: Vec::new(),
            version: String::new(),
            seen_versions: BTreeSet::new(),
            ports: None,
        }
    }

    pub(super) fn apply(&mut self, client: &Client, config: &[u8]) {
        let Some(servers) = self.update(&String::from_utf8_lossy(config)) else { return };
        if !has_same_addresses(&servers, &client.servers()) {
            client.set_servers(servers);
        }
    }

    /// Adds back the seeds that have left the ensemble. Called when the session is presumed lost:
    /// they may have rejoined while the client was disconnected.
    pub(super) fn restore_connect_string(&self, client: &Client) {
        let current = client.servers();
        let Ok(all) = Servers::new(current.iter().chain(&self.seeds).cloned()) else { return };
        if all.len() > current.len() {
            client.set_servers(all);
        }
    }

    /// Records a configuration, and returns the servers to use from now on. Returns `None` if the
    /// configuration is outdated or lists no server for clients.
    ///
    /// Each server has its own copy of the configuration, and copies of one version can differ. For
    /// example, `zk1` may list itself as `localhost`. If each copy replaced the list, the client
    /// could drop `zk1`, move to `zk2`, drop that too, and so on forever. So only the first copy of
    /// a version removes servers. Later copies only add.
    fn update(&mut self, config: &str) -> Option<Servers> {
        let version = config.lines().find(|line| line.starts_with("version=")).unwrap_or(config);
        let is_outdated = version != self.version && self.seen_versions.contains(version);
        if is_outdated {
            return None;
        }

        // A wildcard host, such as `0.0.0.0`, gives no address.
        let (wildcard_members, members): (Vec<_>, Vec<_>) =
            config.lines().filter_map(Member::parse).partition(Member::has_wildcard_host);
        let addresses = self.infer_addresses(&members);
        if addresses.is_empty() {
            return None;
        }

        // A new version replaces the members. Those with a wildcard host keep their known address.
        let is_new_version = self.seen_versions.insert(version.to_string());
        if is_new_version {
            self.version = version.to_string();
            self.members.retain(|(number, _)| wildcard_members.iter().any(|member| member.number == *number));
        }
        self.add_members(addresses);
        self.servers_to_use()
    }

    fn infer_addresses(&mut self, members: &[Member<'_>]) -> Vec<(u64, Server)> {
        // Ignore plain-text seeds if there are others: with `tcp://a,tls://b`, new servers get TLS.
        let secured = Servers::new(self.seeds.iter().filter(|server| server.security != Security::Plain).cloned());
        let seeds = secured.as_ref().unwrap_or(&self.seeds);
        self.ports = Ports::infer(members, seeds, self.ports);
        client_addresses(members, seeds, self.ports, self.has_tls)
    }

    fn add_members(&mut self, addresses: Vec<(u64, Server)>) {
        for (number, server) in addresses {
            if !contains_address(&self.ever_listed, &server) {
                self.ever_listed.push(server.clone());
            }
            let member = (number, server);
            if !self.members.contains(&member) {
                self.members.push(member);
            }
        }
    }

    fn servers_to_use(&self) -> Option<Servers> {
        let current: Vec<Server> = self.members.iter().map(|(_, server)| server.clone()).collect();
        let stays =
            |server: &&Server| contains_address(&current, server) || !contains_address(&self.ever_listed, server);
        // `Servers::new` drops duplicates, so a member that is also a seed keeps the seed's scheme.
        Servers::new(self.seeds.iter().filter(stays).chain(&current).cloned()).ok()
    }
}

fn contains_address(servers: &[Server], server: &Server) -> bool {
    servers.iter().any(|known| known.same_place(server))
}

fn has_same_addresses(one: &Servers, other: &Servers) -> bool {
    one.len() == other.len() && one.iter().all(|server| other.iter().any(|known| known.same_place(server)))
}

#[cfg(test)]
mod tests;
